"""Tests the conversions and the calls of `hovercraft.typed` without a cluster. The bytes are from RFC 8949."""

import json
import unittest
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from math import inf, nan
from uuid import UUID

import cbor2

import hovercraft
from hovercraft import Answer, typed
from hovercraft.typed import _service, _values

UTC = timezone.utc
POINT = {"struct": [{"name": "x", "type": "u8"}, {"name": "y", "type": "decimal", "optional": True}]}
STATUS = {"enum": [{"name": "A"}, {"name": "B", "type": "date"}, {"name": "C", "type": "unit"}]}
TREE = {"list": {"named": "Tree"}}
TYPES = _values.Types({"Point": POINT, "Tree": TREE, "Byte": "u8", "Endless": {"named": "Endless"}})


def encode(shape, value):
    return _values.dumps(TYPES.to_wire(shape, value, "it")).hex()


def decode(shape, digits):
    return TYPES.from_wire(shape, _values.loads(bytes.fromhex(digits)))


def map_of(key, value):
    return {"map": {"key": key, "value": value}}


class Values(unittest.TestCase):
    def test_each_shape_in_both_directions(self):
        for shape, value, digits in [
            ("unit", None, "80"),
            ("bool", True, "f5"),
            ("u8", 255, "18ff"),
            ("i8", -128, "387f"),
            ("u64", 2**64 - 1, "1b" + 8 * "ff"),
            ("u128", 2**64, "c24901" + 8 * "00"),
            ("i128", -(2**127), "c3507f" + 15 * "ff"),
            ({"non_zero": "u16"}, 1, "01"),
            ("f32", 1.5, "fa3fc00000"),
            ("f32", inf, "fa7f800000"),
            ("f64", 1.5, "fb3ff8000000000000"),
            ("f64", -inf, "fbfff0000000000000"),
            ("f64", nan, "fb7ff8000000000000"),
            ("char", "ü", "62c3bc"),
            ("text", "ab", "626162"),
            ("bytes", b"\x01", "4101"),
            ("duration", timedelta(days=1, microseconds=1), "a264736563731a00015180656e616e6f731903e8"),
            ("date", datetime(1970, 1, 1, 0, 0, 1, 1000, UTC), "1903e9"),
            ("uuid", UUID(int=1), "50" + 15 * "00" + "01"),
            ("decimal", Decimal("-1.50"), "652d312e3530"),
            ("decimal", Decimal("1E-7"), "69302e30303030303031"),
            ({"option": "u8"}, None, "f6"),
            ({"option": "decimal"}, Decimal(0), "6130"),
            ({"option": "unit"}, (), "80"),
            ({"list": "u16"}, [1, 2], "820102"),
            ({"list": {"named": "Byte"}}, b"\x01\x02", "820102"),
            ({"array": {"item": "u8", "len": 1}}, b"\x01", "8101"),
            ({"array": {"item": "unit", "len": 2}}, [None, None], "828080"),
            ({"tuple": ["u8", "decimal"]}, (1, Decimal(2)), "82016132"),
            ({"set": "u8"}, {1}, "8101"),
            ({"set": {"set": "u8"}}, {frozenset([1])}, "818101"),
            ({"set": POINT}, {typed.FrozenDict(x=1)}, "81a1617801"),
            (map_of("decimal", {"list": "i8"}), {Decimal(1): [2]}, "a161318102"),
            (map_of({"list": "f32"}, "bool"), {(1.5,): False}, "a181fa3fc00000f4"),
            (map_of(STATUS, "u8"), {typed.FrozenDict(C=None): 1}, "a1a161438001"),
            ({"named": "Point"}, {"x": 1, "y": Decimal(2)}, "a261780161796132"),
            (STATUS, "A", "6141"),
            (STATUS, {"B": datetime(1970, 1, 1, tzinfo=UTC)}, "a1614200"),
            (TREE, [[], [[]]], "82808180"),
            ("any", {"a": [None, True, -1, inf, b""]}, "a1616185f6f520fb7ff000000000000040"),
            ("unknown", 1, "01"),
            ({"named": "Endless"}, 1, "01"),
            ({"of_a_later_release": "u8"}, 1, "01"),
        ]:
            with self.subTest(shape=shape, value=value):
                self.assertEqual(encode(shape, value), digits)
                # Unlike equality, this compares types, and decimal places.
                self.assertEqual(repr(decode(shape, digits)), repr(value))

    def test_other_forms_of_an_argument(self):
        for shape, value, digits in [
            ("f32", 2, "fa40000000"),
            ("f32", 0.1, "fa3dcccccd"),
            ("decimal", 5, "6135"),
            ("decimal", Decimal("1E+2"), "63313030"),
            ("date", datetime(1970, 1, 1, 1, 0, 0, 1999, timezone(timedelta(hours=1))), "01"),
            ("bytes", memoryview(b"\x01"), "4101"),
            ({"list": "u8"}, (1,), "8101"),
            ({"set": "u8"}, [1], "8101"),
        ]:
            with self.subTest(shape=shape, value=value):
                self.assertEqual(encode(shape, value), digits)

    def test_a_wrong_type_is_refused(self):
        for shape, value in [
            *[("u8", value) for value in (1.0, True, "1", None)],
            *[("decimal", value) for value in (1.5, True, "1.5")],
            *[({"list": "char"}, value) for value in ("ab", b"ab", {"a"}, {"a": 1})],
            *[("f64", Decimal(1)), ("bool", 1), ("text", b""), ("bytes", ""), ("unit", 0), ("uuid", bytes(16))],
            *[("date", 5), ("duration", 5), (POINT, [1]), (STATUS, 0), ("any", [UUID(int=1)])],
        ]:
            with self.subTest(shape=shape, value=value), self.assertRaisesRegex(TypeError, "the argument `it"):
                encode(shape, value)

    def test_a_loss_is_refused(self):
        for shape, value in [
            *[("u8", 256), ("u8", -1), ("i8", 128), ("f32", 1e39), ("f32", 2**24 + 1), ("f64", 2**53 + 1)],
            *[("decimal", Decimal(text)) for text in ("NaN", "Inf", "1E-29", "1E+999999999", 2**96, "9." + 28 * "9")],
            *[("date", datetime(2027, 1, 1)), ("date", datetime(1969, 1, 1, tzinfo=UTC)), ("duration", timedelta(-1))],
            *[("char", "ab"), ("text", "\ud800"), ("unit", (1,)), (POINT, {"x": 1, "z": 2})],
            *[({"tuple": ["u8"]}, (1, 2)), ({"array": {"item": "u8", "len": 2}}, b"1")],
            *[(STATUS, value) for value in ("B", "D", {"A": None}, {}, {"B": None, "C": None})],
            (map_of("f32", "u8"), {0.1: 1, 0.1 + 1e-12: 2}),
        ]:
            with self.subTest(shape=shape, value=value), self.assertRaisesRegex(ValueError, "the argument `it`"):
                encode(shape, value)

    def test_an_error_names_the_part(self):
        with self.assertRaises(TypeError) as caught:
            encode(map_of("text", {"list": POINT}), {"a": [{"x": 1}, {"y": 0.5}]})
        self.assertEqual(str(caught.exception), "the argument `it['a'][1].y` must be a Decimal or an int, not float")

    def test_a_reply_that_does_not_fit_is_kept(self):
        for shape, digits, value in [
            (STATUS, "6144", "D"),
            (STATUS, "a16144820102", {"D": [1, 2]}),
            ({"set": STATUS}, "81a161448101", {typed.FrozenDict(D=(1,))}),
            (POINT, "a261796132617a6133", {"y": Decimal(2), "z": "3"}),
            ({"tuple": ["decimal"]}, "82613102", (Decimal(1), 2)),
            ("date", "1b" + 8 * "ff", 2**64 - 1),
            ("duration", "a264736563731b" + 8 * "ff" + "656e616e6f7300", {"secs": 2**64 - 1, "nanos": 0}),
            ("uuid", "4101", b"\x01"),
            ({"list": "u8"}, "81190100", [256]),
        ]:
            with self.subTest(shape=shape, digits=digits):
                self.assertEqual(decode(shape, digits), value)


