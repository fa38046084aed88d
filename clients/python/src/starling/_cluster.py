"""What the client knows of the cluster: its identity, its time and the health of its nodes."""

import itertools
import os
from dataclasses import dataclass
from typing import Collection
from urllib.parse import urlsplit

from ._process import PerProcess
from ._transport import Address
from ._wire import Fields

_REFRESH_INTERVAL = 30.0


def parse_url(url: str) -> tuple[str, Address]:
    """Return a URL's scheme and address. The error omits the URL, which could hold a password."""
    try:
        parts = urlsplit(url)
        extras = "@" in parts.netloc or parts.path.strip("/") or parts.query or parts.fragment
        if parts.scheme in ("http", "https") and parts.hostname and not extras:
            port = parts.port or (443 if parts.scheme == "https" else 80)
            return parts.scheme, Address(parts.hostname.encode("idna").decode(), port)
    except ValueError:
        pass
    raise ValueError("a URL must have the form http://HOST:PORT or https://HOST:PORT")


@dataclass(eq=False)
class Node:
    address: Address
    datacenter: str | None = None
    alive: bool = True
    advertised: bool = False  # any other address could be a proxy
    has_answered: bool = False
    failures: int = 0
    avoid_until: float = 0.0


class Cluster(PerProcess):
    """Threads update the nodes' health without the lock, because it affects only their order."""

    def __init__(
        self, seeds: list[Address], cluster_id: str | None, datacenter: str | None, discover: bool,
    ) -> None:
        super().__init__()
        self.id = cluster_id
        self.discover = discover
        self.known = False
        self.clock_offset = 0.0  # from the local monotonic clock to the cluster's Unix time
        self.refresh_at = 0.0
        self.nodes = self._seeds = [Node(address) for address in dict.fromkeys(seeds)]
        self._datacenter = datacenter
        self._preferred = self.nodes
        self._rank_at = 0.0

    def _reset(self) -> None:
        self._rotation = itertools.count(os.urandom(1)[0])

    def learn(self, source: Node, reply: Fields, now: float) -> bool:
        """Apply a reply to GET /v1/cluster. Return False if it describes another cluster."""
        with self._lock:
            self.id = self.id or reply["cluster_id"]
            if self.id != reply["cluster_id"]:
                return False
            self.clock_offset = reply["time_ms"] / 1000 - now
            source.datacenter = reply["datacenter"]
            self._datacenter = self._datacenter or source.datacenter
            if self.discover:
                self._set_members(reply["nodes"])
            self.refresh_at = now + _REFRESH_INTERVAL
            self._rank_at = 0.0
            self.known = True
            return True

    def _set_members(self, members: list[Fields]) -> None:
        old = {node.address: node for node in self.nodes}
        # The seeds remain, because the advertised addresses can be unreachable from here.
        new = {node.address: node for node in self._seeds}
        for member in members:
            _, address = parse_url("http://" + member["address"])
            address = address._replace(tls_name=member.get("tls_name", ""))
            node = new[address] = old.get(address) or Node(address)
            node.datacenter, node.alive, node.advertised = member["datacenter"], member["alive"], True
        self.nodes = list(new.values())

    def next_node(self, now: float) -> Node:
        """Spread first attempts over the healthy nodes of the local datacenter, if there are any."""
        if now >= self._rank_at:
            self._rank_at = now + 1
            direct = any(node.advertised and node.has_answered for node in self.nodes)
            ranks = {node: (node.avoid_until > now, *self._rank(node), direct and not node.advertised)
                     for node in self.nodes}
            best = min(ranks.values())
            self._preferred = [node for node, rank in ranks.items() if rank == best]
        preferred = self._preferred
        return preferred[next(self._rotation) % len(preferred)]

    def safest_node(self, excluded: Collection[Node] = ()) -> Node | None:
        """Return the node that is most likely to answer."""
        nodes = self.nodes
        start = next(self._rotation) % len(nodes) if self.known else 0
        nodes = [node for node in nodes[start:] + nodes[:start] if node not in excluded]
        nodes.sort(key=lambda node: (node.failures > 0, *self._rank(node), not node.has_answered))
        return nodes[0] if nodes else None

    def _rank(self, node: Node) -> tuple[bool, bool]:
        # Without discovery, only the seeds that were asked have a known datacenter.
        return not node.alive, self.discover and node.datacenter != self._datacenter

    def mark_healthy(self, node: Node) -> None:
        node.has_answered, node.failures, node.avoid_until = True, 0, 0.0

    def mark_failed(self, node: Node, now: float) -> None:
        if now >= node.avoid_until:  # concurrent failures count once
            node.failures = min(node.failures + 1, 5)
            node.avoid_until = now + 2 * 2**node.failures
        self._rank_at = 0.0
        self.refresh_at = min(self.refresh_at, now + 2)
