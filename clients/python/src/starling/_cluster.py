"""What the client knows of the cluster: its identity, its time and the health of its addresses."""

import itertools
import os
from dataclasses import dataclass
from typing import Any, Callable, Collection, NamedTuple
from urllib.parse import urlsplit

from ._http import Address
from ._observe import log
from ._process import PerProcess
from ._wire import Fields

PROBE_SECONDS = 3.0
_REFRESH_SECONDS = 30.0
_DURATIONS = 16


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
    """An address, and whatever stands behind it."""

    address: Address
    datacenter: str | None = None
    alive: bool = True
    advertised: bool = False  # any other address could be a proxy
    has_answered: bool = False
    failed: bool = False
    failed_at: float = 0.0
    probe_at: float = 0.0
    targets: tuple[Any, ...] = ()  # in slot 0, the results of getaddrinfo for all slots of the name


class Cluster(PerProcess):
    """Calls update this state without a lock, because a lost update affects only the order of addresses."""

    def __init__(
        self, seeds: list[Address], cluster_id: str | None, datacenter: str | None, discover: bool,
    ) -> None:
        super().__init__()
        self.id = cluster_id
        self.discover = discover
        self.known = False
        self.clock_offset = 0.0  # from the local monotonic clock to the cluster's Unix time
        self.refresh_at = 0.0
        self.wary = False  # whether the addresses that have never answered need a probe
        self.median = 0.0  # the duration of recent successful attempts on single items
        self._seeds = [Node(address) for address in dict.fromkeys(seeds)]
        self.nodes = self._seeds  # includes the further slots of names
        self._datacenter = datacenter
        self._datacenter_missing = False
        self._durations: list[float] = []
        self._preferred = self.nodes
        self._rank_at = 0.0

    def _reset(self) -> None:
        self._rotation = itertools.count(os.urandom(1)[0])

    def learn(self, source: Node, reply: Fields, now: float, asked: float | None = None) -> bool:
        """Apply a reply to GET /v1/cluster. Return False if it describes another cluster.

        Pass `asked` if the reply may have waited in its socket. It then only bounds the cluster's time.
        """
        self.id = self.id or reply["cluster_id"]
        if self.id != reply["cluster_id"]:
            return False
        time = reply["time_ms"] / 1000
        self.clock_offset = min(max(self.clock_offset, time - now), time - (now if asked is None else asked))
        source.datacenter = reply["datacenter"]
        self._datacenter = self._datacenter or source.datacenter
        if self.discover:
            self._set_members(reply["nodes"])
        self.refresh_at = now + _REFRESH_SECONDS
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
        self._set_nodes(new.values())
        found = {node.datacenter for node in self.nodes if node.datacenter is not None}
        if self._datacenter not in found and not self._datacenter_missing:
            log.warning("no node is in datacenter %r, so calls use those in %s",
                        self._datacenter, sorted(found))
        self._datacenter_missing = self._datacenter not in found

    def _set_nodes(self, hosts: Collection[Node]) -> None:
        """Give each host a slot for each of its IP addresses. A slot fails and recovers like any address."""
        old, nodes = {node.address: node for node in self.nodes}, list(hosts)
        for host in hosts:
            for slot in range(1, len(host.targets)):
                address = host.address._replace(slot=slot)
                nodes.append(node := old.get(address) or Node(address))
                if host.advertised:
                    node.datacenter, node.alive, node.advertised = host.datacenter, host.alive, True
        self.nodes, self._rank_at = nodes, 0.0

    def learn_targets(self, address: Address, found: list[Any]) -> list[Any]:
        """Apply the lookup of a name, and return its IP addresses in the order for the address's slot."""
        hosts = {node.address: node for node in self.nodes if not node.address.slot}
        if not (host := hosts.get(address._replace(slot=0))):
            return found  # the node has left the cluster
        # Resolvers shuffle their answers, but a slot's health is that of one IP address.
        targets = list(dict.fromkeys([target for target in host.targets if target in found] + found))
        host.targets = tuple(targets)
        self._set_nodes(hosts.values())
        start = address.slot % len(targets)
        return targets[start:] + targets[:start]

    def next_node(self, now: float) -> Node:
        """Spread first attempts over the healthy nodes of the local datacenter, if there are any."""
        if now >= self._rank_at:
            self._rank_at = now + 1
            direct = any(node.advertised and node.has_answered for node in self.nodes)
            ranks = {node: (node.failed, *self._distance(node), self.wary and not node.has_answered,
                            direct and not node.advertised, node.address.slot) for node in self.nodes}
            best = min(ranks.values())
            self._preferred = [node for node, rank in ranks.items() if rank == best]
        preferred = self._preferred
        return preferred[next(self._rotation) % len(preferred)]

    def best_node(self, cost: Callable[[Node], Any], excluded: Collection[Node] = ()) -> Node | None:
        """Return the node with the lowest cost, and among those one that is near and has answered."""
        nodes = self.nodes
        start = next(self._rotation) % len(nodes) if self.known else 0
        nodes = [node for node in nodes[start:] + nodes[:start] if node not in excluded]
        # The slot only breaks ties. A name's further IP addresses often lead to the same node as its first.
        nodes.sort(key=lambda n: (cost(n), *self._distance(n), not n.has_answered, n.address.slot))
        return nodes[0] if nodes else None

    def _distance(self, node: Node) -> tuple[bool, bool]:
        # Without discovery, only the seeds that were asked have a known datacenter.
        return not node.alive, self.discover and node.datacenter != self._datacenter

    def add_duration(self, seconds: float) -> None:
        self._durations = durations = [*self._durations[1 - _DURATIONS:], seconds]
        self.median = sorted(durations)[(len(durations) - 1) // 2]

    def mark_answered(self, node: Node, asked: float) -> None:
        """Trust an address, unless it has failed since it was asked."""
        if not node.has_answered:
            node.has_answered, self._rank_at = True, 0.0
        if node.failed and asked > node.failed_at:
            node.failed, self._rank_at = False, 0.0
            log.info("address %s answers again", self._describe(node.address))

    def mark_failed(self, node: Node, reason: str, now: float) -> None:
        node.failed_at = now
        if not node.failed:
            node.failed, node.probe_at = True, now + PROBE_SECONDS
            self.wary, self._rank_at = True, 0.0
            self.refresh_at = min(self.refresh_at, now + PROBE_SECONDS)
            log.warning("address %s failed (%s); calls prefer the others until it answers",
                        self._describe(node.address), reason)

    def _describe(self, address: Address) -> str:
        for host in self.nodes:
            if host.address == address._replace(slot=0) and len(targets := host.targets) > 1:
                return f"{address} at {targets[address.slot % len(targets)][4][0]}"
        return str(address)


class Slot(NamedTuple):
    """Guides a new connection to a node whose host is a name. See _exchange.Guide."""

    cluster: Cluster
    node: Node

    def order(self, targets: list[Any]) -> list[Any]:
        return self.cluster.learn_targets(self.node.address, targets)

    def skip_silent(self, now: float) -> None:
        # The attempt may still succeed at another IP address, but each new connection would wait again.
        self.cluster.mark_failed(self.node, "silence", now)
