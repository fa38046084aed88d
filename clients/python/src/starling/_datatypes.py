"""Counters, numbers, sets and maps."""

from typing import Any, AsyncGenerator, Callable, Generic

from . import _ranges as ranges
from . import _wire as wire
from ._call import INCREMENT, LINEARIZABLE, PLAIN_INCREMENT, READ, WRITE, Call
from ._handle import Handle, M, iteration, operation
from ._http import Response
from ._items import Items, is_stale
from ._pages import PAGE_SIZE, paged
from ._process import now
from ._retry import last_failure, outcome_unknown
from ._values import TTL, Duration, KeyLike, Level, Name, V, to_key
from ._writers import WRITER_SECONDS, Writer
from .errors import OutcomeUnknownError, StarlingError

_WRITER_REFUSED = ("WRITER_CLOSED", "REQUEST_TOO_OLD", "CLOCK_OFFSET")

OnStale = Callable[[], object] | None


def _report_stale(response: Response, on_stale: OnStale) -> Response:
    if on_stale and is_stale(response):
        on_stale()
    return response


class _Integer(Handle[M]):
    _route: str

    def __init__(self, bucket: Items[M, Any], key: KeyLike) -> None:
        super().__init__(bucket)
        self._bucket = bucket
        self._key = to_key(key)

    @operation
    async def get(
        self, *, r: Level = None, strict: bool = False, sloppy: bool = False, on_stale: OnStale = None,
        timeout: Duration | None = None,
    ) -> int:
        """Return the value, which is 0 at first. on_stale runs if it may be out of date; see Item.stale."""
        params = {"r": r, "strict": strict, "sloppy": sloppy}
        call = self._bucket._call(READ, "GET", self._route, self._route[:-1] + "_get", self._key, params)
        return int(_report_stale(await self._send(call, timeout), on_stale).json()["value"])


class _Increment(Call):
    """An increment that joins its writer's total only when its first attempt starts.

    Later totals would otherwise include an increment that times out in the queue without being sent.
    """

    writer: Writer | None = None
    sequence = 0

    def __init__(self, counter: _Integer[Any], delta: int, params: wire.Fields, deadline: float) -> None:
        bucket = counter._bucket
        super().__init__(INCREMENT, "POST", "", operation="counter_add", bucket=bucket.name)
        self.target = bucket._call(INCREMENT, "POST", "counters", "", counter._key, params).target
        self.options = wire.query_string(params)
        self._counter = counter
        self._delta = delta
        self._deadline = deadline

    def prepare(self, new_id: Callable[[], str]) -> None:
        if not self.writer:
            counter, offset = self._counter, self._counter._dispatcher.cluster.clock_offset
            writer, tally = counter._dispatcher.writers.add(
                counter._bucket.name, counter._key, self._delta, now() + offset, self._deadline + offset)
            self.writer, self.sequence = writer, tally["sequence"]
            self.target += wire.query_string(tally)


