"""The fields of requests, replies and events. apps/kv/src/command.rs and command_response.rs define the formats."""

from __future__ import annotations

from typing import Union

from .._common import _bytes
from ._errors import LeaseNotFound, NeedsUpgrade, Rejected, ReplyTooLong, StoreError, StoreFull

Data = Union[str, bytes, bytearray, memoryview]

KEY_MAX = 1024
VALUE_MAX = 1 << 20
COUNT_MAX = (1 << 32) - 1

# The first byte of a request.
TXN, GRANT, KEEP_ALIVE, REVOKE, LOCK = b"\x08", b"\x09", b"\x0a", b"\x0b", b"\x0e"
LEASE_LIST = b"\x0d"

# The first byte of a reply.
FAILED, TXN_REPLY, LEASE_REPLY, LOCK_REPLY, DONE_REPLY = 6, 7, 8, 10, 11
LEASES_REPLY = 9

_FAILURES = {
    1: (NeedsUpgrade, "the store runs version 0. Restart older nodes with this release, then `hovercraft-ctl upgrade`"),
    4: (StoreFull, "the store has reached its limit of keys or bytes. Delete some keys"),
    7: (ReplyTooLong, "the reply would exceed limits.reply_max. Read fewer keys in one request"),
    10: (LeaseNotFound, "the lease has expired, was revoked, or never existed"),
    12: (StoreFull, "the store has reached its limit of leases"),
    13: (StoreFull, "the store has reached its limit of lock holders and waiters"),
}


def checked(data: Data, what: str, length_max: int = KEY_MAX) -> bytes:
    encoded = data.encode() if isinstance(data, str) else _bytes(data, f"{what} that is not a string")
    if len(encoded) > length_max:
        raise ValueError(f"{what} may have at most {length_max} bytes, not {len(encoded)}")
    return encoded


def integer(number: int, what: str, least: int = 0, most: int = (1 << 64) - 1) -> int:
    if isinstance(number, bool) or not isinstance(number, int):
        raise TypeError(f"{what} must be an integer, not {type(number).__name__}")
    if not least <= number <= most:
        raise ValueError(f"{what} must be from {least} to {most}, not {number}")
    return number


def seconds(time: float, what: str) -> float:
    if not isinstance(time, (int, float)):
        raise TypeError(f"{what} must be a number of seconds, not {type(time).__name__}")
    return time


def key(data: Data, what: str = "a key") -> bytes:
    encoded = checked(data, what)
    return len(encoded).to_bytes(2, "big") + encoded


def value(data: Data) -> bytes:
    encoded = checked(data, "a value", VALUE_MAX)
    return u32(len(encoded)) + encoded


def u32(number: int) -> bytes:
    return number.to_bytes(4, "big")


def u64(number: int, what: str = "a number") -> bytes:
    return integer(number, what).to_bytes(8, "big")


def next_key(last: bytes) -> bytes | None:
    """The smallest valid key after `last`, if there is one."""
    if len(last) < KEY_MAX:
        return last + b"\0"
    stem = last.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1]) if stem else None


def malformed() -> StoreError:
    return StoreError("the reply is not from the key-value store. Check that the group has `service: kv`")


class Fields:
    """Reads the fields of a message in order. It raises `StoreError` if they do not match."""

    def __init__(self, message: bytes) -> None:
        self._message, self._offset = message, 0

    def take(self, length: int) -> bytes:
        start, self._offset = self._offset, self._offset + length
        if self._offset > len(self._message):
            raise malformed()
        return self._message[start : self._offset]

    def number(self, length: int) -> int:
        return int.from_bytes(self.take(length), "big")

    def flag(self) -> bool:
        byte = self.number(1)
        if byte > 1:
            raise malformed()
        return byte == 1

    def key(self) -> bytes:
        return self.take(self.number(2))

    def value(self) -> bytes:
        return self.take(self.number(4))

    def rest(self) -> bytes:
        return self.take(len(self._message) - self._offset)

    def end(self) -> None:
        if self.rest():
            raise malformed()


def reply(body: bytes, expected_tag: int) -> Fields:
    """Returns the fields after the tag, or raises the failure that the reply reports."""
    fields = Fields(body)
    tag = fields.number(1)
    if tag == FAILED:
        code = fields.number(1)
        fields.end()
        error, message = _FAILURES.get(code, (Rejected, f"the store has rejected the request with code {code}"))
        raise error(message)
    if tag != expected_tag:
        raise malformed()
    return fields
