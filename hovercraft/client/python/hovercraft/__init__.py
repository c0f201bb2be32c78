"""A client for services that HovercRaft replicates.

    with hovercraft.Client("cluster.ron") as client:
        print(client.write(b"add 5").body)

    async with hovercraft.AsyncClient("cluster.ron") as client:
        answers = await asyncio.gather(*(client.write(b"add 1") for _ in range(1000)))

A call that does not succeed raises one of these exceptions:

- `NotExecuted`: the request was not executed and never will be.
- `Unknown`: it may have been executed, or may still be. The subclass `ReplyLost` means that it was executed.
- `Failed`: it was executed, and the service reported a failure.

A call ends within its `timeout`, or else within the client's `request_timeout`. The time counts from the call. A call
that is cancelled or interrupted is not retried, but a request that was already sent may still be executed.

Concurrent calls may be executed in any order, unless the client was created with `ordered=True`.
After `fork`, a client opens a new session in the child.

`Listener` and `AsyncListener` receive the events that a service emits. `Reader` and `AsyncReader` read at or after a
log index. The subpackage `hovercraft.kv` is a client for the bundled key-value store. `hovercraft.typed` calls the
methods of a typed service by name.
"""

from __future__ import annotations

import asyncio
import math
import os
import threading
import time
import weakref
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Optional

from . import _library
from ._common import (
    Answer,
    ConnectError,
    Failed,
    NotExecuted,
    ReplyLost,
    SessionEnded,
    Unknown,
    _Body,
    _bytes,
    _Ended,
    _path,
)
from ._session import TOO_LONG, _Session
from ._streams import (
    AsyncListener,
    AsyncReader,
    Event,
    Forbidden,
    Gap,
    Listener,
    ListenError,
    Notification,
    OtherCluster,
    Progress,
    Reader,
    StreamClosed,
    Unavailable,
    Unsupported,
)

__all__ = ["Answer", "AsyncClient", "Client", "ConnectError", "Failed", "NotExecuted", "ReplyLost", "Unknown"]
__all__ += ["SessionEnded", "AsyncListener", "AsyncReader", "Listener", "Reader"]
__all__ += ["Event", "Gap", "Notification", "Progress"]
__all__ += ["Forbidden", "ListenError", "OtherCluster", "StreamClosed", "Unavailable", "Unsupported"]

_OUTCOMES = 256


class _Connecting:
    """The constructor of both clients. Timeouts are in seconds.

    Without `config`, the cluster file is $HOVERCRAFT_CONFIG, or else /etc/hovercraft/cluster.ron. `group` is a name in
    that file, or an index from 0.

    With `ordered`, requests take effect in the order in which they were submitted. A request that raises `Unknown` is
    executed before its successor, or never. A read sees all earlier writes of the client and no later one. Stale reads
    are outside this order. Connecting raises `ConnectError` if the cluster still needs `hovercraft-ctl upgrade`.

    With `keep_alive`, the client renews its session while it is idle, and never opens another one. After the end of the
    session, calls raise `SessionEnded`.

    With `read_index`, one node answers each read without a log entry. The read is still linearizable, but it can
    overtake the client's writes in flight. It cannot be combined with `ordered` or `keep_alive`.

    With `prefer_read_index`, a read gets a log entry only while it could overtake a write of this client. It works with
    `keep_alive`. It has no effect with `ordered`, or with a libhovercraft_c before 0.4.0.
    """

    def __init__(
        self,
        config: str | os.PathLike[str] | None = None,
        *,
        group: int | str = 0,
        connect_timeout: float = 5.0,
        request_timeout: float = 5.0,
        ordered: bool = False,
        keep_alive: bool = False,
        read_index: bool = False,
        prefer_read_index: bool = False,
    ) -> None:
        options = (ordered, keep_alive, read_index, prefer_read_index)
        self._arguments = (_path(config), group, connect_timeout, request_timeout, *options)
        self._begin()

    def _begin(self) -> None:
        raise NotImplementedError

    def _seconds(self, timeout: float | None) -> float:
        """The time that a call may take."""
        if timeout is None:
            return max(self._arguments[3], 0.001)
        if math.isnan(timeout):
            raise ValueError("timeout must be None or a number of seconds, not nan")
        return timeout


