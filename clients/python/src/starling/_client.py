"""What the blocking and the asyncio client have in common."""

import ssl
from abc import ABC, abstractmethod
from typing import Any, Generic, Iterable, TypeVar

from . import _wire as wire
from ._bucket import Bucket
from ._call import DROP, IDEMPOTENT, READ, Call
from ._cluster import Cluster, parse_url
from ._credentials import Credentials, File, Token
from ._dispatcher import Dispatcher
from ._handle import Handle, M, operation
from ._lease import LeaseHolder, lease_path
from ._observe import Hook
from ._process import now
from ._retry import backoff, last_failure, outcome_unknown
from ._session import SessionState
from ._settings import difference
from ._transaction import item_fields
from ._transport import Transport
from ._values import BYTES, Codec, Duration, Item, KeyLike, Level, Name, to_json
from .errors import AlreadyExistsError, NotFoundError, StarlingError

B = TypeVar("B")


class Session(Handle[M]):
    """Calls on a session's buckets observe its earlier reads and writes, whatever their R and W.

    Sessions cover single items, counters, elements and fields. Other calls are rejected.
    """

    _session: SessionState

    def __init__(self, client: Handle[M], token: str | None) -> None:
        super().__init__(client)
        token = token and wire.header_value("a session's token", token)
        self._session = SessionState(self._dispatcher, token)

    @property
    def token(self) -> str:
        """The text with which any client can resume the session."""
        return self._session.token


