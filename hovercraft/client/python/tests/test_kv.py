"""`hovercraft.kv` on a healthy cluster."""

import asyncio
import contextlib
import os
import random
import struct
import time
import unittest
from collections.abc import Awaitable, Callable
from typing import Any
from unittest import mock

from kv_case import PATIENCE, TIMEOUTS, KvCase

import hovercraft
from hovercraft import kv

Compare = kv.Compare

# Two such values exceed the default `limits.request_max`, and eight exceed `limits.reply_max`.
LARGE = b"x" * 200_000


def keys(entries: list) -> list:
    return [entry.key for entry in entries]


class Keys(KvCase):
    async def test_get_put_and_delete(self) -> None:
        created = await self.store.put("é", b"")
        changed = await self.store.put(b"\xc3\xa9", memoryview(b"\0\xff"))
        self.assertEqual(await self.store.get("é"), kv.KeyValue(b"\xc3\xa9", b"\0\xff", created, changed, 0))
        self.assertEqual(await self.raw(b"\x01\0\x02\xc3\xa9"), b"\x01\0\0\0\x02\0\xff")
        self.assertEqual([await self.store.delete("é") for _ in range(2)], [True, False])
        self.assertIsNone(await self.store.get("é"))

    async def test_ranges_equal_a_sorted_list_across_pages(self) -> None:
        chance = random.Random(1)

        def name() -> bytes:
            return b"r" + bytes(chance.choices(b"\0a\xff", k=chance.randrange(4)))

        stored = sorted({name() for _ in range(40)} | {b"ra".ljust(1024, b"\xff"), b"r\0".ljust(1024, b"a")})
        await self.store.txn(then=[kv.Put(key, key) for key in [*stored, b"q", b"s"]])
        for _ in range(30):
            prefix, start, end = name()[:2], chance.choice([b"", name()]), chance.choice([None, name()])
            wanted = [key for key in stored if key.startswith(prefix) and start <= key < (end or b"\xff")]
            limit = chance.choice([None, 1, len(wanted) or 1])
            with mock.patch("hovercraft.kv._range._PAGE", chance.choice([1, 3])):
                found = await self.store.get_prefix(prefix, start=start, end=end, limit=limit)
                scanned = [entry.value async for entry in self.store.scan(prefix, start=start, end=end)]
            self.assertEqual((keys(found.entries), found.more), (wanted[:limit], wanted[:limit] != wanted))
            self.assertEqual(scanned, wanted)
        self.assertEqual(await self.store.delete_prefix("r"), len(stored))

    async def read_during(self, change: Callable[[], Awaitable[object]], prefix: str, **options: Any) -> kv.Range:
        """Reads pages of two keys, and runs `change` after each one."""
        add_page = kv._range._Reader._add_page

        async def add_page_and_change(reader: kv._range._Reader, count: int) -> None:
            await add_page(reader, count)
            await change()

        with mock.patch("hovercraft.kv._range._PAGE", 2):
            with mock.patch.object(kv._range._Reader, "_add_page", add_page_and_change):
                return await self.store.get_prefix(prefix, **options)

    async def test_a_range_of_several_pages_shows_one_revision(self) -> None:
        chance = random.Random(2)
        names = [f"moving/{number}" for number in range(10)]
        states: dict[int, list[kv.KeyValue]] = {}

        async def change() -> None:
            deleted, *written = chance.sample(names, 4)
            puts = [kv.Put(name, str(len(states))) for name in written]
            result = await self.store.txn(then=[kv.Delete(deleted), *puts, kv.GetPrefix("moving/")])
            state = result.results[-1]
            assert isinstance(state, kv.Range)
            states[result.revision] = state.entries

        for limit in [None, 3, 5] * 5:
            await change()
            found = await self.read_during(change, "moving/", limit=limit)
            state = states[found.revision]
            self.assertEqual((found.entries, found.more), (state[:limit], state[:limit] != state))

    async def test_a_range_survives_other_writes_but_not_the_loss_of_its_history(self) -> None:
        async with self.store.lease(PATIENCE) as lease:
            await self.store.txn(then=[kv.Put(f"still/{number}", "", lease) for number in range(3)])
            found = await self.read_during(lambda: self.store.put("elsewhere", ""), "still/")
            self.assertEqual(len(found.entries), 3)

            async def change_and_compact() -> None:
                revision = await self.store.put("still/0", "", lease=lease)
                await self.raw(b"\x11" + struct.pack(">Q", revision + 1))
                # Listeners see the compaction by the time that they see a later change.
                async with self.store.watch("elsewhere") as watch:
                    await self.store.put("elsewhere", "")
                    await watch.__anext__()

            with self.assertRaisesRegex(kv.Compacted, "at one revision"):
                await self.read_during(change_and_compact, "still/")

    async def test_a_truncated_read_is_an_error(self) -> None:
        for number in range(8):
            await self.store.put(f"large/{number}", LARGE)
        with self.assertRaises(kv.Truncated) as raised:
            await self.store.txn(then=[kv.GetPrefix("large/")])
        self.assertEqual((len(raised.exception.partial.results[0].entries), raised.exception.has_written), (7, False))
        with self.assertRaises(kv.ReplyTooLong):
            await self.store.txn(then=[kv.GetPrefix("large/"), kv.DeletePrefix("large/")])
        self.assertEqual([entry.value for entry in (await self.store.get_prefix("large/")).entries], [LARGE] * 8)
        (page,) = (await self.store.txn(then=[kv.GetPrefix("large/", "large/6", limit=1, keys_only=True)])).results
        self.assertEqual((keys(page.entries), page.entries[0].value, page.more), ([b"large/6"], b"", True))

    async def test_each_compare_selects_a_branch(self) -> None:
        created, changed = await self.store.put("t", "a"), await self.store.put("t", "b")
        for true, false in [
            (Compare.value("t", ">", "a"), Compare.value("t", "<", "a")),
            (Compare.value("t", "!=", "a"), Compare.value("missing", "!=", "a")),
            (Compare.exists("t"), Compare.exists("t", False)),
            (Compare.mod_revision("t", "==", changed), Compare.mod_revision("t", "==", created)),
            (Compare.create_revision("t", "==", created), Compare.create_revision("t", "==", changed)),
            (Compare.lease("t", "==", 0), Compare.lease("t", ">", 0)),
        ]:
            branches = {"then": [kv.Put("u", "1"), kv.Delete("u"), kv.Get("u")], "otherwise": [kv.DeletePrefix("u")]}
            result = await self.store.txn(when=[true], **branches)
            self.assertEqual((bool(result), result.results), (True, [None, 1, None]))
            result = await self.store.txn(when=[true, false], **branches)
            self.assertEqual((bool(result), result.results), (False, [0]))

    async def test_bad_input_is_named(self) -> None:
        store = self.store
        for error, text, call in [
            (ValueError, "at most 1024 bytes, not 1025", lambda: store.get("k" * 1025)),
            (TypeError, "a value .* not int", lambda: store.put("k", 5)),
            (hovercraft.NotExecuted, "longer than", lambda: store.put("k", 2 * LARGE)),
            (kv.LeaseNotFound, "never existed", lambda: store.put("k", "v", lease=1 << 60)),
            (ValueError, "limit must be from 1", lambda: store.get_prefix("k", limit=0)),
            (ValueError, "at most 128", lambda: store.txn(then=[kv.Get("k")] * 129)),
            (TypeError, "must be a Compare", lambda: store.txn(when=[True])),
            (ValueError, "relation", lambda: Compare.value("k", "=", "v")),
            (ValueError, "ttl", lambda: store.lease(float("nan"))),
            (TypeError, "ttl must be a number of seconds", lambda: store.lease("5")),
            (TypeError, "takes a Lock", lambda: Compare.holds(store.lease())),
            (ValueError, "timeout", lambda: store.lock("k", timeout=-1)),
            (RuntimeError, "async with", lambda: store.put("k", "v", lease=store.lease())),
            (hovercraft.NotExecuted, "async with", lambda: kv.Store().get("k")),
        ]:
            with self.assertRaisesRegex(error, text):
                await call()

    async def test_replies_of_older_versions_and_other_services(self) -> None:
        def replying(body: bytes):
            return mock.patch("hovercraft.kv._connection.Connection.call", return_value=hovercraft.Answer(body, 9))

        for error, body in [(kv.NeedsUpgrade, b"\x06\x01"), (kv.StoreError, b"17"), (kv.StoreError, b"\x07\x01")]:
            with replying(body), self.assertRaises(error):
                await kv.Store(**TIMEOUTS).__aenter__()
        # Version 1 has returned one key, has more, and has deleted two.
        page = b"\x03\x01\0\0\0\x01" + b"\0\x01k" + b"\0\0\0\x01v" + struct.pack(">QQQ", 4, 5, 0)
        with replying(b"\x07\x01\0\0\0\x02" + page + struct.pack(">BQQ", 5, 2, 9)):
            with self.assertRaisesRegex(kv.Truncated, "writes were applied") as raised:
                await self.store.txn(then=[kv.GetPrefix("k"), kv.DeletePrefix("k")])
        self.assertEqual(raised.exception.partial.results, [kv.Range([kv.KeyValue(b"k", b"v", 4, 5, 0)], True, 9), 2])


