"""Converts between Python's values and the CBOR of a shape (hovercraft/typed/src/interface/shape.rs).

Invariants:
- V1. An argument loses nothing, except that an `f32` and a date have their type's precision.
- V2. A part of a reply that does not fit its shape stays as cbor2 has read it. So a call that was executed never fails
  because the description is old.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from typing import Any
from uuid import UUID

from ._errors import UnknownName

try:
    import cbor2
except ModuleNotFoundError as error:
    raise ModuleNotFoundError("hovercraft.typed needs cbor2. Run `pip install cbor2`", name="cbor2") from error

# A shape in the description's JSON: a word, or an object with one key.
Shape = Any

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_MILLISECOND = timedelta(milliseconds=1)
_BYTES = (bytes, bytearray, memoryview)
_INTEGERS = {f"u{bits}": range(1 << bits) for bits in (8, 16, 32, 64, 128)}
_INTEGERS |= {f"i{bits}": range(-1 << bits - 1, 1 << bits - 1) for bits in (8, 16, 32, 64, 128)}

# The Python types that a kind of shape takes, and their name in an error. Other kinds take what `_PLAIN` has.
_TAKES: dict[str, tuple[tuple[type, ...], str]] = {
    "unit": ((type(None), tuple), "None"),
    "bool": ((bool,), "a bool"),
    **dict.fromkeys(_INTEGERS, ((int,), "an int")),
    **dict.fromkeys(("f32", "f64"), ((float, int), "a float")),
    **dict.fromkeys(("char", "text"), ((str,), "a str")),
    "bytes": (_BYTES, "bytes"),
    "duration": ((timedelta,), "a timedelta"),
    "date": ((datetime,), "a datetime"),
    "uuid": ((UUID,), "a UUID"),
    "decimal": ((Decimal, int), "a Decimal or an int"),
    **dict.fromkeys(("list", "array", "tuple"), ((list, tuple), "a list or a tuple")),
    "set": ((set, frozenset, list, tuple), "a set"),
    **dict.fromkeys(("map", "struct"), ((Mapping,), "a dict")),
    "enum": ((str, Mapping), "a variant's name, or a dict with one"),
}

# The shape of a value that the description says nothing about.
_PLAIN: list[tuple[tuple[type, ...], Shape]] = [
    ((type(None),), {"option": "any"}),
    ((bool,), "bool"),
    ((float,), "f64"),
    ((str,), "text"),
    (_BYTES, "bytes"),
    ((list, tuple), {"list": "any"}),
    ((Mapping,), {"map": {"key": "any", "value": "any"}}),
]

# The kinds that cbor2 reads as another type: that type, and the conversion from it.
_NATIVE: dict[str, tuple[type, Callable[[Any], object]]] = {
    "uuid": (bytes, lambda raw: UUID(bytes=raw)),
    "decimal": (str, Decimal),
    "date": (int, lambda milliseconds: _EPOCH + milliseconds * _MILLISECOND),
    "duration": (Mapping, lambda parts: timedelta(seconds=parts["secs"], microseconds=parts["nanos"] // 1000)),
}


class FrozenDict(dict[Any, Any]):
    """A struct, an enum or a map that is a key or an element of a set. Do not change it."""

    def __hash__(self) -> int:  # type: ignore[override]
        return hash(frozenset(self.items()))


@dataclass(frozen=True)
class _Float:
    """The bytes of a float. cbor2 chooses the width by the value, but a service needs that of the type."""

    encoded: bytes


def dumps(value: object) -> bytes:
    """Encodes the results of `Types.to_wire`."""
    return cbor2.dumps(value, default=lambda encoder, number: encoder.write(number.encoded))


def loads(body: bytes) -> Any:
    """Raises `ValueError` if this is not CBOR."""
    try:
        return cbor2.loads(body)
    except cbor2.CBORError as error:
        raise ValueError(f"the message is not CBOR: {error}") from error


class Types:
    """The conversions for a description's table of named types."""

    def __init__(self, named: dict[str, Shape]) -> None:
        self._named = named

    def _resolve(self, shape: Shape) -> tuple[str, Any]:
        """The kind of a shape, and its parameters."""
        # A newtype of itself never ends. The extra rounds are for `non_zero` and its integer.
        for _ in range(len(self._named) + 2):
            if isinstance(shape, str):
                return shape, None
            kind, detail = next(iter(shape.items()))
            if kind not in ("named", "non_zero"):
                return kind, detail
            shape = self._named.get(detail, "unknown") if kind == "named" else detail
        return "unknown", None

    def _is_bytes(self, kind: str, detail: Any) -> bool:
        return kind in ("list", "array") and self._resolve(_items(kind, detail, 1)[0])[0] == "u8"

    def to_wire(self, shape: Shape, value: Any, path: str) -> Any:
        """Converts an argument (V1). The result is hashable. `path` names the value in a TypeError or a ValueError."""
        kind, detail = self._resolve(shape)
        if kind == "option":
            return None if value is None else self.to_wire(detail, value, path)
        if kind not in _TAKES:
            return self.to_wire(_plain_shape(value, path), value, path)
        if isinstance(value, _BYTES) and self._is_bytes(kind, detail):
            value = list(bytes(value))
        types, wanted = _TAKES[kind]
        if not isinstance(value, types) or (isinstance(value, bool) and kind != "bool"):
            raise TypeError(f"the argument `{path}` must be {wanted}, not {type(value).__name__}")
        if kind in ("list", "set", "array", "tuple"):
            return self._array_to_wire(kind, detail, value, path)
        if kind == "map":
            return self._map_to_wire(detail, value, path)
        if kind in ("struct", "enum"):
            return self._named_to_wire(kind, _members(detail), value, path)
        try:
            return _simple_to_wire(kind, value)
        except (ValueError, OverflowError) as error:
            raise ValueError(f"the argument `{path}` does not fit the type {kind}: {error}") from None

    def _array_to_wire(self, kind: str, detail: Any, value: Any, path: str) -> tuple[Any, ...]:
        length = len(detail) if kind == "tuple" else detail["len"] if kind == "array" else len(value)
        if len(value) != length:
            raise ValueError(f"the argument `{path}` must have {length} items, not {len(value)}")
        items = enumerate(zip(_items(kind, detail, length), value))
        return tuple(self.to_wire(shape, item, f"{path}[{position}]") for position, (shape, item) in items)

    def _map_to_wire(self, detail: Any, value: Any, path: str) -> FrozenDict:
        entries = FrozenDict()
        for key, item in value.items():
            place = f"{path}[{key!r}]"
            entries[self.to_wire(detail["key"], key, place)] = self.to_wire(detail["value"], item, place)
        if len(entries) != len(value):
            raise ValueError(f"the argument `{path}` has keys that are equal at their type's precision")
        return entries

    def _named_to_wire(self, kind: str, members: dict[str, Shape], value: Any, path: str) -> Any:
        """The service finds a missing field, because a description can call an optional one required."""
        is_bare = isinstance(value, str)
        if kind == "enum" and not is_bare and len(value) != 1:
            raise ValueError(f"the argument `{path}` must have one variant, not {len(value)}")
        for name in [value] if is_bare else value:
            if name not in members:
                what = "variant" if kind == "enum" else "field"
                raise UnknownName(f"the argument `{path}` has no {what} {name!r}. It has: {', '.join(members)}")
            if is_bare != (members[name] is None):
                form = f"{{{name!r}: VALUE}}" if is_bare else repr(name)
                raise ValueError(f"the argument `{path}` must have the form {form}")
        if is_bare:
            return value
        return FrozenDict({name: self.to_wire(members[name], item, f"{path}.{name}") for name, item in value.items()})

    def from_wire(self, shape: Shape, value: Any, is_key: bool = False) -> Any:
        """Converts a result of `loads` (V2). With `is_key`, the result is hashable."""
        kind, detail = self._resolve(shape)
        if kind == "option" and value is not None:
            content = self.from_wire(detail, value, is_key)
            # `Some(())` must differ from `None`.
            return () if content is None else content
        if kind == "unit" and value in ([], ()):
            return None
        if kind in _NATIVE:
            # Python's dates and durations have a smaller range.
            with suppress(ArithmeticError, LookupError, TypeError, ValueError):
                wire_type, convert = _NATIVE[kind]
                if isinstance(value, wire_type):
                    return convert(value)
        if isinstance(value, Mapping):
            keys, others = (detail["key"], detail["value"]) if kind == "map" else ("any", "any")
            members = _members(detail) if kind in ("struct", "enum") else {}
            return (FrozenDict if is_key else dict)(
                (self.from_wire(keys, key, True), self.from_wire(members.get(key) or others, item, is_key))
                for key, item in value.items()
            )
        if not isinstance(value, (list, tuple)):
            return value
        if self._is_bytes(kind, detail):
            with suppress(TypeError, ValueError):
                return bytes(value)
        shapes = _items(kind, detail, len(value))
        items = [self.from_wire(shape, item, is_key or kind == "set") for shape, item in zip(shapes, value)]
        if kind == "set":
            return frozenset(items) if is_key else set(items)
        return tuple(items) if is_key or kind == "tuple" else items


