"""Iteration over paged responses."""

from typing import Any, AsyncGenerator, Callable, TypeVar

from ._call import READ, Call
from ._items import Items
from ._values import Duration
from ._wire import Fields

T = TypeVar("T")
PAGE_SIZE = 1000


async def paged(
    bucket: Items[Any, Any], operation: str, path: str, params: Fields, parse: Callable[[Fields], T],
    timeout: Duration | None, limit: int | None = None, page_size: int = PAGE_SIZE, list_name: str = "items",
) -> AsyncGenerator[T, None]:
    """Yield up to `limit` entries. Each page is fetched when needed, and has its own timeout."""
    if limit is not None and limit < 0:
        raise ValueError(f"limit must not be negative, got {limit}")
    token = None
    while limit != 0:
        position = {"limit": min(limit or page_size, page_size), "page_token": token}
        call = Call(READ, "GET", path, params | position, operation=operation, bucket=bucket.name, slow=True)
        page = (await bucket._send(call, timeout)).json()
        entries = page[list_name][:limit]
        for entry in entries:
            yield parse(entry)
        if not (token := page.get("next_page_token")):
            return
        if limit is not None:
            limit -= len(entries)
