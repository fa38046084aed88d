"""The blocking transport, on http.client."""

import contextlib
import http.client
import io
import select
import socket
import ssl
import sys
import threading
import time
import weakref
from concurrent import futures
from typing import Any, AsyncGenerator, Awaitable, Generator, TypeVar, cast

from ._process import PerProcess, now, this_process
from ._transport import IDLE_TIMEOUT, Address, NoResponse, Request, Response

T = TypeVar("T")
_MAX_IDLE_PER_NODE = 64


def run(awaitable: Awaitable[T]) -> T:
    """Return the result of a coroutine that never suspends."""
    try:
        next(awaitable.__await__())
    except StopIteration as stop:
        return cast(T, stop.value)
    raise RuntimeError("the blocking client cannot await; use starling.asyncio")


def _advance(generator: AsyncGenerator[T, None]) -> T:
    # An event loop on this thread would adopt the generator, and end it silently when the loop stops.
    hooks = sys.get_asyncgen_hooks()
    try:
        sys.set_asyncgen_hooks(None, None)
        return run(generator.__anext__())
    finally:
        sys.set_asyncgen_hooks(*hooks)


def _remaining(deadline: float) -> float:
    if (left := deadline - now()) <= 0:
        raise TimeoutError
    return left


def _resolve(address: Address, deadline: float) -> list[Any]:
    host, port, _ = address
    with contextlib.suppress(socket.gaierror):
        return socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
    found: futures.Future[list[Any]] = futures.Future()

    def look_up() -> None:
        try:
            found.set_result(socket.getaddrinfo(host, port, type=socket.SOCK_STREAM))
        except OSError as error:
            found.set_exception(error)

    # A lookup has no timeout, so it needs a thread that the call can abandon.
    threading.Thread(target=look_up, name="starling-resolve", daemon=True).start()
    if not futures.wait([found], _remaining(deadline)).done:
        raise TimeoutError
    return found.result()


def _connect(address: Address, tls: ssl.SSLContext | None, deadline: float) -> socket.socket:
    targets = [info[4][:2] for info in _resolve(address, deadline)]
    while True:
        share = _remaining(deadline) / len(targets)
        try:
            sock = socket.create_connection(targets.pop(0), share)
            break
        except OSError:
            if not targets:
                raise
    try:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock.settimeout(_remaining(deadline))
        return tls.wrap_socket(sock, server_hostname=address.tls_name or address.host) if tls else sock
    except BaseException:
        sock.close()
        raise


class _DeadlineSocket(io.RawIOBase):
    """The socket that http.client sees. A plain socket's timeout would restart with every byte."""

    def __init__(self, sock: socket.socket) -> None:
        self.sock = sock
        self.deadline = 0.0
        self.ended = False

    def sendall(self, data: bytes) -> None:
        rest = memoryview(data)
        while rest:
            self.sock.settimeout(_remaining(self.deadline))
            rest = rest[self.sock.send(rest):]

    def readinto(self, buffer: Any) -> int:
        self.sock.settimeout(_remaining(self.deadline))
        count = self.sock.recv_into(buffer)
        self.ended = count == 0
        return count

    def readable(self) -> bool:
        return True

    def makefile(self, mode: str) -> io.BufferedReader:
        return io.BufferedReader(self)

    def close(self) -> None:
        """Do nothing: each response closes its file, but _Connection owns the socket."""