def _members(detail: list[dict[str, Any]]) -> dict[str, Shape]:
    """The shape of each field or variant. It is `None` for a variant without content."""
    return {member["name"]: member.get("type") for member in detail}


def _items(kind: str, detail: Any, length: int) -> list[Shape]:
    """The shapes of an array's items."""
    if kind == "tuple":
        return [*detail, *["any"] * (length - len(detail))]
    return [detail["item"] if kind == "array" else detail if kind in ("list", "set") else "any"] * length


def _plain_shape(value: object, path: str) -> Shape:
    for types, shape in _PLAIN:
        if isinstance(value, types):
            return shape
    if isinstance(value, int):
        return "i128" if value < 0 else "u128"
    raise TypeError(f"the argument `{path}` has no described type, so pass its CBOR form, not {type(value).__name__}")


def _require(holds: bool, otherwise: str) -> None:
    if not holds:
        raise ValueError(otherwise)


def _simple_to_wire(kind: str, value: Any) -> Any:
    if kind in _INTEGERS:
        _require(int(value) in _INTEGERS[kind], "it is out of range")
        return int(value)
    if kind in ("f32", "f64"):
        head, layout = (b"\xfa", ">f") if kind == "f32" else (b"\xfb", ">d")
        packed = struct.pack(layout, float(value))
        _require(isinstance(value, float) or struct.unpack(layout, packed)[0] == value, "it has too many digits")
        return _Float(head + packed)
    if kind in ("char", "text"):
        _require(kind == "text" or len(value) == 1, "it must be one character")
        # This refuses a lone surrogate.
        return value.encode().decode()
    if kind == "decimal":
        return _decimal_text(Decimal(value))
    if kind == "date":
        _require(value.utcoffset() is not None, "it has no time zone")
        _require(value >= _EPOCH, "it is before 1970")
        return (value - _EPOCH) // _MILLISECOND
    if kind == "duration":
        _require(value >= timedelta(0), "it is negative")
        return FrozenDict(secs=value // timedelta(seconds=1), nanos=1000 * value.microseconds)
    if kind == "unit":
        _require(not value, "it must be None")
        return ()
    return value.bytes if kind == "uuid" else bytes(value) if kind == "bytes" else value


def _decimal_text(value: Decimal) -> str:
    """rust_decimal has 96 bits and up to 28 decimal places. It would silently round a longer text."""
    exponent = value.as_tuple().exponent
    _require(isinstance(exponent, int), "it is not finite")
    _require(int(exponent) >= -28 and value.adjusted() <= 28, "it has too many digits")
    text = format(value, "f")
    _require(abs(int(text.replace(".", ""))) < 1 << 96, "it has too many digits")
    return text
