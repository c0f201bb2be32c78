"""Listeners that decode a typed service's events."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from .. import _streams
from ._service import AsyncService, Service

_STREAM = 1


@dataclass(frozen=True)
class Event(_streams.Event):
    """A `hovercraft.Event` with its decoded `value`. A service acknowledges events by their `number`."""

    value: Any


class _Decoding(_streams._Listening):
    def __init__(self, service: Service | AsyncService, options: dict[str, Any]) -> None:
        self._calls = service._calls
        # Fails now, and not after it has consumed an event.
        self._calls.described()
        super().__init__(stream=_STREAM, **service._place, **options)

    def _poll(self) -> _streams.Notification | None:
        notification = super()._poll()
        if isinstance(notification, _streams.Event):
            return Event(**vars(notification), value=self._calls.described().event(notification.body))
        return notification


class _Listener(_Decoding, _streams.Listener):
    pass


class _AsyncListener(_Decoding, _streams.AsyncListener):
    pass


def listen(service: Service | AsyncService, **options: Any) -> _streams.Listener:
    """Listens to a connected service. The listener yields this package's `Event`, and `Progress` and `Gap`.

    The options are those of `hovercraft.Listener`, except for `config`, `group` and `stream`.
    """
    return _Listener(service, options)


def listen_async(service: Service | AsyncService, **options: Any) -> _streams.AsyncListener:
    """As `listen`, for `async with`."""
    return _AsyncListener(service, options)