class Client(_Connecting):
    """A blocking client. Threads may share it, but their calls are serialized. One client per thread is faster.

    With `keep_alive`, a daemon thread renews the session.
    """

    def _begin(self, within: float = math.inf) -> None:
        path, group, connect_timeout = self._arguments[:3]
        session = _Session(path, group, min(connect_timeout, within), *self._arguments[3:])
        weakref.finalize(self, session.leave_to_thread if session.keep_alive else session.close_dropped).atexit = False
        if session.keep_alive:
            threading.Thread(target=session.renew, name="hovercraft-keep-alive", daemon=True).start()
        self._session = session

    def write(self, body: _Body, *, timeout: float | None = None) -> Answer:
        """Sends a request that may change state. Every node executes it once."""
        return self._call(_library.WRITE, body, timeout)

    def read(self, body: _Body, *, timeout: float | None = None) -> Answer:
        """Sends a read-only request. One node executes it."""
        return self._call(_library.READ, body, timeout)

    def read_stale(self, body: _Body, *, timeout: float | None = None) -> Answer:
        """Sends a read that one node answers outside the log. The reply may miss any number of completed writes."""
        return self._call(_library.STALE_READ, body, timeout)

    def ended(self, timeout: float | None = None) -> str | None:
        """Waits until the kept-alive session ends or the client is closed. Returns why, or `None` at the timeout.

        In a child process, it first opens the child's session.
        """
        if self._session.is_inherited() and self._session.client:
            self._begin()
        session = self._session
        if session.end is None:
            session.is_over.wait(timeout)
        return session.end

    def close(self) -> None:
        session = self._session
        # The lock of an inherited session may be held by a thread that the child does not have.
        with threading.Lock() if session.is_inherited() else session.one_at_a_time:
            session.close()

    def _call(self, kind: int, body: _Body, timeout: float | None) -> Answer:
        body, seconds = _bytes(body), self._seconds(timeout)
        deadline = time.monotonic() + seconds
        if self._session.is_inherited() and self._session.client:
            try:
                self._begin(max(seconds, 0))
            except ConnectError as error:
                raise NotExecuted(str(error)) from error
        # After a fork, another thread may replace the session meanwhile.
        session = self._session
        _check_kind(session, kind)
        ended = session.call(kind, body, deadline)
        if isinstance(ended, Exception):
            raise ended
        return ended

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: Any) -> None:
        self.close()


def _check_kind(session: _Session, kind: int) -> None:
    if kind == _library.STALE_READ and not hasattr(session.library, "hovercraft_read_stale"):
        raise NotExecuted("stale reads need libhovercraft_c 0.2.0 or later")


def _weakly(method: Callable[[], None]) -> Callable[[], None]:
    """A callback that does not keep its client alive."""
    reference = weakref.WeakMethod(method)

    def call() -> None:
        bound = reference()
        if bound is not None:
            bound()

    return call


def _close_dropped(loop: asyncio.AbstractEventLoop, session: _Session) -> None:
    def close() -> None:
        loop.remove_reader(session.library.hovercraft_fd(session.client))
        # Closing waits for the cluster, so it must not run on the event loop.
        threading.Thread(target=session.close_dropped).start()

    if not session.client or session.is_inherited():
        return
    if loop.is_closed():
        session.close_dropped()
    else:
        loop.call_soon_threadsafe(close)


@dataclass
class _Call:
    future: asyncio.Future[Answer]
    deadline: float
    has_own_timeout: bool
    queued_at: float
    submitted: bool = False
    submitted_at: float = 0.0


