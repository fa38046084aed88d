"""The errors of calls. Arguments that cannot be sent raise TypeError or ValueError instead."""

from typing import Any, Literal


class StarlingError(Exception):
    """A call failed. Unless the error is an OutcomeUnknownError, the call wrote nothing.

    `reason` is a constant such as "UNKNOWN_BUCKET", and `metadata` holds the node's details.
    """

    outcome: Literal["rejected", "unknown"] = "rejected"

    def __init__(self, message: str, reason: str = "", metadata: dict[str, str] | None = None) -> None:
        super().__init__(message)
        self.reason = reason
        self.metadata = metadata or {}

    def __reduce__(self) -> tuple[Any, ...]:
        # Pickling would otherwise drop the cause, which explains an unknown outcome.
        cause = {"__cause__": self.__cause__} if isinstance(self.__cause__, StarlingError) else {}
        return type(self), self.args, vars(self) | cause


class OutcomeUnknownError(StarlingError):
    """The write may have taken effect, or may still do so. `__cause__` is the last failure."""

    outcome = "unknown"


class UnavailableError(StarlingError):
    """No node could serve the call. A later call may succeed."""


class DeadlineError(UnavailableError, TimeoutError):
    """No answer arrived in time."""


class OverloadedError(UnavailableError):
    """Overload or a rate quota left no time for the call."""


class QuotaError(StarlingError):
    """The bucket has reached its size quota."""


class InvalidArgumentError(StarlingError, ValueError):
    """The node found the request invalid."""


class AuthError(StarlingError):
    """The credentials are invalid or lack a permission, or no node's certificate is trusted."""


class WrongClusterError(StarlingError):
    """The nodes belong to another cluster."""


class NotFoundError(StarlingError):
    """The bucket, the index or the item to touch does not exist."""


class AlreadyExistsError(StarlingError):
    """The bucket or index exists. With exist_ok, metadata["setting"] names a setting that differs."""


class PreconditionError(StarlingError):
    """A condition did not hold. For a transaction, metadata["action"] is the action's position."""


class StaleTokenError(PreconditionError):
    """A later holder of the lease has written the item."""


class SiblingsError(StarlingError):
    """The item has several concurrent values, but one was required."""


class LeaseHeldError(StarlingError):
    """Another holder has the lease."""


class LeaseLostError(StarlingError):
    """The lease ended before it was released."""


class WatchTooOldError(StarlingError):
    """The feed no longer has the requested changes. Watch from the beginning."""


class BatchError(StarlingError):
    """The keys in `errors` failed, and all others were written.

    If the outcome for any key is unknown, the error is also an OutcomeUnknownError.
    """

    errors: dict[Any, StarlingError]


class BatchOutcomeUnknownError(BatchError, OutcomeUnknownError):
    """Some of a batch's failed writes may have taken effect."""
