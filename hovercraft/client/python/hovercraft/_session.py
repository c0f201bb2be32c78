"""A client of the C library, and the thread that keeps a blocking client's session alive."""

from __future__ import annotations

import atexit
import ctypes
import math
import os
import select
import sys
import threading
import time
import warnings
import weakref
from typing import Callable

from . import _library
from ._common import ConnectError, NotExecuted, SessionEnded, Unknown, _Ended, _ended, _milliseconds, _named

# The thread's longest wait. It bounds the delay of closing a dropped client.
_WAIT_MAX_MS = 1000

# How long the thread pauses while a call is in progress, in seconds. That call renews the session.
_PAUSE = 0.05

# The longest wait inside the library, in seconds. Python handles Ctrl-C only between such waits.
_POLL_MAX = 0.05

# The longest timeout that the library takes.
_TIMEOUT_MAX_MS = 2**32 - 1

# How long the exit waits for sessions, in seconds. Those that remain open expire.
_EXIT_WAIT = 2

# The name of the thread that closes the sessions of a worker.
_CLOSER = "hovercraft-close"

TOO_LONG = "the request is longer than the cluster accepts"


class _Session:
    """Owns a client of the C library and closes it once."""

    def __init__(
        self,
        path: bytes,
        group: int | str,
        connect_timeout: float,
        request_timeout: float,
        ordered: bool,
        keep_alive: bool,
        read_index: bool = False,
        prefer_read_index: bool = False,
    ) -> None:
        self.client: int | None = None
        self.pid = os.getpid()
        self.one_at_a_time = threading.Lock()
        self.library = _library.load()
        self.keep_alive = keep_alive
        # Why the session has ended. `is_over` is set along with it.
        self.end: str | None = None
        self.is_over = threading.Event()
        self._is_dropped = False
        self._can_cancel = hasattr(self.library, "hovercraft_cancel")
        # The last value that was passed to `hovercraft_set_submit_timeout`.
        self._submit_timeout_ms = 0
        # The tag and the outcome of a blocking call.
        self._tag = 0
        self._outcome = _library.Outcome()
        # Whether an event loop may call the library. It does so without the lock.
        self.is_polled: Callable[[], bool] = lambda: False
        connect_ms, request_ms = _milliseconds(connect_timeout), _milliseconds(request_timeout)
        why = ctypes.create_string_buffer(1024)
        flags = {"ordered": ordered, "keep_alive": keep_alive, "read_index": read_index}
        prefers = prefer_read_index and hasattr(self.library, "hovercraft_connect_with")
        if isinstance(group, int) and not any(flags.values()) and not prefers:
            options = _library.Options(group, connect_ms, request_ms, 0)
            self.client = self.library.hovercraft_connect(path, ctypes.byref(options), why, len(why))
        elif hasattr(self.library, "hovercraft_connect_with"):
            timeouts = {"connect_timeout_ms": connect_ms, "request_timeout_ms": request_ms}
            set_flags = {name: 1 for name, is_set in flags.items() if is_set}
            required: dict[str, object] = {"group": group, **timeouts, **set_flags}
            named = _named({**required, "prefer_read_index": 1 if prefers else None})
            self.client = self.library.hovercraft_connect_with(path, named, len(named), why, len(why))
            if not self.client and b'no option "prefer_read_index"' in why.value:
                named = _named(required)
                self.client = self.library.hovercraft_connect_with(path, named, len(named), why, len(why))
        elif read_index:
            raise ConnectError("`read_index` needs libhovercraft_c 0.3.0 or later")
        else:
            raise ConnectError("`ordered`, `keep_alive` and group names need libhovercraft_c 0.2.0 or later")
        if not self.client:
            raise ConnectError(why.value.decode(errors="replace"))
        _ALL.add(self)
        _close_at_worker_exit()

    def close(self) -> None:
        client, self.client = self.client, None
        self.end = self.end or "the client is closed"
        # A child leaves its parent's client alone: another thread may have been in a call at the fork.
        if client and not self.is_inherited():
            self.is_over.set()
            self.library.hovercraft_close(client)

    def close_at_exit(self) -> None:
        """Closes the session, unless a daemon thread is using it."""
        if not self.is_inherited() and not self.is_polled() and self.one_at_a_time.acquire(timeout=_EXIT_WAIT):
            try:
                self.close()
            finally:
                self.one_at_a_time.release()

    def is_inherited(self) -> bool:
        return self.pid != os.getpid()

    def close_dropped(self) -> None:
        is_own = self.client and not self.is_inherited()
        self.close()
        if is_own:
            warnings.warn("a hovercraft client was not closed", ResourceWarning, stacklevel=2)

    def opened(self) -> int:
        if not self.client:
            raise NotExecuted("the client is closed")
        return self.client

    def check_end(self) -> str | None:
        """Asks the library whether a kept-alive session has ended."""
        if self.keep_alive and self.end is None:
            reason = self.library.hovercraft_session_end(self.client)
            if reason:
                self.end = reason.decode()
                self.is_over.set()
        return self.end

    def result(self, outcome: _library.Outcome) -> _Ended:
        ended = _ended(outcome)
        end = self.check_end() if isinstance(ended, NotExecuted) else None
        return SessionEnded(end) if end else ended

    def submit(self, kind: int, body: bytes, tag: int, timeout: float | None) -> int:
        """Submits a request. Without `timeout`, the library uses the request timeout."""
        timeout_ms = 0 if timeout is None else math.ceil(min(1000 * timeout, _TIMEOUT_MAX_MS))
        if timeout_ms != self._submit_timeout_ms and self._can_cancel:
            self._submit_timeout_ms = -1  # An interrupt may come before or after the next line.
            self.library.hovercraft_set_submit_timeout(self.client, timeout_ms)
            self._submit_timeout_ms = timeout_ms
        if kind == _library.STALE_READ:
            return int(self.library.hovercraft_submit_stale_read(self.client, body, len(body), tag))
        return int(self.library.hovercraft_submit(self.client, kind, body, len(body), tag))

    def cancel(self, tag: int) -> bool:
        """Stops the retries of a request. Returns whether that ended it. The next poll then returns its outcome."""
        return self._can_cancel and self.library.hovercraft_cancel(self.client, tag) > 0

    def call(self, kind: int, body: bytes, deadline: float) -> _Ended:
        """Sends a request and waits for its outcome, until `deadline` on the monotonic clock."""
        self.opened()  # A closed session of the parent may be locked for good.
        left = min(max(deadline - time.monotonic(), 0), threading.TIMEOUT_MAX)
        acquired: list[bool] = []
        try:
            # Unlike an assignment, `extend` stores the result before Python can raise `KeyboardInterrupt`.
            acquired.extend(map(self.one_at_a_time.acquire, [True], [left]))
            if not acquired[0]:
                return NotExecuted("not sent: other threads used the client until the timeout")
            self.opened()
            self._tag += 1
            try:
                return self._exchange(kind, body, deadline)
            except BaseException:
                self.cancel(self._tag)
                raise
        finally:
            if acquired == [True]:
                self.one_at_a_time.release()

    def _exchange(self, kind: int, body: bytes, deadline: float) -> _Ended:
        is_submitted = False
        while (left := deadline - time.monotonic()) > 0:
            if not is_submitted:
                taken = self.submit(kind, body, self._tag, left)
                if taken == _library.TOO_LONG:
                    return NotExecuted(TOO_LONG)
                is_submitted = taken == _library.TAKEN
            ended = self._poll(min(left, _POLL_MAX))
            if ended is not None:
                return ended
        if not is_submitted:
            return NotExecuted("not sent: the timeout passed, or the cluster did not open a session in time")
        self.cancel(self._tag)
        return self._poll(0) or Unknown("no answer in time")

    def _poll(self, timeout: float) -> _Ended | None:
        """Returns the outcome of the current call if it has one. Discards those of interrupted calls."""
        timeout_ms = math.ceil(1000 * timeout)
        while self.library.hovercraft_poll(self.client, timeout_ms, ctypes.byref(self._outcome), 1):
            if self._outcome.tag == self._tag:
                return self.result(self._outcome)
            timeout_ms = 0
        return None

    def leave_to_thread(self) -> None:
        """Lets `renew` close a dropped client. A finalizer cannot take the lock, because its thread may hold it."""
        self._is_dropped = True

    def renew(self) -> None:
        """Polls the client until it is closed."""
        while not self._is_dropped:
            if not self.one_at_a_time.acquire(blocking=False):
                time.sleep(_PAUSE)
                continue
            try:
                if not self.client:
                    return
                self._poll(0)
                self.check_end()
                readable = select.poll()
                readable.register(self.library.hovercraft_fd(self.client), select.POLLIN)
                due_ms = self.library.hovercraft_due_ms(self.client)
            finally:
                self.one_at_a_time.release()
            readable.poll(min(due_ms, _WAIT_MAX_MS))
        self.close_dropped()


