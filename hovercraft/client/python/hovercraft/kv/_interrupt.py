"""Cancels an `async with` block, and tells that cancellation apart from those of others."""

from __future__ import annotations

import asyncio
import sys
import weakref
from typing import Any

from ._connection import log

if sys.version_info >= (3, 11):

    def _cancel(task: asyncio.Task[Any]) -> bool:
        return task.cancel()

    def _count(task: asyncio.Task[Any]) -> int:
        return task.cancelling()

    def _withdraw(task: asyncio.Task[Any]) -> None:
        task.uncancel()

else:
    # These tasks do not count their cancellations. Counting those of this module keeps nested blocks correct.
    _counts: weakref.WeakKeyDictionary[asyncio.Task[Any], int] = weakref.WeakKeyDictionary()

    def _cancel(task: asyncio.Task[Any]) -> bool:
        _counts[task] = _count(task) + 1
        return task.cancel()

    def _count(task: asyncio.Task[Any]) -> int:
        return _counts.get(task, 0)

    def _withdraw(task: asyncio.Task[Any]) -> None:
        _counts[task] -= 1


class Interrupt:
    """Cancels the current task when `trigger` completes, until `disarm` is called."""

    def __init__(self, trigger: asyncio.Future[Any]) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._task, self._count_before = task, _count(task)
        self._is_armed, self._has_fired = True, False
        # A callback runs while the task is suspended, so the cancellation arrives inside the block.
        trigger.add_done_callback(self._fire)
        task.add_done_callback(self._warn)

    def _warn(self, _: object) -> None:
        log.warning(
            "the task that entered a lease or lock has ended, so its loss will cancel nothing. "
            "Enter it without asyncio.wait_for, and pass `timeout` to the lock"
        )

    def _fire(self, _: object) -> None:
        self._has_fired = self._is_armed and _cancel(self._task)

    def disarm(self) -> bool:
        """Returns whether this interrupt, and nothing else, has cancelled the task."""
        self._is_armed = False
        self._task.remove_done_callback(self._warn)
        if not self._has_fired:
            return False
        _withdraw(self._task)
        return _count(self._task) <= self._count_before