class Watches(KvCase):
    async def test_each_start_and_the_end_of_a_revision(self) -> None:
        async with self.store.watch("w/", prefix=True) as watch:
            with self.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(watch.__anext__(), 0.01)
            ops = [kv.Put("w/1", "a"), kv.Put("w/12", ""), kv.Put("x", "")]
            first = (await self.store.txn(then=ops)).revision
            last = (await self.store.txn(then=[kv.Delete("w/1")])).revision
            changes = [await watch.__anext__() for _ in range(3)]
        self.assertEqual([change async for change in watch], [])
        self.assertEqual(
            [(change.key, change.revision, change.is_last) for change in changes],
            [(b"w/1", first, False), (b"w/12", first, True), (b"w/1", last, True)],
        )
        self.assertEqual((changes[0].entry, changes[2].entry), (kv.KeyValue(b"w/1", b"a", first, first, 0), None))
        async with self.store.watch("w/1", from_revision=first) as watch:
            self.assertEqual([(await watch.__anext__()).revision for _ in range(2)], [first, last])
        async with self.store.watch("w/", prefix=True, after=changes[0].cursor) as watch:
            self.assertEqual((await watch.__anext__()).key, b"w/12")
        with self.assertRaises(kv.FutureRevision):
            await self.store.watch("w/1", from_revision=last + 10**6).__aenter__()

    async def test_a_watch_survives_chdir_and_ends_with_its_store(self) -> None:
        self.addCleanup(os.chdir, os.getcwd())
        directory, name = os.path.split(os.environ["HOVERCRAFT_CONFIG"])
        os.chdir(directory)
        store = await self.enter(kv.Store(name, **TIMEOUTS))
        os.chdir("/")
        async with store.watch("closed") as watch:
            waiter = asyncio.ensure_future(watch.__anext__())
            await store.close()
            with self.assertRaisesRegex(hovercraft.NotExecuted, "closed"):
                await waiter

    async def test_a_gap_is_final(self) -> None:
        async with self.store.watch("gap") as watch:
            await self.store.put("gap", "after")
            with mock.patch("hovercraft.AsyncListener.next", return_value=hovercraft.Gap(1, b"")):
                with self.assertRaises(kv.Compacted):
                    await watch.__anext__()
            with self.assertRaises(kv.Compacted):
                await watch.__anext__()


