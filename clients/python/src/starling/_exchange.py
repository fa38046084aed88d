"""One request and its response on a non-blocking socket, from name lookup to the last byte."""

import _thread
import contextlib
import errno
import math
import os
import socket
import ssl
import sys
from typing import Any, Generator, NamedTuple, Protocol

from ._http import Address, Response, ResponseParser, UnsupportedResponse
from ._pool import WOULD_BLOCK, Connection
from ._process import now

if sys.platform == "linux":
    import fcntl
    import termios

_PIECE_BYTES = 1 << 16
_PIECES_PER_STEP = 64  # then other attempts and tasks get their turn
_LARGE_REQUEST_BYTES = 1 << 14
_DRAIN_CHECK_SECONDS = 0.1
_FIRST_CONNECT_SECONDS = 0.5
_CERTIFICATE_ALERTS = (
    "SSLV3_ALERT_BAD_CERTIFICATE", "SSLV3_ALERT_CERTIFICATE_EXPIRED", "TLSV1_ALERT_UNKNOWN_CA",
)


class NoResponse(NamedTuple):
    """A failed exchange."""

    reason: str
    detail: str
    tls_failed: bool = False


class Guide(Protocol):
    """Chooses among the IP addresses of a name."""

    def order(self, targets: list[Any]) -> list[Any]:
        """Return the results of getaddrinfo in the order in which to try them."""

    def skip_silent(self, now: float) -> None:
        """Note that an IP address has not accepted the connection in time."""


def _describe(error: OSError) -> NoResponse:
    if isinstance(error, UnsupportedResponse):
        return NoResponse("UNEXPECTED_RESPONSE", str(error))
    if not isinstance(error, ssl.SSLError):
        return NoResponse("UNREACHABLE", str(error))
    # Python has no name for the second of these errors, so only OpenSSL's text identifies it.
    if "wrong version number" in str(error) or "no application protocol" in str(error):
        return NoResponse("UNEXPECTED_RESPONSE", f"the port does not speak HTTP/1.1 over TLS: {error}")
    if getattr(error, "reason", None) in _CERTIFICATE_ALERTS:
        detail = f"the node refused the client's certificate, which may have expired: {error}"
        return NoResponse("UNTRUSTED", detail, tls_failed=True)
    reason = "UNTRUSTED" if isinstance(error, ssl.SSLCertVerificationError) else "UNREACHABLE"
    return NoResponse(reason, str(error), tls_failed=True)


