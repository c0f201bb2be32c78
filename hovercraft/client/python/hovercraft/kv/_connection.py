"""A session with one cluster.

A restore or an empty restart creates another cluster, in which the same revisions and lease IDs can mean something
else. The C library reports no cluster ID for a session. But a kept-alive session never leaves its cluster, and only one
cluster accepts a listener's cursor.

Invariants (docs/reference/key-value-store.md, "After a restore or an empty restart"):
- C1. All requests go to the cluster of the first session. A later session is used only if, after it has opened,
  the nodes still accept a cursor of that cluster.
- C2. A forked child sends nothing, so it cannot renew or release its parent's leases.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Coroutine
from typing import Any, TypeVar

from .. import AsyncClient, _library
from .._common import Answer, ConnectError, Failed, NotExecuted, SessionEnded, Unknown, _path
from .._streams import AsyncListener, ListenError, OtherCluster

_T = TypeVar("_T")

WATCH_STREAM, LEASE_STREAM = 1, 2

log = logging.getLogger("hovercraft.kv")


class Connection:
    def __init__(
        self, config: str | os.PathLike[str] | None, group: int | str, connect_timeout: float, request_timeout: float
    ) -> None:
        # Each listener reads the file again, and the working directory can change.
        self._config, self._group = os.path.abspath(os.fsdecode(_path(config))), group
        self._connect_timeout = connect_timeout
        self.request_timeout = request_timeout
        self._pid = os.getpid()
        self._client: AsyncClient | None = None
        self._cursor: bytes | None = None
        self._reopening: asyncio.Task[None] | None = None
        self._tasks: set[asyncio.Task[Any]] = set()
        # The listeners of watches, which `close` ends.
        self.watches: set[AsyncListener] = set()
        # Its result is the exception that all further requests raise.
        self.ended: asyncio.Future[Exception] = asyncio.get_running_loop().create_future()

    async def open(self) -> None:
        self._client = await self._new_client()

    async def identify_cluster(self) -> None:
        """Fetches the cursor for C1. In version 0 of the store, it would wait forever."""
        try:
            async with self.listener(LEASE_STREAM, key=b"") as listener:
                self._cursor = (await listener.next()).cursor
        except ListenError as error:
            log.warning("cannot identify the cluster, so this Store will end with its session: %s", error)

    async def close(self) -> None:
        if self._pid != os.getpid():
            return
        try:
            if self._tasks:
                await asyncio.wait(self._tasks)
        finally:
            self._end(NotExecuted("the Store is closed"))
            while self.watches:
                await self.watches.pop().close()
            if self._client is not None:
                await self._client.close()

    def spawn(self, work: Coroutine[Any, Any, _T]) -> asyncio.Task[_T]:
        """Starts work that must finish even if its caller is cancelled. `close` waits for it."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._forget)
        return task

    def _forget(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        if not task.cancelled():
            # The exception was for the caller, which may be gone. This keeps asyncio from logging it.
            task.exception()

    def listener(self, stream: int, **selection: Any) -> AsyncListener:
        timeout = self._connect_timeout
        return AsyncListener(self._config, group=self._group, connect_timeout=timeout, stream=stream, **selection)

    async def call(self, request: bytes, *, is_read: bool = False, is_urgent: bool = False) -> Answer:
        """Returns the reply, even if it reports a failure. An urgent request overtakes those that are not yet sent."""
        kind = _library.READ if is_read else _library.WRITE
        while True:
            if self._pid != os.getpid():
                raise NotExecuted("this Store belongs to the parent process. Open a new one after fork")
            if self._reopening is not None:
                await asyncio.shield(self._reopening)
            if self.ended.done():
                error = self.ended.result()
                raise type(error)(*error.args)
            client = self._client
            assert client is not None
            try:
                return await client._call(kind, request, is_urgent)
            except Failed as failure:
                return failure.answer
            except Unknown as error:
                # The request that reveals the end of the session has an unknown outcome. A read can be sent again.
                has_ended = client._session is None or client._session.end is not None
                if not has_ended:
                    raise
                if not is_read:
                    raise Unknown("the session ended before the write was answered") from error
            except SessionEnded as error:
                if self._cursor is None:
                    self._end(SessionEnded(f"the Store has ended with its session: {error}"))
                elif self._client is client and self._reopening is None:
                    self._reopening = self.spawn(self._reopen(client))

    def _end(self, error: Exception) -> None:
        if not self.ended.done():
            self.ended.set_result(error)

    async def _new_client(self) -> AsyncClient:
        client = AsyncClient(
            self._config,
            group=self._group,
            connect_timeout=self._connect_timeout,
            request_timeout=self.request_timeout,
            keep_alive=True,
            prefer_read_index=True,
        )
        return await client.__aenter__()

    async def _reopen(self, old: AsyncClient) -> None:
        unused = None
        try:
            unused = await self._new_client()
            async with self.listener(LEASE_STREAM, key=b"", after=self._cursor):
                if not self.ended.done():
                    self._client, unused = unused, old
        except OtherCluster:
            self._end(OtherCluster("the cluster was restored or has restarted empty. Open a new Store"))
        except (ConnectError, ListenError) as error:
            raise NotExecuted(f"cannot replace the session that has ended: {error}") from error
        finally:
            self._reopening = None
            if unused is not None:
                await unused.close()
