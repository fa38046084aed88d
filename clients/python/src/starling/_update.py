"""The read with which an update begins."""

from typing import Any

from . import _wire as wire
from ._call import READ, Call
from ._items import Items
from ._values import Item, Key, V
from .errors import InvalidArgumentError

_REMEDIES = {"merge": "set_at or map_at to change single elements or fields", "counter": "counter(key).add"}


async def read_for_update(bucket: Items[Any, V], key: Key, params: wire.Fields, deadline: float) -> Item[V]:
    """Read all of an item's versions, and raise if the bucket's conflict policy could lose an update."""
    # A raw response would hide a tombstone beside the value.
    call = bucket._call(READ, "GET", "items", "get", key, params | {"format": "json"})
    fields = (await bucket._send_until(call, deadline)).json()
    if not (conflict := fields.get("conflict")):
        # A node of release 0.8 omits the policy. It is not cached, because the bucket can be recreated.
        call = Call(READ, "GET", bucket._path, operation="get_bucket", bucket=bucket.name)
        conflict = (await bucket._dispatcher.send(call, deadline)).json()["conflict"]
    if conflict not in ("siblings", "linearizable"):
        remedy = _REMEDIES.get(conflict, "set to overwrite the value")
        raise InvalidArgumentError(
            f"bucket {bucket.name!r} has the conflict policy {conflict}, which would lose one of two "
            f"concurrent updates; use {remedy}, or a linearizable bucket", "INVALID_ARGUMENT")
    return wire.parse_item(fields, bucket.codec)
