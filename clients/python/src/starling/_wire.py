"""Conversions between Python values and the URLs, headers and JSON of the HTTP API."""

import math
import operator
import os
import re
import uuid
from base64 import b64decode, b64encode, urlsafe_b64encode
from datetime import datetime, timedelta, timezone
from typing import Any
from urllib.parse import quote

from ._values import TTL, Codec, Duration, Item, Key, Name, V, Version, Written, to_bytes

Fields = dict[str, Any]
INT64 = range(-2**63, 2**63)
# The default of the options for which None has a meaning.
UNSET: Any = ...


def present(fields: Fields) -> Fields:
    return {name: value for name, value in fields.items() if value is not None and value is not False}


def query_string(params: Fields) -> str:
    """Encode the parameters that are set, each followed by an ampersand."""
    text = ""
    for name, value in params.items():
        if value is not None and value is not False:
            for one in value if isinstance(value, list) else (value,):
                text += f"{name}={'true' if one is True else quote(str(one), safe='')}&"
    return text


def url_key(name: Name | None) -> str | None:
    return None if name is None else urlsafe_b64encode(to_bytes(name)).rstrip(b"=").decode()


def key_segment(name: Name) -> str:
    if not (text := url_key(to_bytes(name))):
        raise ValueError("a key, element or field must not be empty")
    return text


def name_segment(name: str) -> str:
    if not name:
        raise ValueError("the name of a bucket or index must not be empty")
    # A proxy's rules match the usual spelling of a dot, but it would resolve "." and ".." as directories.
    return name.replace(".", "%2E") if name in (".", "..") else quote(name, safe="")


def bucket_path(name: str) -> str:
    return "/v1/buckets/" + name_segment(name)


def header_value(name: str, value: str) -> str:
    """Validate a header here, because the errors of HTTP libraries would quote a secret value."""
    if not re.fullmatch(r"[!-~]+", value):
        raise ValueError(f"{name} must be nonempty printable ASCII without spaces or line breaks")
    return value


def seconds(name: str, duration: Duration) -> float:
    value = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        raise TypeError(f"{name} must be seconds or a timedelta, got {duration!r}")
    if not 0 < value < math.inf:
        raise ValueError(f"{name} must be positive and finite, got {duration!r}")
    return value


def duration_text(name: str, duration: Duration | None) -> str | None:
    return None if duration is None else f"{math.ceil(seconds(name, duration) * 1000)}ms"


def ttl_fields(ttl: TTL) -> Fields:
    if isinstance(ttl, str):
        return {"keep_ttl": True} if ttl == "keep" else {"ttl": ttl}
    return {"ttl": duration_text("ttl", ttl)}


def int64(number: int) -> int:
    if (value := int(operator.index(number))) not in INT64:
        raise ValueError(f"{value} does not fit in 64 bits")
    return value


def fence_text(token: int | None) -> str | None:
    return None if token is None else f"{token:016x}"


def uuid7(unix_time: float) -> str:
    # Unlike module random, os.urandom cannot repeat after a fork or a call to random.seed.
    bits = int.from_bytes(os.urandom(10), "big") & ~(0xF << 76 | 3 << 62)
    return str(uuid.UUID(int=int(unix_time * 1000) << 80 | 7 << 76 | 2 << 62 | bits))


def time_text(unix_time: float) -> str:
    return datetime.fromtimestamp(unix_time, timezone.utc).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def moment_text(name: str, moment: datetime | str | None) -> str | None:
    """Return a time in RFC 3339. A naive datetime is in local time."""
    if isinstance(moment, datetime):
        return moment.astimezone(timezone.utc).isoformat().replace("+00:00", "Z")
    if moment is None or isinstance(moment, str):
        return moment
    raise TypeError(f"{name} must be a datetime or RFC 3339 text, got {type(moment).__name__}")


def parse_time(text: str | None) -> datetime | None:
    if not text:
        return None
    # Python 3.10 accepts neither "Z" nor every number of decimals.
    return datetime.fromisoformat(f"{text[:19]}.{text[20:-1][:6]:0<6}+00:00")


def bytes_fields(**fields: bytes) -> Fields:
    return {name + "_base64": b64encode(data).decode() for name, data in fields.items()}


def key_fields(key: Key) -> Fields:
    return bytes_fields(partition_key=key.partition, sort_key=key.sort)


def parse_bytes(fields: Fields, name: str) -> bytes | None:
    if name in fields:
        return to_bytes(fields[name])
    return b64decode(fields[name + "_base64"]) if name + "_base64" in fields else None


def parse_item(fields: Fields, codec: Codec[V]) -> Item[V]:
    key = Key(parse_bytes(fields, "partition_key") or b"", parse_bytes(fields, "sort_key") or b"")
    item = Item(key, parse_versions(fields["versions"]), fields.get("context", ""), codec)
    item.stale = fields.get("stale", False)
    return item


def parse_versions(versions: list[Fields]) -> list[Version]:
    return [Version(v["version"], parse_bytes(v, "value"), parse_time(v.get("expires")), "tombstone" in v)
            for v in versions]


def parse_written(fields: Fields) -> Written:
    return Written(fields.get("version", ""), fields.get("context", ""))


def condition(
    codec: Codec[V], *, context: str | None = None, if_version: str | None = UNSET, if_value: V = UNSET,
    if_absent: bool = False, if_present: bool = False, if_at_least: int | None = None,
) -> Fields:
    """Return a write's condition, if any, as the field of a transaction's action."""
    fields = present({
        "context": context,
        # None is the version of a missing item, so it must not make the write unconditional.
        "if_absent": bool(if_absent) or if_version is None,
        "if_present": bool(if_present),
        "if_version": None if if_version is UNSET else if_version,
        "if_at_least": None if if_at_least is None else int64(if_at_least),
    })
    if if_value is not UNSET:
        fields |= bytes_fields(if_value=codec.encode(if_value))
    if len(fields) > 1:
        raise ValueError("a write can have only one condition or context")
    return fields


def split_condition(fields: Fields) -> tuple[Fields, dict[str, str]]:
    """Convert the result of `condition` to the parameters and headers of a single write."""
    if "context" in fields:
        return {}, {"Starling-Context": header_value("context", fields["context"])}
    if "if_version" in fields:
        return {}, {"If-Match": header_value("if_version", f'"{fields["if_version"]}"')}
    if "if_absent" in fields:
        return {}, {"If-None-Match": "*"}
    if "if_present" in fields:
        return {}, {"If-Match": "*"}
    if "if_value_base64" in fields:
        return {"if_value": url_key(parse_bytes(fields, "if_value"))}, {}
    return fields, {}
