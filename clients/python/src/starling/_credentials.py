"""The token and the TLS files, which can change while the client runs."""

import os
import ssl
from pathlib import Path
from typing import Callable, Generic, NamedTuple, TypeVar, Union

from ._observe import log
from ._wire import header_value
from .errors import AuthError

T = TypeVar("T")
File = Union[str, os.PathLike[str], None]
Token = Union[str, Callable[[], str], None]
_CHECK_SECONDS = 1.0


class Identity(NamedTuple):
    """The credentials of one attempt."""

    token: str | None
    tls: ssl.SSLContext | None

    def __repr__(self) -> str:
        return "<Identity>"


class _Watched(Generic[T]):
    """The last good value that was built from some files."""

    def __init__(self, name: str, files: dict[str, Path], build: Callable[[], T]) -> None:
        self._name = name
        self._files = files
        self._build = build
        self._failing = False
        self._loaded = self._read(), build()

    @property
    def value(self) -> T:
        return self._loaded[1]

    def _read(self) -> list[bytes]:
        # Comparing the contents also finds a change that keeps the size and the modification time.
        return [_read_file(option, file) for option, file in self._files.items()]

    def reload(self) -> None:
        try:
            if (contents := self._read()) != self._loaded[0]:
                self._loaded = contents, self._build()
                log.info("reloaded %s", self._name)
            self._failing = False
        except (OSError, ValueError) as error:
            if not self._failing:
                log.warning("cannot reload %s (%s); the last good contents stay in use",
                            self._name, type(error).__name__)
            self._failing = True


class Credentials:
    def __init__(
        self, https: bool, token: Token, token_file: File, ca_file: File, cert_file: File, key_file: File,
        context: ssl.SSLContext | None,
    ) -> None:
        if not https and (token or token_file or ca_file or cert_file or key_file or context):
            raise ValueError("a token and TLS settings require https URLs")
        if token is not None and token_file:
            raise ValueError("token cannot be combined with token_file")
        if context and (ca_file or cert_file or key_file):
            raise ValueError("ssl_context cannot be combined with ca_file, cert_file or key_file")
        if key_file and not cert_file:
            raise ValueError("key_file requires cert_file")
        # The paths are absolute, because a daemon changes its working directory.
        path, ca, cert, key = (Path(f).absolute() if f else None
                               for f in (token_file, ca_file, cert_file, key_file))
        self._function = token if callable(token) else None
        self._token = None if token is None or callable(token) else _valid(token)
        self._token_file = _Watched("token_file", {"token_file": path},
                                    lambda: _read_token(path)) if path else None
        tls_files = {"ca_file": ca, "cert_file": cert, "key_file": key}
        self._tls = _Watched("the TLS files", {option: file for option, file in tls_files.items() if file},
                             lambda: context or _tls_context(ca, cert, key)) if https else None
        self._check_at = 0.0

    def current(self, now: float, reload: bool = False) -> Identity:
        """Return the credentials for an attempt. Raises AuthError if the token function never worked."""
        if reload or now >= self._check_at:
            self._check_at = now + _CHECK_SECONDS
            for watched in self._token_file, self._tls:
                if watched:
                    watched.reload()
        if self._function:
            self._ask(self._function)
        token = self._token_file.value if self._token_file else self._token
        return Identity(token, self._tls.value if self._tls else None)

    def _ask(self, function: Callable[[], str]) -> None:
        try:
            self._token = _valid(function())
        except Exception as error:
            message = f"the token function failed with {type(error).__name__}"
            if self._token is None:
                raise AuthError(message, "UNAUTHENTICATED") from error
            log.warning("%s; the last good token stays in use", message)


def _read_file(option: str, path: Path) -> bytes:
    """Read a file. An error omits the path, which may be a secret that was given by mistake."""
    try:
        return path.read_bytes()
    except OSError as error:
        failure = OSError(error.errno, f"cannot read the file that {option} names: {error.strerror}")
    raise failure  # inside the handler, it would keep the original error as its context


def _valid(token: str) -> str:
    return header_value("token", token.strip())


def _read_token(path: Path | None) -> str:
    assert path
    return _valid(path.read_text("utf-8-sig", "replace"))  # a UnicodeDecodeError would contain the token


def _tls_context(ca: Path | None, cert: Path | None, key: Path | None) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=ca)
    context.set_alpn_protocols(["http/1.1"])
    if cert:
        context.load_cert_chain(cert, key)
    return context
