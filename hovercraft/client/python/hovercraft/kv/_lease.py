"""A lease that a task keeps alive.

Invariants (docs/reference/key-value-store.md, "Leases" and "Locks"):
- L1. The time to live counts from the sending of the last confirmed renewal. The store counts from a later time.
- L2. The lease is lost when only a third of that time remains, and it stays lost.
- L3. The lease is revoked only after its block has ended.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Coroutine
from typing import Any

from .._common import NotExecuted, Unknown
from .._streams import OtherCluster
from . import _wire
from ._connection import Connection, log
from ._errors import LeaseLost, LeaseNotFound, StoreError
from ._interrupt import Interrupt

_TTL_MAX = 365 * 24 * 3600

# The longest time between renewals, in seconds. It bounds how late a long lease notices a revocation or a restore.
_INTERVAL_MAX = 20.0

_CALL_ERRORS = (NotExecuted, Unknown, OtherCluster, StoreError)


class Lease:
    """A lease that lasts for one `async with` block. `Store.lease` creates it.

    The end of the block revokes the lease, which deletes its keys. If the lease is lost first, the task that entered
    the block is cancelled, and the `async with` statement raises `LeaseLost`. That happens after two thirds of `ttl`
    without a renewal, so the last third is left to stop the work. Renewals need a running event loop.
    """

    def __init__(self, connection: Connection, ttl: float) -> None:
        if not 0.001 <= _wire.seconds(ttl, "ttl") <= _TTL_MAX:
            raise ValueError(f"ttl must be from 0.001 to {_TTL_MAX} seconds, not {ttl}")
        self._connection, self._ttl_ms = connection, round(1000 * ttl)
        self._ttl = self._ttl_ms / 1000
        self._interval = min(self._ttl / 3, _INTERVAL_MAX)
        self._id = 0
        self._renewed = 0.0
        self._is_used = False
        self._tasks: list[asyncio.Task[None]] = []
        # Its result is the reason.
        self._lost: asyncio.Future[str] = asyncio.get_running_loop().create_future()

    @property
    def id(self) -> int:
        """The ID that `kvctl` and `KeyValue.lease` show."""
        if not self._id:
            raise RuntimeError("the lease is not granted yet. Use it in `async with`")
        return self._id

    def remaining(self) -> float:
        """The seconds for which the lease lasts at least, unless a client revokes it. Raises `LeaseLost` if it is lost.

        Code that blocks the event loop cannot be cancelled, so it must call this before it relies on the lease.
        """
        lease = self.id
        if self._is_lost():
            raise LeaseLost(f"lease {lease} is lost: {self._lost.result()}")
        return self._renewed + self._ttl - time.monotonic()

    async def lost(self) -> str:
        """Waits until the lease is lost or its block ends, and returns the reason. It is meant for other tasks."""
        return await asyncio.shield(self._lost)

    async def __aenter__(self) -> Lease:
        if self._is_used:
            raise RuntimeError("a lease or lock serves one `async with` block. Ask the Store for another one")
        self._is_used = True
        self._renewed = time.monotonic()
        granting = self._connection.spawn(self._grant())
        try:
            await asyncio.shield(granting)
        except asyncio.CancelledError:
            await asyncio.shield(self._connection.spawn(self._undo(granting)))
            raise
        self.remaining()
        self._interrupt = Interrupt(self._lost)
        self._connection.ended.add_done_callback(self._on_connection_end)
        self._start(self._renew())
        self._start(self._await_deadline())
        return self

    async def __aexit__(self, _: object, error: BaseException | None, __: object) -> None:
        is_interrupted = self._interrupt.disarm() and isinstance(error, asyncio.CancelledError)
        self._connection.ended.remove_done_callback(self._on_connection_end)
        reason = self._lost.result() if self._is_lost() else None
        self._lose("its `async with` block has ended")
        # A lost lease ends by itself, and the cluster may be unreachable.
        if reason is None:
            reason = await asyncio.shield(self._connection.spawn(self._revoke()))
        if reason is not None and (error is None or is_interrupted):
            raise LeaseLost(f"lease {self._id} is lost: {reason}") from error

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        """Runs a task until the lease is lost."""
        self._tasks.append(asyncio.create_task(work))

    def _lose(self, reason: str) -> None:
        if not self._lost.done():
            self._lost.set_result(reason)
            for task in self._tasks:
                task.cancel()

    def _on_connection_end(self, ended: asyncio.Future[Exception]) -> None:
        self._lose(str(ended.result()))

    def _time_to_deadline(self) -> float:
        return self._renewed + self._ttl * 2 / 3 - time.monotonic()

    def _is_lost(self) -> bool:
        if self._time_to_deadline() <= 0:
            self._lose("no renewal succeeded in time. The cluster was unreachable, or the event loop did not run")
        return self._lost.done()

    async def _await_deadline(self) -> None:
        while not self._is_lost():
            await asyncio.sleep(self._time_to_deadline())

    async def _call(self, operation: bytes, argument: int, tag: int) -> _wire.Fields:
        answer = await self._connection.call(operation + _wire.u64(argument), is_urgent=True)
        return _wire.reply(answer.body, tag)

    async def _grant(self) -> None:
        self._id = (await self._call(_wire.GRANT, self._ttl_ms, _wire.LEASE_REPLY)).number(8)

    async def _undo(self, granting: asyncio.Task[None]) -> None:
        await asyncio.wait([granting])
        if self._id:
            await self._revoke()

    async def _renew(self) -> None:
        while not self._is_lost():
            # The lower bound paces the attempts after a failure.
            await asyncio.sleep(max(self._renewed + self._interval - time.monotonic(), self._interval / 10))
            sent = time.monotonic()
            if self._is_lost():
                return
            try:
                await self._call(_wire.KEEP_ALIVE, self._id, _wire.LEASE_REPLY)
            except LeaseNotFound:
                self._lose("it was revoked or has expired")
            except _CALL_ERRORS as error:
                log.info("cannot renew lease %d: %s", self._id, error)
            else:
                if not self._is_lost():
                    self._renewed = sent

    async def _revoke(self) -> str | None:
        """Returns a reason if the lease turns out to have ended already."""
        try:
            await self._call(_wire.REVOKE, self._id, _wire.DONE_REPLY)
        except LeaseNotFound:
            return "it was revoked or has expired"
        except OtherCluster as error:
            return str(error)
        except _CALL_ERRORS as error:
            log.warning("cannot revoke lease %d, so it lasts until it expires: %s", self._id, error)
        return None
