"""The running totals that make increments safe to repeat.

An increment sends its writer's total with a sequence number, and a counter keeps the latest total of
each writer. Requests can therefore arrive twice or out of order.
"""

from collections import OrderedDict
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Iterator

from ._process import PerProcess
from ._transport import Waiter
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
    acknowledged: dict[str, int] = field(default_factory=dict)  # the highest sequence number, by options
    waiters: dict[int, Waiter] = field(default_factory=dict)  # by sequence number; see retire

    def has_later_calls(self, sequence: int) -> bool:
        return max(self.in_flight.copy(), default=0) > sequence

    def wake_waiters(self) -> None:
        for sequence, waiter in self.waiters.copy().items():
            if not self.has_later_calls(sequence):
                self.waiters.pop(sequence, None)
                waiter.wake()


class Writers(PerProcess):
    """The writers of the most recently used counters. Forgetting a writer is always safe."""

    def _reset(self) -> None:
        self._writers: OrderedDict[tuple[str, Key], Writer] = OrderedDict()
        self._busy = False

    @contextmanager
    def _exclusive(self) -> Iterator[bool]:
        """Hold the lock. The result is True in a signal handler or finalizer that interrupted its holder."""
        with self._lock:
            interrupted = self._busy
            try:
                self._busy = True
                yield interrupted
            finally:
                self._busy = interrupted

    def add(
        self, bucket: str, key: Key, delta: int, time: float, deadline: float | None = None,
    ) -> tuple[Writer, Fields]:
        """Return the writer and parameters for an increment. Both times are in the cluster's clock."""
        deadline = time if deadline is None else deadline
        with self._exclusive() as interrupted:
            # The interrupted code may have updated half of a writer, so this call gets one of its own.
            writers = OrderedDict() if interrupted else self._writers
            writer = writers.pop((bucket, key), None)
            if not writer or writer.expires < deadline + 2 or writer.total + delta not in INT64:
                is_successor = writer and 0 < writer.expires < deadline + 2  # the process is long-lived
                expires = time + _SUCCESSOR_SECONDS if is_successor else deadline + WRITER_SECONDS
                writer = Writer(uuid7(expires), expires)
            writers[bucket, key] = writer
            if len(writers) > _MAX_WRITERS:
                writers.popitem(last=False)
            writer.sequence += 1
            writer.total += delta
            writer.in_flight.add(writer.sequence)
            return writer, {"writer": writer.id, "sequence": writer.sequence, "total": writer.total,
                            "bucket_id": writer.bucket_id}

    def finish(
        self, writer: Writer, sequence: int, maybe_applied: bool, stored_with: str | None = None,
    ) -> None:
        """Record the end of the call that sent a total. stored_with has its options if it succeeded."""
        with self._exclusive():
            if stored_with is not None:
                writer.acknowledged[stored_with] = max(writer.acknowledged.get(stored_with, 0), sequence)
            if maybe_applied:
                writer.last_maybe_applied = max(writer.last_maybe_applied, sequence)
            writer.in_flight.remove(sequence)
            writer.wake_waiters()

    def retire(self, writer: Writer, sequence: int, waiter: Waiter) -> None:
        """Stop using a writer, and wake the waiter when the calls with later totals have ended."""
        with self._exclusive():
            writer.expires = 0
            writer.waiters[sequence] = waiter
            writer.wake_waiters()

    def withdraw(self, writer: Writer, sequence: int, delta: int) -> bool:
        """Undo a rejected increment. Return False if a later total already includes it."""
        with self._exclusive():
            if writer.sequence != sequence:
                return False
            writer.total -= delta
            return True

    def forget(self, bucket: str, key: Key | None = None) -> None:
        """Forget the writer of one counter, or all those of a bucket."""
        with self._exclusive():
            for counter in [(bucket, key)] if key else [c for c in list(self._writers) if c[0] == bucket]:
                self._writers.pop(counter, None)