class _Connection:
    def __init__(self, address: Address, sock: socket.socket) -> None:
        self.close = weakref.finalize(self, sock.close)
        self.close.atexit = False  # the application's exit handlers may still use the client
        self.io = _DeadlineSocket(sock)
        self._host = str(address)
        self.idle_since = 0.0
        self.process = this_process()

    def is_stale(self) -> bool:
        """Detect a closed connection before a write is sent on it, which would make its outcome unknown."""
        # A call that spans a fork, as in a greenlet, returns the parent's connection to the child's pool.
        if now() - self.idle_since > IDLE_TIMEOUT or self.process != this_process():
            return True
        if not hasattr(select, "poll"):
            return bool(select.select([self.io.sock], [], [], 0)[0])
        poll = select.poll()
        poll.register(self.io.sock, select.POLLIN)
        return bool(poll.poll(0))

    def exchange(self, request: Request, deadline: float) -> http.client.HTTPResponse:
        self.io.deadline = deadline
        # HTTPConnection would validate the target and headers again, and send the body separately.
        head = f"{request.method} {request.target} HTTP/1.1\r\nHost: {self._host}\r\n"
        for name, value in request.headers.items():
            head += f"{name}: {value}\r\n"
        body = request.body or b""
        if request.method != "GET":
            head += f"Content-Length: {len(body)}\r\n"
        try:
            self.io.sendall(f"{head}Accept-Encoding: identity\r\n\r\n".encode() + body)
        except (BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):
            pass  # a proxy can reject a large body, and close before all of it is sent
        reply = http.client.HTTPResponse(cast(socket.socket, self.io))
        reply.begin()
        if self.io.ended:  # http.client would report truncated headers as an empty response
            raise ConnectionError("the connection closed in the response's headers")
        return reply


class _Stream:
    def __init__(self, connection: _Connection, reply: http.client.HTTPResponse) -> None:
        self._connection = connection
        self._reply = reply

    async def read(self, timeout: float) -> bytes:
        self._connection.io.deadline = now() + timeout
        try:
            # A forked child reconnects instead of taking its parent's events.
            return self._reply.read1(1 << 16) if self._connection.process == this_process() else b""
        except (OSError, http.client.HTTPException):
            return b""

    async def close(self) -> None:
        self._connection.close()


class BlockingTransport(PerProcess):
    """A Transport that gives each concurrent call a pooled connection."""

    def __init__(self, tls: ssl.SSLContext | None) -> None:
        super().__init__()
        self._tls = tls
        self._closed = False

    def _reset(self) -> None:
        self._idle: dict[Address, list[_Connection]] = {}

    async def send(self, address: Address, request: Request, timeout: float) -> Response | NoResponse:
        deadline = now() + timeout
        connection = None
        try:
            connection = self._take(address) or _Connection(address, _connect(address, self._tls, deadline))
            reply = connection.exchange(request, deadline)
            headers = {name.lower(): value for name, value in reply.headers.raw_items()}
            if request.streaming and reply.status == 200:
                return Response(reply.status, headers, b"", _Stream(connection, reply))
            response = Response(reply.status, headers, reply.read())
        except BaseException as error:
            if connection:
                connection.close()
            if isinstance(error, (OSError, http.client.HTTPException)):
                return NoResponse.from_error(error, sent=connection is not None)
            raise
        if reply.will_close:
            connection.close()
        else:
            self._give_back(address, connection)
        return response

    def _take(self, address: Address) -> _Connection | None:
        while True:
            with self._lock:
                if not (idle := self._idle.get(address)):
                    self._close_idle(before=now() - IDLE_TIMEOUT)  # also those of departed nodes
                    return None
                connection = idle.pop()
            if not connection.is_stale():
                return connection
            connection.close()

    def _give_back(self, address: Address, connection: _Connection) -> None:
        connection.idle_since = now()
        with self._lock:
            idle = self._idle.setdefault(address, [])
            if not self._closed and len(idle) < _MAX_IDLE_PER_NODE:
                idle.append(connection)
            else:
                connection.close()

    def _close_idle(self, before: float) -> None:
        for address, idle in list(self._idle.items()):
            while idle and idle[0].idle_since <= before:
                idle.pop(0).close()
            if not idle:
                del self._idle[address]

    async def close(self) -> None:
        with self._lock:
            self._closed = True
            self._close_idle(before=now())

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    async def wait(self, future: "futures.Future[None]", timeout: float) -> None:
        futures.wait([future], timeout)

    def call(self, coroutine: Awaitable[T]) -> T:
        return run(coroutine)

    def iterate(self, generator: AsyncGenerator[T, None]) -> Generator[T, None, None]:
        try:
            while True:
                yield _advance(generator)
        except StopAsyncIteration:
            return
        finally:
            run(generator.aclose())
