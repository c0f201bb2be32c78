"""The compares and operations of a transaction. apps/kv/src/txn.rs defines their format."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Literal, Union

from . import _wire
from ._connection import Connection
from ._errors import Truncated
from ._lease import Lease
from ._lock import Lock
from ._results import KeyValue, Range, TxnResult
from ._wire import Data

_Relation = Literal["==", "!=", "<", ">"]

_RELATIONS = {"==": b"\0", "!=": b"\1", "<": b"\2", ">": b"\3"}
_LIST_MAX = 128

# The first byte of an operation's result.
_ABSENT, _FOUND, _RANGE, _PUT, _DELETED = range(1, 6)


def _related(key: Data, relation: _Relation) -> bytes:
    if relation not in _RELATIONS:
        raise ValueError(f"a relation must be one of {', '.join(_RELATIONS)}, not {relation!r}")
    return _wire.key(key) + _RELATIONS[relation]


@dataclass(frozen=True)
class Compare:
    """A condition of a transaction. Its static methods create it. The revisions and lease of a missing key are 0."""

    _encoded: bytes
    _lease: Lease | None = None

    @staticmethod
    def value(key: Data, relation: _Relation, value: Data) -> Compare:
        """Compares the key's value bytewise. It is false for a missing key, whatever the relation."""
        return Compare(b"\1" + _related(key, relation) + _wire.value(value))

    @staticmethod
    def exists(key: Data, exists: bool = True) -> Compare:
        """Tests that the key exists, or with `False` that it does not."""
        return Compare(b"\2" + _wire.key(key) + bytes([bool(exists)]))

    @staticmethod
    def mod_revision(key: Data, relation: _Relation, revision: int) -> Compare:
        """Compares the revision of the key's last change."""
        return Compare(b"\3" + _related(key, relation) + _wire.u64(revision, "a revision"))

    @staticmethod
    def create_revision(key: Data, relation: _Relation, revision: int) -> Compare:
        """Compares the revision at which the key was created."""
        return Compare(b"\4" + _related(key, relation) + _wire.u64(revision, "a revision"))

    @staticmethod
    def lease(key: Data, relation: _Relation, lease: Lease | int) -> Compare:
        """Compares the ID of the key's lease."""
        return Compare(b"\5" + _related(key, relation) + _lease_id(lease), lease if isinstance(lease, Lease) else None)

    @staticmethod
    def token(name: Data, token: int) -> Compare:
        """Tests that a lock is held with this fencing token, such as one from `KVCTL_LOCK_TOKEN`."""
        return Compare(b"\6" + _wire.key(name, "a lock name") + _wire.u64(token, "a token"))

    @staticmethod
    def holds(lock: Lock) -> Compare:
        """Tests that this acquisition still holds its lock."""
        if not isinstance(lock, Lock):
            raise TypeError(f"holds takes a Lock, not {type(lock).__name__}")
        return replace(Compare.token(lock.name, lock.token), _lease=lock.lease)


@dataclass(frozen=True)
class Get:
    """Reads a key. Its result is a `KeyValue`, or `None`."""

    key: Data


@dataclass(frozen=True)
class GetPrefix:
    """Reads at most `limit` keys with a prefix, from `start` on. Its result is a `Range`."""

    prefix: Data
    start: Data = b""
    limit: int | None = None
    keys_only: bool = False


@dataclass(frozen=True)
class Put:
    """Sets a key. Without `lease`, it detaches the key from any lease. Its result is `None`."""

    key: Data
    value: Data
    lease: Lease | int | None = None


@dataclass(frozen=True)
class Delete:
    """Removes a key. Its result is the number of removed keys."""

    key: Data


@dataclass(frozen=True)
class DeletePrefix:
    """Removes the keys with a prefix. Its result is their number."""

    prefix: Data


Op = Union[Get, GetPrefix, Put, Delete, DeletePrefix]


def _lease_id(lease: Lease | int) -> bytes:
    return _wire.u64(lease.id if isinstance(lease, Lease) else lease, "a lease ID")


def _limit(op: GetPrefix) -> int:
    return _wire.COUNT_MAX if op.limit is None else _wire.integer(op.limit, "limit", 1, _wire.COUNT_MAX)


