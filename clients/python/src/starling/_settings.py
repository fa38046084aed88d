"""Compares the settings that create_bucket names with those of an existing bucket."""

import re
from decimal import Decimal
from typing import Any, Callable

from ._wire import Fields

_LEVELS = {"one": "1", "two": "2", "three": "3"}
_UNIT_SECONDS = {"ns": "1e-9", "us": "1e-6", "µs": "1e-6", "ms": "1e-3", "s": "1", "m": "60", "h": "3600",
                 "d": "86400"}
_DURATION_PART = re.compile(r"(\d+(?:\.\d*)?)(ns|us|µs|ms|s|m|h|d)")


def _level(level: object) -> str:
    text = str(level).lower()
    return _LEVELS.get(text, text.lstrip("0"))


def _conflict(policy: str | None) -> str:
    text = (policy or "siblings").lower()
    return "linearizable" if text == "linear" else text


def _seconds(ttl: str | None) -> object:
    text = ttl or "none"
    if _DURATION_PART.sub("", text):
        return text
    return sum(Decimal(count) * Decimal(_UNIT_SECONDS[unit]) for count, unit in _DURATION_PART.findall(text))


# Each function returns the meaning of a setting. A node omits some settings that have their default.
_MEANINGS: dict[str, Callable[[Any], object]] = {
    "conflict": _conflict, "r": _level, "w": _level, "ttl": _seconds, "strict": bool,
    "durability": lambda text: str(text).lower(), "max_bytes": lambda count: count or 0,
    "datacenters": lambda replicas: replicas or {},
}


def difference(wanted: Fields, found: Fields) -> str | None:
    """Return the first setting that differs. The conflict policy counts even if it is not wanted."""
    for name, value in ({"conflict": None} | wanted).items():
        if name != "conflict" and value == "" or (name, value) == ("n", 0):
            continue  # as in the HTTP API, these select the default
        meaning = _MEANINGS.get(name, lambda same: same)
        if meaning(value) != meaning(found.get(name)):
            return name
    return None
