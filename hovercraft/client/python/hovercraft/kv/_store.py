"""The client's entry point."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Iterable
from typing import Optional, cast

from .._common import NotExecuted
from . import _range, _wire
from ._connection import Connection
from ._lease import Lease
from ._lock import Lock
from ._results import KeyValue, Range, TxnResult
from ._txn import Compare, Delete, DeletePrefix, Get, Op, Put, Txn
from ._watch import Watch
from ._wire import Data


class Store:
    """A client of the key-value store. `async with` connects it, and the tasks of that event loop may share it.

    The arguments are as for `hovercraft.AsyncClient`. A `Store` outlasts outages, but stays with its first cluster.
    After a restore or an empty restart, its leases are lost and its calls raise `OtherCluster`.
    """

    def __init__(
        self,
        config: str | os.PathLike[str] | None = None,
        *,
        group: int | str = 0,
        connect_timeout: float = 5.0,
        request_timeout: float = 5.0,
    ) -> None:
        _wire.seconds(connect_timeout, "connect_timeout")
        _wire.seconds(request_timeout, "request_timeout")
        self._arguments = (config, group, connect_timeout, request_timeout)
        self._connection: Connection | None = None

    async def __aenter__(self) -> Store:
        if self._connection is not None:
            raise RuntimeError("the Store is already connected")
        self._connection = Connection(*self._arguments)
        try:
            await self._connection.open()
            # This read rejects version 0 and other services, before a write can reach them.
            await self.txn()
            await self._connection.identify_cluster()
            # This one proves that the session belongs to the identified cluster.
            await self.txn()
        except BaseException:
            await self.close()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the session and the watches. Leases whose blocks are still running are lost, and expire."""
        connection = self._connection
        if connection is not None:
            try:
                await connection.close()
            finally:
                self._connection = None

    def _connected(self) -> Connection:
        if self._connection is None:
            raise NotExecuted("the Store is not connected. Use it in `async with`")
        return self._connection

    async def txn(
        self, *, when: Iterable[Compare] = (), then: Iterable[Op] = (), otherwise: Iterable[Op] = ()
    ) -> TxnResult:
        """Atomically runs `then` if all compares hold, and `otherwise` if not. Each list may have 128 items.

        It raises `ReplyTooLong` or `Truncated` if its reads do not fit in one reply.
        """
        return await Txn(self._connected(), when, then, otherwise).run_whole()

    async def get(self, key: Data) -> KeyValue | None:
        """Reads a key. Like all reads here, it is linearizable."""
        return cast(Optional[KeyValue], (await self.txn(then=[Get(key)])).results[0])

    async def put(self, key: Data, value: Data, *, lease: Lease | int | None = None) -> int:
        """Sets a key, and returns the revision of that change. The end of `lease` deletes the key."""
        return (await self.txn(then=[Put(key, value, lease)])).revision

    async def delete(self, key: Data) -> bool:
        """Removes a key, and returns whether it existed."""
        return (await self.txn(then=[Delete(key)])).results[0] == 1

    async def delete_prefix(self, prefix: Data) -> int:
        """Atomically removes the keys with a prefix, and returns their number. An empty prefix matches all keys."""
        return cast(int, (await self.txn(then=[DeletePrefix(prefix)])).results[0])

    async def get_prefix(
        self,
        prefix: Data,
        *,
        start: Data = b"",
        end: Data | None = None,
        limit: int | None = None,
        keys_only: bool = False,
    ) -> Range:
        """Reads at most `limit` keys with a prefix, from `start` up to but excluding `end`.

        All keys are those of one revision. If the store changes between two requests of the read, it follows the
        changes as a watch does. It raises `Compacted` if the store drops them too fast in several attempts.
        """
        query = _range.Query(
            prefix=_wire.checked(prefix, "a prefix"),
            start=_wire.checked(start, "a key"),
            end=None if end is None else _wire.checked(end, "a key"),
            limit=_wire.COUNT_MAX if limit is None else _wire.integer(limit, "limit", 1),
            keys_only=keys_only,
        )
        return await _range.read(self._connected(), query)

    async def scan(
        self, prefix: Data, *, start: Data = b"", end: Data | None = None, keys_only: bool = False
    ) -> AsyncIterator[KeyValue]:
        """Yields the keys that `get_prefix` returns. It reads them all first, because the store keeps no old values."""
        for entry in (await self.get_prefix(prefix, start=start, end=end, keys_only=keys_only)).entries:
            yield entry

    def lease(self, ttl: float = 10.0) -> Lease:
        """A lease for `async with`, which is renewed after each third of `ttl`."""
        return Lease(self._connected(), ttl)

    def lock(self, name: Data, *, ttl: float = 10.0, timeout: float | None = None) -> Lock:
        """A lock for `async with`, on a lease of its own. Waiters get it in the order of arrival. It is not reentrant.

        Entering raises `LockTimeout` after `timeout`, so 0 tries once. A waiter that times out or is cancelled leaves
        the queue before it returns. While the cluster does not answer, each of its requests can take `request_timeout`.
        """
        return Lock(self._connected(), name, ttl, timeout)

    def watch(
        self, key: Data, *, prefix: bool = False, from_revision: int | None = None, after: bytes | None = None
    ) -> Watch:
        """A watch for `async with` and `async for`, on one key or on a `prefix`.

        It starts with the next change, at `from_revision`, or `after` the cursor of a `Change`. To resume in a later
        process, store the cursor. Unlike a revision, it names its cluster.
        """
        return Watch(self._connected(), key, prefix, from_revision, after)
