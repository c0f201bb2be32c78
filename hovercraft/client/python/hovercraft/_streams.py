"""Listeners, which receive a service's events, and readers, which read at or after a log index."""

from __future__ import annotations

import asyncio
import ctypes
import os
import select
import threading
import time
import weakref
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Literal, Union

from . import _library
from ._common import Answer, _Body, _bytes, _ended, _milliseconds, _named, _path

# The longest single wait, in seconds. It bounds how late a waiting thread notices `close`.
_WAIT_MAX = 0.25

# An asyncio listener lets other tasks run after this many notifications in a row.
_BURST = 64


@dataclass(frozen=True)
class Event:
    """An event that the service has emitted.

    `index` is the log index of the entry that emitted it, and `number` its position in the stream, from 1. `is_last`
    says that this listener gets no further event of that entry. `cursor` is the position after the event.
    """

    key: bytes
    body: bytes
    index: int
    number: int
    is_last: bool
    cursor: bytes


@dataclass(frozen=True)
class Progress:
    """No event at or below this log index will follow. It comes first, and periodically while there are no events."""

    index: int
    cursor: bytes


@dataclass(frozen=True)
class Gap:
    """The stream has dropped events before the listener received them. `missed` is their number, if known."""

    missed: int | None
    cursor: bytes


Notification = Union[Event, Progress, Gap]


class ListenError(Exception):
    """A listener or reader cannot continue. The message gives the cause."""


class Unavailable(ListenError):
    """No node has served the request in time. Another call keeps trying, and loses no event."""


class StreamClosed(ListenError):
    """The service has closed the stream."""


class OtherCluster(ListenError):
    """The position belongs to a cluster that was since bootstrapped again. Read the state, and listen from there."""


class Forbidden(ListenError):
    """The client's key lacks the right."""


class Unsupported(ListenError):
    """The nodes or their service cannot serve this request."""


class _Closed(ListenError):
    """The caller has closed the listener or reader."""


_ERRORS = {2: Unavailable, 3: StreamClosed, 4: OtherCluster, 5: Forbidden, 6: Unsupported}


def _error(status: int, why: bytes) -> ListenError:
    return _ERRORS.get(status, ListenError)(why.decode(errors="replace"))


def _unsigned(name: str, value: int) -> int:
    if not 0 <= value < 1 << 64:
        raise ValueError(f"{name} must be from 0 to 2**64 - 1, not {value}")
    return value


def _joined(sources: Sequence[str] | None) -> str | None:
    return sources if sources is None or isinstance(sources, str) else ",".join(sources)


def _notification(raw: _library.Notification) -> Notification:
    cursor = bytes(raw.cursor)
    if raw.kind == _library.EVENT:
        key, body = ctypes.string_at(raw.key, raw.key_length), ctypes.string_at(raw.body, raw.length)
        return Event(key, body, raw.index, raw.number, bool(raw.is_last), cursor)
    return Gap(raw.missed or None, cursor) if raw.kind == _library.GAP else Progress(raw.index, cursor)


class _Handle:
    """Owns a listener or reader of the C library, and serializes the calls on it."""

    def __init__(self, kind: str, open_with: Callable[..., int]) -> None:
        self.library = _library.load()
        if not hasattr(self.library, "hovercraft_listen"):
            raise Unsupported("listeners and readers need libhovercraft_c 0.2.0 or later")
        self._kind, self._open_with = kind, open_with
        self._pid, self._lock = os.getpid(), threading.Lock()
        self._is_closed = False
        self._open()

    def _open(self) -> None:
        pointer, why = ctypes.c_void_p(), ctypes.create_string_buffer(4096)
        status = self._open_with(self.library, ctypes.byref(pointer), why, len(why))
        if status != _library.OK:
            raise _error(status, why.value)
        self._pointer = pointer.value
        self._free = weakref.finalize(self, getattr(self.library, f"hovercraft_{self._kind}_close"), pointer.value)
        self._free.atexit = False

    def _follow_fork(self) -> None:
        """The library follows a fork by itself, unless another thread was inside it at that moment."""
        if self._pid != os.getpid():
            if self._lock.locked():
                self._free.detach()
                self._pointer, self._lock = None, threading.Lock()
            self._pid = os.getpid()

    @contextmanager
    def using(self) -> Iterator[int | None]:
        self._follow_fork()
        with self._lock:
            if self._is_closed:
                raise _Closed(f"the {self._kind} is closed")
            if self._pointer is None:
                self._open()
            yield self._pointer

    def close(self) -> None:
        self._follow_fork()
        with self._lock:
            self._is_closed = True
            self._free()


