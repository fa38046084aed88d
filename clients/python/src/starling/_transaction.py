"""Atomic writes to several items."""

from dataclasses import dataclass
from typing import Any, TypeVar

from . import _wire as wire
from ._bucket import Bucket
from ._call import LINEARIZABLE, Call
from ._handle import Handle, M, operation
from ._values import TTL, Duration, KeyLike, V, to_json, to_key
from ._wire import UNSET

T = TypeVar("T", bound="Transaction[Any]")


@dataclass(frozen=True)
class Commit:
    """A committed transaction. `numbers` holds the sums of its add actions, in order."""

    numbers: list[int]
    repeated: bool


def item_fields(owner: Handle[M], bucket: Bucket[M, Any], key: KeyLike) -> wire.Fields:
    if not isinstance(bucket, Bucket) or bucket._dispatcher is not owner._dispatcher or bucket._session:
        raise TypeError("expected a Bucket of the same client, outside a session")
    return {"bucket": bucket.name, **wire.key_fields(to_key(key))}


class Transaction(Handle[M]):
    """Collects up to 100 actions on linearizable buckets. Only commit sends them.

    The options are those of Bucket. A transaction is not meant to be shared between threads.
    """

    def __init__(self, client: Handle[M], token: str | None) -> None:
        super().__init__(client)
        self._token = token
        self._actions: list[wire.Fields] = []

    def set(
        self: T, bucket: Bucket[M, V], key: KeyLike, value: V, *, ttl: TTL = None, if_absent: bool = False,
        if_present: bool = False, if_version: str | None = UNSET, if_value: V = UNSET,
        fence: int | None = None,
    ) -> T:
        """Write an item."""
        fields = wire.bytes_fields(value=bucket.codec.encode(value)) | wire.ttl_fields(ttl)
        return self._append("put", bucket, key, fence, fields, if_absent=if_absent, if_present=if_present,
                            if_version=if_version, if_value=if_value)

    def add(
        self: T, bucket: Bucket[M, Any], key: KeyLike, delta: int, *, ttl: TTL = None,
        if_at_least: int | None = None, fence: int | None = None,
    ) -> T:
        """Add to a number."""
        fields = {"delta": wire.int64(delta), **wire.ttl_fields(ttl)}
        return self._append("add", bucket, key, fence, fields, if_at_least=if_at_least)

    def delete(
        self: T, bucket: Bucket[M, V], key: KeyLike, *, if_present: bool = False,
        if_version: str | None = UNSET, if_value: V = UNSET, fence: int | None = None,
    ) -> T:
        """Delete an item."""
        return self._append("delete", bucket, key, fence, {}, if_present=if_present, if_version=if_version,
                            if_value=if_value)

    def check(
        self: T, bucket: Bucket[M, V], key: KeyLike, *, if_absent: bool = False, if_present: bool = False,
        if_version: str | None = UNSET, if_value: V = UNSET, if_at_least: int | None = None,
    ) -> T:
        """Require a condition of an item without writing it."""
        return self._append("check", bucket, key, None, {}, if_absent=if_absent, if_present=if_present,
                            if_version=if_version, if_value=if_value, if_at_least=if_at_least)

    def _append(
        self: T, op: str, bucket: Bucket[M, Any], key: KeyLike, fence: int | None, fields: wire.Fields,
        **conditions: Any,
    ) -> T:
        action = {"op": op, "fence": wire.fence_text(fence), **item_fields(self, bucket, key), **fields}
        self._actions.append(wire.present(action | wire.condition(bucket.codec, **conditions)))
        return self

    @operation
    async def commit(self, *, timeout: Duration | None = None) -> Commit:
        """Apply all actions or none. Without a token, each call is a new transaction."""
        body = to_json(wire.present({"token": self._token, "actions": self._actions}))
        call = Call(LINEARIZABLE, "POST", "/v1/transactions/write", body=body, operation="transaction",
                    slow=True)
        reply = (await self._send(call, timeout)).json()
        return Commit([number["value"] for number in reply.get("numbers", [])], reply["repeated"])
