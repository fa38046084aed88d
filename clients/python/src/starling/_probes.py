"""Probes of failed addresses, and updates of the view of the cluster.

No thread or task runs them, since a process may have neither. A call borrows the open probes, advances
them while it waits for its own response, and returns the unfinished ones for the next call.
"""

import contextlib
from typing import NamedTuple

from ._cluster import PROBE_SECONDS, Cluster, Node, Slot
from ._credentials import Credentials
from ._exchange import Exchange
from ._http import Response, encode_request
from ._pool import Pool
from ._process import PerProcess, now
from .errors import AuthError

_CHECK_SECONDS = 0.1
# A slow link may need this long for a probe. Newer probes of the address run beside it.
_MAX_PROBE_SECONDS = 3 * PROBE_SECONDS
_MAX_IDLE_PROBES = 256


class Probe(NamedTuple):
    node: Node
    exchange: Exchange


class Probes(PerProcess):
    def __init__(self, cluster: Cluster, credentials: Credentials, pool: Pool) -> None:
        super().__init__()
        self._cluster = cluster
        self._credentials = credentials
        self._pool = pool
        self._closed = False

    def _reset(self) -> None:
        self._idle: list[Probe] = []  # whoever pops a probe owns it
        self._check_at = 0.0

    def borrow(self, time: float) -> list[Probe]:
        """Start the probes that are due, and return all that no other call is advancing."""
        if not self._idle and time < self._check_at or self._closed:
            return []
        self._claim()
        probes = self.advance(self._pop_all())
        if time >= self._check_at and self._cluster.known:
            self._check_at = time + _CHECK_SECONDS
            with contextlib.suppress(AuthError):  # the call reports it
                probes += self.advance([self._start(node, time) for node in self._due(time)])
        return probes

    def give_back(self, probes: list[Probe]) -> None:
        self._idle += probes[:_MAX_IDLE_PROBES - len(self._idle)]
        if self._closed:
            self.close()

    def close(self) -> None:
        self._closed = True
        for probe in self._pop_all():
            probe.exchange.close()

    def _pop_all(self) -> list[Probe]:
        probes = []
        with contextlib.suppress(IndexError):
            while True:
                probes.append(self._idle.pop())
        return probes

    def _due(self, time: float) -> set[Node]:
        cluster = self._cluster
        due = {node for node in cluster.nodes
               if time >= node.probe_at and (node.failed or cluster.wary and not node.has_answered)}
        if time >= cluster.refresh_at and (node := cluster.best_node(lambda n: n.failed)):
            cluster.refresh_at = time + PROBE_SECONDS
            due.add(node)
        return due

    def _start(self, node: Node, time: float) -> Probe:
        node.probe_at = time + PROBE_SECONDS
        token, tls = self._credentials.current(time)
        headers = {"Starling-Cluster": self._cluster.id or ""}
        if token:
            headers["Authorization"] = "Bearer " + token
        request = encode_request(node.address, "GET", "/v1/cluster", headers, None, tls is not None)
        return Probe(node, Exchange(node.address, tls, request, None, Slot(self._cluster, node)))

    def advance(self, probes: list[Probe]) -> list[Probe]:
        """Advance probes without blocking, and return the unfinished ones."""
        return [probe for probe in probes if not self._step(*probe)]

    def _step(self, node: Node, exchange: Exchange) -> bool:
        exchange.advance()
        result, time = exchange.result, now()
        silence = time - exchange.progress_at
        if isinstance(result, Response) and self._learn(node, result, exchange):
            self._cluster.mark_answered(node, exchange.started)
            if exchange.reusable:
                self._pool.give_back(node.address, exchange.connection)
                return True
        elif (result or silence >= PROBE_SECONDS) and not (node.has_answered or node.failed):
            # Only calls can condemn an address that has answered, because a probe that no call has
            # advanced for a while can fail through no fault of the node.
            self._cluster.mark_failed(node, "no answer to a probe", time)
        if ended := bool(result) or silence >= _MAX_PROBE_SECONDS:
            exchange.close()
        return ended

    def _learn(self, node: Node, response: Response, exchange: Exchange) -> bool:
        try:
            return response.status == 200 and self._cluster.learn(
                node, response.json(), now(), exchange.sent_at)
        except (ValueError, LookupError, TypeError):
            return False
