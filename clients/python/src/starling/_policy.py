"""When and where a call makes its next attempt. Nothing here reads the clock or does I/O.

docs/develop/other-languages.md specifies these rules for all clients.
"""

import math
from collections import Counter
from typing import Collection, Iterator

from ._call import Call
from ._cluster import Cluster, Node
from ._promises import BYTES_PER_SECOND
from ._retry import Action, Failure
from .errors import UnavailableError

MAX_CALLS = 128
MAX_OPEN_ATTEMPTS = 4
MAX_ATTEMPT_SECONDS = 60.0
# An address has failed if it was silent for the last second of a call. The margin lets a call with a
# timeout of one second, which first has to connect, notice that too.
SILENCE_SECONDS = 0.95
_MIN_HEDGE_SECONDS = 0.05
_MAX_NEW_IDS = 5
_MIN_OPINIONS = 3


def max_waits(open_files: int) -> int:
    """Return how many waits for a change may hold a connection, so that files remain for everything else."""
    return max(open_files // 2, open_files - 2 * MAX_CALLS)


def hedge_delay(call: Call, attempts: int, remaining: float, median: float) -> float:
    """Return how long all open attempts must be silent before another one starts."""
    if not call.kind.repeatable:
        return math.inf
    if call.slow:
        delay = remaining / 2
    else:
        first = 1 + len(call.body or b"") / BYTES_PER_SECOND
        delay = min(first * 2.0**min(max(attempts - 3, 0), 6), remaining / 3)
    # Slow transfers of large values raise the median, which must not cost a lease its second attempt.
    return call.hold + max(delay, _MIN_HEDGE_SECONDS, 0 if call.kind.skips_queue else 2 * median)


def node_timeout(call: Call, limit: float) -> float:
    """Return the node's share of an attempt's time, which leaves time for its error to arrive."""
    if call.hold:
        return call.hold * 4 / 3  # a node holds a request for three quarters of its timeout
    return limit - min(limit / 10, 0.25)


def first_node(call: Call, cluster: Cluster, now: float) -> Node:
    if cluster.known and call.kind.repeatable and not call.slow:
        return cluster.next_node(now)
    # An address behind a firewall would take half or all of such a call's time.
    cluster.wary |= cluster.known
    node = cluster.best_node(lambda n: (n.failed, not (call.kind.repeatable or n.has_answered)))
    assert node
    return node


class Retries:
    """Decides how a call continues after its first attempt."""

    def __init__(self, call: Call, cluster: Cluster, first: Node, delays: Iterator[float]) -> None:
        self.uses = Counter([first])
        self._call = call
        self._cluster = cluster
        self._delays = delays
        self._new_ids = 0
        self._round: set[Node] = set()  # the addresses that have failed the call since its last backoff
        self._refusals: set[Node] = set()
        self._lacks_replicas = False

    def after_silence(self, silent: Collection[Node]) -> Node:
        """Return the address for an attempt beside those that are open."""
        node = self._choose(silent)
        assert node
        return node

    def _choose(self, silent: Collection[Node], excluded: Collection[Node] = ()) -> Node | None:
        # A healthy address that could be a proxy gets a second attempt before a failed one gets its first.
        def cost(node: Node) -> tuple[bool, float]:
            return (not (self._call.kind.repeatable or node.has_answered),
                    self.uses[node] + 1.5 * node.failed + (node.advertised and node in silent))
        return self._cluster.best_node(cost, excluded)

    def after_failure(
        self, node: Node, failed: Failure, silent: Collection[Node],
    ) -> tuple[Node, float] | None:
        """Return the next address and the delay before its attempt, or None to start no more."""
        call, action = self._call, failed.action
        if action in (Action.FAIL, Action.AWAIT_OPEN) or call.maybe_applied and not call.kind.repeatable:
            return None
        if action is Action.AWAIT_QUOTA:
            return node, int(failed.error.metadata.get("retry_after_ms", 0)) / 1000 + next(self._delays)
        if action is Action.NEW_ID:
            self._new_ids += not silent
            if silent or self._new_ids > _MAX_NEW_IDS or not call.discard_id():
                return None
            return self._healthy(silent), next(self._delays) if self._new_ids > 1 else 0
        if action is Action.BACK_OFF:
            return self._healthy(silent), next(self._delays)
        self._round.add(node)
        if action is Action.ASK_OTHERS:
            self._refusals.add(node)
            self._lacks_replicas |= isinstance(failed.error, UnavailableError)
        if other := self._choose(silent, {*self._round, *silent}):
            return other, 0
        return self._after_round(silent)

    def _healthy(self, silent: Collection[Node]) -> Node:
        node = self._cluster.best_node(lambda n: (n.failed, n in silent, self.uses[n]))
        assert node
        return node

    def _after_round(self, silent: Collection[Node]) -> tuple[Node, float] | None:
        refused = self._lacks_replicas or self._refusals == self._round
        # An unknown outcome is worth the remaining time, since only a retry can resolve it.
        if refused and not (self._call.maybe_applied or silent):
            proxies = [node for node in self._cluster.nodes if node in self._refusals and not node.advertised]
            if proxies and self.uses.total() < _MIN_OPINIONS:
                return min(proxies, key=self.uses.__getitem__), 0
            return None
        self._round, self._refusals = set(), set()
        return self.after_silence(silent), next(self._delays)
