"""Keys, codecs and the results of calls."""

import functools
import json
import math
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Callable, Generic, Literal, NamedTuple, TypeVar, Union

from .errors import SiblingsError

V = TypeVar("V")
Name = Union[str, bytes]
KeyLike = Union[Name, tuple[Name, Name]]
Level = Union[str, int, None]
Duration = Union[float, timedelta]
TTL = Union[Duration, Literal["keep", "none"], None]


class Key(NamedTuple):
    """An item's key. Calls also accept a partition key alone, and text, which they encode as UTF-8."""

    partition: bytes
    sort: bytes = b""


def to_bytes(name: Name) -> bytes:
    if isinstance(name, str):
        return name.encode()
    if isinstance(name, bytes):
        return name
    raise TypeError(f"expected str or bytes, got {type(name).__name__}")


def to_key(key: KeyLike) -> Key:
    partition, sort = key if isinstance(key, tuple) else (key, b"")
    result = Key(to_bytes(partition), to_bytes(sort))
    if not result.partition:
        raise ValueError("a partition key must not be empty")
    return result


def to_json(value: Any) -> bytes:
    text = json.dumps(value, separators=(",", ":"), ensure_ascii=False, allow_nan=False)
    return text.encode(errors="backslashreplace")  # escapes a lone surrogate, as JavaScript does


class Codec(Generic[V]):
    """A pair of functions that convert a bucket's values to and from bytes."""

    def __init__(self, encode: Callable[[V], bytes], decode: Callable[[bytes], V]) -> None:
        self.encode: Callable[[V], bytes] = functools.partial(_encode, encode)
        self.decode = decode


def _encode(encode: Callable[[V], bytes], value: V) -> bytes:
    return to_bytes(encode(value))


BYTES: Codec[bytes] = Codec(to_bytes, bytes)
TEXT: Codec[str] = Codec(str.encode, bytes.decode)
JSON: Codec[Any] = Codec(to_json, json.loads)


class Version(NamedTuple):
    """A stored version of an item. `data` is None for a tombstone, and after a read with keys_only."""

    version: str
    data: bytes | None
    expires: datetime | None = None
    tombstone: bool = False


class Item(Generic[V]):
    """The result of a read. It is false if the item has no value.

    Pass `context` to put or delete to replace exactly the versions that were read.
    """

    #: After a read of the past, the kinds of the archive's notices for that time, such as "rounded".
    notices: tuple[str, ...] = ()
    #: True if too few owners answered a get, so the item may lack acknowledged writes.
    stale: bool = False

    def __init__(self, key: Key, versions: list[Version], context: str, codec: Codec[V]) -> None:
        self.key = key
        self.versions = versions
        self.context = context
        self._codec = codec
        self._values: list[V] | None = None

    def __getstate__(self) -> dict[str, Any]:
        if self._codec.decode in (BYTES.decode, TEXT.decode, JSON.decode):
            return vars(self) | {"_codec": Codec[Any](to_bytes, self._codec.decode)}
        # The functions of another codec may be lambdas, so its values are pickled instead.
        return vars(self) | {"_values": self.values, "_codec": BYTES}

    def __bool__(self) -> bool:
        return any(not v.tombstone for v in self.versions)

    def __repr__(self) -> str:
        mark = " (stale)" if self.stale else ""
        return f"<Item {tuple(self.key)}: {[v.data for v in self.versions if not v.tombstone]}{mark}>"

    @property
    def values(self) -> list[V]:
        """The values of all siblings. They are decoded on first use, so a bad one cannot end a scan."""
        if self._values is None:
            self._values = [self._codec.decode(v.data) for v in self.versions if v.data is not None]
        return self._values

    @property
    def value(self) -> V | None:
        """The only value, or None. Raises SiblingsError if there are siblings with different bytes."""
        values = self.values
        if len(values) > 1:
            self._only()
        return values[0] if values else None

    @property
    def version(self) -> str | None:
        """The version of `value`, for if_version."""
        only = self._only()
        return only.version if only else None

    @property
    def expires(self) -> datetime | None:
        """When `value` expires, or None."""
        only = self._only()
        return only.expires if only else None

    def _only(self) -> Version | None:
        live = [v for v in self.versions if not v.tombstone]
        if len(live) < 2:
            return live[0] if live else None
        if any(v.data is None or v.data != live[0].data for v in live):
            raise SiblingsError(f"the item has {len(live)} siblings; merge its values", "SIBLINGS")
        # Equal siblings are one value, which lasts as long as any of them.
        return max(live, key=lambda v: v.expires.timestamp() if v.expires else math.inf)


@dataclass(frozen=True)
class Written:
    """The result of a write. Its fields can be empty if a retry found the write already replaced."""

    version: str
    context: str


@dataclass(frozen=True)
class Checkpoint:
    """A position in a feed. Save `since` after handling the earlier events, and pass it to watch."""

    since: str


@dataclass(frozen=True)
class Reset:
    """The feed starts a scan of the bucket. Discard the items that it has delivered so far."""