class BaseClient(Handle[M], Generic[M, B], ABC):
    """B is the class of the client's buckets."""

    def __init__(
        self, urls: str | Iterable[str] = "http://127.0.0.1:7404", *, timeout: Duration = 10,
        datacenter: str | None = None, discover: bool = True, cluster_id: str | None = None,
        token: Token = None, token_file: File = None, ca_file: File = None, cert_file: File = None,
        key_file: File = None, ssl_context: ssl.SSLContext | None = None, on_attempt: Hook | None = None,
    ) -> None:
        """Create a client, which connects on first use.

        urls: the HTTP API of one or more nodes.
        timeout: the default limit for a call with all its retries.
        datacenter: the datacenter to prefer; by default, that of the first node that answers.
        discover: whether to use the other nodes too. Pass False behind a proxy.
        cluster_id: the only cluster to accept; by default, the first one that answers.
        token, token_file, or cert_file and key_file: the user's credentials, which require https. token
            can be a function, which runs before each request and must not block.
        ca_file: the authority that signed the nodes' certificates; by default, those of the system.
        ssl_context: an alternative to the three TLS files. Unlike them and token_file, it is not reloaded.
        on_attempt: receives an Attempt before it starts, and can return a function for its AttemptResult.
        """
        seeds = [parse_url(url) for url in ([urls] if isinstance(urls, str) else urls)]
        schemes = {scheme for scheme, _ in seeds}
        if len(schemes) != 1:
            raise ValueError("expected at least one URL, and the same scheme in all")
        if datacenter and not discover:
            raise ValueError("datacenter cannot be combined with discover=False")
        if cluster_id is not None:
            cluster_id = wire.header_value("cluster_id", cluster_id).lower()
        credentials = Credentials(
            "https" in schemes, token, token_file, ca_file, cert_file, key_file, ssl_context)
        cluster = Cluster([address for _, address in seeds], cluster_id, datacenter, discover)
        self._dispatcher = Dispatcher(
            self._transport(), cluster, credentials, wire.seconds("timeout", timeout), on_attempt)
        self._session = None
        self._urls = [f"{scheme}://{address}" for scheme, address in seeds]

    @abstractmethod
    def _transport(self) -> Transport:
        """Create the transport that matches M."""

    @abstractmethod
    def _bucket(self, name: str, codec: Codec[Any]) -> B:
        """Create a bucket that matches M."""

    def __repr__(self) -> str:
        return f"<Client {' '.join(self._urls)}>"

    @operation
    async def create_bucket(
        self, name: str, *, codec: Codec[Any] = BYTES, exist_ok: bool = False, conflict: str | None = None,
        n: int | None = None, datacenters: dict[str, int] | None = None, r: Level = None, w: Level = None,
        durability: str | None = None, ttl: Duration | None = None, max_bytes: int | None = None,
        strict: bool = False, timeout: Duration | None = None,
    ) -> B:
        """Create a bucket and return it.

        exist_ok accepts an existing bucket if its conflict policy and the settings that the call names
        match. That needs neither a majority of the nodes nor the permission to manage buckets.
        conflict is "siblings" (the default), "lww", "counter", "merge" or "linearizable".
        strict makes strict quorums the default, which a call overrides with sloppy.
        """
        bucket, deadline = self._bucket(name, codec), self._dispatcher.deadline(timeout)
        settings = wire.present({
            "conflict": conflict, "n": n, "datacenters": datacenters, "r": r, "w": w,
            "durability": durability, "max_bytes": max_bytes, "strict": strict, **wire.ttl_fields(ttl)})
        if exist_ok and await self._exists(name, settings, deadline):
            return bucket
        call = Call(IDEMPOTENT, "PUT", wire.bucket_path(name), body=to_json(settings),
                    operation="create_bucket", bucket=name, slow=True)
        try:
            created = (await self._send_until(call, deadline)).status == 201
        except StarlingError as error:
            if exist_ok and isinstance(last_failure(error), AlreadyExistsError):
                await self._accept_rival(name, settings, deadline, error)
                return bucket
            raise
        if not (created or exist_ok or call.maybe_applied):
            raise AlreadyExistsError(f"bucket {name!r} exists; pass exist_ok=True to use it", "BUCKET_EXISTS")
        return bucket

    async def _exists(self, name: str, settings: wire.Fields, deadline: float) -> bool:
        """Report whether a bucket exists. Raises AlreadyExistsError if it contradicts the settings."""
        call = Call(READ, "GET", wire.bucket_path(name), operation="get_bucket", bucket=name, slow=True)
        try:
            found = (await self._send_until(call, deadline)).json()
        except NotFoundError:
            return False
        if setting := difference(settings, found):
            raise AlreadyExistsError(
                f"bucket {name!r} exists with {setting}={found.get(setting)!r}, but the call expects "
                f"{settings.get(setting, 'siblings')!r}; change the call or the bucket",
                "BUCKET_EXISTS", {"setting": setting})
        return True

    async def _accept_rival(
        self, name: str, settings: wire.Fields, deadline: float, refusal: StarlingError,
    ) -> None:
        """Compare the bucket that another client has just created. The next node may not know it yet."""
        for delay in backoff():
            try:
                if await self._exists(name, settings, deadline):
                    return
            except StarlingError as error:
                if refusal.outcome == "unknown" and not isinstance(error, AlreadyExistsError):
                    raise outcome_unknown(error) from error
                raise
            if now() + 1.5 * delay >= deadline:
                raise refusal
            await self._dispatcher.transport.sleep(delay)

    @operation
    async def drop_bucket(self, name: str, *, timeout: Duration | None = None) -> list[str]:
        """Delete a bucket with all its items. Return the names of the nodes that have not yet learned it."""
        self._dispatcher.writers.forget(name)
        call = Call(DROP, "DELETE", wire.bucket_path(name), {"confirm": name}, operation="drop_bucket",
                    bucket=name, slow=True)
        missed = (await self._send(call, timeout)).headers.get("starling-missed-nodes")
        return missed.split(", ") if missed else []

    @operation
    async def lease_holder(
        self, name: Name, *, bucket: str = "leases", timeout: Duration | None = None,
    ) -> LeaseHolder | None:
        """Return the current holder of a lease, or None if the lease is free."""
        call = Call(READ, "GET", lease_path(bucket, name), {"encoding": "base64url"}, operation="lease_get",
                    bucket=bucket, missing_ok=True)
        response = await self._send(call, timeout)
        return None if response.status == 404 else LeaseHolder.parse(response.json())

    @operation
    async def committed(self, token: str, *, timeout: Duration | None = None) -> bool:
        """Report whether a transaction with this idempotency token has committed in the last ten minutes."""
        call = Call(READ, "GET", "/v1/transactions/tokens/" + wire.key_segment(token),
                    {"encoding": "base64url"}, operation="transaction_status", slow=True)
        return bool((await self._send(call, timeout)).json()["committed"])

    @operation
    async def snapshot(
        self, items: Iterable[tuple[Bucket[M, Any], KeyLike]], *, timeout: Duration | None = None,
    ) -> list[Item[Any]]:
        """Read up to 100 items of linearizable buckets, given as (bucket, key), as of one instant."""
        pairs = list(items)
        body = to_json({"items": [item_fields(self, bucket, key) for bucket, key in pairs]})
        call = Call(READ, "POST", "/v1/transactions/get", body=body, operation="snapshot", slow=True)
        response = await self._send(call, timeout)
        return [bucket._parse(found) for (bucket, _), found in zip(pairs, response.json()["items"])]
