"""Listeners and readers, on the key-value store of the cluster that HOVERCRAFT_CONFIG names.

NODES lists the nodes as ADMIN_ADDRESS=PID. The last test kills the first of them.
"""

import asyncio
import multiprocessing
import os
import select
import signal
import struct
import threading
import unittest

import hovercraft
from hovercraft import AsyncListener, Event, Gap, Listener, Progress

NODES = dict(node.split("=") for node in os.environ["NODES"].split())
WATCH = {"stream": 1, "connect_timeout": 30}


def put(key: bytes, value: bytes = b"v") -> bytes:
    return struct.pack(">BH", 2, len(key)) + key + struct.pack(">I", len(value)) + value


def get(key: bytes) -> bytes:
    return struct.pack(">BH", 1, len(key)) + key


def events(listener: Listener, count: int) -> list:
    found = []
    for notification in listener:
        assert not isinstance(notification, Gap)
        found += [notification] if isinstance(notification, Event) else []
        if len(found) == count:
            break
    return found


def keys(listener: Listener, count: int) -> list:
    return [event.key for event in events(listener, count)]


class Streams(unittest.TestCase):
    def setUp(self) -> None:
        signal.alarm(120)
        self.client = hovercraft.Client(connect_timeout=30, request_timeout=30)
        self.addCleanup(self.client.close)

    def test_each_start_and_filter(self) -> None:
        first, *_ = [self.client.write(put(key, b"\0x")).index for key in (b"a\0/1", b"b", b"a\0/12")]
        with Listener(**WATCH, start="oldest", prefix=b"a\0") as listener:
            one, two = events(listener, 2)
            self.assertEqual((one.key, one.index, one.is_last, one.body[-2:]), (b"a\0/1", first, True, b"\0x"))
            self.assertEqual((two.number, two.cursor), (one.number + 2, listener.cursor))
        with Listener(**WATCH, after=one.cursor) as listener:
            self.assertEqual(keys(listener, 2), [b"b", b"a\0/12"])
        with Listener(**WATCH, after_index=first, key=bytearray(b"a\0/1")) as listener:
            index = self.client.write(put(b"a\0/1")).index
            self.assertEqual(events(listener, 1)[0].index, index)

    def test_an_event_loop_of_ones_own(self) -> None:
        with Listener(**WATCH, prefix=b"own") as listener:
            self.assertIsInstance(listener.next(30), Progress)
            self.client.write(put(b"own"))
            while not isinstance(listener.next(0), Event):
                select.select([listener], [], [], listener.timeout())

    def test_closing_ends_the_iteration_of_another_thread(self) -> None:
        listener = Listener(**WATCH, key=b"nothing")
        threading.Timer(0.05, listener.close).start()
        self.assertEqual(events(listener, 1), [])
        self.assertRaisesRegex(hovercraft.ListenError, "is closed", listener.next)

    def test_parent_and_child_both_continue(self) -> None:
        def child() -> None:
            self.client.write(put(b"fork2"))
            assert keys(listener, 2) == [b"fork1", b"fork2"]
            listener.close()

        for is_in_a_call in (False, True):
            with Listener(**WATCH, prefix=b"fork", after_index=self.client.write(put(b"x")).index) as listener:
                self.client.write(put(b"fork1"))
                process = multiprocessing.get_context("fork").Process(target=child)
                with listener._handle.using() if is_in_a_call else threading.Lock():
                    process.start()
                process.join()
                self.client.write(put(b"fork3"))
                self.assertEqual((process.exitcode, keys(listener, 3)), (0, [b"fork1", b"fork2", b"fork3"]))

    def test_asyncio(self) -> None:
        async def collect(listener: AsyncListener) -> list:
            return [it.key async for it in listener if isinstance(it, Event)]

        async def run() -> None:
            listener = AsyncListener(**WATCH, prefix=b"async")
            async with listener, hovercraft.AsyncClient(ordered=True, request_timeout=30) as client:
                with self.assertRaises(asyncio.TimeoutError):
                    await asyncio.wait_for(collect(listener), 0.05)
                names = [b"async%d" % number for number in range(500)]
                answers = await asyncio.gather(*(client.write(put(name)) for name in names))
                found = []
                while len(found) < len(names):
                    notification = await listener.next()
                    found += [notification.key] if isinstance(notification, Event) else []
                self.assertEqual(found, names)
                rest = asyncio.create_task(collect(listener))
                await asyncio.sleep(0.01)
            self.assertEqual(await rest, [])
            async with hovercraft.AsyncReader(request_timeout=30) as reader:
                self.assertEqual((await reader.read_at_least(answers[-1].index, get(names[-1]))).body[-1:], b"v")

        asyncio.run(run())

    def test_a_reader_sees_the_write_on_every_node(self) -> None:
        for address in NODES:
            with hovercraft.Reader(sources=[address], request_timeout=30) as reader:
                index = self.client.write(put(b"r", address.encode())).index
                answer = reader.read_at_least(index, get(b"r"))
                self.assertTrue(answer.index >= index and answer.body.endswith(address.encode()))
        with hovercraft.Reader(request_timeout=0.1) as reader:
            self.assertRaises(hovercraft.Unavailable, reader.read_at_least, 1 << 60, get(b"r"))

    def test_mistakes_are_named(self) -> None:
        for kind, words, arguments in [
            (ValueError, "40 bytes", {"after": b"short"}),
            (ValueError, "only one of", {"start": "oldest", "after_index": 1}),
            (ValueError, "only one of", {"key": b"a", "prefix": b"a"}),
            (ValueError, "from 0 to", {"after_index": -1}),
            (TypeError, "key or prefix must be bytes-like", {"prefix": "text"}),
            (hovercraft.ListenError, "belongs to stream 0", {"after": bytes(40)}),
            (hovercraft.OtherCluster, "another cluster", {"after": struct.pack(">5Q", 7, 1, 1, 1, 1)}),
            (hovercraft.ListenError, "not an IP address", {"sources": ["nowhere"]}),
        ]:
            self.assertRaisesRegex(kind, words, Listener, **WATCH, **arguments)

    def test_without_its_node_a_listener_continues_on_another(self) -> None:
        names = [b"move%d" % number for number in range(20)]
        with Listener(**WATCH, prefix=b"move", sources=list(NODES)) as listener:
            for name in names:
                self.client.write(put(name))
                if name == names[9]:
                    os.kill(int(next(iter(NODES.values()))), signal.SIGKILL)
            self.assertEqual(keys(listener, 20), names)
        with self.assertRaises(hovercraft.Unavailable):
            Listener(stream=1, sources=list(NODES)[:1], connect_timeout=0.1)


if __name__ == "__main__":
    unittest.main()
