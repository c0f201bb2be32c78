"""What the tests of `hovercraft.kv` share. They use the cluster that HOVERCRAFT_CONFIG names."""

import asyncio
import signal
import struct
import unittest

import hovercraft
from hovercraft import kv

# Long enough for any stall of the machine.
PATIENCE = 60
TIMEOUTS = {"connect_timeout": PATIENCE, "request_timeout": PATIENCE}


def _abort(*_: object) -> None:
    # Unlike the signal's default action, an exception lets the cleanups run.
    raise TimeoutError("the test hangs")


class KvCase(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        signal.signal(signal.SIGALRM, _abort)
        signal.alarm(2 * PATIENCE)
        asyncio.get_running_loop().set_debug(False)
        self.store = await self.enter(kv.Store(**TIMEOUTS))

    async def enter(self, manager):
        self.addAsyncCleanup(manager.__aexit__, None, None, None)
        return await manager.__aenter__()

    async def raw(self, request: bytes) -> bytes:
        """Sends a request without `hovercraft.kv`."""
        async with hovercraft.AsyncClient(**TIMEOUTS) as client:
            return (await client.write(request)).body

    async def leases(self) -> list:
        return [lease for (lease,) in struct.iter_unpack(">Q", (await self.raw(b"\x0d" + bytes(8)))[6:])]

    async def is_free(self, name: str) -> bool:
        try:
            async with self.store.lock(name, ttl=PATIENCE, timeout=0):
                return True
        except kv.LockTimeout:
            return False

    async def until(self, condition) -> None:
        while not condition():
            await asyncio.sleep(0.005)
