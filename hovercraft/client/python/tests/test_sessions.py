"""Kept-alive sessions, on the counter of the cluster that HOVERCRAFT_CONFIG names. Its sessions expire after 3 s."""

import asyncio
import gc
import signal
import subprocess
import sys
import threading
import time
import unittest
import warnings

import hovercraft

EXPIRY = 3
OPTIONS = {"keep_alive": True, "connect_timeout": 30, "request_timeout": 30}


class Sessions(unittest.TestCase):
    def setUp(self) -> None:
        signal.alarm(120)

    def test_idle_sessions_last_and_a_blocked_one_ends(self) -> None:
        async def run(blocking: list) -> None:
            async with hovercraft.AsyncClient(**OPTIONS) as client:
                ended = asyncio.create_task(client.ended())
                await asyncio.sleep(0)
                # This blocks the event loop, but not the other clients' threads.
                time.sleep(EXPIRY + 0.3)
                self.assertIn("Connect again", await ended)
                with self.assertRaises(hovercraft.SessionEnded):
                    await client.write(b"add 1")
            for other in blocking:
                self.assertIsNone(other.ended(0))
                other.write(b"add 1")

        with hovercraft.Client(**OPTIONS) as one, hovercraft.Client(**OPTIONS, ordered=True, group="main") as two:
            asyncio.run(run([one, two]))
        self.assertEqual(one.ended(), "the client is closed")

    def test_a_dropped_client_stops_its_thread(self) -> None:
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            hovercraft.Client(**OPTIONS).write(b"add 1")
            gc.collect()
            for thread in threading.enumerate():
                if thread.name == "hovercraft-keep-alive":
                    thread.join()
        self.assertEqual([warning.category for warning in caught], [ResourceWarning])

    def test_a_normal_exit_closes_the_session_after_all_exit_handlers(self) -> None:
        # Exit handlers run in reverse order, so this one is the last. The variables of `sys` are finalized later.
        script = f"""
import atexit
atexit.register(lambda: print(client.ended(0), bool(client.write(b"add 1")), flush=True))
import hovercraft, os, sys
client = hovercraft.Client(**{OPTIONS})
class Late:
    def __del__(self, session=client._session, write=os.write):
        write(1, session.end.encode())
sys.late = Late()
"""
        self.assertEqual(subprocess.check_output([sys.executable, "-c", script]), b"None True\nthe client is closed")

    def test_an_unknown_group_is_named(self) -> None:
        with self.assertRaisesRegex(hovercraft.ConnectError, 'no group is named "other": the configuration has main'):
            hovercraft.Client(group="other")


if __name__ == "__main__":
    unittest.main()
