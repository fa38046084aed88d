"""Counts and deletes of a range of sort keys, which a node works off in steps."""

from dataclasses import dataclass
from typing import Any

from . import _wire as wire
from ._call import RANGE_DELETE, READ, Call
from ._items import Items
from ._retry import outcome_unknown
from ._values import Duration, Name
from .errors import StarlingError


@dataclass(frozen=True)
class Deleted:
    """The result of a range delete. It spares the items that were written after it began."""

    deleted: int
    spared: int


def bounds(prefix: Name | None, start: Name | None, end: Name | None) -> wire.Fields:
    return {"encoding": "base64url", "prefix": wire.url_key(prefix), "from": wire.url_key(start),
            "to": wire.url_key(end)}


async def count(bucket: Items[Any, Any], key: Name, params: wire.Fields, timeout: Duration | None) -> int:
    path, total = f"{bucket._path}/count/{wire.key_segment(key)}", 0
    while True:
        call = Call(READ, "GET", path, params, operation="count", bucket=bucket.name, slow=True)
        call.headers["Starling-Partial"] = "true"
        page = (await bucket._send(call, timeout)).json()
        total += page["count"]
        if page["complete"]:
            return total
        params = params | {"page_token": page["next_page_token"]}


async def delete(
    bucket: Items[Any, Any], route: str, key: Name, params: wire.Fields, timeout: Duration | None,
) -> Deleted:
    path, deleted, spared = f"{bucket._path}/{route}/{wire.key_segment(key)}", 0, 0
    while True:
        call = Call(RANGE_DELETE, "DELETE", path, params, operation="delete_range", bucket=bucket.name,
                    slow=True)
        call.headers["Starling-Partial"] = "true"
        try:
            response = await bucket._send(call, timeout)
        except StarlingError as error:
            if deleted and error.outcome == "rejected":  # the earlier steps have taken effect
                raise outcome_unknown(error) from error
            raise
        page = response.json()
        deleted, spared = deleted + page["deleted"], spared + page["spared"]
        if response.status != 202:
            return Deleted(deleted, spared)
        params = params | {"page_token": page["next_page_token"]}
