"""`hovercraft.kv` while nodes pause, fail and restart.

NODES lists the nodes as ADMIN_ADDRESS=PID. The tests run in the order of their numbers. The last one replaces the
nodes with processes of its own.
"""

import asyncio
import os
import select
import signal
import subprocess
import unittest
from pathlib import Path
from unittest import mock

from kv_case import PATIENCE, TIMEOUTS, KvCase

import hovercraft
from hovercraft import kv

PIDS = [int(node.split("=")[1]) for node in os.environ["NODES"].split()]
COMMANDS = [Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")[:-1] for pid in PIDS]
STARTED = []


def kill(place: int) -> None:
    """Returns when the node has closed its sockets."""
    process = os.pidfd_open(PIDS[place])
    os.kill(PIDS[place], signal.SIGKILL)
    select.select([process], [], [])
    os.close(process)


def start(place: int) -> None:
    STARTED.append(subprocess.Popen(COMMANDS[place], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
    PIDS[place] = STARTED[-1].pid


def tearDownModule() -> None:
    for node in STARTED:
        node.kill()
        node.wait()


def signal_all(number: int) -> None:
    for pid in PIDS:
        os.kill(pid, number)


class Faults(KvCase):
    async def test_1_a_holder_is_cancelled_while_the_cluster_is_silent(self) -> None:
        try:
            with self.assertRaises(kv.LeaseLost):
                async with self.store.lock("silent", ttl=1):
                    signal_all(signal.SIGSTOP)
                    await asyncio.Event().wait()
        finally:
            signal_all(signal.SIGCONT)
        async with self.store.lock("silent", ttl=PATIENCE) as lock:
            self.assertTrue(await self.store.txn(when=[kv.Compare.holds(lock)]))

    async def test_2_a_lease_outlasts_its_session(self) -> None:
        async with self.store.lock("session", ttl=PATIENCE) as lock:
            old = self.store._connection._client
            with mock.patch.object(old, "_call", side_effect=hovercraft.SessionEnded("expired")):
                results = await asyncio.gather(*(self.store.txn(when=[kv.Compare.holds(lock)]) for _ in range(3)))
            self.assertEqual([result.succeeded for result in results], [True] * 3)
            self.assertEqual(await old.ended(), "the client is closed")

    async def test_3_watches_and_locks_survive_a_node(self) -> None:
        # Each watch picks its node at random, so some of them lose it.
        watches = [await self.enter(self.store.watch("n")) for _ in range(12)]
        async with self.store.lock("node", ttl=PATIENCE):
            revisions = [await self.store.put("n", "before")]
            kill(0)
            revisions += [await self.store.put("n", "after") for _ in range(3)]
            self.assertFalse(await self.is_free("node"))
        for watch in watches:
            self.assertEqual([(await watch.__anext__()).revision for _ in revisions], revisions)

    async def test_4_nothing_carries_over_an_empty_restart(self) -> None:
        revision = await self.store.put("k", "old")
        idle = await self.enter(kv.Store(**TIMEOUTS))
        watch = await self.enter(self.store.watch("k", from_revision=revision))
        cursor = (await watch.__anext__()).cursor
        with mock.patch("hovercraft.kv._lease._INTERVAL_MAX", 0.05):
            with self.assertRaisesRegex(kv.LeaseLost, "restarted empty"):
                async with self.store.lease(3600) as lease:
                    for step in (kill, start):
                        for place in range(len(PIDS)):
                            step(place)
                    await asyncio.Event().wait()
        with self.assertRaises(hovercraft.OtherCluster):
            await self.store.put("k", "stale", lease=lease.id)
        with self.assertRaises(hovercraft.OtherCluster):
            await watch.__anext__()
        with self.assertRaises(hovercraft.OtherCluster):
            await idle.get("k")
        async with kv.Store(**TIMEOUTS) as store:
            self.assertIsNone(await store.get("k"))
            with self.assertRaises(hovercraft.OtherCluster):
                await store.watch("k", after=cursor).__aenter__()


if __name__ == "__main__":
    unittest.main()
