"""What the store returns."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class KeyValue:
    """A key with its value, the revisions of its creation and its last change, and the ID of its lease or 0."""

    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    lease: int


@dataclass(frozen=True)
class Range:
    """Keys of one revision, in ascending order. `more` says that the caller's `limit` has left out later ones.

    A watch from `revision + 1` gets every change that the entries lack.
    """

    entries: list[KeyValue]
    more: bool
    revision: int


@dataclass(frozen=True)
class TxnResult:
    """The outcome of a transaction. It is true if all compares held.

    `results` has one item for each operation of the branch that ran. `revision` is the store's revision afterwards.
    """

    succeeded: bool
    results: list[KeyValue | Range | int | None]
    revision: int

    def __bool__(self) -> bool:
        return self.succeeded


@dataclass(frozen=True)
class Change:
    """A change to a key. `entry` is its new state, or `None` if it was deleted.

    `is_last` says that the watch gets no further change of this revision. `cursor` is the position after the change.
    """

    key: bytes
    entry: KeyValue | None
    revision: int
    is_last: bool
    cursor: bytes
