"""Keeps a delayed attempt of a write from undoing a later write. Nothing here reads the clock or does I/O.

Each attempt carries an expiry, until which a node applies it without asking whether its call has returned.
In exchange, the client promises to report no success before its other attempts have expired. A write that
begins after the success is therefore newer than anything that those attempts can do.
"""

import math

from ._http import Response
from ._retry import Failure, failure
from .errors import DeadlineError

BYTES_PER_SECOND = 4 << 20  # the assumed speed of an upload
_LIFETIME_SECONDS = 0.5
_MAX_LIFETIME_SECONDS = 60.0  # nodes reject a longer one
_SECONDS_PER_ITEM = 0.001
_MAX_LATENCY_SECONDS = 2.0


def lifetime(body_bytes: int, batch_items: int, median: float, factor: float) -> float:
    """Return the seconds until an attempt expires.

    Any value is safe. An attempt that outlives it costs a lookup, and a lost one delays its call by it.
    """
    # A node may withhold a reply until the expiry, so an unlimited allowance could feed on itself.
    latency = min(2 * median, _MAX_LATENCY_SECONDS)
    usual = _LIFETIME_SECONDS + body_bytes / BYTES_PER_SECOND + batch_items * _SECONDS_PER_ITEM + latency
    return min(usual * factor, _MAX_LIFETIME_SECONDS)


def settle_offset(response: Response, received: float) -> float:
    """Return what to add to an expiry for the local time by which every node's clock has passed it.

    The result rests on the node's time and the bound on the nodes' clocks, so the client's estimate of the
    cluster's time may be wrong. It is minus infinity if the write's other attempts are harmless.
    """
    if (header := response.headers.get("starling-settle")) is None:
        return -math.inf
    try:
        time_ms, clock_offset_ms = map(int, header.split(","))
    except ValueError:
        return math.inf  # no wait is known to suffice
    return received + (clock_offset_ms + 1 - time_ms) / 1000


def unsettled() -> DeadlineError:
    return DeadlineError("one attempt succeeded, but another could take effect after the deadline; "
                         "use a longer timeout", "TIMEOUT")


def post_form(method: str, target: str, body: bytes | None) -> tuple[str, bytes]:
    """Return the target and the body with which to send a write as a POST.

    A proxy may repeat a PUT or a DELETE, and the client cannot outwait a copy that it does not know of.
    Proxies that are written in Go also repeat a POST that has an Idempotency-Key, unless it has a body.
    """
    if method != "POST":
        target += f"method={method}&"
    return (target, body) if body else (target + "ignore_body=true&", b"-")


def explain_post_form(failed: Failure) -> Failure:
    """Replace the errors with which release 0.8 rejects a POST form."""
    if failed.error.reason == "UNKNOWN_ROUTE" or str(failed.error).endswith("does not accept a request body"):
        return failure("UNSUPPORTED", "the node runs Starling 0.8, to which this library cannot write "
                       "through a proxy or without discovery; upgrade the nodes first")
    return failed