class Leases(KvCase):
    async def test_a_lease_is_renewed_and_ends_with_its_block(self) -> None:
        async def left_ms(lease: kv.Lease) -> int:
            return int.from_bytes((await self.raw(struct.pack(">BQB", 12, lease.id, 0)))[17:25], "big")

        with mock.patch("hovercraft.kv._lease._INTERVAL_MAX", 0.1), self.assertRaises(KeyError):
            async with self.store.lease(PATIENCE) as lease:
                await self.store.put("leased", "v", lease=lease)
                self.assertTrue(await self.store.txn(when=[Compare.lease("leased", "==", lease)]))
                started = time.monotonic()
                await self.until(lambda: time.monotonic() + lease.remaining() > started + PATIENCE + 0.1)
                ends = time.monotonic() + lease.remaining()
                self.assertGreater(await left_ms(lease) / 1000 + time.monotonic() + 0.01, ends)
                raise KeyError
        self.assertEqual((await self.store.get("leased"), await self.leases()), (None, []))
        self.assertRaises(kv.LeaseLost, lease.remaining)

    async def test_a_revocation_cancels_the_block(self) -> None:
        # The lease learns of it from a renewal. The lock has no renewal in time, and needs the event.
        for interval, make in [(0.05, self.store.lease), (3600, lambda ttl: self.store.lock("revoked", ttl=ttl))]:
            with mock.patch("hovercraft.kv._lease._INTERVAL_MAX", interval):
                with self.assertRaisesRegex(kv.LeaseLost, "revoked"):
                    async with make(3600) as held:
                        await self.raw(struct.pack(">BQ", 11, getattr(held, "lease", held).id))
                        await asyncio.Event().wait()

    async def test_a_block_that_cannot_be_cancelled_is_reported(self) -> None:
        lease = self.store.lease(PATIENCE)
        with self.assertLogs("hovercraft.kv") as logs:
            await asyncio.create_task(lease.__aenter__())
            await asyncio.sleep(0)
        await lease.__aexit__(None, None, None)
        self.assertIn("will cancel nothing", logs.output[0])

    async def test_a_paused_holder_gives_up_before_the_store_does(self) -> None:
        with self.assertRaisesRegex(kv.LeaseLost, "no renewal"):
            async with self.store.lock("paused", ttl=3600) as lock:
                with mock.patch("hovercraft.kv._lease.time", monotonic=lambda: time.monotonic() + 2401):
                    self.assertRaises(kv.LeaseLost, lock.lease.remaining)
                await asyncio.Event().wait()
        self.assertTrue(await self.store.txn(when=[Compare.holds(lock)]))
        await self.raw(struct.pack(">BQ", 11, lock.lease.id))

    async def test_closing_the_store_ends_nested_blocks(self) -> None:
        store = await self.enter(kv.Store(**TIMEOUTS))

        async def hold() -> None:
            async with store.lease(PATIENCE) as outer:
                with contextlib.suppress(kv.LeaseLost):
                    async with store.lease(PATIENCE) as inner:
                        held.extend([outer, inner])
                        await asyncio.Event().wait()
                self.fail("the outer block has continued")

        held = []
        holder = asyncio.create_task(hold())
        await self.until(lambda: held)
        with self.assertRaisesRegex(ValueError, "another Store"):
            await self.store.put("k", "v", lease=held[0])
        await store.close()
        with self.assertRaisesRegex(kv.LeaseLost, f"lease {held[0].id} .* closed"):
            await holder
        for lease in held:
            self.assertIn("closed", await lease.lost())
            await self.raw(struct.pack(">BQ", 11, lease.id))


