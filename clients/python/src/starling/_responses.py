"""Tells a node's whole response from a truncated one, and from one that a proxy or another server made."""

from ._http import Response
from ._retry import Action, Failure, failure, problem_failure

_PROBLEM = "application/problem+json"
_REASONS = {401: "UNAUTHENTICATED", 403: "FORBIDDEN", 408: "UNREACHABLE", 413: "VALUE_TOO_LARGE",
            429: "OVERLOADED", 499: "UNREACHABLE"}
_REDIRECTS = 301, 302, 303, 307, 308
_RAISE_HEAD_LIMIT = ("raise the proxy's limit on URLs and headers "
                     "(large_client_header_buffers in nginx, tune.bufsize in HAProxy)")
_ADVICE = {
    # nginx answers a long header in this way, and HAProxy also a long URL.
    400: "this request wrote nothing; check the URL, and if a key or token is long, " + _RAISE_HEAD_LIMIT,
    404: "check that the proxy routes this host name to the nodes, without a path prefix",
    407: "forward proxies are not supported",
    413: "this request wrote nothing; raise the proxy's limit on request bodies "
         "(client_max_body_size in nginx, max_size in Caddy)",
    **dict.fromkeys((414, 431), "this request wrote nothing; " + _RAISE_HEAD_LIMIT),
    **dict.fromkeys(_REDIRECTS, "redirects are not supported, so use the final URL"),
}


def unexpected(message: str, maybe_applied: bool = True) -> Failure:
    """Describe an address that is of no use, like one that leads to another cluster."""
    return failure("UNEXPECTED_RESPONSE", message, maybe_applied)._replace(action=Action.ASK_OTHERS)


def value_failure(response: Response) -> Failure | None:
    """Check a successful response whose body is an item's value."""
    headers = response.headers
    # For a host name that it does not know, nginx serves its default page, and Caddy an empty one.
    is_marked = "starling-version" in headers or "starling-context" in headers
    if not is_marked and ("content-type" in headers or not response.body):
        return _foreign(response.status)
    # Unlike JSON and events, a value does not show where it ends.
    if "content-length" not in headers and "transfer-encoding" not in headers:
        return unexpected("got a value without Content-Length or chunks, which could be truncated; "
                          "let the proxy pass Content-Length")
    return _coding_failure(response)


def stream_failure(response: Response) -> Failure | None:
    """Check a successful response whose body consists of events."""
    content_type = response.headers.get("content-type", "text/event-stream")
    if not (response.stream and content_type.startswith("text/event-stream")):
        return _foreign(response.status)
    return _coding_failure(response)


def json_failure(response: Response) -> Failure | None:
    """Check a response whose body is JSON."""
    if failed := _coding_failure(response):
        return failed
    try:
        response.json()
        return None
    except ValueError:
        if not response.headers.get("content-type", "").startswith(("application/json", _PROBLEM)):
            return _foreign(response.status)
    # nginx and Caddy can end a body in good order after its node has died.
    return failure("UNREACHABLE", "the response was truncated", maybe_applied=True)


def error_failure(response: Response) -> Failure:
    """Interpret a response whose status reports no success."""
    if response.headers.get("content-type", "").startswith(_PROBLEM):
        if failed := json_failure(response):
            return failed
        if "reason" in (problem := response.json()):  # some gateways use the same format
            return problem_failure(problem)
    return _foreign(response.status)


def _coding_failure(response: Response) -> Failure | None:
    if response.headers.get("content-encoding", "identity").lower() == "identity":
        return None
    return unexpected("got a compressed response; let the proxy honor Accept-Encoding")


def _foreign(status: int) -> Failure:
    """Describe a response that no node has produced."""
    advice = _ADVICE.get(status, "check the URL and any proxy")
    message = f"got HTTP status {status}, but not in the format of Starling's HTTP API; {advice}"
    # With 499, a proxy reports that it has canceled a request that it had forwarded. Envoy also uses 408.
    maybe_applied = status in (408, 499) or not (400 <= status < 500 or status in _REDIRECTS)
    if status < 400 or status == 421:
        return unexpected(message, maybe_applied)
    reason = "UNREACHABLE" if status >= 500 else _REASONS.get(status, "UNEXPECTED_RESPONSE")
    return failure(reason, message, maybe_applied)
