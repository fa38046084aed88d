"""Connections, and the pool of idle ones."""

import contextlib
import socket
import ssl
import weakref

from ._http import Address
from ._process import PerProcess, now, this_process

WOULD_BLOCK = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)
_IDLE_SECONDS = 30.0
_MAX_IDLE_PER_ADDRESS = 128


class Connection:
    """The owner of a non-blocking socket. It belongs to no thread or event loop."""

    idle_since = 0.0

    def __init__(self, sock: socket.socket, tls: ssl.SSLContext | None = None) -> None:
        self.sock = sock
        self.tls = tls
        self.process = this_process()
        # Closing sends no TLS alert, so it does not disturb a parent process that shares the socket.
        self.close = weakref.finalize(self, sock.close)
        self.close.atexit = False  # the application's exit handlers may still use the client

    def is_usable(self, tls: ssl.SSLContext | None) -> bool:
        """Detect a closed connection before a write is sent on it, which would make its outcome unknown."""
        # A call that spans a fork, as in a greenlet, returns the parent's connection to the child's pool.
        if now() - self.idle_since > _IDLE_SECONDS or self.process != this_process() or self.tls is not tls:
            return False
        try:
            self.sock.recv(1)
        except OSError as error:
            return isinstance(error, WOULD_BLOCK)
        return False


class Pool(PerProcess):
    """The idle connections. The pool needs no lock, because whoever pops a connection owns it."""

    _closed = False

    def _reset(self) -> None:
        self._idle: dict[Address, list[Connection]] = {}
        self._sweep_at = 0.0

    def take(self, address: Address, tls: ssl.SSLContext | None) -> Connection | None:
        self._claim()
        idle = self._idle.get(address, [])
        try:
            while not (connection := idle.pop()).is_usable(tls):
                connection.close()
        except IndexError:
            return None
        return connection

    def give_back(self, address: Address, connection: Connection) -> None:
        connection.idle_since = time = now()
        idle = self._idle.setdefault(address, [])
        idle.append(connection)
        if self._closed:
            self.discard(address)
        elif len(idle) > _MAX_IDLE_PER_ADDRESS or time >= self._sweep_at:
            self._sweep(time)

    def _sweep(self, time: float) -> None:
        """Close the surplus and expired connections, also those of departed nodes."""
        self._sweep_at = time + _IDLE_SECONDS
        for address, idle in self._idle.copy().items():
            with contextlib.suppress(IndexError):
                while len(idle) > _MAX_IDLE_PER_ADDRESS or idle[0].idle_since < time - _IDLE_SECONDS:
                    idle.pop(0).close()
            if not idle:
                self._idle.pop(address, None)

    def discard(self, address: Address) -> None:
        """Close the idle connections to an address."""
        idle = self._idle.pop(address, [])
        with contextlib.suppress(IndexError):
            while True:
                idle.pop().close()

    def close(self) -> None:
        self._closed = True
        for address in self._idle.copy():
            self.discard(address)
