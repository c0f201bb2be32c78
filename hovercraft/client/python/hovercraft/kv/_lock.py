"""A lock with a fencing token.

Invariants (docs/reference/key-value-store.md, "Locks"):
- K1. Each acquisition has its own lease, because the store cannot tell two users of one lease apart. Revoking that
  lease also undoes a lock request that is still in flight.
- K2. Only a reply makes the caller the holder. An event just prompts another request, so a lost event is harmless.
"""

from __future__ import annotations

import asyncio
import math
import time

from .._common import NotExecuted, Unknown
from .._streams import Event, Gap, ListenError, OtherCluster
from . import _wire
from ._connection import LEASE_STREAM, Connection, log
from ._errors import LeaseNotFound, LockTimeout
from ._lease import Lease

# The events of a lease that was revoked or has expired.
_ENDINGS = (b"\x02", b"\x03")

# The pause after a failure, in seconds.
_RETRY_PAUSE = 0.1


class Lock:
    """A lock that is held for one `async with` block. `Store.lock` creates it.

    The block is cancelled if the lock's `lease` is lost, as `Lease` describes. Keys with that lease end with the lock.
    """

    def __init__(self, connection: Connection, name: _wire.Data, ttl: float, timeout: float | None) -> None:
        if timeout is not None and not _wire.seconds(timeout, "timeout") >= 0:
            raise ValueError(f"timeout must be None or at least 0, not {timeout}")
        self.name = _wire.checked(name, "a lock name")
        self.lease = Lease(connection, ttl)
        self._connection = connection
        self._timeout = math.inf if timeout is None else timeout
        self._token = 0
        self._prompt = asyncio.Event()

    @property
    def token(self) -> int:
        """The fencing token. It is higher than that of every earlier holder."""
        if not self._token:
            raise RuntimeError("the lock is not acquired yet. Use it in `async with`")
        return self._token

    async def __aenter__(self) -> Lock:
        deadline = time.monotonic() + self._timeout
        await self.lease.__aenter__()
        try:
            self.lease._start(self._listen())
            await self._acquire(deadline)
        except BaseException as error:
            await self.lease.__aexit__(type(error), error, None)
            raise
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        await self.lease.__aexit__(kind, error, traceback)

    async def _acquire(self, deadline: float) -> None:
        while True:
            self._prompt.clear()
            # A waiter also asks periodically, because its listener's node may be stuck.
            pause = self.lease._interval
            try:
                if await self._request():
                    return
            except (NotExecuted, Unknown):
                if time.monotonic() >= deadline:
                    raise
                pause = _RETRY_PAUSE
            left = deadline - time.monotonic()
            if left <= 0:
                raise LockTimeout(f"lock {self.name!r} was not acquired within {self._timeout} s")
            # `asyncio.wait_for` can swallow a cancellation before Python 3.12.
            timer = asyncio.get_running_loop().call_later(min(left, pause), self._prompt.set)
            try:
                await self._prompt.wait()
            finally:
                timer.cancel()

    async def _request(self) -> bool:
        """Joins the queue, or keeps the place in it. Returns whether the lease holds the lock."""
        try:
            answer = await self._connection.call(_wire.LOCK + _wire.key(self.name) + _wire.u64(self.lease.id))
            fields = _wire.reply(answer.body, _wire.LOCK_REPLY)
            token, is_held = fields.number(8), fields.flag()
        except (LeaseNotFound, OtherCluster) as error:
            self.lease._lose(str(error))
            token, is_held = 0, False
        self.lease.remaining()
        if is_held:
            self._token = token
        return is_held

    async def _listen(self) -> None:
        """Follows the lease's events, to learn at once of the waiter's turn or of a revocation."""
        while True:
            # A lease's ID is the log index of its grant.
            listener = self._connection.listener(LEASE_STREAM, key=_wire.u64(self.lease.id), after_index=self.lease.id)
            try:
                async with listener:
                    async for notification in listener:
                        if isinstance(notification, Event) and notification.body in _ENDINGS:
                            self.lease._lose("it was revoked or has expired")
                        elif isinstance(notification, (Event, Gap)):
                            self._prompt.set()
            except OtherCluster:
                self.lease._lose("the cluster was restored or has restarted empty")
            except ListenError as error:
                log.warning("lock %r gets no events, so it notices changes late: %s", self.name, error)
            await asyncio.sleep(self.lease._interval)