class Counter(_Integer[M]):
    """A counter in a bucket with conflict="counter". It stays writable during network partitions."""

    _route = "counters"

    @operation
    async def add(
        self, delta: int = 1, *, w: Level = None, strict: bool = False, sloppy: bool = False,
        timeout: Duration | None = None,
    ) -> None:
        """Add a 64-bit integer exactly once, or at most once if the outcome is unknown."""
        delta = wire.int64(delta)
        deadline = min(self._dispatcher.deadline(timeout), now() + WRITER_SECONDS)
        try:
            await self._add(delta, {"w": w, "strict": strict, "sloppy": sloppy}, deadline)
        except StarlingError as error:
            if error.reason not in _WRITER_REFUSED:
                raise
            await self._dispatcher.discover(deadline)
            await self._add(delta, {"w": w, "strict": strict, "sloppy": sloppy}, deadline)

    async def _add(self, delta: int, params: wire.Fields, deadline: float) -> None:
        writers, call = self._dispatcher.writers, _Increment(self, delta, params, deadline)
        try:
            await self._send_total(call, deadline)
            return
        except StarlingError as error:
            if not (writer := call.writer):
                raise
            if last_failure(error).reason in _WRITER_REFUSED:
                writer.expires = 0
            if isinstance(error, OutcomeUnknownError):
                raise
            if error.reason != "TOO_MANY_SIBLINGS":
                if writers.withdraw(writer, call.sequence, delta):
                    raise
                raise outcome_unknown(error) from error
            # The counter is full. Later totals include this delta too, so it can leave the writer only
            # if all of them are rejected and no more follow.
            waiter = self._dispatcher.transport.waiter()
            writers.retire(writer, call.sequence, waiter)
            await waiter.wait(deadline - now())
            # A fallback node can accept a later total, which then counts this increment. Only a reply
            # of its own would add the increment to a session.
            if writer.acknowledged.get(call.options, 0) > call.sequence and not self._session:
                return
            if writer.has_later_calls(call.sequence) or writer.last_maybe_applied > call.sequence:
                raise outcome_unknown(error) from error
        params = params | {"delta": delta}
        plain = self._bucket._call(PLAIN_INCREMENT, "POST", self._route, "counter_add", self._key, params)
        await self._send_until(plain, deadline)

    async def _send_total(self, call: _Increment, deadline: float) -> None:
        maybe_applied, stored_with = True, None  # also if the call is canceled
        try:
            reply = (await self._send_until(call, deadline)).json()
            assert call.writer
            call.writer.bucket_id, stored_with = reply["bucket_id"], call.options
        except StarlingError as error:
            maybe_applied = isinstance(error, OutcomeUnknownError)
            raise
        finally:
            if call.writer:
                self._dispatcher.writers.finish(call.writer, call.sequence, maybe_applied, stored_with)

    @operation
    async def reset(
        self, *, r: Level = None, w: Level = None, strict: bool = False, sloppy: bool = False,
        timeout: Duration | None = None,
    ) -> None:
        """Remove the increments that a read observes. Concurrent increments remain."""
        self._dispatcher.writers.forget(self._bucket.name, self._key)
        params = {"r": r, "w": w, "strict": strict, "sloppy": sloppy}
        call = self._bucket._call(WRITE, "DELETE", self._route, "counter_reset", self._key, params)
        await self._send(call, timeout)


class Number(_Integer[M]):
    """An atomic 64-bit integer in a linearizable bucket."""

    _route = "numbers"

    @operation
    async def add(
        self, delta: int = 1, *, if_at_least: int | None = None, ttl: TTL = None, fence: int | None = None,
        timeout: Duration | None = None,
    ) -> int | None:
        """Add delta and return the sum, or None if a retry found that a later write had replaced it."""
        params = {"delta": wire.int64(delta), "fence": wire.fence_text(fence), **wire.ttl_fields(ttl)}
        condition = wire.condition(self._bucket.codec, if_at_least=if_at_least)
        call = self._bucket._call(
            LINEARIZABLE, "POST", self._route, "number_add", self._key, params, condition)
        total: int | None = (await self._send(call, timeout)).json().get("value")
        return total


class _Collection(Handle[M], Generic[M, V]):
    _route: str

    def __init__(self, bucket: Items[M, V], key: Name) -> None:
        super().__init__(bucket)
        self._bucket = bucket
        self._key = key
        self._codec = bucket.codec
        self._path = f"{bucket._path}/{self._route}/{wire.key_segment(key)}"

    def _call(self, method: str, name: Name, params: wire.Fields, body: bytes | None = None) -> Call:
        call = Call(READ if method == "GET" else WRITE, method, f"{self._path}/{wire.key_segment(name)}",
                    params | {"encoding": "base64url"}, body, missing_ok=method != "PUT",
                    operation=f"{self._route[:-1]}_{method.lower()}", bucket=self._bucket.name)
        call.raw = method == "GET"
        return call

    @operation
    async def count(
        self, *, prefix: Name | None = None, start: Name | None = None, end: Name | None = None,
        r: Level = None, strict: bool = False, sloppy: bool = False, timeout: Duration | None = None,
    ) -> int:
        """Count the elements or fields."""
        params = ranges.bounds(prefix, start, end) | {"r": r, "strict": strict, "sloppy": sloppy}
        return await ranges.count(self._bucket, self._key, params, timeout)

    @operation
    async def clear(
        self, *, r: Level = None, w: Level = None, strict: bool = False, sloppy: bool = False,
        timeout: Duration | None = None,
    ) -> ranges.Deleted:
        """Remove all elements or fields, like Bucket.delete_range."""
        params = {"encoding": "base64url", "all": True, "r": r, "w": w, "strict": strict, "sloppy": sloppy}
        return await ranges.delete(self._bucket, self._route, self._key, params, timeout)

    @operation
    async def contains(
        self, name: Name, *, r: Level = None, strict: bool = False, sloppy: bool = False,
        on_stale: OnStale = None, timeout: Duration | None = None,
    ) -> bool:
        """Report whether an element or field exists. on_stale runs if that may be out of date."""
        params = {"r": r, "strict": strict, "sloppy": sloppy}
        response = await self._send(self._call("GET", name, params), timeout)
        return _report_stale(response, on_stale).status != 404

    @operation
    async def discard(
        self, name: Name, *, r: Level = None, w: Level = None, strict: bool = False, sloppy: bool = False,
        timeout: Duration | None = None,
    ) -> None:
        """Remove an element or field if it exists. A concurrent write of it wins.

        With r="one", one reachable owner is enough, but a write that it lacks survives.
        """
        params = {"r": r, "w": w, "strict": strict, "sloppy": sloppy}
        await self._send(self._call("DELETE", name, params), timeout)


