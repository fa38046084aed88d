"""What the blocking and the asyncio client have in common."""

import os
import ssl
from abc import ABC, abstractmethod
from typing import Any, Iterable, Union, overload

from . import _wire as wire
from ._bucket import Bucket
from ._call import DROP, IDEMPOTENT, READ, Call
from ._cluster import Cluster, parse_url
from ._dispatcher import Dispatcher
from ._handle import Handle, M, operation
from ._session import SessionState
from ._transaction import Transaction, item_fields
from ._transport import Transport
from ._values import BYTES, Codec, Duration, Item, KeyLike, Level, V, to_json
from .errors import AlreadyExistsError

File = Union[str, os.PathLike[str], None]


class _Buckets(Handle[M]):
    @overload
    def bucket(self, name: str) -> Bucket[M, bytes]: ...
    @overload
    def bucket(self, name: str, *, codec: Codec[V]) -> Bucket[M, V]: ...

    def bucket(self, name: str, *, codec: Codec[Any] = BYTES) -> Bucket[M, Any]:
        """Return an existing bucket, without contacting the cluster."""
        return Bucket(self, name, codec)


class Session(_Buckets[M]):
    """Calls on a session's buckets observe its earlier reads and writes, whatever their R and W.

    Sessions cover single items, counters, elements and fields. Other calls are rejected.
    """

    _session: SessionState

    def __init__(self, client: Handle[M], token: str | None) -> None:
        super().__init__(client)
        self._session = SessionState(token and wire.header_value("a session's token", token))

    @property
    def token(self) -> str:
        """The text with which any client can resume the session."""
        return self._session.token


class BaseClient(_Buckets[M], ABC):
    def __init__(
        self, urls: str | Iterable[str] = "http://127.0.0.1:7404", *, timeout: Duration = 10,
        datacenter: str | None = None, discover: bool = True, cluster_id: str | None = None,
        token: str | None = None, ca_file: File = None, cert_file: File = None, key_file: File = None,
        ssl_context: ssl.SSLContext | None = None,
    ) -> None:
        """Create a client, which connects on first use.

        urls: the HTTP API of one or more nodes.
        timeout: the default limit for a call with all its retries.
        datacenter: the datacenter to prefer; by default, that of the first node that answers.
        discover: whether to use the other nodes too. Pass False behind a proxy.
        cluster_id: the only cluster to accept; by default, the first one that answers.
        token, or cert_file and key_file: the user's credentials, which require https.
        ca_file: the authority that signed the nodes' certificates; by default, those of the system.
        ssl_context: an alternative to the three files.
        """
        seeds = [parse_url(url) for url in ([urls] if isinstance(urls, str) else urls)]
        schemes = {scheme for scheme, _ in seeds}
        if len(schemes) != 1:
            raise ValueError("expected at least one URL, and the same scheme in all")
        if datacenter and not discover:
            raise ValueError("datacenter cannot be combined with discover=False")
        if "http" in schemes and (token or ca_file or cert_file or key_file or ssl_context):
            raise ValueError("a token and TLS settings require https URLs")
        if token is not None:
            token = wire.header_value("token", token.strip())
        if cluster_id is not None:
            cluster_id = wire.header_value("cluster_id", cluster_id).lower()
        tls = _tls_context(ssl_context, ca_file, cert_file, key_file) if "https" in schemes else None
        cluster = Cluster([address for _, address in seeds], cluster_id, datacenter, discover)
        self._dispatcher = Dispatcher(self._transport(tls), cluster, token, wire.seconds("timeout", timeout))
        self._session = None
        self._urls = [f"{scheme}://{address}" for scheme, address in seeds]

    @abstractmethod
    def _transport(self, tls: ssl.SSLContext | None) -> Transport:
        """Create the transport that matches M."""

    def __repr__(self) -> str:
        return f"<Client {' '.join(self._urls)}>"

    @operation
    async def create_bucket(
        self, name: str, *, codec: Codec[Any] = BYTES, exist_ok: bool = False, conflict: str | None = None,
        n: int | None = None, datacenters: dict[str, int] | None = None, r: Level = None, w: Level = None,
        durability: str | None = None, ttl: Duration | None = None, max_bytes: int | None = None,
        strict: bool = False, timeout: Duration | None = None,
    ) -> Bucket[M, Any]:
        """Create a bucket and return it. exist_ok accepts an existing bucket with the same settings.

        conflict is "siblings" (the default), "lww", "counter", "merge" or "linearizable".
        strict makes strict quorums the default, which a call overrides with sloppy.
        """
        bucket = self.bucket(name, codec=codec)
        settings = {"conflict": conflict, "n": n, "datacenters": datacenters, "r": r, "w": w,
                    "durability": durability, "max_bytes": max_bytes, "strict": strict,
                    **wire.ttl_fields(ttl)}
        call = Call(IDEMPOTENT, "PUT", bucket._path, body=to_json(wire.present(settings)), slow=True)
        created = (await self._send(call, timeout)).status == 201
        if not (created or exist_ok or call.maybe_applied):
            raise AlreadyExistsError(f"bucket {name!r} exists; pass exist_ok=True to use it", "BUCKET_EXISTS")
        return bucket

    @operation
    async def drop_bucket(self, name: str, *, timeout: Duration | None = None) -> None:
        """Delete a bucket with all its items."""
        self._dispatcher.writers.forget(name)
        await self._send(Call(DROP, "DELETE", wire.bucket_path(name), {"confirm": name}), timeout)

    def session(self, token: str | None = None) -> Session[M]:
        """Start a session, or resume one from its token."""
        return Session(self, token)

    def transaction(self, *, token: str | None = None) -> Transaction[M]:
        """Start a transaction. With an idempotency token, its commit is safe to repeat for ten minutes."""
        return Transaction(self, token)

    @operation
    async def snapshot(
        self, items: Iterable[tuple[Bucket[M, Any], KeyLike]], *, timeout: Duration | None = None,
    ) -> list[Item[Any]]:
        """Read up to 100 items of linearizable buckets, given as (bucket, key), as of one instant."""
        pairs = list(items)
        body = to_json({"items": [item_fields(self, bucket, key) for bucket, key in pairs]})
        response = await self._send(Call(READ, "POST", "/v1/transactions/get", body=body, slow=True), timeout)
        return [bucket._parse(found) for (bucket, _), found in zip(pairs, response.json()["items"])]


def _tls_context(context: ssl.SSLContext | None, ca: File, cert: File, key: File) -> ssl.SSLContext:
    if context and (ca or cert or key):
        raise ValueError("ssl_context cannot be combined with ca_file, cert_file or key_file")
    if key and not cert:
        raise ValueError("key_file requires cert_file")
    context = context or ssl.create_default_context(cafile=ca)
    if cert:
        context.load_cert_chain(cert, key)
    return context
