"""An item's past, which a node streams from the backup archive."""

import json
from dataclasses import dataclass
from datetime import datetime
from typing import Any, AsyncGenerator, Callable, Generic

from . import _wire as wire
from ._call import STREAM
from ._feed import EventParser
from ._items import Items
from ._observe import log
from ._process import now
from ._retry import backoff, ends_stream, failure, problem_failure
from ._values import Item, Key, V

# A node sends a progress event every ten seconds, and can be silent until the first.
SILENCE_SECONDS = 30.0
_IDENTIFYING_FIELDS = "time", "change", "from", "kind", "message"


@dataclass(frozen=True)
class Change(Generic[V]):
    """An item's state after a change.

    kind: "state" at the start of the period, "written", "deleted", "expired", "ttl-changed" or
        "bucket-dropped".
    time: the first whole second at which get(key, at=time) returns this state.
    happened_at: when the change happened, which can be up to a second before `time`.
    uncertain: the archive is inexact or has a gap at this time.
    """

    kind: str
    time: datetime
    happened_at: datetime
    item: Item[V]
    uncertain: bool


@dataclass(frozen=True)
class HistoryNotice:
    """A period for which the history is not known exactly. `kind` is "inexact" or "gap", for example."""

    kind: str
    start: datetime
    end: datetime
    message: str


async def history(
    bucket: Items[Any, V], key: Key, params: wire.Fields, timeout: float,
    on_notice: Callable[[HistoryNotice], object] | None,
) -> AsyncGenerator[Change[V], None]:
    """Yield the changes. A broken stream starts again, and its repeated events are skipped."""
    seen: set[tuple[str, ...]] = set()
    delays, deadline = backoff(), now() + timeout
    latest = ""  # the time of the last change; these whole seconds in UTC sort as text
    farthest = 0  # the most bytes of the archive that a node has read
    while True:
        call = bucket._call(STREAM, "GET", "history", "history", key, params)
        call.slow, call.missing_ok = True, False
        stream, parser = (await bucket._send_until(call, deadline)).stream, EventParser()
        assert stream
        failed = failure("UNREACHABLE", "the connection broke before the end of the history")
        try:
            while chunk := await stream.read(timeout):
                for fields in parser.parse(chunk):
                    event, data = fields.get("event", ""), json.loads(fields.get("data", "{}"))
                    identity = event, *(data.get(name) for name in _IDENTIFYING_FIELDS)
                    if event == "end":
                        return
                    if event == "problem":
                        failed = problem_failure(data)
                    elif event == "progress" and data["bytes_read"] > farthest:
                        # A stream that breaks at the same point each time must not start again forever.
                        farthest, deadline = data["bytes_read"], now() + timeout
                    elif event in ("entry", "notice") and identity not in seen:
                        seen.add(identity)
                        if event == "notice":
                            (on_notice or _log_notice)(_notice(data))
                        elif data["at"] >= latest:  # the default period, and its first state, move with time
                            latest = data["at"]
                            if data["change"] == "state" and not params["since"]:
                                params = params | {"since": latest}  # a later start would skip changes
                            yield _change(bucket, key, data)
                        deadline = now() + timeout
        finally:
            stream.close()
        if ends_stream(failed) or now() + (delay := next(delays)) >= deadline:
            raise failed.error
        await bucket._dispatcher.transport.sleep(delay)


def _time(text: str) -> datetime:
    time = wire.parse_time(text)
    assert time
    return time


def _change(bucket: Items[Any, V], key: Key, entry: wire.Fields) -> Change[V]:
    item = Item(key, wire.parse_versions(entry["versions"] or []), "", bucket.codec)
    return Change(entry["change"], _time(entry["at"]), _time(entry["time"]), item, entry["uncertain"])


def _notice(fields: wire.Fields) -> HistoryNotice:
    return HistoryNotice(fields["kind"], _time(fields["from"]), _time(fields["to"]), fields["message"])


def _log_notice(notice: HistoryNotice) -> None:
    log.warning("a history is not exact from %s to %s (%s)", notice.start, notice.end, notice.kind)