class Exchange:
    """A state machine that never blocks.

    Call `advance` when `connection.sock` is ready for what `reads` and `writes` ask, or at `wake_at`.
    Additional calls are harmless.
    """

    connection: Connection
    reads = False
    writes = False
    wake_at = math.inf
    sent = False  # the request may have reached the node
    reusable = False
    result: Response | NoResponse | None = None

    def __init__(
        self, address: Address, tls: ssl.SSLContext | None, request: bytes, connection: Connection | None,
        guide: Guide | None = None,
    ) -> None:
        self._guide = guide
        self.started = self.progress_at = self.sent_at = now()
        self.parser = ResponseParser()
        self._unacknowledged = 0
        self._steps = self._run(address, tls, request, connection)

    def advance(self) -> None:
        """Move the bytes that can be moved now. This sets `result` when the exchange ends."""
        if self.result is None:
            try:
                next(self._steps, None)
            except OSError as error:
                self.result = _describe(error)

    def close(self) -> None:
        self._steps.close()
        if connection := getattr(self, "connection", None):
            connection.close()

    def _run(
        self, address: Address, tls: ssl.SSLContext | None, request: bytes, connection: Connection | None,
    ) -> Generator[None, None, None]:
        if connection:
            self.connection = connection
        else:
            yield from self._connect((yield from self._resolve(address)))
            if tls:
                yield from self._handshake(tls, address.tls_name or address.host)
        parser, unsent = self.parser, memoryview(request)
        self.sent, self.reads, self.sent_at = True, True, now()
        broken = False
        # The response is read during the upload, because a proxy can reject a large body early.
        while not parser.done:
            if unsent and not broken:
                try:
                    unsent = self._send(unsent)
                except OSError:
                    broken = True
            self.writes = bool(unsent) and not broken
            if len(request) > _LARGE_REQUEST_BYTES:
                self._watch_upload()
            yield
            self._receive()
        self.reusable = parser.keep_alive and not unsent
        self.result = Response(parser.status, parser.headers, parser.take_body())

    def _resolve(self, address: Address) -> Generator[None, None, list[Any]]:
        host, port = address.host, address.port
        with contextlib.suppress(socket.gaierror):
            return socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
        found: list[list[Any] | OSError] = []
        ours, theirs = map(Connection, socket.socketpair())

        def look_up() -> None:
            try:
                found.append(socket.getaddrinfo(host, port, type=socket.SOCK_STREAM))
            except OSError as error:
                found.append(error)
            finally:
                with contextlib.suppress(OSError):
                    theirs.sock.shutdown(socket.SHUT_RDWR)
                theirs.close()

        self.connection, self.reads = ours, True
        try:
            # A lookup has no timeout, so it runs in a thread that the call can abandon, if there are threads.
            _thread.start_new_thread(look_up, ())
        except RuntimeError:
            look_up()
        while not found:
            yield
        ours.close()
        if isinstance(found[0], OSError):
            raise found[0]
        return self._guide.order(found[0]) if self._guide else found[0]

    def _connect(self, targets: list[Any]) -> Generator[None, None, None]:
        """Connect to one of a name's IP addresses. Silent ones take turns, for longer each time."""
        self.reads, self.writes, patience = False, True, _FIRST_CONNECT_SECONDS
        while True:
            target = targets.pop(0)
            self.wake_at = now() + patience if targets else math.inf
            try:
                if (yield from self._connect_to(target[0], target[4])):
                    self.wake_at, self.progress_at = math.inf, now()
                    return
                if self._guide:
                    self._guide.skip_silent(now())
                targets.append(target)
                patience *= 2
            except OSError:
                if not targets:
                    raise

    def _connect_to(self, family: int, target: Any) -> Generator[None, None, bool]:
        sock = socket.socket(family, socket.SOCK_STREAM)
        self.connection = Connection(sock)
        sock.setblocking(False)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        code = sock.connect_ex(target)
        while code in (0, errno.EINPROGRESS, errno.EWOULDBLOCK, errno.EINTR):
            with contextlib.suppress(OSError):
                sock.getpeername()
                return True
            if now() >= self.wake_at:
                return False
            yield
            code = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        raise OSError(code, os.strerror(code))

    def _handshake(self, tls: ssl.SSLContext, name: str) -> Generator[None, None, None]:
        sock = tls.wrap_socket(self.connection.sock, server_hostname=name, do_handshake_on_connect=False)
        self.connection = Connection(sock, tls)
        while True:
            try:
                sock.do_handshake()
                self.progress_at = now()
                return
            except WOULD_BLOCK as error:
                self.writes = isinstance(error, ssl.SSLWantWriteError)
                self.reads = not self.writes
            yield

    def _send(self, unsent: memoryview) -> memoryview:
        try:
            for _ in range(_PIECES_PER_STEP):
                unsent = unsent[self.connection.sock.send(unsent[:_PIECE_BYTES]):]
                self.progress_at = now()
                if not unsent:
                    break
        except WOULD_BLOCK:
            pass
        return unsent

    def _watch_upload(self) -> None:
        """Count as progress that the kernel drains its send buffer, which takes seconds on a thin link."""
        if sys.platform == "linux":
            with contextlib.suppress(OSError):
                queued = fcntl.ioctl(self.connection.sock, termios.TIOCOUTQ, bytes(4))
                if (count := int.from_bytes(queued, sys.byteorder)) < self._unacknowledged:
                    self.progress_at = now()
                self._unacknowledged = count
                self.wake_at = now() + _DRAIN_CHECK_SECONDS if count else math.inf

    def _receive(self) -> None:
        try:
            for _ in range(_PIECES_PER_STEP):
                self.parser.feed(self.connection.sock.recv(_PIECE_BYTES))
                self.progress_at = now()
                if self.parser.done:
                    break
        except WOULD_BLOCK:
            pass