_ALL: weakref.WeakSet[_Session] = weakref.WeakSet()


def _close_all() -> None:
    end = time.monotonic() + _EXIT_WAIT
    for session in list(_ALL):
        if time.monotonic() < end:
            session.close_at_exit()


# The process for which `_close_at_worker_exit` has registered its finalizer.
_registered_pid = 0


def _close_at_worker_exit() -> None:
    """Covers the forked workers of `multiprocessing`, which end with `os._exit`."""
    global _registered_pid
    util = sys.modules.get("multiprocessing.util")
    if util is None or _registered_pid == os.getpid():
        return
    _registered_pid = os.getpid()

    def register(_: object = None) -> None:
        # The lowest priority runs last.
        util.Finalize(None, _close_in_worker, exitpriority=-sys.maxsize)

    register()
    # A worker of a fork server imports the main module first, and then discards all finalizers.
    util.register_after_fork(_ALL, register)


def _close_in_worker() -> None:
    import multiprocessing

    # These processes exit normally, and their exit handlers may still use the sessions.
    if multiprocessing.parent_process() is None or multiprocessing.get_start_method(allow_none=True) == "spawn":
        return

    def running() -> list[threading.Thread]:
        own = (threading.main_thread(), threading.current_thread())
        return [one for one in threading.enumerate() if one.is_alive() and not one.daemon and one not in own]

    def close() -> None:
        while threads := running():
            threads[0].join()
        _close_all()

    # A worker waits for its threads only after its finalizers, and they too may still use the sessions.
    if not running():
        _close_all()
    elif all(thread.name != _CLOSER for thread in running()):
        threading.Thread(target=close, name=_CLOSER).start()


class _ExitCloser:
    """Closes all sessions after the last exit handler, because the program's own handlers may still use them.

    `atexit` releases its handlers only when all have run, so the work is in the finalizer.
    """

    is_exiting = False

    def __call__(self) -> None:
        self.is_exiting = True

    def __del__(self) -> None:
        if self.is_exiting:
            _close_all()


atexit.register(_ExitCloser())
