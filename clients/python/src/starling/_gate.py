"""A first-in, first-out semaphore for threads and tasks."""

import contextlib
import sys
from collections import OrderedDict

from ._process import PerProcess, now
from ._transport import Transport, Waiter


class Ticket:
    """A call's place in a gate."""

    left = False

    def __init__(self, transport: Transport) -> None:
        self.thread = transport.thread()


class Gate(PerProcess):
    """Admits a limited number of calls. Each waiting entry is a caller, and leaves at its deadline.

    The gate has no lock, because a signal handler or a finalizer could interrupt the lock's holder. Each
    step is one atomic operation on a container.
    """

    def __init__(self, transport: Transport, limit: int) -> None:
        super().__init__()
        self._transport = transport
        self._limit = limit

    def _reset(self) -> None:
        self._running: set[Ticket] = set()
        self._waiting: OrderedDict[Ticket, Waiter] = OrderedDict()

    def enter(self, ticket: Ticket) -> bool:
        """Admit a call if it need not wait. Always call `leave` afterwards, whatever happens."""
        self._claim()
        if not self._waiting and self._take_place(ticket):
            return True
        if interrupts := self._interrupts_a_call(ticket):
            self._running.add(ticket)
        return interrupts

    def _take_place(self, ticket: Ticket) -> bool:
        """Add first and count afterwards, so that two threads cannot both take the last place."""
        self._running.add(ticket)
        if is_full := len(self._running) > self._limit:
            self._running.discard(ticket)
        return not is_full

    def _interrupts_a_call(self, ticket: Ticket) -> bool:
        """Detect a signal handler or finalizer, which must not wait for the call that it has suspended."""
        return ticket.thread is not None and any(
            other.thread == ticket.thread for other in (*self._waiting, *self._running))

    async def wait(self, ticket: Ticket, deadline: float) -> bool:
        """Wait for the call's turn, and return False if the deadline comes first."""
        waiter = self._waiting[ticket] = self._transport.waiter()
        self._admit()
        await waiter.wait(deadline - now())
        return ticket in self._running

    def leave(self, ticket: Ticket) -> None:
        ticket.left = True
        self._running.discard(ticket)
        if self._waiting:
            self._waiting.pop(ticket, None)
            self._admit()

    def lower_limit(self, limit: int) -> None:
        """Admit fewer calls from now on. Those that are running continue."""
        self._limit = min(self._limit, limit)

    def open(self) -> None:
        """Admit all calls, now and later."""
        self._limit = sys.maxsize
        self._admit()

    def _admit(self) -> None:
        self._claim()
        while len(self._running) < self._limit:
            try:
                ticket, waiter = self._waiting.popitem(last=False)
            except KeyError:
                return
            if not self._take_place(ticket):  # another thread was faster, so the call is first again
                self._waiting[ticket] = waiter
                with contextlib.suppress(KeyError):
                    self._waiting.move_to_end(ticket, last=False)
            elif ticket.left or not waiter.wake():  # the call may have timed out since the pop
                self._running.discard(ticket)
