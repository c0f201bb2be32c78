"""Reads a range of keys at one revision. apps/kvctl/src/client/range.rs has the method and its invariants, R1 to R3."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
from collections.abc import Callable
from typing import cast

from .._common import Unknown
from . import _wire
from ._connection import Connection
from ._errors import Compacted
from ._results import KeyValue, Range
from ._txn import GetPrefix, Txn
from ._watch import Watch

# The most keys that one request asks for.
_PAGE = 1000

# How often a read starts before it raises `Compacted`.
_ATTEMPTS = 3


@dataclasses.dataclass(frozen=True)
class Query:
    prefix: bytes
    start: bytes
    end: bytes | None
    limit: int
    keys_only: bool


async def read(connection: Connection, query: Query) -> Range:
    for _ in range(_ATTEMPTS):
        with contextlib.suppress(Compacted):
            async with contextlib.AsyncExitStack() as watches:
                return await _Reader(connection, query, watches).run()
    raise Compacted(
        "the keys could not be read at one revision, because the store dropped its history during each attempt. "
        "Read fewer keys, or read them while fewer writes arrive"
    )


class _Reader:
    def __init__(self, connection: Connection, query: Query, watches: contextlib.AsyncExitStack) -> None:
        self._connection = connection
        self._query = query
        self._watches = watches
        self._watch: Watch | None = None
        self._entries: dict[bytes, KeyValue] = {}
        # The first key that no page has covered. `None` after the last page.
        self._next: bytes | None = query.start
        # The highest revision of a page or a change.
        self._revision = 0
        # The entries reflect all changes up to this revision.
        self._complete = 0

    async def run(self) -> Range:
        limit = self._query.limit
        # One more key shows whether the limit has left any out before `end`.
        await self._add_page(min(limit + 1, _PAGE))
        self._complete = self._revision
        # The changes can delete keys, so that the read needs further pages to reach its limit.
        while self._lacks_keys():
            await self._add_page(_PAGE)
            if not self._lacks_keys():
                await self._catch_up()
        entries = [self._entries[key] for key in sorted(self._entries)]
        return Range(entries[:limit], len(entries) > limit, self._revision)

    def _lacks_keys(self) -> bool:
        return self._next is not None and len(self._entries) <= self._query.limit

    def _is_wanted(self, key: bytes) -> bool:
        return self._query.start <= key and (self._query.end is None or key < self._query.end)

    async def _add_page(self, count: int) -> None:
        assert self._next is not None
        get = GetPrefix(self._query.prefix, self._next, count, self._query.keys_only)
        page = cast(Range, (await Txn(self._connection, then=[get]).run()).results[0])
        if page.revision < self._revision:
            raise Compacted("a restore has lowered the revision")
        self._revision = page.revision
        self._entries.update((entry.key, entry) for entry in page.entries if self._is_wanted(entry.key))
        continues = page.more and self._is_wanted(page.entries[-1].key)
        self._next = _wire.next_key(page.entries[-1].key) if continues else None

    async def _catch_up(self) -> None:
        def is_behind() -> bool:
            return self._complete < self._revision

        await self._apply_while(is_behind)
        # R3.
        ended = await self._ended_leases()
        ending = [key for key, entry in self._entries.items() if entry.lease in ended]

        def has_ending_key() -> bool:
            while ending and (ending[-1] not in self._entries or self._entries[ending[-1]].lease not in ended):
                ending.pop()
            return bool(ending)

        await self._apply_while(has_ending_key)
        await self._apply_while(is_behind)

    async def _apply_while(self, condition: Callable[[], bool]) -> None:
        """Waits for changes while the condition holds."""
        clock = asyncio.get_running_loop().time
        changed_at = clock()
        while condition():
            if clock() - changed_at > self._connection.request_timeout:
                raise Unknown("the changes during a read did not arrive within request_timeout")
            if self._watch is None:
                watch = Watch(self._connection, self._query.prefix, True, self._complete + 1, None)
                self._watch = await self._watches.enter_async_context(watch)
                changed_at = clock()
            change = await self._watch._next_change_or_progress()
            if isinstance(change, int):
                self._complete = max(self._complete, change)
                continue
            changed_at = clock()
            self._revision = max(self._revision, change.revision)
            self._complete = change.revision if change.is_last else change.revision - 1
            # R1.
            if not self._is_wanted(change.key) or (self._next is not None and change.key >= self._next):
                continue
            if change.entry is None:
                self._entries.pop(change.key, None)
            elif self._query.keys_only:
                self._entries[change.key] = dataclasses.replace(change.entry, value=b"")
            else:
                self._entries[change.key] = change.entry

    async def _ended_leases(self) -> set[int]:
        """The leases of the entries that have ended or are overdue."""
        ended = {entry.lease for entry in self._entries.values()} - {0}
        after = min(ended, default=1) - 1
        more = True
        while more and after < max(ended, default=0):
            answer = await self._connection.call(_wire.LEASE_LIST + _wire.u64(after), is_read=True)
            fields = _wire.reply(answer.body, _wire.LEASES_REPLY)
            more = fields.flag()
            for _ in range(fields.number(4)):
                after = fields.number(8)
                ended.discard(after)
        return ended