def _check_owner(connection: Connection, lease: Lease | int | None) -> None:
    if isinstance(lease, Lease) and lease._connection is not connection:
        raise ValueError("the lease or lock belongs to another Store, which may have used another cluster")


def _encode_compare(connection: Connection, compare: Compare) -> bytes:
    if not isinstance(compare, Compare):
        raise TypeError(f"a condition must be a Compare, not {type(compare).__name__}")
    _check_owner(connection, compare._lease)
    return compare._encoded


def _encode_op(connection: Connection, op: Op) -> bytes:
    if isinstance(op, Get):
        return b"\1" + _wire.key(op.key)
    if isinstance(op, GetPrefix):
        keys = _wire.key(op.prefix, "a prefix") + _wire.key(op.start)
        return b"\2" + keys + _wire.u32(_limit(op)) + bytes([bool(op.keys_only)])
    if isinstance(op, Put):
        _check_owner(connection, op.lease)
        return b"\3" + _wire.key(op.key) + _wire.value(op.value) + _lease_id(0 if op.lease is None else op.lease)
    if isinstance(op, Delete):
        return b"\4" + _wire.key(op.key)
    if isinstance(op, DeletePrefix):
        return b"\5" + _wire.key(op.prefix, "a prefix")
    raise TypeError(f"an operation must be a Get, GetPrefix, Put, Delete or DeletePrefix, not {type(op).__name__}")


def _encode_list(items: list[bytes]) -> bytes:
    if len(items) > _LIST_MAX:
        raise ValueError(f"each list of a transaction may have at most {_LIST_MAX} items, not {len(items)}")
    return _wire.u32(len(items)) + b"".join(items)


def _entry(fields: _wire.Fields) -> KeyValue:
    return KeyValue(fields.key(), fields.value(), fields.number(8), fields.number(8), fields.number(8))


def _result(fields: _wire.Fields, op: Op, revision: int) -> KeyValue | Range | int | None:
    tag = fields.number(1)
    if isinstance(op, Get) and tag in (_ABSENT, _FOUND):
        return _entry(fields) if tag == _FOUND else None
    if isinstance(op, GetPrefix) and tag == _RANGE:
        more = fields.flag()
        return Range([_entry(fields) for _ in range(fields.number(4))], more, revision)
    if isinstance(op, Put) and tag == _PUT:
        return None
    if isinstance(op, (Delete, DeletePrefix)) and tag == _DELETED:
        return fields.number(8)
    raise _wire.malformed()


def _writes(ops: Iterable[Op]) -> bool:
    return not all(isinstance(op, (Get, GetPrefix)) for op in ops)


class Txn:
    """A transaction that is ready to be sent."""

    def __init__(
        self,
        connection: Connection,
        when: Iterable[Compare] = (),
        then: Iterable[Op] = (),
        otherwise: Iterable[Op] = (),
    ) -> None:
        self._connection, self._then, self._otherwise = connection, list(then), list(otherwise)
        self._request = _wire.TXN + _encode_list([_encode_compare(connection, compare) for compare in when])
        for ops in (self._then, self._otherwise):
            self._request += _encode_list([_encode_op(connection, op) for op in ops])
        # The log index at which it has run. It is usually 0 in mode `unreplicated`.
        self.index = 0

    async def run(self) -> TxnResult:
        """Sends it. A prefix read in the result may be truncated."""
        answer = await self._connection.call(self._request, is_read=not _writes(self._then + self._otherwise))
        self.index = answer.index
        fields = _wire.reply(answer.body, _wire.TXN_REPLY)
        succeeded = fields.flag()
        ops = self._then if succeeded else self._otherwise
        if fields.number(4) != len(ops):
            raise _wire.malformed()
        # The revision is the last field, and each range needs it.
        revision = int.from_bytes(answer.body[-8:], "big")
        results = [_result(fields, op, revision) for op in ops]
        fields.take(8)
        fields.end()
        return TxnResult(succeeded, results, revision)

    async def run_whole(self) -> TxnResult:
        """Like `run`, but raises `Truncated` if a prefix read has ended before its limit."""
        outcome = await self.run()
        ops = self._then if outcome.succeeded else self._otherwise
        for op, result in zip(ops, outcome.results):
            if isinstance(op, GetPrefix) and isinstance(result, Range):
                if result.more and len(result.entries) < _limit(op):
                    raise Truncated(outcome, _writes(ops))
        return outcome
