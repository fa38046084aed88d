"""The change feed: server-sent events, and reconnection from the last checkpoint."""

import json
from contextlib import aclosing
from typing import Any, AsyncGenerator, Generic, Iterator

from ._call import STREAM, Call
from ._items import Items
from ._process import now
from ._retry import backoff, ends_stream, problem_failure
from ._values import Checkpoint, Item, Name, Reset, V
from ._wire import Fields, parse_item, time_text, url_key
from .errors import UnavailableError, WatchTooOldError

_HEARTBEAT_SECONDS = 1
_MAX_SILENCE = 4 * _HEARTBEAT_SECONDS  # three missed heartbeats


class EventParser:
    """Splits a node's stream into complete events."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def parse(self, chunk: bytes) -> Iterator[dict[str, str]]:
        searched = max(len(self._buffer) - 1, 0)
        self._buffer += chunk
        while (end := self._buffer.find(b"\n\n", searched)) >= 0:
            lines = [line.partition(": ") for line in self._buffer[:end].decode().split("\n")]
            del self._buffer[:end + 2]
            searched = 0
            yield {name: value for name, _, value in lines if name}


class Feed(Generic[V]):
    def __init__(self, bucket: Items[Any, V], since: str | None, prefix: Name | None, quorum: Fields) -> None:
        self._bucket = bucket
        self._since = since or ""
        self._prefix = url_key(prefix)
        self._quorum = quorum
        self._created = now()
        self._has_connected = False
        self._delays = backoff()
        if since == "":
            raise ValueError('since must be a checkpoint, a time, "beginning" or None, but is empty')
        if since is None and any(quorum.values()):
            raise ValueError('r, strict and sloppy apply only to a feed that starts at "beginning"')

    async def events(self) -> AsyncGenerator[Item[V] | Checkpoint | Reset, None]:
        dispatcher = self._bucket._dispatcher
        earliest = latest = ""
        if not self._since:
            # Fix the start at the call to watch, so that neither a late first iteration nor an early
            # reconnect skips a change. The cluster's time is known only to within a round trip.
            asked = now()
            await dispatcher.discover(dispatcher.deadline())
            start = self._created + dispatcher.cluster.clock_offset
            earliest, latest = time_text(start), time_text(start + now() - asked)
            self._since = earliest
        while True:
            try:
                async with aclosing(self._connection()) as events:
                    async for event in events:
                        yield event
            except WatchTooOldError:
                if self._has_connected or self._since != earliest:
                    raise
                self._since, earliest = latest, ""  # the bucket may be younger than a round trip
            except UnavailableError:
                if not self._has_connected:
                    raise
            await dispatcher.transport.sleep(next(self._delays))

    async def _connection(self) -> AsyncGenerator[Item[V] | Checkpoint | Reset, None]:
        scanning = self._since.startswith(("beginning", "scan."))
        params = {"encoding": "base64url", "prefix": self._prefix, "since": self._since,
                  **(self._quorum if scanning else {}), "heartbeat": f"{_HEARTBEAT_SECONDS}s"}
        path, name = self._bucket._path + "/watch", self._bucket.name
        call = Call(STREAM, "GET", path, params, operation="watch", bucket=name)
        stream = (await self._bucket._send(call, None)).stream
        assert stream
        self._has_connected = True
        parser = EventParser()
        try:
            while not self._bucket._dispatcher.closed and (chunk := await stream.read(_MAX_SILENCE)):
                for fields in parser.parse(chunk):
                    if event := fields.get("event"):
                        data = json.loads(fields["data"])
                    if event == "change":
                        yield parse_item(data, self._bucket.codec)
                    elif event == "reset":
                        yield Reset()
                    elif event == "problem":
                        if ends_stream(failed := problem_failure(data)):
                            raise failed.error
                        return
                    if "id" in fields:
                        self._since, self._delays = fields["id"], backoff()
                        yield Checkpoint(self._since)
        finally:
            stream.close()
