"""An asyncio client for the bundled key-value store. docs/guide/kv.md describes the store.

    async with kv.Store("cluster.ron") as store:
        await store.put("config/color", "blue")
        async with store.lock("jobs") as lock:
            await store.txn(when=[kv.Compare.holds(lock)], then=[kv.Put("jobs/next", "42")])

Keys, values and lock names are bytes-like objects, or strings that are sent as UTF-8. Results are bytes. Times are in
seconds. Besides a `StoreError`, a call can raise `NotExecuted`, `Unknown` or `OtherCluster` from `hovercraft`.
"""

from ._errors import (
    Compacted,
    FutureRevision,
    LeaseLost,
    LeaseNotFound,
    LockTimeout,
    NeedsUpgrade,
    Rejected,
    ReplyTooLong,
    StoreError,
    StoreFull,
    Truncated,
)
from ._lease import Lease
from ._lock import Lock
from ._results import Change, KeyValue, Range, TxnResult
from ._store import Store
from ._txn import Compare, Delete, DeletePrefix, Get, GetPrefix, Put
from ._watch import Watch

__all__ = ["Store", "Lease", "Lock", "Watch", "Change", "KeyValue", "Range", "TxnResult"]
__all__ += ["Compare", "Delete", "DeletePrefix", "Get", "GetPrefix", "Put"]
__all__ += ["StoreError", "Rejected", "LeaseNotFound", "NeedsUpgrade", "ReplyTooLong", "StoreFull"]
__all__ += ["Compacted", "FutureRevision", "LeaseLost", "LockTimeout", "Truncated"]
