"""The exceptions of the key-value client."""

from __future__ import annotations

from ._results import TxnResult


class StoreError(Exception):
    """The base of the store's own exceptions."""


class Rejected(StoreError):
    """The store has rejected the request, and changed nothing."""


class NeedsUpgrade(Rejected):
    """The cluster runs version 0 of the store."""


class StoreFull(Rejected):
    """The store has reached its limit of keys, bytes, leases or lock waiters."""


class ReplyTooLong(Rejected):
    """The result does not fit in one reply."""


class LeaseNotFound(Rejected):
    """The lease has expired, was revoked, or never existed."""


class Truncated(StoreError):
    """A `GetPrefix` of a transaction did not fit in the reply. `partial` is the incomplete result.

    Only in version 1 of the store can such a transaction have written. `has_written` says whether it has.
    """

    def __init__(self, partial: TxnResult, has_written: bool) -> None:
        super().__init__(partial, has_written)
        self.partial, self.has_written = partial, has_written

    def __str__(self) -> str:
        cause = "a prefix read does not fit in the reply"
        if self.has_written:
            return f"{cause}, but the writes were applied. Run `hovercraft-ctl upgrade` to make the store reject that"
        return f"{cause}. Set a limit, or use Store.get_prefix"


class LeaseLost(StoreError):
    """The lease has ended, or may end soon. Stop the work that depends on it or on its lock."""


class LockTimeout(StoreError, TimeoutError):
    """The lock was not acquired in time."""


class Compacted(StoreError):
    """The store has dropped changes that a watch or a long read needs, or a restore has discarded its revision."""


class FutureRevision(StoreError):
    """The cluster has not reached the watch's revision, so that may be from before a restore or an empty restart."""
