"""A request, and what must stay the same across its attempts."""

from typing import Callable, NamedTuple

from ._retry import Failure, outcome_unknown, response_failure
from ._transport import Response
from ._wire import Fields, query_string
from .errors import PreconditionError, StarlingError


class Kind(NamedTuple):
    """The retry rules of a route."""

    writes: bool = True
    has_id: bool = False
    has_retry_flag: bool = False
    repeatable: bool = True
    streaming: bool = False


READ = Kind(writes=False)
STREAM = Kind(writes=False, streaming=True)
WRITE = Kind(has_id=True, has_retry_flag=True)
TOUCH = Kind(has_id=True)
IDEMPOTENT = Kind()
# A repeated drop could remove what another client has created since the first attempt.
DROP = Kind(repeatable=False)
# Nodes cannot recognize the repetition of an increment that has no writer.
PLAIN_INCREMENT = Kind(repeatable=False)


class Call:
    """A call. If it is `slow`, a healthy node may need more than a second to answer."""

    maybe_applied = False
    sent_at = 0.0  # the start of the latest attempt

    def __init__(
        self, kind: Kind, method: str, path: str, params: Fields | None = None, body: bytes | None = None,
        *, slow: bool = False, missing_ok: bool = False,
    ) -> None:
        self.kind = kind
        self.method = method
        self.target = f"{path}?{query_string(params or {})}"
        self.body = body
        self.headers: dict[str, str] = {}
        self.slow = slow
        self.missing_ok = missing_ok

    def prepare(self, new_id: Callable[[], str]) -> None:
        """Complete the request for an attempt."""
        if self.kind.has_id and "Idempotency-Key" not in self.headers:
            self.headers["Idempotency-Key"] = new_id()

    def check(self, response: Response) -> Failure | None:
        """Return None if the response completes the call."""
        if response.status < 300 or response.status == 300 and self.method == "GET":
            if self.kind.writes and response.status == 200:
                response.json()  # a malformed reply is no acknowledgment
            return None
        failed = response_failure(response)
        return None if self.missing_ok and failed.error.reason == "NOT_FOUND" else failed

    def record(self, failed: Failure) -> None:
        """Remember a failed attempt, which may take effect even if a later one is rejected."""
        self.maybe_applied |= self.kind.writes and failed.maybe_applied

    def discard_id(self) -> bool:
        """Give up a request ID that a node refused, unless it may already identify a write."""
        return self.kind.has_id and not self.maybe_applied and bool(self.headers.pop("Idempotency-Key"))

    def final_error(self, error: StarlingError) -> StarlingError:
        # A retry fails its condition only if no attempt was applied. The node first commits the request
        # ID as rejected, so an attempt that arrives later fails too.
        if self.kind.has_retry_flag and isinstance(error, PreconditionError):
            return error
        return outcome_unknown(error) if self.maybe_applied else error
