"""The tokens of a session."""

from collections import deque
from concurrent.futures import Future

from ._call import Call
from ._dispatcher import Dispatcher
from ._process import PerProcess, now
from ._transport import Response
from .errors import DeadlineError

# Each concurrent call adds a token to the next request, whose headers must fit through a proxy.
_MAX_IN_FLIGHT = 4


class SessionState(PerProcess):
    def __init__(self, token: str | None) -> None:
        super().__init__()
        self._tokens = [token] if token and token != "new" else []

    def _reset(self) -> None:
        self._calls: deque[Future[None]] = deque()  # those in flight, then those that wait

    @property
    def token(self) -> str:
        return "".join(self._tokens) or "new"

    async def send(self, dispatcher: Dispatcher, call: Call, deadline: float) -> Response:
        admitted: Future[None] = Future()
        with self._lock:
            self._calls.append(admitted)
            self._admit()
        try:
            if not admitted.done():
                await dispatcher.transport.wait(admitted, deadline - now())
            if not admitted.done():
                raise DeadlineError("the session's earlier calls used up the timeout", "TIMEOUT")
            sent = self._tokens
            call.headers["Starling-Session"] = "".join(sent) or "new"
            response = await dispatcher.send(call, deadline)
            self._replace(sent, response.headers.get("starling-session", "new"))
            return response
        finally:
            with self._lock:
                self._calls.remove(admitted)
                self._admit()

    def _admit(self) -> None:
        for i in range(min(len(self._calls), _MAX_IN_FLIGHT)):
            if not self._calls[i].done():
                self._calls[i].set_result(None)

    def _replace(self, sent: list[str], received: str) -> None:
        with self._lock:
            if "too-large" in (received, *self._tokens):
                # Nodes reject this marker, so the session fails instead of losing its guarantees.
                self._tokens = ["too-large"]
            elif received != "new":
                # The reply covers the tokens that were sent, but not those of concurrent calls.
                self._tokens = [t for t in self._tokens if t not in sent and t != received] + [received]
