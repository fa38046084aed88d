"""Acquiring, renewing and releasing a lease. Each client adds the thread or task that renews it."""

import contextlib
import math
from abc import ABC, abstractmethod
from dataclasses import dataclass
from datetime import datetime

from . import _wire as wire
from ._call import IDEMPOTENT, RELEASE, RENEWAL, TRY_ACQUIRE, Call, Kind
from ._dispatcher import Dispatcher
from ._process import Process, now, this_process
from ._retry import backoff, last_failure
from ._values import Duration, Name
from .errors import DeadlineError, LeaseHeldError, LeaseLostError, StarlingError, UnavailableError

# The holder gives up this many seconds early, because timers fire late.
_MARGIN = 0.05
# An interrupted acquire tries to release its lease for at most this many seconds.
_ABANDON_SECONDS = 5.0


@dataclass(frozen=True)
class LeaseHolder:
    """The holder of a lease, with its fencing token and its description of itself."""

    token: int
    label: str
    since: datetime | None
    expires: datetime | None

    @staticmethod
    def parse(fields: wire.Fields) -> "LeaseHolder":
        return LeaseHolder(int(fields["token"], 16), fields.get("label", ""),
                           wire.parse_time(fields.get("since")), wire.parse_time(fields.get("expires")))


def lease_path(bucket: str, name: Name) -> str:
    return f"{wire.bucket_path(bucket)}/leases/{wire.key_segment(name)}"


class BaseLease(ABC):
    __slots__ = ("name", "token", "__dict__", "__weakref__")  # shows them to create_autospec

    #: The fencing token, which is higher than that of every earlier holder. Pass it as `fence`.
    token: int

    def __init__(
        self, dispatcher: Dispatcher, name: Name, ttl: Duration, wait: Duration | None, label: str | None,
        bucket: str,
    ) -> None:
        self.name = name
        self._dispatcher = dispatcher
        self._path = lease_path(bucket, name)
        self._bucket = bucket
        self._ttl = wire.seconds("ttl", ttl)
        self._wait = math.inf if wait is None else wire.seconds("wait", wait) if wait else 0
        self._params = {"encoding": "base64url", "ttl": wire.duration_text("ttl", ttl), "label": label}
        self._process: Process | None = None
        self._until = 0.0
        self._ended = False
        self._key = ""
        self._may_hold = False  # a request of the acquire may have been granted
        self._renewal_error: StarlingError | None = None

    @property
    def held(self) -> bool:
        """Whether this process holds the lease. It reads the clock, so it is right even after a pause."""
        return not self._ended and now() < self._until and self._process == this_process()

    @abstractmethod
    async def _pause(self, seconds: float) -> None:
        """Sleep, but no longer than until the holder leaves its block."""

    def _call(self, kind: Kind, method: str, operation: str, params: wire.Fields) -> Call:
        return Call(kind, method, self._path, params, operation=operation, bucket=self._bucket)

    def _acquire_call(self, kind: Kind) -> Call:
        # All attempts share a key, with which a repeat finds the lease that a lost reply granted.
        call = self._call(kind, "POST", "lease_acquire", self._params)
        call.headers["Idempotency-Key"] = self._key
        return call

    def _begin(self) -> None:
        if self._process is not None:
            raise RuntimeError("a lease can be entered only once; call lease() again")
        self._process = this_process()

    async def _acquire(self) -> None:
        """Wait for the lease, but send no further request once `_ended` is set."""
        dispatcher, give_up = self._dispatcher, now() + self._wait
        await dispatcher.connect(dispatcher.deadline())
        self._key = dispatcher.new_id()
        call, delays = self._acquire_call(IDEMPOTENT if self._wait else TRY_ACQUIRE), backoff()
        while not self._ended:
            try:
                self._may_hold = True
                self.token, self._until = await self._request(call, dispatcher.deadline())
                if now() < self._until:
                    return
                call.maybe_applied = True
                raise call.final_error(DeadlineError("the lease was granted too late", "TIMEOUT"))
            except StarlingError as error:
                self._may_hold = call.maybe_applied
                transient = (LeaseHeldError, LeaseLostError, UnavailableError)
                if self._ended or now() >= give_up or not isinstance(last_failure(error), transient):
                    raise
            await dispatcher.transport.sleep(max(min(next(delays), give_up - now()), 0))

    async def _abandon(self) -> None:
        """Release the lease if an interrupted acquire may have obtained it."""
        self._ended = True
        if self._may_hold:
            deadline = min(now() + _ABANDON_SECONDS, self._dispatcher.deadline())
            with contextlib.suppress(StarlingError):  # another holder has the lease, or it expires
                if now() >= self._until:  # only a repeat can reveal the token
                    self.token, self._until = await self._request(self._acquire_call(RELEASE), deadline)
                await self._delete(deadline)

    async def _delete(self, deadline: float) -> None:
        params = {"encoding": "base64url", "token": wire.fence_text(self.token)}
        await self._dispatcher.send(self._call(RELEASE, "DELETE", "lease_release", params), deadline)

    async def _request(self, call: Call, deadline: float) -> tuple[int, float]:
        reply = (await self._dispatcher.send(call, deadline)).json()
        return int(reply["token"], 16), call.sent_at + reply["valid_for_ms"] / 1000 - _MARGIN

    async def _renew_until_ended(self) -> None:
        due = self._until - self._ttl * 2 / 3
        while self.held and not self._dispatcher.closed:
            if (delay := min(due, self._until) - now()) > 0:
                await self._pause(min(delay, 1.0))  # timers stop while the machine is suspended
                continue
            # A renewal that hangs leaves time for another, and never outlasts the lease.
            deadline = min(now() + self._ttl / 3, self._until, self._dispatcher.deadline())
            params = self._params | {"token": wire.fence_text(self.token)}
            call = self._call(RENEWAL, "PUT", "lease_renew", params)
            try:
                _, until = await self._request(call, deadline)
                if self.held:  # a loss is final
                    self._until, due, self._renewal_error = until, until - self._ttl * 2 / 3, None
            except StarlingError as error:
                self._renewal_error, due = error, now() + min(self._ttl / 20, 0.5)
                if isinstance(last_failure(error), LeaseLostError):
                    break
        self._ended = True

    async def _release(self, was_held: bool, block_failed: bool) -> None:
        if was_held:
            with contextlib.suppress(StarlingError):  # the lease then expires
                await self._delete(min(self._until, self._dispatcher.deadline()))
        elif not block_failed:
            raise LeaseLostError(f"lease {self.name!r} was lost", "LEASE_LOST") from self._renewal_error
