"""A client for Drover, a strictly serializable key-value service. Start with `connect`, or `aio.connect` for asyncio.

Keys and values are bytes; a `str` argument is encoded as UTF-8. Durations are seconds or `timedelta`s. Timestamps are
integers that the cluster issues.

The modules in this directory are the core of both clients, which reaches the network only through `_runtime`. `aio`
runs it on an event loop, and `_blocking` in the caller's thread. `_client` is the interface. `_transaction`, `_watch`,
`_feed` and `_lock` build on `_session`, which sends each request through `_pool` until `_retry` ends it. `_discovery`
tells the pool of nodes and leaders. `drover.v1` holds the generated messages and stubs.
"""

from . import aio as aio
from ._blocking.client import Client, connect
from ._blocking.handles import Feed, Lock, Transaction, Watch
from ._errors import (
    AccessDeniedError,
    ConflictError,
    DefiniteError,
    DroverError,
    FeedAcknowledgedError,
    FeedBrokenError,
    FeedError,
    FeedNotFoundError,
    FeedOtherOwnerError,
    FeedTakenOverError,
    LockBusyError,
    LockLostError,
    SnapshotTooOldError,
    UnknownOutcomeError,
)
from ._feed import FeedInfo
from ._holder import Holder
from ._subscription import Event
from ._types import Edit, Entry, Put

__all__ = [
    "AccessDeniedError",
    "Client",
    "ConflictError",
    "DefiniteError",
    "DroverError",
    "Edit",
    "Entry",
    "Event",
    "Feed",
    "FeedAcknowledgedError",
    "FeedBrokenError",
    "FeedError",
    "FeedInfo",
    "FeedNotFoundError",
    "FeedOtherOwnerError",
    "FeedTakenOverError",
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
