"""The running totals that make increments safe to repeat.

An increment sends its writer's total with a sequence number, and a counter keeps the latest total of
each writer. Requests can therefore arrive twice or out of order.
"""

from collections import OrderedDict
from concurrent.futures import Future
from dataclasses import dataclass, field

from ._process import PerProcess
from ._values import Key
from ._wire import INT64, Fields, uuid7

_MAX_WRITERS = 10_000
# A writer occupies the counter until it expires, so the first one only outlives its call by this time.
WRITER_SECONDS = 60.0
# Its successors last as long as those of nodes, because no writer leaves a counter while a node is down.
_SUCCESSOR_SECONDS = 540.0


@dataclass
class Writer:
    id: str
    expires: float
    sequence: int = 0
    total: int = 0
    bucket_id: str | None = None
    in_flight: set[int] = field(default_factory=set)  # sequence numbers
    last_maybe_applied: int = 0  # the highest sequence number whose call ended without a rejection
    waiters: "dict[int, Future[None]]" = field(default_factory=dict)  # by sequence number; see retire

    def wake_waiters(self) -> None:
        if self.waiters:
            latest = max(self.in_flight, default=0)
            for sequence in [s for s in self.waiters if s > latest]:
                self.waiters.pop(sequence).set_result(None)


class Writers(PerProcess):
    """The writers of the most recently used counters. Forgetting a writer is always safe."""

    def _reset(self) -> None:
        self._writers: OrderedDict[tuple[str, Key], Writer] = OrderedDict()

    def add(self, bucket: str, key: Key, delta: int, time: float, deadline: float) -> tuple[Writer, Fields]:
        """Return the writer and parameters for an increment. Both times are in the cluster's clock."""
        with self._lock:
            writer = self._writers.pop((bucket, key), None)
            if not writer or writer.expires < deadline + 2 or writer.total + delta not in INT64:
                is_successor = writer and writer.expires
                expires = time + _SUCCESSOR_SECONDS if is_successor else deadline + WRITER_SECONDS
                writer = Writer(uuid7(expires), expires)
            self._writers[bucket, key] = writer
            if len(self._writers) > _MAX_WRITERS:
                self._writers.popitem(last=False)
            writer.sequence += 1
            writer.total += delta
            writer.in_flight.add(writer.sequence)
            return writer, {"writer": writer.id, "sequence": writer.sequence, "total": writer.total,
                            "bucket_id": writer.bucket_id}

    def finish(self, writer: Writer, sequence: int, maybe_applied: bool) -> None:
        """Record the end of the call that sent a total."""
        with self._lock:
            writer.in_flight.remove(sequence)
            if maybe_applied:
                writer.last_maybe_applied = max(writer.last_maybe_applied, sequence)
            writer.wake_waiters()

    def retire(self, writer: Writer, sequence: int) -> "Future[None]":
        """Stop using a writer. The result is done when the calls with later totals have ended."""
        ended: Future[None] = Future()
        with self._lock:
            writer.expires = 0
            writer.waiters[sequence] = ended
            writer.wake_waiters()
        return ended

    def withdraw(self, writer: Writer, sequence: int, delta: int) -> bool:
        """Undo a rejected increment. Return False if a later total already includes it."""
        with self._lock:
            if writer.sequence != sequence:
                return False
            writer.total -= delta
            return True

    def forget(self, bucket: str, key: Key | None = None) -> None:
        """Forget the writer of one counter, or all those of a bucket."""
        with self._lock:
            for counter in [(bucket, key)] if key else [c for c in self._writers if c[0] == bucket]:
                self._writers.pop(counter, None)
