"""Tests `hovercraft.typed` on the cluster of apps/reservations that HOVERCRAFT_CONFIG names."""

import asyncio
import signal
import unittest
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from uuid import uuid4

import hovercraft
from hovercraft import typed

# Long enough for any stall of the machine.
PATIENCE = 60
TIMEOUTS = {"connect_timeout": PATIENCE, "request_timeout": PATIENCE}
HOUR = timedelta(hours=1)


class Reservations(unittest.TestCase):
    def setUp(self):
        signal.alarm(2 * PATIENCE)
        self.service = typed.connect(**TIMEOUTS)
        self.addCleanup(typed.client_of(self.service).close)
        self.seat, self.customer = str(uuid4()), uuid4()

    def test_a_sale_has_native_values(self):
        service, seat, customer, price = self.service, self.seat, self.customer, Decimal("19.90")
        self.assertEqual(dir(service), ["billed", "cheapest", "hold", "offer", "pay", "revenue", "seat"])
        self.assertIsNone(service.seat(seat))
        self.assertIsNone(service.offer(seat, price))
        self.assertEqual(service.seat(seat=seat), {"price": price, "status": "Free"})
        self.assertIn((price, seat), service.cheapest(100))

        until = service.hold(seat, time=HOUR, customer=customer)
        self.assertAlmostEqual(until, datetime.now(timezone.utc) + HOUR, delta=HOUR / 4)
        self.assertEqual(service.seat(seat)["status"], {"Held": (customer, until)})

        revenue, index = service.revenue.indexed()()
        sale = service.pay.within(PATIENCE)(seat, customer)
        self.assertEqual((sale["seat"], sale["customer"], str(sale["price"])), (seat, customer, "19.90"))
        self.assertEqual(service.revenue(), revenue + price)

        with typed.listen(service, after_index=index, connect_timeout=PATIENCE) as sales:
            event = next(each for each in sales if isinstance(each, typed.Event))
            self.assertEqual((event.value, event.cursor), (sale, sales.cursor))
        self.assertIsNone(service.billed(event.number))

    def test_the_longest_decimals_arrive_unchanged(self):
        for price in (Decimal(2**96 - 1), Decimal("7.9228162514264337593543950335"), Decimal("-1E-28")):
            self.service.offer(f"{self.seat} {price}", price)
            self.assertEqual(self.service.seat(f"{self.seat} {price}")["price"], price)

    def test_errors(self):
        with self.assertRaises(typed.MethodError) as caught:
            self.service.pay(self.seat, self.customer)
        self.assertEqual(caught.exception.value, "UnknownSeat")
        self.assertRaisesRegex(TypeError, "`price`", self.service.offer, self.seat, 19.9)
        self.assertRaisesRegex(AttributeError, "of reservations has no method 'close'", self.service.close)
        self.assertIsNone(self.service.seat(self.seat))
        with self.service:
            pass
        self.assertRaises(hovercraft.NotExecuted, self.service.revenue)

    def test_a_rejection_names_the_argument(self):
        self.service._calls.interface.calls["cheapest"]["arguments"][0]["type"] = "text"
        with self.assertRaises(typed.Rejected) as caught:
            self.service.cheapest("many")
        self.assertEqual(caught.exception.reason, "malformed")
        self.assertIn("count", caught.exception.text)

    def test_a_method_that_the_cached_description_lacks(self):
        del self.service._calls.interface.calls["revenue"]
        self.assertIsInstance(self.service.revenue(), Decimal)

    def test_asyncio(self):
        async def sell():
            async with typed.connect_async(ordered=True, **TIMEOUTS) as service:
                _, index = await service.offer.indexed()(self.seat, 5)
                _, sale = await asyncio.gather(
                    service.hold(self.seat, self.customer, HOUR), service.pay(self.seat, self.customer)
                )
                with self.assertRaises(typed.MethodError):
                    await service.offer(self.seat, 5)
                with self.assertRaises(AttributeError):
                    await service.close()
                async with typed.listen_async(service, after_index=index, connect_timeout=PATIENCE) as sales:
                    async for event in sales:
                        if isinstance(event, typed.Event):
                            return sale, event.value

        self.assertEqual(*asyncio.run(sell()))

    def test_the_listings_of_the_guide(self):
        page = (Path(__file__).parents[4] / "docs/guide/clients.md").read_text()
        section = page.split("## Call a typed service from Python")[1].split("\n## ")[0]
        calls, events = [listing.split("```")[0] for listing in section.split("```python\n")[1:]]
        printed = []

        def stop_at_the_sale(sale):
            if sale["seat"] == "A1":
                raise StopIteration

        names = {"print": printed.append}
        exec(calls, names)
        self.assertEqual(printed, [Decimal("19.90")])
        self.assertRaises(StopIteration, exec, events, {**names, "print": stop_at_the_sale})


if __name__ == "__main__":
    unittest.main()
