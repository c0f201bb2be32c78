"""The objects whose attributes are a service's methods.

Invariants:
- S1. A service has no public attribute of its own, so it hides no method. Its helpers are functions of this package.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Any, Generic, TypeVar

from .. import AsyncClient, Client
from .._common import Answer, _path
from ._calls import Calls, Steps

_C = TypeVar("_C", Client, AsyncClient)


@dataclass(frozen=True)
class Method:
    """A method of a service. A call returns its value, or a coroutine if the service is an `AsyncService`."""

    _service: _Proxy[Any] = field(repr=False)
    name: str
    timeout: float | None = None
    is_indexed: bool = False

    def __call__(self, /, *positional: Any, **named: Any) -> Any:
        steps = self._service._calls.call(self.name, positional, named, self.is_indexed)
        return self._service._run(steps, self.timeout)

    def within(self, timeout: float) -> Method:
        """The same method with a timeout in seconds, in place of the client's `request_timeout`."""
        return replace(self, timeout=timeout)

    def indexed(self) -> Method:
        """The same method, whose calls return the value and the log index."""
        return replace(self, is_indexed=True)


class _Proxy(Generic[_C]):
    """The part that both services share."""

    # Python would otherwise iterate with `__getitem__`.
    __iter__ = None

    def __init__(
        self, new_client: Callable[..., _C], config: str | os.PathLike[str] | None, options: dict[str, Any]
    ) -> None:
        # A listener must find the same file after a change of the directory or the environment.
        self._place = {"config": os.path.abspath(os.fsdecode(_path(config))), "group": options.get("group", 0)}
        self._calls = Calls()
        self._client: _C = new_client(config, **options)

    def _run(self, steps: Steps[Any], timeout: float | None) -> Any:
        raise NotImplementedError

    def __getitem__(self, name: str) -> Method:
        return Method(self, name)

    def __getattr__(self, name: str) -> Method:
        # Libraries probe objects for such names.
        if name.startswith("_"):
            raise AttributeError(f"call a method that begins with an underscore as service[{name!r}]")
        return self[name]

    def __dir__(self) -> list[str]:
        return list(self._calls.interface.calls) if self._calls.interface else []


class _Exchange:
    """Iterates over the requests of some steps, and gives them one timeout. `result` is their value at the end."""

    def __init__(self, steps: Steps[Any], client: Client | AsyncClient, timeout: float | None) -> None:
        self._steps, self._client = steps, client
        self._deadline = None if timeout is None else time.monotonic() + timeout
        self.outcome: Answer | Exception | None = None
        self.result: Any = None

    def __iter__(self) -> _Exchange:
        return self

    def __next__(self) -> Callable[[], Any]:
        """Passes `outcome` on, and returns the function that sends the next request."""
        outcome, self.outcome = self.outcome, None
        try:
            if isinstance(outcome, Exception):
                is_write, body = self._steps.throw(outcome)
            else:
                is_write, body = next(self._steps) if outcome is None else self._steps.send(outcome)
        except StopIteration as end:
            self.result = end.value
            raise
        left = None if self._deadline is None else self._deadline - time.monotonic()
        send = self._client.write if is_write else self._client.read
        return lambda: send(body, timeout=left)


class Service(_Proxy[Client]):
    """A blocking client of a typed service. Call a method as `service.name(...)` or `service["name"](...)`."""

    def _run(self, steps: Steps[Any], timeout: float | None) -> Any:
        exchange = _Exchange(steps, self._client, timeout)
        for send in exchange:
            try:
                exchange.outcome = send()
            except Exception as error:
                exchange.outcome = error
        return exchange.result

    def __enter__(self) -> Service:
        return self

    def __exit__(self, *_: object) -> None:
        self._client.close()


class AsyncService(_Proxy[AsyncClient]):
    """A `Service` for asyncio. `async with` connects it, and the tasks of that event loop may share it."""

    async def _run(self, steps: Steps[Any], timeout: float | None) -> Any:
        exchange = _Exchange(steps, self._client, timeout)
        for send in exchange:
            try:
                exchange.outcome = await send()
            except Exception as error:
                exchange.outcome = error
        return exchange.result

    async def __aenter__(self) -> AsyncService:
        await self._client.__aenter__()
        try:
            await self._run(self._calls.describe(), None)
        except BaseException:
            await self._client.close()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._client.close()


def connect(config: str | os.PathLike[str] | None = None, **options: Any) -> Service:
    """Connects, and fetches the service's description. The arguments are those of `hovercraft.Client`.

    It raises `ConnectError`, or `NotExecuted` if the description does not arrive.
    """
    service = Service(Client, config, options)
    try:
        service._run(service._calls.describe(), None)
    except BaseException:
        service._client.close()
        raise
    return service


def connect_async(config: str | os.PathLike[str] | None = None, **options: Any) -> AsyncService:
    """As `connect`, for `async with`."""
    return AsyncService(AsyncClient, config, options)


def client_of(service: _Proxy[_C]) -> _C:
    """The service's byte-level client, for its methods `close` and `ended`."""
    return service._client
