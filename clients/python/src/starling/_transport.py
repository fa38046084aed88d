"""The interface between the protocol and waiting.

The protocol exists once, as coroutines that await only a Transport. The asyncio transport suspends
them. The blocking transport blocks instead, so they run to completion without an event loop.
"""

import select
import time
from typing import Protocol, Sequence

from ._exchange import Exchange
from ._process import now, this_process


class Waiter(Protocol):
    """A wake-up call for one caller."""

    async def wait(self, timeout: float) -> None:
        """Pause until `wake` has been called or the timeout passes."""

    def wake(self) -> bool:
        """End the wait from any thread, without blocking. Return False if the caller cannot resume."""


class Transport(Protocol):
    async def wait(self, exchanges: Sequence[Exchange], timeout: float) -> None:
        """Pause the call until one of the exchanges can advance, or at most for the timeout."""

    async def sleep(self, seconds: float) -> None:
        """Pause the call."""

    def waiter(self) -> Waiter:
        """Return a waiter for the current call."""

    def thread(self) -> int | None:
        """Identify the current thread if a waiting call blocks it."""


def poll(exchanges: Sequence[Exchange], timeout: float) -> None:
    """Block until one of the exchanges can advance, or at most for the timeout."""
    timeout = max(timeout, 0)
    if not exchanges:
        time.sleep(timeout)
    elif hasattr(select, "poll"):
        poller = select.poll()
        for e in exchanges:
            poller.register(e.connection.sock, e.reads * select.POLLIN | e.writes * select.POLLOUT)
        poller.poll(timeout * 1000)
    else:
        writers = [e.connection.sock for e in exchanges if e.writes]
        select.select([e.connection.sock for e in exchanges if e.reads], writers, writers, timeout)


class BodyStream:
    """The body of a response that is read while it arrives."""

    def __init__(self, transport: Transport, exchange: Exchange, start: bytes) -> None:
        self._transport = transport
        self._exchange = exchange
        self._start = start

    async def read(self, timeout: float) -> bytes:
        exchange, deadline = self._exchange, now() + timeout
        data, self._start = self._start, b""
        # A forked child reconnects instead of taking its parent's events.
        while not data and not exchange.result and exchange.connection.process == this_process():
            if (left := deadline - now()) <= 0:
                break
            await self._transport.wait([exchange], left)
            exchange.advance()
            data = getattr(exchange.result, "body", b"") or exchange.parser.take_body()
        return data

    def close(self) -> None:
        self._exchange.close()
