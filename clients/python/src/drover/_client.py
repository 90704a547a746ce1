"""The API as coroutines, which `drover.aio` exports and `_blocking` wraps. It checks the arguments and delegates."""

import math
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from typing import TypeVar

from . import _atomic, _feed, _history, _holder, _lock, _scan, _transaction, _update
from ._errors import DefiniteError, DroverError, UnknownOutcomeError
from ._feed import Feed, FeedInfo
from ._holder import Holder
from ._lock import Lock
from ._observer import Observer
from ._opening import Opening
from ._pool import REPLACED
from ._position import Position
from ._session import Session
from ._subscription import Event
from ._transaction import Transaction
from ._types import (
    DAY,
    Data,
    Duration,
    Edit,
    Entry,
    Put,
    Span,
    check_limit,
    to_bytes,
    to_keys,
    to_seconds,
    to_timestamp,
    to_ttl_ms,
)
from ._watch import Watch, open_watch
from .v1 import kv_pb2 as kv
from .v1.feed_pb2 import ReadFeedRequest
from .v1.keyspaces_pb2 import GetKeyspaceRequest, Keyspace
from .v1.watch_pb2 import WatchCreate

T = TypeVar("T")


class Client:
    """A connection to a cluster, from `connect`. The tasks of one event loop may share it.

    A failed request raises `DefiniteError` or, if it is a write that may have applied, `UnknownOutcomeError`. A range
    is a `prefix`, or the keys from `start` up to but excluding `end`. `at` reads the snapshot at that timestamp.
    """

    def __init__(self, session: Session) -> None:
        if not isinstance(session, Session):
            raise TypeError("create a client with drover.aio.connect")
        self._latest = session

    @property
    def _session(self) -> Session:
        self._latest = self._latest.current()
        return self._latest

    async def _single(self, request: Callable[[Session], Awaitable[T]]) -> T:
        """Sends a request that a failover has certainly kept from applying to the new cluster."""
        while True:
            session = self._session
            try:
                return await request(session)
            except DefiniteError as error:
                if error.reason != "WRONG_CLUSTER" or not session.pool.successor:
                    raise

    async def keyspace(self, name: str) -> "Client":
        """Returns a client for an existing keyspace, with the same connections."""
        if name == "default":
            return Client(replace(self._session, keyspace_id=0))

        async def resolve(session: Session) -> Client:
            found = await session.call("Keyspaces/Get", GetKeyspaceRequest(name=name), Keyspace)
            if not session.pool.register(name, found.id):
                raise DefiniteError(REPLACED.reason, REPLACED.message)
            return Client(replace(session, keyspace_id=found.id))

        return await self._single(resolve)

    def with_timeout(self, timeout: Duration) -> "Client":
        """Returns a client with another timeout and the same connections."""
        return Client(replace(self._session, timeout=to_seconds("timeout", timeout, 0.001, DAY)))

    async def close(self) -> None:
        """Releases the locks and closes the connections, for all clients that share them. Watches and feeds fail."""
        pool, deadline = self._session.pool, time.monotonic() + self._session.timeout
        try:
            # Acquisitions in flight may add locks, and those that were cancelled then start their own release.
            await pool.runtime.join_shielded(deadline - time.monotonic())
            for release in pool.on_close.copy():
                await release(deadline - time.monotonic())
            await pool.runtime.join_shielded(deadline - time.monotonic())
        finally:
            await pool.close()

    async def __aenter__(self) -> "Client":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def timestamp(self) -> int:
        """Returns a new timestamp, whose snapshot includes every acknowledged write."""
        return await self._session.timestamp()

    async def get(self, key: Data, *, at: int | None = None) -> bytes | None:
        """Returns the value, or `None` if the key is absent."""
        entry = await self.get_entry(key, at=at)
        return entry.value if entry else None

    async def get_entry(self, key: Data, *, at: int | None = None) -> Entry | None:
        """Like `get`, with the timestamps."""
        return await self._single(lambda session: session.get(to_bytes(key), to_timestamp("at", at)))

    async def get_many(self, keys: Iterable[Data], *, at: int | None = None) -> list[bytes | None]:
        """Returns the values from one snapshot, in the order of `keys`."""
        wanted = to_keys(keys)
        entries, _ = await self._single(lambda session: session.get_many(wanted, to_timestamp("at", at)))
        return [entry.value if entry else None for entry in entries]

    def scan(
        self,
        prefix: Data | None = None,
        *,
        start: Data | None = None,
        end: Data | None = None,
        reverse: bool = False,
        limit: int | None = None,
        keys_only: bool = False,
        at: int | None = None,
    ) -> AsyncIterator[Entry]:
        """Iterates over one snapshot of a range in key order, and fetches each page when it is needed."""
        check_limit(limit)
        span = Span.of(prefix, start, end)
        return _scan.Scan(self._session, span, to_timestamp("at", at), limit, reverse=reverse, keys_only=keys_only)

    async def count(
        self, prefix: Data | None = None, *, start: Data | None = None, end: Data | None = None, at: int | None = None
    ) -> int:
        """Counts the keys in one snapshot of a range."""
        return await _scan.count(self._session, Span.of(prefix, start, end), to_timestamp("at", at))

    async def history(self, key: Data, *, limit: int | None = None) -> list[Event]:
        """Returns the key's retained versions, newest first, including deletes and expired values."""
        check_limit(limit)
        return await _history.history(self._session, to_bytes(key), limit)

    async def put(self, key: Data, value: Data, *, ttl: Duration | None = None) -> int:
        """Writes a key, and returns the commit timestamp."""
        request = kv.PutRequest(key=to_bytes(key), value=to_bytes(value), ttl_ms=to_ttl_ms(ttl))
        return (await self._single(lambda session: session.write("Kv/Put", request, kv.PutResponse))).commit_ts

    async def delete(self, key: Data) -> int:
        """Deletes a key, which may be absent, and returns the commit timestamp."""
        request = kv.DeleteRequest(key=to_bytes(key))
        return (await self._single(lambda session: session.write("Kv/Delete", request, kv.DeleteResponse))).commit_ts

    async def delete_range(
        self, prefix: Data | None = None, *, start: Data | None = None, end: Data | None = None
    ) -> int:
        """Deletes a range, and returns the number of keys. Each batch is atomic, and an error concerns the last."""
        request, deleted = kv.DeleteRangeRequest(range=Span.explicit(prefix, start, end).encode()), 0
        session = self._session
        while True:
            try:
                batch = await session.write("Kv/DeleteRange", request, kv.DeleteRangeResponse)
            except DroverError as error:
                if deleted:
                    error.message += f"; earlier batches deleted {deleted} key(s)"
                raise
            deleted += batch.deleted
            if not batch.cursor:
                return deleted
            request.cursor = batch.cursor

    async def compare_and_set(
        self, key: Data, value: Data | None, *, expect: Data | Entry | None, ttl: Duration | None = None
    ) -> int | None:
        """Writes `value` if the key has the value or the version `expect`. For both, `None` means absent.

        Returns the commit timestamp, or `None` if the comparison failed.
        """
        if expect is None:
            expectation = kv.Expectation(absent=kv.Unit())
        elif isinstance(expect, Entry):
            expectation = kv.Expectation(commit_ts=expect.commit_ts)
        else:
            expectation = kv.Expectation(value=to_bytes(expect))
        put = None if value is None else kv.PutUpdate(value=to_bytes(value), ttl_ms=to_ttl_ms(ttl))
        return await self._single(lambda session: session.compare_and_set(to_bytes(key), expectation, put))

    async def settle(self, error: UnknownOutcomeError) -> int | None:
        """Returns the write's commit timestamp, or `None` if it wrote nothing and never will.

        Call it within two minutes, as the user that sent the write. If it fails, it raises `UnknownOutcomeError`.
        """
        return await self._session.settle(error.request)

    async def transaction(self, work: Callable[[Transaction], Awaitable[T]]) -> T:
        """Calls `work`, commits, and returns its result. If `work` raises, nothing is written.

        After a conflict `work` runs again, so it must have no other effects. Once the timeout has passed, a conflict
        raises `ConflictError`.
        """
        return await _transaction.run(self._session, work)

    def begin(self) -> AbstractAsyncContextManager[Transaction]:
        """A transaction for an `async with` block, which commits at its end. A conflict raises `ConflictError`."""
        return _transaction.Committing(Transaction(self._session))

    async def update(self, key: Data, edit: _update.Editor) -> bytes | None:
        """Atomically replaces a key with `edit(entry)`, and returns the new value. `edit` may run several times.

        It returns a value, which keeps the key's expiry, or `Put(value, ttl)`, `Edit.DELETE` or `Edit.KEEP`.
        """
        return await self.transaction(lambda txn: _update.update(txn, key, edit))

    async def increment(self, key: Data, by: int = 1, *, ttl: Duration | None = None) -> int:
        """Adds to a decimal 64-bit counter, and returns the sum. `ttl` applies only if this call creates the key."""
        return await _atomic.increment(self._session, to_bytes(key), by, ttl)

    async def append(self, key: Data, value: Data, *, ttl: Duration | None = None) -> int:
        """Adds to the end of a value, and returns its new size. `ttl` applies only if this call creates the key."""
        return await _atomic.append(self._session, to_bytes(key), to_bytes(value), ttl)

    async def swap(self, key: Data, value: Data, *, ttl: Duration | None = None) -> bytes | None:
        """Like `put`, but returns the value that it replaced, or `None` if the key was absent."""
        return await _atomic.swap(self._session, to_bytes(key), to_bytes(value), ttl)

    async def touch(self, key: Data, ttl: Duration | None) -> bool:
        """Replaces a key's TTL, or with `None` removes it. Returns false if the key is absent."""
        return await self.update(key, lambda entry: Put(entry.value, ttl) if entry else Edit.KEEP) is not None

    def watch(
        self,
        key: Data | None = None,
        *,
        prefix: Data | None = None,
        start: Data | None = None,
        end: Data | None = None,
        after: int | str | None = None,
        previous: bool = False,
    ) -> Opening[Watch]:
        """Watches a key or a range for all writes after this call returns, or after a timestamp or a `position`."""
        request = WatchCreate(previous=previous)
        position = None
        if isinstance(after, str):
            position = Position.parse(after)
        else:
            request.after_ts = to_timestamp("after", after)
        if key is None:
            request.range.CopyFrom(Span.explicit(prefix, start, end).encode())
        elif prefix is None and start is None and end is None:
            request.key = to_bytes(key)
        else:
            raise ValueError("pass either a key or a range")
        return Opening(open_watch(self._session, request, position))

    def feed(
        self,
        name: str,
        *,
        prefix: Data | None = None,
        start: Data | None = None,
        end: Data | None = None,
        initial: bool = False,
        previous: bool = False,
        separate: bool = False,
    ) -> Opening[Feed]:
        """Becomes the only consumer of a feed, a watch whose position the cluster keeps.

        Given a range, it creates a missing feed at the present. With `initial`, that begins with the current rows.
        If another user has a feed with this name and range, it does so only with `separate`.
        """
        request = ReadFeedRequest(name=name, initial=initial, previous=previous, separate=separate)
        if (prefix, start, end) != (None, None, None):
            request.range.CopyFrom(Span.explicit(prefix, start, end).encode())
        return Opening(_feed.open_feed(self._session, request))

    async def feeds(self) -> list[FeedInfo]:
        """Lists the user's feeds in all keyspaces. For a monitor, operator or admin, it lists those of all users."""
        return await self._single(_feed.list_feeds)

    async def drop_feed(self, name: str, *, owner: str | None = None) -> bool:
        """Deletes a feed, and returns whether it existed. Another `owner` needs the role operator or admin."""
        return await self._single(lambda session: _feed.drop_feed(session, name, owner))

    def lock(self, name: Data, *, ttl: Duration = 15, wait: Duration | None = None) -> Opening[Lock]:
        """Waits for the lock in the key `name`. Raises `LockBusyError` after `wait`. It is not reentrant."""
        return self.elect(name, b"", ttl=ttl, wait=wait)

    def elect(self, name: Data, value: Data, *, ttl: Duration = 15, wait: Duration | None = None) -> Opening[Lock]:
        """Like `lock`, and announces `value` to `holder` and `observe`."""
        wait = math.inf if wait is None else to_seconds("wait", wait)
        ttl = to_seconds("ttl", ttl, 1, DAY)
        return Opening(_lock.acquire(self._session, to_bytes(name), to_bytes(value), ttl, wait))

    async def holder(self, name: Data) -> Holder | None:
        """Returns the holder of a lock or the leader of an election."""
        return _holder.decode(await self.get_entry(name))

    def observe(self, name: Data) -> Observer:
        """Yields the current holder, then each new one. `None` is a vacancy."""
        return Observer(self._session, to_bytes(name))
