"""The state that a client shares with its buckets and sessions, and the queue of its calls."""

import contextlib
from typing import Any

from ._attempts import Attempts
from ._call import READ, Call, Overlap
from ._cluster import Cluster
from ._credentials import Credentials
from ._gate import Gate, Ticket
from ._http import Response
from ._observe import Hook
from ._policy import MAX_CALLS, max_waits
from ._pool import Pool
from ._probes import Probes
from ._process import now, open_files_limit
from ._retry import Failure, failure
from ._transport import Transport
from ._values import Duration
from ._wire import seconds, uuid7
from ._writers import Writers
from .errors import DeadlineError, StarlingError


class _Discovery(Call):
    def __init__(self) -> None:
        super().__init__(READ, "GET", "/v1/cluster", operation="discover")

    def check(self, response: Response, part: Any, expiry: float, overlap: Overlap) -> Failure | None:
        failed = super().check(response, part, expiry, overlap)
        if failed and failed.error.reason == "UNKNOWN_ROUTE":
            return failure("UNSUPPORTED", "the node runs a Starling release before 0.8; upgrade the cluster")
        return failed


class Dispatcher:
    def __init__(
        self, transport: Transport, cluster: Cluster, credentials: Credentials, timeout: float,
        hook: Hook | None,
    ) -> None:
        self.transport = transport
        self.cluster = cluster
        self.credentials = credentials
        self.hook = hook
        self.pool = Pool()
        self.probes = Probes(cluster, credentials, self.pool)
        self.writers = Writers()
        self.closed = False
        self._timeout = timeout
        self._calls = Gate(transport, MAX_CALLS)
        self._waits = Gate(transport, max_waits(open_files_limit()))
        self._first_discovery = Gate(transport, 1)

    def deadline(self, timeout: Duration | None = None) -> float:
        return now() + (self._timeout if timeout is None else seconds("timeout", timeout))

    def new_id(self) -> str:
        return uuid7(now() + self.cluster.clock_offset)

    def close(self) -> None:
        self.closed = True
        self.probes.close()
        self.pool.close()

    async def discover(self, deadline: float) -> None:
        """Update the view of the cluster and its time."""
        await Attempts(self, _Discovery(), deadline).run()

    async def update_time(self, deadline: float) -> None:
        """Ask for the cluster's time after a refusal of the request ID, which is dated by it."""
        with contextlib.suppress(StarlingError):
            await self.discover(now() + min(1.0, (deadline - now()) / 4))

    async def connect(self, deadline: float) -> None:
        """Discover the cluster unless it is known. One call asks, and the others wait for its result."""
        ticket, gate = Ticket(self.transport), self._first_discovery
        try:
            if not (self.cluster.known or gate.enter(ticket) or await gate.wait(ticket, deadline)):
                raise DeadlineError("no node answered the client's first request in time", "TIMEOUT")
            if not self.cluster.known:
                await self.discover(deadline)
            gate.open()  # one at a time, the waiting calls would be overtaken by later ones
        finally:
            gate.leave(ticket)

    async def send(self, call: Call, deadline: float) -> Response:
        """Return the response that completes the call, or raise a StarlingError."""
        # Requests that the node holds would fill the queue of calls without loading the node.
        ticket, gate = Ticket(self.transport), self._waits if call.hold else self._calls
        try:
            if not (call.kind.skips_queue or gate.enter(ticket)):
                admitted = await gate.wait(ticket, deadline)
                # A call that is unlikely to finish would take the time of one that can.
                if not admitted or deadline - now() < 2 * self.cluster.median:
                    raise call.final_error(
                        DeadlineError("the client's earlier calls used up the timeout", "TIMEOUT"))
            if not self.cluster.known:
                await self.connect(deadline)
            return await Attempts(self, call, deadline).run()
        finally:
            gate.leave(ticket)
