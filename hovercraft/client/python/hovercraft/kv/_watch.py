"""A watch on a key or a prefix. apps/kv/src/event.rs defines the format of its events."""

from __future__ import annotations

from .._common import NotExecuted
from .._streams import AsyncListener, Event, Progress
from . import _wire
from ._connection import WATCH_STREAM, Connection
from ._errors import Compacted, FutureRevision
from ._results import Change, KeyValue
from ._txn import Txn

_PUT, _DELETE = 1, 2

_REMEDY = "Read the keys again, and watch from the revision after that read"


def _change(event: Event) -> Change:
    fields = _wire.Fields(event.body)
    kind, entry = fields.number(1), None
    if kind == _PUT:
        created, lease = fields.number(8), fields.number(8)
        entry = KeyValue(event.key, fields.rest(), created, event.index, lease)
    elif kind != _DELETE:
        raise _wire.malformed()
    fields.end()
    return Change(event.key, entry, event.index, event.is_last, event.cursor)


class Watch:
    """Yields each `Change` once and in order, whichever nodes fail. `Store.watch` creates it, for `async with`.

    Iteration raises `Compacted` if changes were dropped, and `OtherCluster` after a restore or an empty restart. Both
    are final. It raises `Unavailable` after `connect_timeout` without a node, and iterating again then loses nothing.
    Neither does cancelling a wait. One task at a time may wait. The end of the block ends the iteration.
    If the `Store` is closed first, iteration raises `NotExecuted`.
    """

    def __init__(
        self, connection: Connection, key: _wire.Data, prefix: bool, from_revision: int | None, after: bytes | None
    ) -> None:
        if from_revision is not None:
            _wire.integer(from_revision, "from_revision")
            if after is not None:
                raise ValueError("pass only one of from_revision and after")
        self._connection, self._from_revision, self._after = connection, from_revision, after
        self._filter = {"prefix" if prefix else "key": _wire.checked(key, "a key or prefix")}
        self._listener: AsyncListener | None = None
        self._is_used = self._has_gap = self._has_exited = False

    async def __aenter__(self) -> Watch:
        if self._is_used:
            raise RuntimeError("a watch serves one `async with` block. Ask the Store for another one")
        self._is_used = True
        start = {"after": self._after} if self._after is not None else {"after_index": await self._start_index()}
        listener = await self._connection.listener(WATCH_STREAM, **self._filter, **start).__aenter__()
        try:
            # An index names no cluster. This read proves that the listener has connected to that of the Store.
            await Txn(self._connection).run()
        except BaseException:
            await listener.close()
            raise
        self._listener = listener
        self._connection.watches.add(listener)
        return self

    async def __aexit__(self, *_: object) -> None:
        self._has_exited = True
        self._connection.watches.discard(self._started())
        await self._started().close()

    def __aiter__(self) -> Watch:
        return self

    async def __anext__(self) -> Change:
        while True:
            change = await self._next_change_or_progress()
            if isinstance(change, Change):
                return change

    async def _next_change_or_progress(self) -> Change | int:
        """An integer is a revision up to which all changes are delivered."""
        if not self._has_gap:
            try:
                notification = await self._started().__anext__()
            except StopAsyncIteration:
                if self._has_exited:
                    raise
                raise NotExecuted("the Store is closed") from None
            if isinstance(notification, Event):
                return _change(notification)
            if isinstance(notification, Progress):
                return notification.index
            self._has_gap = True
        raise Compacted(f"the next changes are compacted, or a restore has discarded their revision. {_REMEDY}")

    def _started(self) -> AsyncListener:
        if self._listener is None:
            raise RuntimeError("the watch is not started. Use it in `async with`")
        return self._listener

    async def _start_index(self) -> int:
        read = Txn(self._connection)
        current = (await read.run()).revision
        if self._from_revision is None:
            return current
        if 0 < read.index < self._from_revision - 1:
            cause = f"revision {self._from_revision} is in the future, so it may be from an earlier cluster"
            raise FutureRevision(f"{cause}. {_REMEDY}")
        return max(self._from_revision - 1, 0)
