"""Timeouts, cancellation and workers, on the counter of the cluster that HOVERCRAFT_CONFIG names.

PIDS lists the nodes' processes. The cluster allows eight sessions.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import multiprocessing
import os
import signal
import threading
import time
import unittest
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import hovercraft

PATIENCE = 30
OPTIONS: dict[str, Any] = {"connect_timeout": PATIENCE, "request_timeout": PATIENCE}
PIDS = [int(pid) for pid in os.environ["PIDS"].split()]

# The clients that a worker leaves open.
KEPT: list[hovercraft.Client] = []


def signal_all(number: int) -> None:
    for pid in PIDS:
        os.kill(pid, number)


@contextlib.contextmanager
def outage() -> Iterator[None]:
    signal_all(signal.SIGSTOP)
    try:
        threads = [stat for pid in PIDS for stat in Path(f"/proc/{pid}/task").glob("*/stat")]
        while any(stat.read_text().rpartition(")")[2].split()[0] != "T" for stat in threads):
            time.sleep(0.001)
        yield
    finally:
        signal_all(signal.SIGCONT)


def is_in_flight(client: Any, tag: int) -> bool:
    """Whether the library would still retry this request. The question cancels it."""
    return bool(client._session.library.hovercraft_cancel(client._session.client, tag))


def add_and_keep_the_client(_: object = None) -> None:
    KEPT.append(hovercraft.Client(connect_timeout=10, request_timeout=PATIENCE))
    KEPT[-1].write(b"add 1")


def add_in_a_late_thread() -> None:
    add_and_keep_the_client()
    threading.Timer(0.1, KEPT[-1].write, [b"add 1"]).start()


class Blocking(unittest.TestCase):
    def setUp(self) -> None:
        signal.alarm(4 * PATIENCE)

    def test_the_timeout_counts_from_the_call_in_each_thread(self) -> None:
        def call(_: int) -> float:
            begin = time.monotonic()
            with self.assertRaises((hovercraft.Unknown, hovercraft.NotExecuted)):
                client.read(b"read")
            return time.monotonic() - begin

        with hovercraft.Client(connect_timeout=PATIENCE, request_timeout=1) as client:
            with outage(), ThreadPoolExecutor(8) as threads:
                self.assertLess(max(threads.map(call, range(8))), 4)

    def test_a_call_has_its_own_timeout(self) -> None:
        with hovercraft.Client(**OPTIONS) as client:
            before = client.read(b"read").body
            with self.assertRaisesRegex(hovercraft.NotExecuted, "not sent"):
                client.write(b"add 1", timeout=0)
            self.assertEqual(client.read(b"read").body, before)
            with self.assertRaises(ValueError):
                client.read(b"read", timeout=math.nan)
            begin = time.monotonic()
            with outage(), self.assertRaises(hovercraft.Unknown):
                client.read_stale(b"read", timeout=1.5)
            self.assertLess(time.monotonic() - begin, PATIENCE / 2)
        with hovercraft.Client(connect_timeout=PATIENCE, request_timeout=0.01) as client, outage():
            threading.Timer(0.2, signal_all, [signal.SIGCONT]).start()
            client.write(b"add 1", timeout=math.inf)

    def test_ctrl_c_ends_a_call_and_its_retries(self) -> None:
        signal.signal(signal.SIGINT, signal.default_int_handler)
        with hovercraft.Client(**OPTIONS) as client:
            before = int(client.read(b"read").body)
            with outage():
                begin = time.monotonic()
                with self.assertRaises(KeyboardInterrupt):
                    threading.Timer(0.2, os.kill, [os.getpid(), signal.SIGINT]).start()
                    client.write(b"make tea")
                self.assertLess(time.monotonic() - begin, PATIENCE / 2)
                self.assertFalse(is_in_flight(client, client._session._tag))
            self.assertEqual(int(client.write(b"add 1").body), before + 1)

    def test_workers_close_their_sessions(self) -> None:
        for method in "fork", "spawn", "forkserver":
            with self.subTest(method), multiprocessing.get_context(method).Pool(2, maxtasksperchild=1) as pool:
                pool.map(add_and_keep_the_client, range(9), chunksize=1)
                pool.close()
                pool.join()

    def test_a_worker_closes_its_sessions_after_its_threads_have_ended(self) -> None:
        with hovercraft.Client(**OPTIONS) as client:
            before = int(client.read(b"read").body)
            for _ in range(8):
                worker = multiprocessing.get_context("fork").Process(target=add_in_a_late_thread)
                worker.start()
                worker.join()
            self.assertEqual(int(client.read(b"read").body), before + 16)


class Asynchronous(unittest.IsolatedAsyncioTestCase):
    def setUp(self) -> None:
        signal.alarm(4 * PATIENCE)

    async def test_a_cancelled_call_is_not_retried(self) -> None:
        async with hovercraft.AsyncClient(**OPTIONS) as client:
            with outage():
                call = asyncio.ensure_future(client.read(b"read"))
                while not any(one.submitted for one in client._open.values()):
                    await asyncio.sleep(0)
                call.cancel()
                await asyncio.wait([call])
                self.assertFalse(is_in_flight(client, client._tag))
            await client.read(b"read")

    async def test_each_call_has_its_own_timeout(self) -> None:
        async with hovercraft.AsyncClient(connect_timeout=PATIENCE, request_timeout=0.01) as client:
            with self.assertRaisesRegex(hovercraft.NotExecuted, "not sent"):
                await client.write(b"add 1", timeout=0)
            with outage():
                patient = asyncio.ensure_future(client.write(b"add 1", timeout=math.inf))
                await asyncio.sleep(0)
                with self.assertRaises(hovercraft.Unknown):
                    await client.read(b"read", timeout=1.5)
                with self.assertRaises((hovercraft.Unknown, hovercraft.NotExecuted)):
                    await client.read(b"read")
                self.assertFalse(patient.done())
            await patient


if __name__ == "__main__":
    unittest.main()
