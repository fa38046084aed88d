"""The asyncio transport, on aiohttp."""

import asyncio
import ssl
import sys
from concurrent.futures import Future
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any, TypeVar

from ._process import Process, now, this_process
from ._transport import IDLE_TIMEOUT, Address, NoResponse, Request, Response

try:
    import aiohttp
    from yarl import URL
except ImportError as missing:
    raise ImportError("starling.asyncio requires aiohttp; install starling-db[asyncio]") from missing

# The timeouts of aiohttp are rounded up to whole seconds, which is too late for a lease.
if sys.version_info >= (3, 11):
    from asyncio import timeout as time_limit
else:
    from async_timeout import timeout as time_limit

T = TypeVar("T")
_FAILURES = (aiohttp.ClientError, aiohttp.http.HttpProcessingError, OSError, asyncio.TimeoutError)
# A pool that is unused for this many seconds has no request in flight, and its node may have left.
_POOL_LIFETIME = 300.0
# Whether the current task's attempt has obtained a connection.
_connected: ContextVar[bool] = ContextVar("starling_connected")


class _Connector(aiohttp.TCPConnector):
    """A connector that appears closed in a forked child, but leaves its connections open.

    Closing a connection would end the parent's TLS session, and remove the socket from the selector
    that both processes share. The finalizers of aiohttp would do that at the latest when the child exits.
    """

    def __init__(self, **options: Any) -> None:
        self._process = this_process()
        super().__init__(**options)

    @property
    def closed(self) -> bool:
        return self._process != this_process() or super().closed

    def __del__(self, *args: Any) -> None:
        if not self.closed:
            super().__del__(*args)

    def _release(self, *args: Any, **kwargs: Any) -> None:
        if not self.closed:
            super()._release(*args, **kwargs)

    async def connect(self, *args: Any, **kwargs: Any) -> Any:
        # Recent versions of aiohttp resend a PUT or DELETE after a disconnect, without the retry flag.
        if _connected.get():
            raise aiohttp.ServerDisconnectedError()
        connection = await super().connect(*args, **kwargs)
        _connected.set(True)
        return connection


class _Resolver(aiohttp.ThreadedResolver):
    """Resolves a certificate's name to one node, because aiohttp 3.8 lacks server_hostname."""

    def __init__(self, host: str) -> None:
        super().__init__()
        self._host = host

    async def resolve(self, host: str, port: int = 0, family: Any = 0) -> Any:
        found = await super().resolve(self._host, port, family)
        return [{**entry, "hostname": host} for entry in found]


@dataclass(repr=False)
class _Pool:
    session: aiohttp.ClientSession
    origin: str
    last_used: float


@dataclass(repr=False)
class _Stream:
    session: aiohttp.ClientSession
    reply: aiohttp.ClientResponse

    async def read(self, timeout: float) -> bytes:
        if self.session.closed:
            return b""  # a forked child reconnects instead of taking its parent's events
        try:
            async with time_limit(timeout):
                return await self.reply.content.readany()
        except _FAILURES:
            return b""

    async def close(self) -> None:
        self.reply.close()
        await self.session.close()


class AsyncioTransport:
    """A Transport with a connection pool for each process, event loop and node."""

    def __init__(self, tls: ssl.SSLContext | None) -> None:
        self._tls = tls
        self._pools: dict[tuple[Process, asyncio.AbstractEventLoop, Address], _Pool] = {}

    async def send(self, address: Address, request: Request, timeout: float) -> Response | NoResponse:
        # A stream has its own pool, so that feeds cannot use up the connections of other calls.
        pool = self._new_pool(address) if request.streaming else await self._shared_pool(address)
        stream = None
        _connected.set(False)
        try:
            async with time_limit(timeout):
                reply = await pool.session.request(
                    request.method, URL(pool.origin + request.target, encoded=True),
                    headers=request.headers, data=request.body, allow_redirects=False)
                if request.streaming and reply.status == 200:
                    stream = _Stream(pool.session, reply)
                return Response(reply.status, reply.headers, b"" if stream else await reply.read(), stream)
        except _FAILURES as error:
            timed_out = isinstance(error, asyncio.TimeoutError)
            return NoResponse.from_error(TimeoutError() if timed_out else error, _connected.get())
        finally:
            if request.streaming and not stream:
                await pool.session.close()

    def _new_pool(self, address: Address) -> _Pool:
        connector = _Connector(
            ssl=self._tls or False, resolver=_Resolver(address.host), keepalive_timeout=IDLE_TIMEOUT)
        session = aiohttp.ClientSession(
            connector=connector, timeout=aiohttp.ClientTimeout(), cookie_jar=aiohttp.DummyCookieJar(),
            headers={"Host": str(address)})
        named = Address(address.tls_name or address.host, address.port)
        return _Pool(session, f"https://{named}" if self._tls else f"http://{address}", now())

    async def _shared_pool(self, address: Address) -> _Pool:
        key = this_process(), asyncio.get_running_loop(), address
        if (pool := self._pools.get(key)) is None:
            pool = self._pools[key] = self._new_pool(address)
            await self._close_pools(before=now() - _POOL_LIFETIME)
        pool.last_used = now()
        return pool

    async def _close_pools(self, before: float) -> None:
        for key, pool in self._pools.copy().items():
            process, loop, _ = key
            due = process == this_process() and (loop.is_closed() or pool.last_used <= before)
            if not due or not self._pools.pop(key, None):
                continue
            if loop.is_closed() or loop is asyncio.get_running_loop():
                await pool.session.close()
            else:
                asyncio.run_coroutine_threadsafe(pool.session.close(), loop)

    async def close(self) -> None:
        await self._close_pools(before=now())

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def wait(self, future: "Future[None]", timeout: float) -> None:
        await asyncio.wait([asyncio.wrap_future(future)], timeout=timeout)

    def call(self, coroutine: T) -> T:
        return coroutine

    def iterate(self, generator: T) -> T:
        return generator