class Locks(KvCase):
    async def test_holders_exclude_each_other_and_tokens_rise(self) -> None:
        tokens = []

        async def add() -> None:
            # With this interval, a waiter that misses its event hangs.
            async with self.store.lock("sum", ttl=3600) as lock:
                tokens.append(lock.token)
                total = int((await self.store.get("sum")).value)
                self.assertTrue(await self.store.txn(when=[Compare.holds(lock)], then=[kv.Put("sum", str(total + 1))]))
            self.assertFalse(await self.store.txn(when=[Compare.holds(lock)]))

        await self.store.put("sum", "0")
        with mock.patch("hovercraft.kv._lease._INTERVAL_MAX", 3600):
            await asyncio.gather(*(add() for _ in range(20)))
        self.assertEqual(((await self.store.get("sum")).value, tokens), (b"20", sorted(set(tokens))))

    async def test_a_waiter_without_events_still_gets_the_lock(self) -> None:
        with mock.patch("hovercraft.kv._lock.Lock._listen"), mock.patch("hovercraft.kv._lease._INTERVAL_MAX", 0.02):
            async with self.store.lock("deaf", ttl=PATIENCE) as first:
                waiter = asyncio.create_task(self.token_of("deaf"))
                await asyncio.sleep(0.1)
            self.assertGreater(await waiter, first.token)

    async def token_of(self, name: str) -> int:
        async with self.store.lock(name, ttl=PATIENCE) as lock:
            return lock.token

    async def test_timeouts_and_cancellations_leave_nothing(self) -> None:
        chance = random.Random(2)
        async with self.store.lock("busy", ttl=PATIENCE) as lock:
            self.assertFalse(await self.is_free("busy"))
            with self.assertRaises(kv.LockTimeout):
                await self.store.lock("busy", ttl=PATIENCE, timeout=0.05).__aenter__()
            with self.assertRaisesRegex(RuntimeError, "one `async with` block"):
                await lock.__aenter__()
            for steps in range(40):
                waiter = asyncio.create_task(self.token_of("busy"))
                for _ in range(steps):
                    await asyncio.sleep(chance.choice([0, 0, 0, 0.001]))
                waiter.cancel()
                with self.assertRaises(asyncio.CancelledError):
                    await waiter
            self.assertEqual(await self.leases(), [lock.lease.id])
        self.assertTrue(await self.is_free("busy"))

    async def test_a_second_cancellation_does_not_stop_the_release(self) -> None:
        async with kv.Store(**TIMEOUTS) as store:
            waiter = asyncio.create_task(store.lock("twice", ttl=PATIENCE).__aenter__())
            await asyncio.sleep(0)
            while waiter.cancel():
                await asyncio.sleep(0)
        self.assertEqual(await self.leases(), [])

    async def test_a_forked_child_cannot_release_the_lock(self) -> None:
        async with self.store.lock("fork", ttl=PATIENCE) as lock:
            with mock.patch("os.getpid", return_value=os.getpid() + 1):
                with self.assertRaisesRegex(hovercraft.NotExecuted, "parent process"):
                    await self.store.get("k")
                with self.assertLogs("hovercraft.kv"):
                    await lock.lease._revoke()
            self.assertFalse(await self.is_free("fork"))


if __name__ == "__main__":
    unittest.main()
