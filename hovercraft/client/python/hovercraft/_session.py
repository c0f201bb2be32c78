"""A client of the C library, and the thread that keeps a blocking client's session alive."""

from __future__ import annotations

import atexit
import ctypes
import os
import select
import threading
import time
import warnings
import weakref
from typing import Callable

from . import _library
from ._common import ConnectError, NotExecuted, SessionEnded, _Ended, _ended, _milliseconds, _named

# The thread's longest wait. It bounds the delay of closing a dropped client.
_WAIT_MAX_MS = 1000

# How long the thread pauses while a call is in progress, in seconds. That call renews the session.
_PAUSE = 0.05

# How long the exit waits for sessions, in seconds. Those that remain open expire.
_EXIT_WAIT = 2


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
                self.library.hovercraft_poll(self.client, 0, None, 0)
                self.check_end()
                readable = select.poll()
                readable.register(self.library.hovercraft_fd(self.client), select.POLLIN)
                due_ms = self.library.hovercraft_due_ms(self.client)
            finally:
                self.one_at_a_time.release()
            readable.poll(min(due_ms, _WAIT_MAX_MS))
        self.close_dropped()


_ALL: weakref.WeakSet[_Session] = weakref.WeakSet()


class _ExitCloser:
    """Closes all sessions after the last exit handler, because the program's own handlers may still use them.

    `atexit` releases its handlers only when all have run, so the work is in the finalizer.
    """

    is_exiting = False

    def __call__(self) -> None:
        self.is_exiting = True

    def __del__(self) -> None:
        end = time.monotonic() + _EXIT_WAIT
        for session in list(_ALL):
            if self.is_exiting and time.monotonic() < end:
                session.close_at_exit()


atexit.register(_ExitCloser())
