"""Batches, whose items succeed, fail and are retried independently."""

import math
from dataclasses import dataclass
from typing import Any, Callable, Iterator

from ._call import READ, WRITE, Call, Overlap
from ._http import Response
from ._items import Items
from ._process import now
from ._promises import settle_offset, unsettled
from ._retry import Action, Failure, outcome_unknown, problem_failure
from ._values import Duration, KeyLike, to_json
from ._wire import Fields
from .errors import BatchError, BatchOutcomeUnknownError, StarlingError

_MAX_ITEMS = 1000
_MAX_BODY_BYTES = 1_000_000  # nginx accepts 1 MiB by default, and other proxies read "1 MB" as decimal
_EMPTY_BODY_BYTES = len('{"items":[]}')
_REQUEST_ID_BYTES = len(',"request_id":""') + 36


@dataclass(eq=False)
class Entry:
    key: KeyLike
    fields: Fields
    done: bool = False
    result: Any = None
    error: StarlingError | None = None
    maybe_applied: bool = False
    lost_expiry: float = 0.0  # see Call
    settle_offset: float = -math.inf  # from the response that reported its success


class _BatchCall(Call):
    """A batch. Each attempt sends the entries that are pending when it starts, which are its `part`."""

    def __init__(self, bucket: Items[Any, Any], action: str, params: Fields, entries: list[Entry]) -> None:
        super().__init__(READ if action == "get" else WRITE, "POST", f"{bucket._path}/batch/{action}", params,
                         operation="batch_" + action, bucket=bucket.name, slow=True)
        self._pending = entries
        self._item_failure: Failure | None = None

    def prepare(self, new_id: Callable[[], str]) -> list[Entry]:
        for entry in self._pending:
            if self.kind.has_id and "request_id" not in entry.fields:
                entry.fields["request_id"] = new_id()
        self.body = to_json({"items": [entry.fields for entry in self._pending]})
        self.batch_items = len(self._pending)
        return self._pending

    def check(self, response: Response, part: list[Entry], expiry: float, overlap: Overlap) -> Failure | None:
        if failed := super().check(response, part, expiry, overlap):
            return failed
        failures, offset = {}, settle_offset(response, now())
        for entry, result in list(zip(part, response.json()["results"], strict=True)):
            if "error" not in result:
                entry.result = result["written" if self.kind.writes else "item"]
                entry.done, entry.error, entry.settle_offset = True, None, offset
                continue
            failed = problem_failure(result["error"])
            self._record_entry(entry, failed, expiry)  # even if another attempt has succeeded
            if not entry.done:
                entry.error = failed.error
                if not self._is_final(failed, overlap):
                    failures[entry] = failed
        self._pending = [entry for entry in self._pending if entry in failures]
        remaining = [failures[entry] for entry in self._pending]
        if any("unproven" in failed.error.metadata for failed in remaining):
            self.lifetime_factor *= 2
        self._item_failure = min(remaining, key=_urgency) if remaining else None
        return self._item_failure

    def _is_final(self, failed: Failure, overlap: Overlap) -> bool:
        if failed.action is Action.FAIL:
            return overlap.latest or overlap.alone or not self.kind.writes
        return failed.action is Action.AWAIT_OPEN and overlap.alone

    def _record_entry(self, entry: Entry, failed: Failure, expiry: float) -> None:
        if self.kind.writes and failed.maybe_applied:
            entry.maybe_applied, entry.lost_expiry = True, max(entry.lost_expiry, expiry)

    def record(self, failed: Failure, part: list[Entry], expiry: float) -> None:
        if failed is not self._item_failure:  # the whole request failed
            for entry in part:
                self._record_entry(entry, failed, expiry)
            if "unproven" in failed.error.metadata:
                self.lifetime_factor *= 2
            if failed.action is Action.FAIL:  # it explains more than an item's earlier error
                for entry in self._pending:
                    entry.error = failed.error
        self.maybe_applied = any(entry.maybe_applied for entry in self._pending)

    def discard_id(self) -> bool:
        # An entry that may have been applied must keep its ID, so the refusal is its end.
        self._pending = [e for e in self._pending if self.kind.has_id and not e.maybe_applied]
        self.maybe_applied = False
        for entry in self._pending:
            del entry.fields["request_id"]
        return bool(self._pending)

    def final_error(self, error: StarlingError) -> StarlingError:
        return error  # each entry has its own outcome


def _urgency(failed: Failure) -> int:
    """Order the failures of items. The first decides the next attempt, so those that allow one lead."""
    return {Action.NEW_ID: 1, Action.AWAIT_OPEN: 2, Action.FAIL: 3}.get(failed.action, 0)


def _chunks(entries: list[Entry]) -> Iterator[list[Entry]]:
    """Split a batch in order. An entry that exceeds the limit by itself is alone in its chunk."""
    chunk: list[Entry] = []
    total = _EMPTY_BODY_BYTES
    for entry in entries:
        size = len(to_json(entry.fields)) + _REQUEST_ID_BYTES + len(",")
        if chunk and (len(chunk) == _MAX_ITEMS or total + size > _MAX_BODY_BYTES):
            yield chunk
            chunk, total = [], _EMPTY_BODY_BYTES
        chunk.append(entry)
        total += size
    if chunk:
        yield chunk


async def read_batch(
    bucket: Items[Any, Any], params: Fields, entries: list[Entry], timeout: Duration | None,
) -> None:
    deadline = bucket._dispatcher.deadline(timeout)
    for chunk in _chunks(entries):
        await bucket._send_until(_BatchCall(bucket, "get", params, chunk), deadline)
        for entry in chunk:
            if entry.error:
                raise entry.error


def _settle(entries: list[Entry], deadline: float) -> float:
    """Return when the lost attempts of the written entries have expired. Fail those that need too long."""
    latest = -math.inf
    for entry in entries:
        if entry.lost_expiry and entry.done:
            if (settled_at := entry.lost_expiry + entry.settle_offset) > deadline:
                entry.error = unsettled()
            else:
                latest = max(latest, settled_at)
    return latest


async def write_batch(
    bucket: Items[Any, Any], action: str, params: Fields, entries: list[Entry], timeout: Duration | None,
) -> None:
    deadline = bucket._dispatcher.deadline(timeout)
    for chunk in _chunks(entries):
        try:
            await bucket._send_until(_BatchCall(bucket, action, params, chunk), deadline)
        except StarlingError as error:
            for entry in chunk:
                if not entry.done:
                    entry.error = entry.error or error
    await bucket._sleep_until(_settle(entries, max(deadline, now())))
    errors = {e.key: outcome_unknown(e.error) if e.maybe_applied else e.error for e in entries if e.error}
    if errors:
        worst = max(errors.values(), key=lambda e: e.outcome == "unknown")
        kind = BatchOutcomeUnknownError if worst.outcome == "unknown" else BatchError
        failed = kind(f"{len(errors)} of {len(entries)} writes failed: {worst}", worst.reason, worst.metadata)
        failed.errors = errors
        raise failed from worst