def description(*names, argument="u8"):
    arguments = [{"name": "self", "type": argument}]
    calls = [{"name": name, "write": name != "get", "arguments": arguments, "value": "decimal"} for name in names]
    calls = [{**call, "error": STATUS} for call in calls]
    text = json.dumps({"service": "s", "version": 1, "calls": calls, "events": {"type": "unit"}, "types": {}})
    return Answer(cbor2.dumps(text), 1)


def failed(*reply):
    return hovercraft.Failed(Answer(cbor2.dumps(reply), 1))


DESCRIBE = ("read", ["$interface"])
FIVE = Answer(b"\x61\x35", 7)


class Script:
    """A client that has these outcomes, and records its requests."""

    def __init__(self, *outcomes):
        self.outcomes, self.requests = list(outcomes), []
        self.service = typed.Service(lambda _: self, "cluster.ron", {})
        self.service._run(self.service._calls.describe(), None)
        self.requests.clear()

    def read(self, body, timeout, kind="read"):
        self.requests.append((kind, cbor2.loads(body)))
        self.timeout, outcome = timeout, self.outcomes.pop(0)
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    def write(self, body, timeout):
        return self.read(body, timeout, "write")


class Calls(unittest.TestCase):
    def test_no_helper_hides_a_method(self):
        for proxy in (_service.Service, _service.AsyncService):
            self.assertEqual([name for name in dir(proxy) if not name.startswith("_")], [])
        names = ["_run", "close", "from", "get"]
        script = Script(description(*names), *5 * [FIVE])
        self.assertEqual(dir(script.service), names)
        self.assertEqual([script.service[name](1) for name in names] + [script.service.close(self=1)], 5 * [5])
        self.assertEqual(script.requests[2:], [("write", ["from", 1]), ("read", ["get", 1]), ("write", ["close", 1])])

    def test_wrong_arguments_are_not_sent(self):
        get = Script(description("get")).service.get
        for fault, call in [
            ("lacks `self`", get),
            ("got 2 arguments", lambda: get(1, 2)),
            ("got `self` twice", lambda: get(1, self=1)),
            ("has no `other`", lambda: get(other=1)),
        ]:
            self.assertRaisesRegex(TypeError, rf"the call get\(self\) {fault}", call)

    def test_an_unknown_name_fetches_the_description_once(self):
        script = Script(description(), description("new"), FIVE, FIVE, description("new"))
        self.assertEqual([script.service.new(1), script.service.new(2)], [5, 5])
        self.assertRaisesRegex(AttributeError, "version 1 of s has no method 'old'. It has: new", script.service.old)
        self.assertEqual(script.requests, [DESCRIBE, ("write", ["new", 1]), ("write", ["new", 2]), DESCRIBE])

        script = Script(description("get", argument={"enum": []}), description("get", argument=STATUS), FIVE)
        self.assertEqual(script.service.get("A"), 5)

    def test_only_a_call_that_was_sent_is_unknown(self):
        service = Script(description("get"), *2 * [hovercraft.Unknown("late")]).service
        self.assertRaises(hovercraft.NotExecuted, service.new)
        self.assertRaises(hovercraft.Unknown, service.get, 1)

    def test_a_timeout_and_an_index(self):
        script = Script(description("get"), FIVE)
        self.assertEqual(script.service.get.within(100).indexed()(1), (5, 7))
        self.assertTrue(0 < script.timeout <= 100)

    def test_failures(self):
        for outcome, kind, text in [
            (failed("error", {"C": []}), typed.MethodError, "{'C': None}"),
            (failed("rejected", "malformed", "why"), typed.Rejected, "malformed: why"),
            (failed("rejected", "events-full"), typed.Rejected, "events-full: the stream is full"),
            (failed("rejected", "new"), typed.Rejected, "new: the service has rejected the call"),
            (hovercraft.Failed(Answer(b"other", 1)), hovercraft.Failed, "other"),
        ]:
            with self.subTest(text), self.assertRaises(hovercraft.Failed) as caught:
                Script(description("get"), outcome).service.get(1)
            self.assertIs(type(caught.exception), kind)
            self.assertIn(text, str(caught.exception))

    def test_a_service_without_a_description(self):
        replies = [Answer(body, 1) for body in (b"", b"5", b"\x62{}", b"\x62[]", b"\x61x")]
        refusal = hovercraft.NotExecuted("refused: the request is marked as a read but would change state")
        for outcome in [failed("rejected", "unknown-method"), refusal, *replies]:
            with self.subTest(outcome):
                self.assertRaises(typed.NotTyped, Script, outcome)


if __name__ == "__main__":
    unittest.main()
