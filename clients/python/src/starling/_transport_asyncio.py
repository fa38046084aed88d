"""The asyncio transport."""

import asyncio
from typing import Sequence

from ._exchange import Exchange
from ._process import this_process

_POLL_SECONDS = 0.002


class _Waiter:
    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        self._woken: asyncio.Future[None] = self.loop.create_future()

    async def wait(self, timeout: float) -> None:
        timer = self.loop.call_later(timeout, self.resume)
        try:
            await self._woken
        finally:
            timer.cancel()

    def resume(self) -> None:
        if not self._woken.done():
            self._woken.set_result(None)

    def wake(self) -> bool:
        try:
            self.loop.call_soon_threadsafe(self.resume)
        except RuntimeError:  # the loop is closed
            return False
        return True


class AsyncioTransport:
    async def wait(self, exchanges: Sequence[Exchange], timeout: float) -> None:
        waiter, process = _Waiter(), this_process()
        loop, watched = waiter.loop, []
        try:
            for exchange in exchanges:
                descriptor = exchange.connection.sock.fileno()
                if exchange.reads:
                    loop.add_reader(descriptor, waiter.resume)
                    watched.append((loop.remove_reader, descriptor))
                if exchange.writes:
                    loop.add_writer(descriptor, waiter.resume)
                    watched.append((loop.remove_writer, descriptor))
            await waiter.wait(timeout)
        except NotImplementedError:  # the default loop on Windows cannot watch sockets
            await asyncio.sleep(min(timeout, _POLL_SECONDS))
        finally:
            # A forked child that finalizes this coroutine shares the loop's selector with its parent.
            if process == this_process() and not loop.is_closed():
                for remove, descriptor in watched:
                    remove(descriptor)

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def waiter(self) -> _Waiter:
        return _Waiter()

    def thread(self) -> None:
        return None
