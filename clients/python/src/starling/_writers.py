"""The running totals that make increments safe to repeat.

An increment sends its writer's total with a sequence number, and a counter keeps the latest total of
each writer. Requests can therefore arrive twice or out of order.
"""

from collections import OrderedDict
from dataclasses import dataclass

from ._process import PerProcess
from ._values import Key
from ._wire import INT64, Fields, uuid7

_MAX_WRITERS = 10_000
WRITER_SECONDS = 60.0


@dataclass
class Writer:
    id: str
    expires: float
    sequence: int = 0
    total: int = 0
    bucket_id: str | None = None


class Writers(PerProcess):
    """The writers of the most recently used counters. Forgetting a writer is always safe."""

    def _reset(self) -> None:
        self._writers: OrderedDict[tuple[str, Key], Writer] = OrderedDict()

    def add(self, bucket: str, key: Key, delta: int, deadline: float) -> tuple[Writer, Fields]:
        """Return the writer and parameters for an increment. The deadline is in the cluster's time."""
        with self._lock:
            writer = self._writers.pop((bucket, key), None)
            if not writer or writer.expires < deadline + 2 or writer.total + delta not in INT64:
                writer = Writer(uuid7(deadline + WRITER_SECONDS), deadline + WRITER_SECONDS)
            self._writers[bucket, key] = writer
            if len(self._writers) > _MAX_WRITERS:
                self._writers.popitem(last=False)
            writer.sequence += 1
            writer.total += delta
            return writer, {"writer": writer.id, "sequence": writer.sequence, "total": writer.total,
                            "bucket_id": writer.bucket_id}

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