class Set(_Collection[M, Any]):
    """A set of byte strings in a bucket with conflict="merge"."""

    _route = "sets"

    @operation
    async def add(
        self, element: Name, *, ttl: TTL = None, w: Level = None, strict: bool = False, sloppy: bool = False,
        timeout: Duration | None = None,
    ) -> None:
        """Add an element."""
        params = {"w": w, "strict": strict, "sloppy": sloppy, **wire.ttl_fields(ttl)}
        await self._send(self._call("PUT", element, params), timeout)

    @iteration
    def members(
        self, *, prefix: Name | None = None, start: Name | None = None, end: Name | None = None,
        reverse: bool = False, limit: int | None = None, page_size: int = PAGE_SIZE, r: Level = None,
        strict: bool = False, sloppy: bool = False, timeout: Duration | None = None,
    ) -> AsyncGenerator[bytes, None]:
        """Iterate over the elements in order."""
        params = {**ranges.bounds(prefix, start, end), "reverse": reverse, "r": r, "strict": strict,
                  "sloppy": sloppy}
        return paged(self._bucket, "set_list", self._path, params, _parse_name, timeout, limit, page_size,
                     "elements")


class Map(_Collection[M, V]):
    """A map in a bucket with conflict="merge". Its values use the bucket's codec."""

    _route = "maps"

    @operation
    async def get(
        self, field: Name, *, r: Level = None, strict: bool = False, sloppy: bool = False,
        on_stale: OnStale = None, timeout: Duration | None = None,
    ) -> V | None:
        """Return a field's value, or None. on_stale runs if it may be out of date; see Item.stale."""
        params = {"r": r, "strict": strict, "sloppy": sloppy}
        response = _report_stale(await self._send(self._call("GET", field, params), timeout), on_stale)
        return None if response.status == 404 else self._codec.decode(response.body)

    @operation
    async def set(
        self, field: Name, value: V, *, ttl: TTL = None, w: Level = None, strict: bool = False,
        sloppy: bool = False, timeout: Duration | None = None,
    ) -> None:
        """Write a field."""
        params = {"w": w, "strict": strict, "sloppy": sloppy, **wire.ttl_fields(ttl)}
        await self._send(self._call("PUT", field, params, self._codec.encode(value)), timeout)

    @iteration
    def items(
        self, *, prefix: Name | None = None, start: Name | None = None, end: Name | None = None,
        reverse: bool = False, limit: int | None = None, page_size: int = PAGE_SIZE, r: Level = None,
        strict: bool = False, sloppy: bool = False, timeout: Duration | None = None,
    ) -> AsyncGenerator[tuple[bytes, V], None]:
        """Iterate over the pairs of field and value in order."""
        def parse(entry: wire.Fields) -> tuple[bytes, V]:
            return _parse_name(entry), self._codec.decode(wire.parse_bytes(entry, "value") or b"")

        params = {**ranges.bounds(prefix, start, end), "reverse": reverse, "r": r, "strict": strict,
                  "sloppy": sloppy}
        return paged(self._bucket, "map_list", self._path, params, parse, timeout, limit, page_size, "fields")

    @iteration
    def keys(
        self, *, prefix: Name | None = None, start: Name | None = None, end: Name | None = None,
        reverse: bool = False, limit: int | None = None, page_size: int = PAGE_SIZE, r: Level = None,
        strict: bool = False, sloppy: bool = False, timeout: Duration | None = None,
    ) -> AsyncGenerator[bytes, None]:
        """Iterate over the fields in order, without transferring their values."""
        params = {**ranges.bounds(prefix, start, end), "reverse": reverse, "keys_only": True, "r": r,
                  "strict": strict, "sloppy": sloppy}
        return paged(self._bucket, "map_list", self._path, params, _parse_name, timeout, limit, page_size,
                     "fields")


def _parse_name(entry: wire.Fields) -> bytes:
    return wire.parse_bytes(entry, "name") or b""