class _Subscription:
    """What a listener asks for, and how far it has come."""

    def __init__(self, path: bytes, raw: _library.Subscription, options: dict[str, object]) -> None:
        self.path, self.raw, self.options = path, raw, _named(options)
        self.cursor = bytes(raw.cursor) if raw.start == _library.AFTER_CURSOR else None

    def listen(self, library: ctypes.CDLL, *results: object) -> int:
        if self.cursor is not None:
            self.raw.start, self.raw.cursor[:] = _library.AFTER_CURSOR, self.cursor
        raw, options = ctypes.byref(self.raw), self.options
        return int(library.hovercraft_listen(self.path, raw, options, len(options), *results))


class _Listening:
    """The part that both listeners share."""

    def __init__(
        self,
        config: str | os.PathLike[str] | None = None,
        *,
        stream: int,
        start: Literal["next", "oldest"] = "next",
        after: _Body | None = None,
        after_index: int | None = None,
        key: _Body | None = None,
        prefix: _Body | None = None,
        sources: Sequence[str] | None = None,
        group: int | str = 0,
        connect_timeout: float = 5.0,
    ) -> None:
        """Listens to `stream`. `config` and `group` are as for `Client`.

        It begins with the next event, the oldest retained one, the one `after` a cursor, or the first of a log entry
        `after_index`. `key` or `prefix` selects events by their key. `sources` lists the admin addresses of members or
        observers, as "IP:PORT" in order of preference. The default is the group's members.
        """
        if start not in ("next", "oldest"):
            raise ValueError(f'start must be "next" or "oldest", not {start!r}')
        if (start != "next") + (after is not None) + (after_index is not None) > 1:
            raise ValueError("pass only one of start, after and after_index")
        if key is not None and prefix is not None:
            raise ValueError("pass only one of key and prefix")
        raw = _library.Subscription(_unsigned("stream", stream), start == "oldest", key is not None)
        selector = _bytes(key if key is not None else b"" if prefix is None else prefix, "a key or prefix")
        raw.key, raw.key_length = selector, len(selector)
        if after_index is not None:
            raw.start, raw.index = _library.AFTER_INDEX, _unsigned("after_index", after_index)
        if after is not None:
            cursor = _bytes(after, "a cursor")
            if len(cursor) != len(raw.cursor):
                raise ValueError(f"a cursor has {len(raw.cursor)} bytes, not {len(cursor)}")
            raw.start, raw.cursor[:] = _library.AFTER_CURSOR, cursor
        options = {"group": group, "connect_timeout_ms": _milliseconds(connect_timeout), "sources": _joined(sources)}
        self._subscription = _Subscription(_path(config), raw, {**options})
        self._handle: _Handle | None = None
        self._raw = _library.Notification()
        self._begin()

    def _begin(self) -> None:
        raise NotImplementedError

    @property
    def cursor(self) -> bytes | None:
        """The position after the last notification, for `after`. Before the first one it is `after` itself."""
        return self._subscription.cursor

    def _opened(self) -> _Handle:
        if self._handle is None:
            raise ListenError("the listener is not connected. Use it in `async with`")
        return self._handle

    def _poll(self) -> Notification | None:
        handle = self._opened()
        with handle.using() as listener:
            status = handle.library.hovercraft_listener_next(listener, 0, ctypes.byref(self._raw))
            if status == _library.TIMEOUT:
                return None
            if status != _library.OK:
                raise _error(status, handle.library.hovercraft_listener_error(listener))
            notification = _notification(self._raw)
            self._subscription.cursor = notification.cursor
            return notification

    def _wait_for(self) -> tuple[int, float]:
        """The descriptor, and the seconds until the next poll is due."""
        handle = self._opened()
        with handle.using() as listener:
            due_ms = handle.library.hovercraft_listener_due_ms(listener)
            return handle.library.hovercraft_listener_fd(listener), due_ms / 1000


