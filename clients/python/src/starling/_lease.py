"""Acquiring, renewing and releasing a lease. Each client adds the thread or task that renews it."""

import contextlib
import math
from abc import ABC, abstractmethod

from . import _wire as wire
from ._call import IDEMPOTENT, Call
from ._dispatcher import Dispatcher
from ._process import Process, now, this_process
from ._retry import backoff, last_failure
from ._values import Duration, Name
from .errors import DeadlineError, LeaseHeldError, LeaseLostError, StarlingError, UnavailableError

# The holder gives up this many seconds early, because timers fire late.
_MARGIN = 0.05


class BaseLease(ABC):
    #: The fencing token, which is higher than that of every earlier holder. Pass it as `fence`.
    token: int

    def __init__(
        self, dispatcher: Dispatcher, name: Name, ttl: Duration, wait: Duration | None, label: str | None,
        bucket: str,
    ) -> None:
        self.name = name
        self._dispatcher = dispatcher
        self._path = f"{wire.bucket_path(bucket)}/leases/{wire.key_segment(name)}"
        self._ttl = wire.seconds("ttl", ttl)
        self._wait = math.inf if wait is None else wire.seconds("wait", wait) if wait else 0
        self._params = {"encoding": "base64url", "ttl": wire.duration_text("ttl", ttl), "label": label}
        self._process: Process | None = None
        self._until = 0.0
        self._ended = False
        self._renewal_error: StarlingError | None = None

    @property
    def held(self) -> bool:
        """Whether this process holds the lease. It reads the clock, so it is right even after a pause."""
        return not self._ended and now() < self._until and self._process == this_process()

    @abstractmethod
    async def _pause(self, seconds: float) -> None:
        """Sleep, but no longer than until the holder leaves its block."""

    async def _acquire(self) -> None:
        if self._process is not None:
            raise RuntimeError("a lease can be entered only once; call lease() again")
        self._process = this_process()
        dispatcher, give_up = self._dispatcher, now() + self._wait
        await dispatcher.refresh(dispatcher.deadline())
        # All attempts share a key, with which a repeat finds the lease that a lost reply granted.
        call = Call(IDEMPOTENT, "POST", self._path, self._params)
        call.headers["Idempotency-Key"] = dispatcher.new_id()
        for delay in backoff():
            try:
                self.token, self._until = await self._request(call, dispatcher.deadline())
                if self.held:
                    return
                call.maybe_applied = True
                raise call.final_error(DeadlineError("the lease was granted too late", "TIMEOUT"))
            except StarlingError as error:
                transient = (LeaseHeldError, LeaseLostError, UnavailableError)
                if now() >= give_up or not isinstance(last_failure(error), transient):
                    raise
            await dispatcher.transport.sleep(max(min(delay, give_up - now()), 0))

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
            call = Call(IDEMPOTENT, "PUT", self._path, self._params | {"token": wire.fence_text(self.token)})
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
            params = {"encoding": "base64url", "token": wire.fence_text(self.token)}
            deadline = min(self._until, self._dispatcher.deadline())
            with contextlib.suppress(StarlingError):  # the lease then expires
                await self._dispatcher.send(Call(IDEMPOTENT, "DELETE", self._path, params), deadline)
        elif not block_failed:
            raise LeaseLostError(f"lease {self.name!r} was lost", "LEASE_LOST") from self._renewal_error
