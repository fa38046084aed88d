"""Runs the attempts of one call, which overlap while the open ones are silent."""

import math
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from . import _policy as policy
from ._call import Call, Overlap
from ._cluster import Node, Slot
from ._credentials import Identity
from ._exchange import Exchange, NoResponse
from ._http import Response, encode_request
from ._observe import Attempt, OnEnd, log, report_end, report_start
from ._process import now
from ._promises import explain_post_form, lifetime, post_form
from ._responses import unexpected
from ._retry import Action, Failure, backoff, failure
from ._transport import BodyStream
from .errors import AuthError, DeadlineError, PreconditionError, StarlingError, WrongClusterError

if TYPE_CHECKING:
    from ._dispatcher import Dispatcher

_MAX_NEW_CREDENTIALS = 2  # a token function may return another token every time


@dataclass(eq=False, repr=False, slots=True)
class _Attempt:
    number: int
    node: Node
    exchange: Exchange
    identity: Identity
    part: Any
    is_retry: bool  # as declared to the node
    is_post_form: bool
    expiry: float  # of its promise, in the cluster's time, or 0
    ends_at: float
    on_end: OnEnd | None


class Attempts:
    _count = 0
    _new_credentials = 0
    _retries: policy.Retries | None = None
    _error: StarlingError | None = None
    _last_reason = ""
    _ended = False  # an error has ended the call
    _hedging = True
    _settled = False  # no attempt has been applied, or ever will be
    _needs_time = False

    def __init__(self, dispatcher: "Dispatcher", call: Call, deadline: float) -> None:
        self._dispatcher = dispatcher
        self._cluster = dispatcher.cluster
        self._call = call
        self._deadline = deadline
        self._open: list[_Attempt] = []
        self._first = policy.first_node(call, self._cluster, now())
        # The address and time of the next attempt, unless only silence can start one.
        self._next: tuple[Node, float] | None = self._first, 0.0

    async def run(self) -> Response:
        """Return the response that completes the call, or raise a StarlingError."""
        dispatcher = self._dispatcher
        probes = dispatcher.probes.borrow(now())
        try:
            # An attempt that is open at the deadline ends in _advance, which first reads what has arrived.
            while not self._ended and (self._open or self._next and now() < self._deadline):
                if self._needs_time:
                    self._needs_time = False
                    await dispatcher.update_time(self._deadline)
                    continue
                if (wake_at := self._next_start()) <= now() < self._deadline:
                    self._start()
                    wake_at = self._next_start()
                exchanges = [probe.exchange for probe in probes]
                for attempt in self._open:
                    exchanges.append(attempt.exchange)
                    wake_at = min(wake_at, attempt.ends_at, attempt.exchange.wake_at)
                if not self._ended and not (self._open and self._open[-1].exchange.result):
                    await dispatcher.transport.wait(exchanges, min(wake_at, self._deadline) - now())
                if probes:
                    # An exception from a signal handler must not return a finished probe, whose
                    # connection is in the pool by then and would enter it a second time.
                    borrowed, probes = probes, []
                    probes = dispatcher.probes.advance(borrowed)
                # The sockets are read before any silence is judged, so a busy process blames no node.
                if response := self._advance():
                    return response
        finally:
            while self._open:
                self._abandon(self._open[0])
            if probes:
                dispatcher.probes.give_back(probes)
        error = self._error or DeadlineError("the deadline passed before any attempt", "TIMEOUT")
        raise error if self._settled else self._call.final_error(error)

    def _next_start(self) -> float:
        if self._next:
            return self._next[1]
        if not (self._hedging and self._open):
            return math.inf
        progress = max([attempt.exchange.progress_at for attempt in self._open])
        remaining = self._deadline - progress
        return progress + policy.hedge_delay(self._call, self._count, remaining, self._cluster.median)

    def _plan(self) -> policy.Retries:
        self._retries = self._retries or policy.Retries(self._call, self._cluster, self._first, backoff())
        return self._retries

    def _silent(self) -> list[Node]:
        return [attempt.node for attempt in self._open]

    def _start(self) -> None:
        dispatcher, call = self._dispatcher, self._call
        if dispatcher.closed and not call.kind.outlives_client:
            return self._end(failure("CLOSED", "the client is closed").error)
        try:
            identity = dispatcher.credentials.current(now())
        except AuthError as error:
            return self._end(error)
        node = self._next[0] if self._next else self._plan().after_silence(self._silent())
        # A quota applies on every node, so a new connection would only cost a handshake.
        awaited_quota = self._next and self._last_reason == "RATE_QUOTA"
        used = self._count > 0 and self._plan().uses[node] > 0 and not awaited_quota
        if self._count:
            self._plan().uses[node] += 1
            name = f"{call.operation} in bucket {call.bucket}" if call.bucket else call.operation
            log.info("%s: attempt %d goes to %s after %s", name, self._count + 1, node.address,
                     self._last_reason if self._next else "silence")
        if len(self._open) == policy.MAX_OPEN_ATTEMPTS:
            self._abandon(self._open[1])  # the oldest is the most likely to finish if all are slow
        self._next, self._hedging = None, True
        self._count += 1
        self._send(node, identity, new_connection=used)

    def _send(self, node: Node, identity: Identity, new_connection: bool) -> None:
        dispatcher, call, address = self._dispatcher, self._call, node.address
        part = call.prepare(dispatcher.new_id)
        is_retry = call.kind.has_retry_flag and (call.maybe_applied or bool(self._open))
        headers, on_end = self._headers(node, identity, is_retry), None
        if dispatcher.hook:
            described = Attempt(call.operation, call.bucket, str(address), self._count)
            added, on_end = report_start(dispatcher.hook, described)
            headers |= added
        time = now()
        ends_at, expiry = min(self._deadline, time + policy.MAX_ATTEMPT_SECONDS), 0.0
        method, target, body = call.method, call.target, call.body
        if call.kind.promises:
            seconds = lifetime(len(body or b""), call.batch_items, self._cluster.median, call.lifetime_factor)
            expiry = time + self._cluster.clock_offset + seconds
            headers["Starling-Promise"] = str(int(expiry * 1000))
        if is_post_form := call.kind.posts_to_proxies and not node.advertised:
            method, (target, body) = "POST", post_form(method, target, body)
        if not call.kind.streaming:
            target += f"timeout={max(int(policy.node_timeout(call, ends_at - time) * 1000), 1)}ms"
        request = encode_request(address, method, target, headers, body, identity.tls is not None)
        connection = None if new_connection else dispatcher.pool.take(address, identity.tls)
        exchange = Exchange(address, identity.tls, request, connection, Slot(self._cluster, node))
        # The attempt is listed before it sends a byte, so that an interrupt cannot hide it.
        self._open.append(_Attempt(
            self._count, node, exchange, identity, part, is_retry, is_post_form, expiry, ends_at, on_end))
        exchange.advance()

    def _headers(self, node: Node, identity: Identity, is_retry: bool) -> dict[str, str]:
        headers = self._call.headers.copy()
        if identity.token:
            headers["Authorization"] = "Bearer " + identity.token
        if self._cluster.id:
            headers["Starling-Cluster"] = self._cluster.id
        # A proxy would copy the claim of a first attempt into its repetition of the request.
        kind = self._call.kind
        if is_retry or kind.has_retry_flag and (node.advertised or kind.posts_to_proxies):
            headers["Starling-Attempt"] = "retry" if is_retry else "first"
        return headers

    def _advance(self) -> Response | None:
        for attempt in self._open.copy():
            status = attempt.exchange.parser.status
            attempt.exchange.advance()
            if reply := self._reply(attempt):
                if isinstance(result := self._interpret(attempt, reply), Response):
                    self._succeed(attempt, result)
                    return result
                self._fail(attempt, reply, result)
                if self._ended:
                    break
            elif not (status or self._call.kind.writes) and 200 <= attempt.exchange.parser.status <= 300:
                self._keep_only(attempt)
                break
        return None

    def _keep_only(self, receiving: _Attempt) -> None:
        """Close the other attempts of a read, whose copies of a large reply would compete for the link."""
        self._blame_overtaken(receiving)
        for other in self._open.copy():
            if other is not receiving:
                self._abandon(other)
        self._next = None

    def _reply(self, attempt: _Attempt) -> Response | NoResponse | None:
        exchange = attempt.exchange
        if self._call.kind.streaming and exchange.parser.status == 200:
            start = getattr(exchange.result, "body", b"") or exchange.parser.take_body()
            stream = BodyStream(self._dispatcher.transport, exchange, start)
            return Response(200, exchange.parser.headers, b"", stream)
        if exchange.result is None and now() >= attempt.ends_at:
            return NoResponse("TIMEOUT", "no complete response in time")
        return exchange.result

    def _interpret(self, attempt: _Attempt, reply: Response | NoResponse) -> Response | Failure:
        node, cluster = attempt.node, self._cluster
        if isinstance(reply, NoResponse):
            detail, sent = f"node {node.address}: {reply.detail}", attempt.exchange.sent
            if reply.reason == "UNEXPECTED_RESPONSE":
                return unexpected(detail, sent)
            # In TLS 1.3, the refusal of a certificate arrives after the request was sent.
            return failure(reply.reason, detail, sent and reply.reason != "UNTRUSTED")
        try:
            overlap = Overlap(attempt.number == self._count, len(self._open) == 1)
            if failed := self._call.check(reply, attempt.part, attempt.expiry, overlap):
                return explain_post_form(failed) if attempt.is_post_form else failed
            if self._call.operation == "discover" and not cluster.learn(node, reply.json(), now()):
                return failure("WRONG_CLUSTER", f"node {node.address} is not in cluster {cluster.id}")
            return reply
        except (ValueError, LookupError, TypeError):
            return unexpected(f"{node.address} answered, but not in the format of Starling's HTTP API")

    def _succeed(self, attempt: _Attempt, response: Response) -> None:
        call, exchange = self._call, attempt.exchange
        call.sent_at = exchange.started
        if not (call.slow or call.hold or call.kind.streaming or call.operation == "discover"):
            self._cluster.add_duration(exchange.progress_at - exchange.started)
        self._close(attempt, response.status, None, keep_open=response.stream is not None)
        self._cluster.mark_answered(attempt.node, exchange.started)
        self._blame_overtaken(attempt)

    def _blame_overtaken(self, winner: _Attempt) -> None:
        for other in self._open:
            if other.exchange.progress_at < winner.exchange.started and other.node is not winner.node:
                self._blame(other.node, "silence")

    def _blame(self, node: Node, reason: str) -> None:
        self._cluster.mark_failed(node, reason, now())
        self._dispatcher.pool.discard(node.address)

    def _close(
        self, attempt: _Attempt, status: int | None, reason: str | None, keep_open: bool = False,
    ) -> None:
        self._open.remove(attempt)
        if attempt.exchange.reusable and not keep_open:
            self._dispatcher.pool.give_back(attempt.node.address, attempt.exchange.connection)
        elif not keep_open:
            attempt.exchange.close()
        if attempt.on_end:
            report_end(attempt.on_end, status, reason)

    def _abandon(self, attempt: _Attempt) -> None:
        detail = f"node {attempt.node.address}: no complete response in time"
        failed = failure("TIMEOUT", detail, attempt.exchange.sent)
        self._call.record(failed, attempt.part, attempt.expiry)
        self._error = self._error or failed.error
        attempt.exchange.reusable = False
        self._close(attempt, None, "ABANDONED")

    def _fail(self, attempt: _Attempt, reply: Response | NoResponse, failed: Failure) -> None:
        error = failed.error
        self._call.record(failed, attempt.part, attempt.expiry)
        self._close(attempt, reply.status if isinstance(reply, Response) else None, error.reason)
        self._judge_address(attempt, reply, failed)
        self._last_reason = error.reason
        if self._error is None or _relevance(error) >= _relevance(self._error):
            self._error = error
        if self._has_new_credentials(attempt, reply, error):
            self._next = attempt.node, 0.0
        elif attempt.is_retry and isinstance(error, PreconditionError):
            # A retry fails its condition only if no attempt was applied. The node first commits the
            # request ID as rejected, so an attempt that arrives later fails too.
            self._settled = True
            self._end(error)
        elif failed.action is Action.FAIL and (attempt.number == self._count or not self._call.kind.writes):
            self._blame_overtaken(attempt)
            is_awaited = error.reason == self._call.kind.awaited_rejection
            if is_awaited and any(other.exchange.sent for other in self._open):
                self._hedging = False
            else:
                self._end(error)
        elif not self._next and not any(other.number > attempt.number for other in self._open):
            self._schedule(attempt.node, failed)

    def _judge_address(self, attempt: _Attempt, reply: Response | NoResponse, failed: Failure) -> None:
        if failed.error.reason == "TIMEOUT":
            # The caller's deadline says nothing about an address that was still answering.
            silence = now() - attempt.exchange.progress_at - self._call.hold
            if isinstance(reply, NoResponse) and silence >= policy.SILENCE_SECONDS:
                self._blame(attempt.node, "silence")
        elif failed.action in (Action.FAIL_OVER, Action.ASK_OTHERS):
            self._blame(attempt.node, failed.error.reason)
        else:
            self._cluster.mark_answered(attempt.node, attempt.exchange.started)

    def _has_new_credentials(
        self, attempt: _Attempt, reply: Response | NoResponse, error: StarlingError,
    ) -> bool:
        refused = error.reason == "UNAUTHENTICATED" or isinstance(reply, NoResponse) and reply.tls_failed
        if not refused or self._call.maybe_applied and not self._call.kind.repeatable:
            return False
        self._new_credentials += 1
        return (self._dispatcher.credentials.current(now(), reload=True) != attempt.identity
                and self._new_credentials <= _MAX_NEW_CREDENTIALS)

    def _schedule(self, node: Node, failed: Failure) -> None:
        step = self._plan().after_failure(node, failed, self._silent())
        # An attempt in the last moment would only turn a rejection into an unknown outcome.
        if step and now() + 1.5 * step[1] < self._deadline:
            self._next = step[0], now() + step[1]
            self._needs_time = failed.action is Action.NEW_ID
        else:
            self._hedging = False

    def _end(self, error: StarlingError) -> None:
        self._error, self._ended = error, True


def _relevance(error: StarlingError) -> int:
    """Rank the errors of a call's attempts. An answer from the right cluster explains the most."""
    if isinstance(error, WrongClusterError) or error.reason == "UNEXPECTED_RESPONSE":
        return 0
    return 1 if error.reason in ("UNREACHABLE", "TIMEOUT") else 2
