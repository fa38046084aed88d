"""The blocking client."""

import contextlib
import contextvars
import threading
from typing import Any, overload

from . import _bucket, _client, _datatypes, _transaction
from ._handle import Blocking, Handle, blocking
from ._lease import BaseLease
from ._process import this_process
from ._transport_blocking import BlockingTransport, run
from ._values import BYTES, Codec, Duration, KeyLike, Name, V
from .errors import StarlingError


@blocking
class Counter(_datatypes.Counter[Blocking]):
    __doc__ = _datatypes.Counter.__doc__


@blocking
class Number(_datatypes.Number[Blocking]):
    __doc__ = _datatypes.Number.__doc__


@blocking
class Set(_datatypes.Set[Blocking]):
    __doc__ = _datatypes.Set.__doc__


@blocking
class Map(_datatypes.Map[Blocking, V]):
    __doc__ = _datatypes.Map.__doc__


@blocking
class Transaction(_transaction.Transaction[Blocking]):
    __doc__ = _transaction.Transaction.__doc__


@blocking
class Bucket(_bucket.Bucket[Blocking, V]):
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


class _Buckets(Handle[Blocking]):
    @overload
    def bucket(self, name: str) -> Bucket[bytes]: ...
    @overload
    def bucket(self, name: str, *, codec: Codec[V]) -> Bucket[V]: ...

    def bucket(self, name: str, *, codec: Codec[Any] = BYTES) -> Bucket[Any]:
        """Return an existing bucket, without contacting the cluster."""
        return Bucket(self, name, codec)


class Session(_client.Session[Blocking], _Buckets):
    __doc__ = _client.Session.__doc__


class _LostEvent(threading.Event):
    """An event that stays set, and is always set in a forked child, where no thread renews the lease.

    It does not use the condition of its base class, which would deadlock in a signal handler.
    """

    def __init__(self) -> None:
        super().__init__()
        self._process = this_process()
        self._is_set = False
        self._latch = threading.Lock()
        self._latch.acquire()

    def is_set(self) -> bool:
        return self._is_set or self._process != this_process()

    def set(self) -> None:
        self._is_set = True
        with contextlib.suppress(RuntimeError):  # already released
            self._latch.release()

    def wait(self, timeout: float | None = None) -> bool:
        if not self.is_set() and self._latch.acquire(timeout=-1 if timeout is None else max(timeout, 0)):
            self.set()  # wakes the next waiter
        return self.is_set()


class Lease(BaseLease):
    """A lease that a thread renews during a `with` block. A forked child does not hold it.

    The event `lost` is set when the lease ends. If that happens before the block ends, leaving the
    block raises LeaseLostError.
    """

    __slots__ = ("lost",)

    def __enter__(self) -> "Lease":
        self._begin()
        try:
            run(self._acquire())
            self.lost: threading.Event = _LostEvent()
            self._thread = threading.Thread(
                target=contextvars.copy_context().run, args=(self._keep,), name="starling-lease", daemon=True)
            self._thread.start()
            return self
        except StarlingError:
            raise
        except BaseException:  # such as KeyboardInterrupt
            run(self._abandon())
            raise

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if self._process == this_process():
            was_held, self._ended = self.held, True
            self.lost.set()
            self._thread.join()
            run(self._release(was_held, block_failed=kind is not None))

    def _keep(self) -> None:
        try:
            run(self._renew_until_ended())
        finally:
            self.lost.set()

    async def _pause(self, seconds: float) -> None:
        self.lost.wait(seconds)


@blocking
class Client(_client.BaseClient[Blocking, Bucket[Any]], _Buckets):
    """A client of one cluster. It is safe to share between threads, with signal handlers and across fork."""

    def _transport(self) -> BlockingTransport:
        return BlockingTransport()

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
        """Return a lease for a `with` block, which waits for it, or raises LeaseHeldError after `wait`."""
        return Lease(self._dispatcher, name, ttl, wait, label, bucket)

    def close(self) -> None:
        """Close the connections. Later calls fail, and feeds and leases end."""
        self._dispatcher.close()

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
