"""The blocking transport, which runs the protocol's coroutines without an event loop."""

import contextlib
import sys
import threading
import time
from typing import AsyncGenerator, Awaitable, Generator, Sequence, TypeVar, cast

from ._exchange import Exchange
from ._transport import poll

T = TypeVar("T")


def run(awaitable: Awaitable[T]) -> T:
    """Return the result of a coroutine that never suspends."""
    try:
        next(awaitable.__await__())
    except StopIteration as stop:
        return cast(T, stop.value)
    raise RuntimeError("the blocking client cannot await; use starling.asyncio")


def iterate(generator: AsyncGenerator[T, None]) -> Generator[T, None, None]:
    """Iterate over a generator that never suspends."""
    try:
        while True:
            yield _advance(generator)
    except StopAsyncIteration:
        return
    finally:
        run(generator.aclose())


def _advance(generator: AsyncGenerator[T, None]) -> T:
    # An event loop on this thread would adopt the generator, and end it silently when the loop stops.
    hooks = sys.get_asyncgen_hooks()
    try:
        sys.set_asyncgen_hooks(None, None)
        return run(generator.__anext__())
    finally:
        sys.set_asyncgen_hooks(*hooks)


class _Waiter:
    """Unlike an Event, a bare lock can be released from a signal handler without a deadlock."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lock.acquire()

    async def wait(self, timeout: float) -> None:
        self._lock.acquire(timeout=min(max(timeout, 0), threading.TIMEOUT_MAX))

    def wake(self) -> bool:
        with contextlib.suppress(RuntimeError):  # already woken
            self._lock.release()
        return True


class BlockingTransport:
    async def wait(self, exchanges: Sequence[Exchange], timeout: float) -> None:
        poll(exchanges, timeout)

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def waiter(self) -> _Waiter:
        return _Waiter()

    def thread(self) -> int:
        return threading.get_ident()
