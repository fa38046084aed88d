"""The blocking client."""

import ssl
import threading

from . import _bucket, _client, _datatypes, _transaction
from ._handle import Blocking
from ._lease import BaseLease
from ._process import this_process
from ._transport_blocking import BlockingTransport, run
from ._values import Duration, Name, V

# Aliases for annotations.
Bucket = _bucket.Bucket[Blocking, V]
Counter = _datatypes.Counter[Blocking]
Map = _datatypes.Map[Blocking, V]
Number = _datatypes.Number[Blocking]
Session = _client.Session[Blocking]
Set = _datatypes.Set[Blocking]
Transaction = _transaction.Transaction[Blocking]


class _LostEvent(threading.Event):
    """An event that is always set in a forked child, where no thread renews the lease."""

    def __init__(self) -> None:
        super().__init__()
        self._process = this_process()

    def is_set(self) -> bool:
        return self._process != this_process() or super().is_set()

    def wait(self, timeout: float | None = None) -> bool:
        return self.is_set() or super().wait(timeout)


class Lease(BaseLease):
    """A lease that a thread renews during a `with` block. A forked child does not hold it.

    The event `lost` is set when the lease ends. If that happens before the block ends, leaving the
    block raises LeaseLostError.
    """

    def __enter__(self) -> "Lease":
        run(self._acquire())
        self.lost: threading.Event = _LostEvent()
        self._thread = threading.Thread(target=self._keep, name="starling-lease", daemon=True)
        self._thread.start()
        return self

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


class Client(_client.BaseClient[Blocking]):
    """A client of one cluster. It is safe to share between threads and across fork."""

    def _transport(self, tls: ssl.SSLContext | None) -> BlockingTransport:
        return BlockingTransport(tls)

    def lease(
        self, name: Name, *, ttl: Duration = 15, wait: Duration | None = None, label: str | None = None,
        bucket: str = "leases",
    ) -> Lease:
        """Return a lease for a `with` block, which waits for it, or raises LeaseHeldError after `wait`."""
        return Lease(self._dispatcher, name, ttl, wait, label, bucket)

    def close(self) -> None:
        """Close the connections. Later calls fail, and feeds and leases end."""
        run(self._dispatcher.close())

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
