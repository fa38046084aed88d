"""The reads and writes of single items, which buckets and data types share."""

from typing import Generic

from . import _wire as wire
from ._call import READ, WRITE, Call, Kind
from ._handle import Handle, M
from ._http import Response
from ._values import Codec, Item, Key, V, Version, Written


class Items(Handle[M], Generic[M, V]):
    __slots__ = ("name", "codec")  # shows them to create_autospec

    def __init__(self, parent: Handle[M], name: str, codec: Codec[V]) -> None:
        super().__init__(parent)
        if not isinstance(codec, Codec):
            raise TypeError(f"codec must be starling.BYTES, TEXT, JSON or another Codec, got {codec!r}")
        self.name = name
        self.codec = codec
        self._path = wire.bucket_path(name)

    def _call(
        self, kind: Kind, method: str, route: str, operation: str, key: Key, params: wire.Fields,
        condition: wire.Fields | None = None, body: bytes | None = None,
    ) -> Call:
        call = Call(kind, method, f"{self._path}/{route}/{wire.url_key(key.partition)}", params, body,
                    operation=operation, bucket=self.name, missing_ok=method in ("GET", "DELETE"))
        # Keys are always in base64url, which no proxy rewrites as it would "/" or "..".
        call.target += "encoding=base64url&" + (f"sort={wire.url_key(key.sort)}&" if key.sort else "")
        call.raw = method == "GET" and route == "items" and "format" not in params
        if condition:
            params, call.headers = wire.split_condition(condition)
            call.target += wire.query_string(params)
        return call

    async def _read(self, key: Key, params: wire.Fields, deadline: float) -> Item[V]:
        response = await self._send_until(self._call(READ, "GET", "items", "get", key, params), deadline)
        headers = response.headers
        context, version = headers.get("starling-context", "too-large"), headers.get("starling-version", "")
        if context == "too-large" or response.status == 200 and not version:  # the headers were full
            call = self._call(READ, "GET", "items", "get", key, params | {"format": "json"})
            return wire.parse_item((await self._send_until(call, deadline)).json(), self.codec)
        item = Item(key, _versions(response), context, self.codec)
        item.stale = is_stale(response)
        return item

    async def _read_past(self, key: Key, params: wire.Fields, deadline: float) -> Item[V]:
        call = self._call(READ, "GET", "items", "get", key, params)
        call.slow = True
        response = await self._send_until(call, deadline)
        item = Item(key, _versions(response), "", self.codec)
        item.notices = tuple(response.headers.get("starling-notices", "").replace(",", " ").split())
        return item

    async def _write(
        self, key: Key, value: V, params: wire.Fields, condition: wire.Fields, deadline: float,
    ) -> Written:
        call = self._call(WRITE, "PUT", "items", "put", key, params, condition, self.codec.encode(value))
        return wire.parse_written((await self._send_until(call, deadline)).json())


def is_stale(response: Response) -> bool:
    """Report whether too few owners answered a get."""
    return "starling-stale" in response.headers


def _versions(response: Response) -> list[Version]:
    if response.status == 200:
        expires = wire.parse_time(response.headers.get("starling-expires"))
        return [Version(response.headers.get("starling-version", ""), response.body, expires)]
    return wire.parse_versions(response.json()) if response.status == 300 else []
