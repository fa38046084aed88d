"""The asyncio client. It has the methods of the blocking client, for `await` and `async for`.

Codecs, results and errors are in the package starling. A canceled write has an unknown outcome.
"""

import asyncio
import contextlib
import weakref
from typing import Any, Coroutine, Literal, overload

from . import _bucket, _client, _datatypes, _transaction
from ._dispatcher import Dispatcher
from ._handle import Async, Handle
from ._lease import BaseLease
from ._process import this_process
from ._transport_asyncio import AsyncioTransport
from ._values import BYTES, Codec, Duration, KeyLike, Name, V
from .errors import StarlingError

__all__ = ["Bucket", "Client", "Counter", "Lease", "Map", "Number", "Session", "Set", "Transaction"]

# The tasks that acquire or release each client's leases. They survive the cancellation of their callers.
_lease_tasks: "weakref.WeakKeyDictionary[Dispatcher, set[asyncio.Task[None]]]" = weakref.WeakKeyDictionary()


class Counter(_datatypes.Counter[Async]):
    __doc__ = _datatypes.Counter.__doc__


class Number(_datatypes.Number[Async]):
    __doc__ = _datatypes.Number.__doc__


class Set(_datatypes.Set[Async]):
    __doc__ = _datatypes.Set.__doc__


class Map(_datatypes.Map[Async, V]):
    __doc__ = _datatypes.Map.__doc__


class Transaction(_transaction.Transaction[Async]):
    __doc__ = _transaction.Transaction.__doc__


class Bucket(_bucket.Bucket[Async, V]):
    __doc__ = _bucket.Bucket.__doc__

    def counter(self, key: KeyLike) -> Counter:
        """Return the counter at a key."""
        return Counter(self, key)

    def number(self, key: KeyLike) -> Number:
        """Return the atomic number at a key."""
        return Number(self, key)

    def set_at(self, key: Name) -> Set:
        """Return the set at a partition key."""
        return Set(self, key)

    def map_at(self, key: Name) -> Map[V]:
        """Return the map at a partition key."""
        return Map(self, key)


class _Buckets(Handle[Async]):
    @overload
    def bucket(self, name: str) -> Bucket[bytes]: ...
    @overload
    def bucket(self, name: str, *, codec: Codec[V]) -> Bucket[V]: ...

    def bucket(self, name: str, *, codec: Codec[Any] = BYTES) -> Bucket[Any]:
        """Return an existing bucket, without contacting the cluster."""
        return Bucket(self, name, codec)


class Session(_client.Session[Async], _Buckets):
    __doc__ = _client.Session.__doc__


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

    __slots__ = ("lost",)

    async def __aenter__(self) -> "Lease":
        self._begin()
        # The request continues after a cancellation, because only its reply shows when it can be undone.
        acquiring = self._spawn(self._acquire())
        try:
            await asyncio.shield(acquiring)
        except asyncio.CancelledError:
            self._ended = True
            self._spawn(self._undo(acquiring))
            raise
        self.lost: asyncio.Event = _LostEvent()
        self._task = asyncio.create_task(self._renew_until_ended(), name="starling-lease")
        self._task.add_done_callback(lambda _: self.lost.set())
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if self._process == this_process():
            was_held, self._ended = self.held, True
            self._task.cancel()
            await asyncio.shield(self._spawn(self._leave(was_held, block_failed=kind is not None)))

    def _spawn(self, coroutine: Coroutine[Any, Any, None]) -> "asyncio.Task[None]":
        tasks, task = _lease_tasks.setdefault(self._dispatcher, set()), asyncio.create_task(coroutine)
        tasks.add(task)
        task.add_done_callback(tasks.discard)
        return task

    async def _undo(self, acquiring: "asyncio.Task[None]") -> None:
        # When asyncio.run ends, it cancels this task too, but then waits for it.
        with contextlib.suppress(StarlingError, asyncio.CancelledError):
            await acquiring
        await self._abandon()

    async def _leave(self, was_held: bool, block_failed: bool) -> None:
        await asyncio.wait([self._task])
        await self._release(was_held, block_failed)

    async def _pause(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


class Client(_client.BaseClient[Async, Bucket[Any]], _Buckets):
    """A client of one cluster. It is safe to share between tasks and event loops, and across fork."""

    def _transport(self) -> AsyncioTransport:
        return AsyncioTransport()

    def _bucket(self, name: str, codec: Codec[Any]) -> Bucket[Any]:
        return self.bucket(name, codec=codec)

    def session(self, token: str | None = None) -> Session:
        """Start a session, or resume one from its token."""
        return Session(self, token)

    def transaction(self, *, token: str | None = None) -> Transaction:
        """Start a transaction. With an idempotency token, its commit is safe to repeat for ten minutes."""
        return Transaction(self, token)

    def lease(
        self, name: Name, *, ttl: Duration = 15, wait: Duration | None = None, label: str | None = None,
        bucket: str = "leases",
    ) -> Lease:
        """Return a lease for `async with`, which waits for it, or raises LeaseHeldError after `wait`."""
        return Lease(self._dispatcher, name, ttl, wait, label, bucket)

    async def aclose(self) -> None:
        """Close the connections. Later calls fail, and feeds and leases end.

        It waits until canceled tasks have released their leases.
        """
        self._dispatcher.close()
        loop = asyncio.get_running_loop()
        while True:
            await asyncio.sleep(0)  # a task that has just been canceled starts its release
            tasks = [t for t in _lease_tasks.get(self._dispatcher, set()).copy() if t.get_loop() is loop]
            if not tasks:
                return
            await asyncio.wait(tasks)

    async def __aenter__(self) -> "Client":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()
