"""What an operator sees of a client: the log, and the hook for attempts.

Neither receives keys, values, credentials or the text of a node's error, which can quote a key.
"""

import logging
import re
from dataclasses import dataclass, field
from typing import Callable, Optional

log = logging.getLogger("starling")
log.addHandler(logging.NullHandler())

_HEADER_NAME = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
_HEADER_VALUE = re.compile(r"[ -~]*")
# These headers frame, authenticate or qualify the request.
_RESERVED = re.compile(
    r"(starling|if|content)-.*|host|connection|transfer-encoding|accept-encoding|expect|upgrade"
    r"|authorization|idempotency-key|last-event-id", re.IGNORECASE)


@dataclass(frozen=True)
class Attempt:
    """An attempt that is about to start. The hook can add `headers`, such as traceparent."""

    operation: str
    bucket: str | None
    address: str
    number: int  # 1 for a call's first attempt
    headers: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class AttemptResult:
    """How an attempt ended.

    `status` is None without a response. `reason` is None after a success, and "ABANDONED" if the call
    no longer needed the attempt.
    """

    status: int | None
    reason: str | None


OnEnd = Callable[[AttemptResult], object]
Hook = Callable[[Attempt], Optional[OnEnd]]


def report_start(hook: Hook, attempt: Attempt) -> tuple[dict[str, str], OnEnd | None]:
    """Run the hook, and return its valid headers and its callback. A faulty hook fails no call."""
    try:
        on_end = hook(attempt)
    except Exception as error:
        log.error("on_attempt raised %s", type(error).__name__)
        return {}, None
    headers = {name: value for name, value in attempt.headers.items() if _is_allowed(name, value)}
    if len(headers) < len(attempt.headers):
        log.error("on_attempt set a header that is reserved or not printable ASCII; it was left out")
    return headers, on_end if callable(on_end) else None


def report_end(on_end: OnEnd, status: int | None, reason: str | None) -> None:
    try:
        on_end(AttemptResult(status, reason))
    except Exception as error:
        log.error("the function that on_attempt returned raised %s", type(error).__name__)


def _is_allowed(name: object, value: object) -> bool:
    return (isinstance(name, str) and isinstance(value, str) and not _RESERVED.fullmatch(name)
            and bool(_HEADER_NAME.fullmatch(name) and _HEADER_VALUE.fullmatch(value)))
