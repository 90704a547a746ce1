"""A client for Drover, a strictly serializable key-value service. Start with `connect`.

Keys and values are bytes; a `str` argument is encoded as UTF-8. Durations are seconds or `timedelta`s. Timestamps are
integers that the cluster issues.

`_client` is the interface. `_transaction`, `_watch` and `_lock` build on `_session`, which sends each request through
`_pool` until `_retry` ends it. `drover.v1` holds the generated messages and stubs.
"""

from ._client import Client, connect
from ._errors import (
    AccessDeniedError,
    ConflictError,
    DefiniteError,
    DroverError,
    LockBusyError,
    LockLostError,
    SnapshotTooOldError,
    UnknownOutcomeError,
)
from ._holder import Holder
from ._lock import Lock
from ._transaction import Transaction
from ._types import Edit, Entry, Put
from ._watch import Event, Watch

__all__ = [
    "AccessDeniedError",
    "Client",
    "ConflictError",
    "DefiniteError",
    "DroverError",
    "Edit",
    "Entry",
    "Event",
    "Holder",
    "Lock",
    "LockBusyError",
    "LockLostError",
    "Put",
    "SnapshotTooOldError",
    "Transaction",
    "UnknownOutcomeError",
    "Watch",
    "connect",
]
