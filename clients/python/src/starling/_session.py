"""The tokens of a session."""

from ._call import Call
from ._dispatcher import Dispatcher
from ._gate import Gate, Ticket
from ._http import Response
from .errors import DeadlineError

# Each concurrent call adds a token to the next request, and nginx accepts 8 KiB in a header. A token grows
# to almost 4 KiB. The limit falls well before that, because the calls in flight still add their tokens.
_MAX_IN_FLIGHT = 4
_LONG_TOKEN_BYTES = 512
_MAX_IN_FLIGHT_WITH_LONG_TOKENS = 2
# Nodes reject this marker, so the session fails instead of losing its guarantees.
_TOO_LARGE = "too-large"


class SessionState:
    def __init__(self, dispatcher: Dispatcher, token: str | None) -> None:
        self._dispatcher = dispatcher
        self._gate = Gate(dispatcher.transport, _MAX_IN_FLIGHT)
        # Each token has a key of its own, so that no call can remove one that it did not send.
        self._tokens: dict[object, str] = {object(): token} if token and token != "new" else {}
        self._limit_calls(token or "")

    @property
    def token(self) -> str:
        return _join(self._tokens.copy())

    async def send(self, call: Call, deadline: float) -> Response:
        ticket = Ticket(self._dispatcher.transport)
        try:
            if not (self._gate.enter(ticket) or await self._gate.wait(ticket, deadline)):
                raise DeadlineError("the session's earlier calls used up the timeout", "TIMEOUT")
            sent = self._tokens.copy()
            call.headers["Starling-Session"] = _join(sent)
            response = await self._dispatcher.send(call, deadline)
            self._replace(sent, response.headers.get("starling-session", "new"))
            return response
        finally:
            self._gate.leave(ticket)

    def _replace(self, sent: dict[object, str], received: str) -> None:
        # The reply covers the tokens that were sent, but not those of concurrent calls. It is added
        # first, so that the session is complete after each step and needs no lock.
        if received != "new" and _TOO_LARGE not in sent.values():
            self._limit_calls(received)
            self._tokens[object()] = received
            for key in sent:
                self._tokens.pop(key, None)

    def _limit_calls(self, token: str) -> None:
        if len(token) > _LONG_TOKEN_BYTES:
            self._gate.lower_limit(_MAX_IN_FLIGHT_WITH_LONG_TOKENS)


def _join(tokens: dict[object, str]) -> str:
    return _TOO_LARGE if _TOO_LARGE in tokens.values() else "".join(dict.fromkeys(tokens.values())) or "new"
