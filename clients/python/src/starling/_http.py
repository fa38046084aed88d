"""HTTP/1.1 messages, without I/O.

The standard library's client can only block on one socket, and reports no progress. A call must watch
several attempts at once, and must know when each of them last moved a byte.
"""

import json
import re
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol

_MAX_HEAD_BYTES = 1 << 20
_VERSION = b"HTTP/1."
_STATUS_LINE = re.compile(r"HTTP/1\.[01] [1-9][0-9][0-9]( |$)")
_OBSOLETE_BREAK = re.compile(r"\n(?:[ \t]|(?<!\r\n))")  # a folded header, or no carriage return
_CHUNK_SIZE = re.compile(rb"([0-9A-Fa-f]{1,16})[ \t]*(;|$)")


class Address(NamedTuple):
    host: str
    port: int
    tls_name: str = ""  # the name in the node's certificate, if it is not the host
    slot: int = 0  # which of the host's IP addresses a connection tries first

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class UnsupportedResponse(ConnectionError):
    """The peer speaks another protocol, or an obsolete form of HTTP. Another attempt would fare no better."""

    def __init__(self) -> None:
        super().__init__("the response is not valid HTTP/1.1; HTTP/2 and obsolete forms are not supported")


class Stream(Protocol):
    async def read(self, timeout: float) -> bytes:
        """Return the next bytes, or none if the stream has ended, broken or stayed silent."""

    def close(self) -> None:
        """Close the stream's connection."""


@dataclass(repr=False, slots=True)
class Response:
    status: int
    headers: dict[str, str]  # with names in lower case
    body: bytes
    stream: Stream | None = None  # replaces the body if a streaming request succeeds
    _parsed: Any = None

    def json(self) -> Any:
        if self._parsed is None:
            self._parsed = json.loads(self.body)
        return self._parsed


def encode_request(
    address: Address, method: str, target: str, headers: dict[str, str], body: bytes | None,
    secure: bool,
) -> bytes:
    """Encode a request, whose target and headers the caller has validated."""
    # HAProxy compares the whole header with a host name, so the default port must be absent.
    host = str(address).removesuffix(":443" if secure else ":80")
    head, agent = f"{method} {target} HTTP/1.1\r\nHost: {host}\r\n", "User-Agent: starling-python\r\n"
    for name, value in headers.items():
        head += f"{name}: {value}\r\n"
        if name.lower() == "user-agent":
            agent = ""
    if method != "GET":
        head += f"Content-Length: {len(body or b'')}\r\n"
    return f"{head}{agent}Accept-Encoding: identity\r\n\r\n".encode() + (body or b"")


class ResponseParser:
    """Parses one response. Its errors never quote the response, which can hold values."""

    status = 0  # set once the headers are complete
    done = False
    keep_alive = False
    _chunked = False
    _in_trailer = False
    _after_chunk = False  # the line break that ends a chunk comes next
    _remaining: int | None = None  # of the body or the current chunk; None if the body ends at EOF

    def __init__(self) -> None:
        self.headers: dict[str, str] = {}
        self._buffer = b""
        self._body: list[bytes] = []

    def take_body(self) -> bytes:
        """Return the part of the body that has arrived since the last call."""
        body, self._body = self._body, []
        return b"".join(body)

    def feed(self, data: bytes) -> None:
        """Consume bytes, or EOF if there are none. Raises ConnectionError if the response is invalid."""
        if not data:
            if not self.status or self._remaining is not None:
                raise ConnectionError("the connection closed before the response was complete")
            self.done = True
            return
        self._buffer = self._parse(self._buffer + data)
        if len(self._buffer) > _MAX_HEAD_BYTES:
            raise ConnectionError("the response's headers are too large")
        if self.done and self._buffer:
            self.keep_alive = False

    def _parse(self, data: bytes) -> bytes:
        """Return the bytes that cannot be consumed yet."""
        while not self.status:
            head, complete, rest = data.partition(b"\r\n\r\n")
            if not complete:
                # Another protocol, or lines that end without a carriage return, would never complete.
                if not _VERSION.startswith(data[:len(_VERSION)]) or data.count(b"\n") > data.count(b"\r\n"):
                    raise UnsupportedResponse
                return data
            self._parse_head(head.decode("latin-1"))
            data = rest
        if self._chunked:
            return self._parse_chunks(data)
        if self._remaining is None:
            self._body.append(data)
            return b""
        self._body.append(part := data[:self._remaining])
        self._remaining -= len(part)
        self.done = self._remaining == 0
        return data[len(part):]

    def _parse_head(self, head: str) -> None:
        first, *lines = head.split("\r\n")
        if not _STATUS_LINE.match(first) or _OBSOLETE_BREAK.search(head):
            raise UnsupportedResponse
        if (status := int(first[9:12])) < 200:
            return  # an interim response precedes the real one
        headers = self.headers
        for line in lines:
            name, _, value = line.partition(":")
            if (name := name.lower()) in headers:
                value = f"{headers[name]}, {value.lstrip()}"
            headers[name] = value.strip()
        if status in (204, 304):
            self._remaining = 0
        elif (coding := headers.get("transfer-encoding")) is not None:
            if coding.lower() != "chunked" or "content-length" in headers:
                raise UnsupportedResponse
            self._chunked, self._remaining = True, 0
        elif (length := headers.get("content-length")) is not None:
            if not length.isdecimal() or len(length) > 18:
                raise UnsupportedResponse
            self._remaining = int(length)
        closes = first[7] == "0" or "close" in headers.get("connection", "").lower()
        self.status, self.keep_alive = status, self._remaining is not None and not closes

    def _parse_chunks(self, data: bytes) -> bytes:
        position = 0
        while position < len(data) and not self.done:
            if self._remaining:
                self._body.append(part := data[position:position + self._remaining])
                self._remaining -= len(part)
                position += len(part)
                continue
            if (end := data.find(b"\r\n", position)) < 0:
                break
            line, position = data[position:end], end + 2
            if self._in_trailer:
                self.done = not line
            elif self._after_chunk and not line:
                self._after_chunk = False
            elif not self._after_chunk and (size := _CHUNK_SIZE.match(line)):
                self._remaining = int(size[1], 16)
                self._after_chunk, self._in_trailer = True, self._remaining == 0
            else:
                raise ConnectionError("the response has a malformed chunk")
        return data[position:]