class AsyncClient(_Connecting):
    """An asyncio client for thousands of concurrent calls in one session.

    Use it only in the event loop in which it was entered. A call is submitted when its coroutine starts to run. Tasks
    start in the order of `asyncio.create_task`, or of the arguments of `asyncio.gather`.
    """

    def _begin(self) -> None:
        self._session: Optional[_Session] = None
        self._open: dict[int, _Call] = {}
        # No call has an earlier deadline.
        self._expires_at = math.inf
        # How long the last completed call was in flight.
        self._latency = 0.0
        self._reopening: asyncio.Future[AsyncClient] | None = None
        self._wake = _weakly(self._turn)
        self._waiting: deque[tuple[int, int, bytes]] = deque()
        self._outcomes = (_library.Outcome * _OUTCOMES)()
        self._tag = 0
        self._timer: Optional[asyncio.TimerHandle] = None
        self._due = False
        self._watching: set[asyncio.Future[str]] = set()

    async def __aenter__(self) -> AsyncClient:
        self._loop = asyncio.get_running_loop()
        # Connecting blocks, so it runs outside the event loop.
        session = await self._loop.run_in_executor(None, _Session, *self._arguments)
        self._session = session
        session.is_polled = self._loop.is_running
        self._loop.add_reader(session.library.hovercraft_fd(session.client), self._wake)
        weakref.finalize(self, _close_dropped, self._loop, session).atexit = False
        self._turn()
        return self

    async def __aexit__(self, *_: Any) -> None:
        await self.close()

    async def write(self, body: _Body, *, timeout: float | None = None) -> Answer:
        """Sends a request that may change state. Every node executes it once.

        A cancelled call is not retried, but may still be executed.
        """
        return await self._call(_library.WRITE, body, timeout=timeout)

    async def read(self, body: _Body, *, timeout: float | None = None) -> Answer:
        """Sends a read-only request. One node executes it."""
        return await self._call(_library.READ, body, timeout=timeout)

    async def read_stale(self, body: _Body, *, timeout: float | None = None) -> Answer:
        """Sends a read that one node answers outside the log. The reply may miss any number of completed writes."""
        return await self._call(_library.STALE_READ, body, timeout=timeout)

    async def ended(self) -> str:
        """Waits until the kept-alive session ends or the client is closed, and returns the reason."""
        await self._follow_fork(self._seconds(None))
        end = self._session.end if self._session else "the client is closed"
        if end:
            return end
        future: asyncio.Future[str] = self._loop.create_future()
        self._watching.add(future)
        future.add_done_callback(self._watching.discard)
        return await future

    def _report_end(self, end: str) -> None:
        for future in self._watching:
            if not future.done():
                future.set_result(end)

    async def close(self) -> None:
        """Closes the session. Calls in flight raise `Unknown`."""
        session, self._session, self._reopening = self._session, None, None
        if session is None or session.is_inherited():
            return
        self._loop.remove_reader(session.library.hovercraft_fd(session.client))
        if self._timer is not None:
            self._timer.cancel()
        for tag in list(self._open):
            self._give_up(tag, "the client was closed")
        self._waiting.clear()
        self._report_end("the client is closed")
        await self._loop.run_in_executor(None, session.close)

    async def _call(self, kind: int, body: _Body, is_urgent: bool = False, timeout: float | None = None) -> Answer:
        body = _bytes(body)
        seconds = self._seconds(timeout)
        deadline = asyncio.get_running_loop().time() + seconds
        await self._follow_fork(seconds)
        if self._session is None:
            raise NotExecuted("the client is closed")
        _check_kind(self._session, kind)
        self._tag += 1
        tag, future = self._tag, self._loop.create_future()
        self._open[tag] = _Call(future, deadline, timeout is not None, self._loop.time())
        self._expires_at = min(self._expires_at, deadline)
        if is_urgent:
            self._waiting.appendleft((tag, kind, body))
        else:
            self._waiting.append((tag, kind, body))
        self._turn_soon()
        try:
            return await future
        except asyncio.CancelledError:
            call, session = self._open.pop(tag, None), self._session
            if call is not None and call.submitted and session is not None and not session.is_inherited():
                session.cancel(tag)
                # Another call may wait for its place in the window.
                self._turn_soon()
            raise

    def _turn_soon(self) -> None:
        if not self._due:
            # All calls of this event loop iteration are sent together.
            self._due = True
            self._loop.call_soon(self._wake)

    async def _follow_fork(self, timeout: float) -> None:
        if self._session is not None and self._session.is_inherited():
            self._begin()
            self._reopening = asyncio.ensure_future(self.__aenter__())
        if self._session is None and self._reopening is not None:
            await self._reopened(self._reopening, timeout)

    async def _reopened(self, reopening: asyncio.Future[AsyncClient], timeout: float) -> None:
        try:
            await asyncio.wait_for(asyncio.shield(reopening), timeout)
        except asyncio.TimeoutError:
            raise NotExecuted("no session in time") from None
        except ConnectError as error:
            if self._reopening is reopening:
                self._reopening = asyncio.ensure_future(self.__aenter__())
            raise NotExecuted(str(error)) from error

    def _turn(self) -> None:
        self._due = False
        session = self._session
        if session is None or session.client is None or session.is_inherited():
            return
        self._submit(session)
        count = _OUTCOMES
        while count == _OUTCOMES:
            count = session.library.hovercraft_poll(session.client, 0, self._outcomes, _OUTCOMES)
            for outcome in self._outcomes[:count]:
                self._end(outcome.tag, session.result(outcome))
            if count and self._waiting:
                self._submit(session)
                count = _OUTCOMES
        end = session.check_end()
        if end:
            self._report_end(end)
        if self._timer is not None:
            self._timer.cancel()
        left = self._expire(session)
        due = session.library.hovercraft_due_ms(session.client) / 1000
        self._timer = self._loop.call_later(min(due, left, 1.0), self._wake)

    def _expire(self, session: _Session) -> float:
        """Ends the calls whose deadline has passed. Returns the seconds until a deadline may pass next."""
        now = self._loop.time()
        if self._expires_at <= now:
            for tag in [tag for tag, call in self._open.items() if call.deadline <= now]:
                # The library knows whether a request has left this host. The next turn takes that outcome.
                if not (self._open[tag].submitted and session.cancel(tag)):
                    self._give_up(tag, "no answer in time")
            self._expires_at = min((call.deadline for call in self._open.values()), default=math.inf)
        return self._expires_at - now

    def _give_up(self, tag: int, why: str) -> None:
        self._end(tag, Unknown(why) if self._open[tag].submitted else NotExecuted(f"not sent: {why}"))

    def _submit(self, session: _Session) -> None:
        while self._waiting:
            tag, kind, body = self._waiting[0]
            call = self._open.get(tag)
            if call is not None and not call.future.cancelled():
                now = self._loop.time()
                left = call.deadline - now
                # Under a lasting backlog, every call would otherwise leave too late for its reply.
                if left <= max(0.0, min(3 * self._latency, (call.deadline - call.queued_at) / 4)):
                    self._give_up(tag, "too little of the timeout is left")
                    continue
                taken = session.submit(kind, body, tag, left if call.has_own_timeout else None)
                if taken == _library.FULL:
                    return
                call.submitted, call.submitted_at = True, now
                if taken == _library.TOO_LONG:
                    self._end(tag, NotExecuted(TOO_LONG))
            else:
                self._open.pop(tag, None)
            self._waiting.popleft()

    def _end(self, tag: int, ended: _Ended) -> None:
        call = self._open.pop(tag, None)
        if call is None or call.future.done():
            return
        if call.submitted:
            self._latency = self._loop.time() - call.submitted_at
        future = call.future
        if isinstance(ended, Exception):
            future.set_exception(ended)
        else:
            future.set_result(ended)
