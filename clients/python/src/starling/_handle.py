"""Publishes one coroutine as a method of both the blocking and the asyncio client.

The type parameter M tells a type checker to which client an object belongs, and therefore whether its
methods must be awaited.
"""

import functools
import inspect
from typing import (
    Any, AsyncGenerator, Callable, Concatenate, Coroutine, Generator, Generic, ParamSpec, Protocol, TypeVar,
    cast, overload,
)

from ._call import Call
from ._dispatcher import Dispatcher
from ._http import Response
from ._process import now
from ._promises import settle_offset, unsettled
from ._retry import outcome_unknown
from ._session import SessionState
from ._transport_blocking import iterate, run
from ._values import Duration

C = TypeVar("C", bound=type)
M = TypeVar("M")
P = ParamSpec("P")
R = TypeVar("R", covariant=True)


class Blocking:
    """The mode of starling.Client."""


class Async:
    """The mode of starling.asyncio.Client."""


class Handle(Generic[M]):
    """An object whose methods call the cluster."""

    def __init__(self, parent: "Handle[M]") -> None:
        self._dispatcher: Dispatcher = parent._dispatcher
        self._session: SessionState | None = parent._session

    def _send(self, call: Call, timeout: Duration | None) -> Coroutine[Any, Any, Response]:
        return self._send_until(call, self._dispatcher.deadline(timeout))

    async def _send_until(self, call: Call, deadline: float) -> Response:
        response = await (self._session or self._dispatcher).send(call, deadline)
        # The call has closed its other attempts, including any that began after the successful one. It has
        # also left the queues of the client and the session, so its wait delays no other call.
        if call.lost_expiry:
            settled_at = call.lost_expiry + settle_offset(response, now())
            if settled_at > max(deadline, now()):
                raise outcome_unknown(unsettled())
            await self._sleep_until(settled_at)
        return response

    async def _sleep_until(self, time: float) -> None:
        while (delay := time - now()) > 0:  # an event loop's timers can fire early
            await self._dispatcher.transport.sleep(delay)


class Operation(Protocol[P, R]):
    @overload
    def __get__(self, obj: Handle[Blocking], owner: Any) -> Callable[P, R]: ...
    @overload
    def __get__(self, obj: Handle[Async], owner: Any) -> Callable[P, Coroutine[Any, Any, R]]: ...


class Iteration(Protocol[P, R]):
    @overload
    def __get__(self, obj: Handle[Blocking], owner: Any) -> Callable[P, Generator[R, None, None]]: ...
    @overload
    def __get__(self, obj: Handle[Async], owner: Any) -> Callable[P, AsyncGenerator[R, None]]: ...


_adapters: dict[object, Callable[[Any], Any]] = {}


def operation(function: Callable[Concatenate[Any, P], Coroutine[Any, Any, R]]) -> Operation[P, R]:
    """Mark a coroutine function. The asyncio classes inherit it unchanged."""
    _adapters[function] = run
    return cast("Operation[P, R]", function)


def iteration(function: Callable[Concatenate[Any, P], AsyncGenerator[R, None]]) -> Iteration[P, R]:
    """Mark a function that returns an asynchronous generator."""
    _adapters[function] = iterate
    return cast("Iteration[P, R]", function)


def blocking(cls: C) -> C:
    """Override a class's operations and iterations with methods that block."""
    for name, function in inspect.getmembers(cls, inspect.isfunction):
        if function in _adapters:
            setattr(cls, name, _blocking_method(function, _adapters[function]))
    return cls


def _blocking_method(function: Callable[..., Any], adapt: Callable[[Any], Any]) -> Callable[..., Any]:
    @functools.wraps(function)
    def method(*args: Any, **kwargs: Any) -> Any:
        return adapt(function(*args, **kwargs))

    # unittest.mock follows __wrapped__, and would take the method for a coroutine function.
    del vars(method)["__wrapped__"]
    vars(method)["__signature__"] = inspect.signature(function)
    return method