class Listener(_Listening):
    """Receives each event of a stream once and in order, or a `Gap`, whichever nodes fail.

    Iteration yields `Event`, `Progress` and `Gap`, and ends when the listener is closed. After `fork`, parent and child
    both continue at the position that the listener had.
    """

    def _begin(self) -> None:
        self._handle = _Handle("listener", self._subscription.listen)

    def next(self, timeout: float | None = None) -> Notification | None:
        """Returns the next notification, or `None` after `timeout` seconds. With 0 it does not block.

        It raises `Unavailable` each time that it has had no node for `connect_timeout`.
        """
        until = float("inf") if timeout is None else time.monotonic() + timeout
        while True:
            notification = self._poll()
            left = until - time.monotonic()
            if notification is not None or left <= 0:
                return notification
            # Waiting here, and not in the library, lets signal handlers run.
            descriptor, due = self._wait_for()
            readable = select.poll()
            readable.register(descriptor, select.POLLIN)
            readable.poll(1000 * min(left, due, _WAIT_MAX))

    def fileno(self) -> int:
        """For your own event loop: call `next(0)` when this descriptor is readable. It changes only after `fork`."""
        return self._wait_for()[0]

    def timeout(self) -> float:
        """For your own event loop: call `next(0)` at the latest after this many seconds."""
        return self._wait_for()[1]

    def close(self) -> None:
        """Closes the connection. Another thread may call it to end an iteration."""
        self._opened().close()

    def __iter__(self) -> Listener:
        return self

    def __next__(self) -> Notification:
        try:
            notification = self.next()
        except _Closed:
            raise StopIteration from None
        assert notification is not None
        return notification

    def __enter__(self) -> Listener:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncListener(_Listening):
    """A `Listener` for asyncio. `async with` connects it. One task at a time may wait for it."""

    def _begin(self) -> None:
        self._stop_waiting: Callable[[], None] | None = None
        self._pid = os.getpid()
        self._in_a_row = 0

    async def __aenter__(self) -> AsyncListener:
        # Connecting blocks, so it runs outside the event loop.
        loop = asyncio.get_running_loop()
        self._handle = await loop.run_in_executor(None, _Handle, "listener", self._subscription.listen)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def next(self) -> Notification:
        """Returns the next notification. Cancelling the call loses nothing. It raises as `Listener.next` does."""
        self._in_a_row += 1
        if self._in_a_row % _BURST == 0:
            await asyncio.sleep(0)
        if self._is_awaited():
            raise RuntimeError("another task is already waiting for this listener")
        while True:
            notification = self._poll()
            if notification is not None:
                return notification
            await self._wait()

    def _is_awaited(self) -> bool:
        # A child must not touch its parent's event loop.
        return self._stop_waiting is not None and self._pid == os.getpid()

    async def _wait(self) -> None:
        loop = asyncio.get_running_loop()
        woken: asyncio.Future[None] = loop.create_future()
        descriptor, due = self._wait_for()

        def stop() -> None:
            if self._stop_waiting is stop:
                self._stop_waiting = None
                loop.remove_reader(descriptor)
                timer.cancel()
                if not woken.done():
                    woken.set_result(None)

        loop.add_reader(descriptor, stop)
        timer = loop.call_later(due, stop)
        self._stop_waiting, self._pid = stop, os.getpid()
        try:
            await woken
        finally:
            stop()

    async def close(self) -> None:
        """Closes the connection, and ends an iteration."""
        if self._stop_waiting is not None and self._is_awaited():
            self._stop_waiting()
        if self._handle is not None:
            self._handle.close()

    def __aiter__(self) -> AsyncListener:
        return self

    async def __anext__(self) -> Notification:
        try:
            return await self.next()
        except _Closed:
            raise StopAsyncIteration from None


class _Reading:
    """The part that both readers share."""

    def __init__(
        self,
        config: str | os.PathLike[str] | None = None,
        *,
        sources: Sequence[str] | None = None,
        group: int | str = 0,
        request_timeout: float = 5.0,
    ) -> None:
        """Creates a reader, which connects at its first read. The arguments are as for `Client` and `Listener`."""
        path, timeout_ms = _path(config), _milliseconds(request_timeout)
        options = _named({"group": group, "request_timeout_ms": timeout_ms, "sources": _joined(sources)})

        def open_with(library: ctypes.CDLL, *results: object) -> int:
            return int(library.hovercraft_reader_open(path, options, len(options), *results))

        self._handle = _Handle("reader", open_with)

    def _read(self, index: int, body: _Body) -> Answer:
        index, body, outcome = _unsigned("index", index), _bytes(body), _library.Outcome()
        with self._handle.using() as reader:
            read = self._handle.library.hovercraft_read_at_least
            status = read(reader, index, body, len(body), ctypes.byref(outcome))
            ended = _ended(outcome) if status == _library.OK else _error(status, outcome.why)
        if isinstance(ended, Exception):
            raise ended
        return ended


class Reader(_Reading):
    """Sends reads that one member or observer answers from its own state. They never go back in time."""

    def read_at_least(self, index: int, body: _Body) -> Answer:
        """Answers a read from a state that includes the log up to `index`. `Answer.index` is the index of that state.

        It raises `Unavailable` if no node reaches the index in time, and `Failed` if the service reports a failure.
        """
        return self._read(index, body)

    def close(self) -> None:
        self._handle.close()

    def __enter__(self) -> Reader:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncReader(_Reading):
    """A `Reader` for asyncio. Its reads run one at a time, in the loop's default executor."""

    async def read_at_least(self, index: int, body: _Body) -> Answer:
        """As `Reader.read_at_least`."""
        return await asyncio.to_thread(self._read, index, _bytes(body))

    async def close(self) -> None:
        await asyncio.to_thread(self._handle.close)

    async def __aenter__(self) -> AsyncReader:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
