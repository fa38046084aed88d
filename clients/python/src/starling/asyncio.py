"""The asyncio client. It has the methods of the blocking client, for `await` and `async for`.

Codecs, results and errors are in the package starling. A canceled write has an unknown outcome.
"""

import asyncio
import ssl
from typing import Literal

from . import _bucket, _client, _datatypes, _transaction
from ._handle import Async
from ._lease import BaseLease
from ._process import this_process
from ._transport_asyncio import AsyncioTransport
from ._values import Duration, Name, V

__all__ = ["Bucket", "Client", "Counter", "Lease", "Map", "Number", "Session", "Set", "Transaction"]

# Aliases for annotations.
Bucket = _bucket.Bucket[Async, V]
Counter = _datatypes.Counter[Async]
Map = _datatypes.Map[Async, V]
Number = _datatypes.Number[Async]
Session = _client.Session[Async]
Set = _datatypes.Set[Async]
Transaction = _transaction.Transaction[Async]


class _LostEvent(asyncio.Event):
    """An event that is always set in a forked child, where no task renews the lease."""

    def __init__(self) -> None:
        super().__init__()
        self._process = this_process()

    def is_set(self) -> bool:
        return self._process != this_process() or super().is_set()

    async def wait(self) -> Literal[True]:
        return True if self.is_set() else await super().wait()


class Lease(BaseLease):
    """A lease that a task renews during an `async with` block. A forked child does not hold it.

    The event `lost` is set when the lease ends. If that happens before the block ends, leaving the
    block raises LeaseLostError.
    """

    async def __aenter__(self) -> "Lease":
        await self._acquire()
        self.lost: asyncio.Event = _LostEvent()
        self._task = asyncio.create_task(self._renew_until_ended(), name="starling-lease")
        self._task.add_done_callback(lambda _: self.lost.set())
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if self._process == this_process():
            was_held, self._ended = self.held, True
            self._task.cancel()
            await asyncio.wait([self._task])
            await self._release(was_held, block_failed=kind is not None)

    async def _pause(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


class Client(_client.BaseClient[Async]):
    """A client of one cluster. It is safe to share between tasks and event loops, and across fork."""

    def _transport(self, tls: ssl.SSLContext | None) -> AsyncioTransport:
        return AsyncioTransport(tls)

    def lease(
        self, name: Name, *, ttl: Duration = 15, wait: Duration | None = None, label: str | None = None,
        bucket: str = "leases",
    ) -> Lease:
        """Return a lease for `async with`, which waits for it, or raises LeaseHeldError after `wait`."""
        return Lease(self._dispatcher, name, ttl, wait, label, bucket)

    async def aclose(self) -> None:
        """Close the connections. Later calls fail, and feeds and leases end."""
        await self._dispatcher.close()

    async def __aenter__(self) -> "Client":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()
