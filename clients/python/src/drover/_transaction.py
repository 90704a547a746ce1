"""Optimistic transactions: read one snapshot, buffer the writes, and send both sets in the commit."""

import random
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager, nullcontext
from itertools import takewhile
from typing import TypeVar

from ._buffer import Buffer, increment, is_increment, overlay
from ._errors import ConflictError, DefiniteError, SnapshotTooOldError
from ._reservation import Reservation
from ._scan import Scan
from ._session import Session
from ._types import (
    Data,
    Duration,
    Entry,
    Span,
    awaited,
    check_increment,
    check_limit,
    to_bytes,
    to_keys,
    to_timestamp,
    to_ttl_ms,
)
from .v1 import kv_pb2 as kv

T = TypeVar("T")

_RESERVE_AFTER_CONFLICTS = 3


class Transaction:
    """Reads one snapshot plus its own writes. Reads may run concurrently, and writes are only buffered.

    A read with `snapshot=True` sees the same, but causes no conflict if its keys change before the commit.
    """

    commit_ts: int | None = None
    """Set once the transaction has committed a write or an acknowledgement."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._id = session.pool.new_id()
        self._start_ts = 0
        self._buffer = Buffer()
        # Tokens by the name of their feed.
        self._feed_acks: dict[str, bytes] = {}
        # Set once its block has raised, or its commit has returned or raised.
        self._is_finished = False
        self._read_keys: set[bytes] = set()
        self._read_spans: list[Span] = []
        # For a scan's range and direction, what is left after the leading rows that this transaction has deleted.
        self._undeleted: dict[tuple[Span, bool], Span] = {}
        self._ended = False
        self._unfinished_checks = 0
        # Set if a newer snapshot may help. The same errors from the caller's other requests cause no rerun.
        self._conflict: DefiniteError | None = None

    @property
    def start_ts(self) -> int | None:
        """The timestamp of the snapshot, which the first read or the commit takes."""
        return self._start_ts or None

    async def get(self, key: Data, *, snapshot: bool = False) -> bytes | None:
        """Returns the value, or `None` if the key is absent."""
        return (await self.get_many([key], snapshot=snapshot))[0]

    async def get_entry(self, key: Data, *, snapshot: bool = False) -> Entry | None:
        """Like `get`, with the timestamps."""
        return (await self._entries([to_bytes(key)], snapshot))[0]

    async def get_many(self, keys: Iterable[Data], *, snapshot: bool = False) -> list[bytes | None]:
        """Returns the values in the order of `keys`."""
        return [entry.value if entry else None for entry in await self._entries(to_keys(keys), snapshot)]

    async def scan(
        self,
        prefix: Data | None = None,
        *,
        start: Data | None = None,
        end: Data | None = None,
        reverse: bool = False,
        limit: int | None = None,
        snapshot: bool = False,
    ) -> list[Entry]:
        """Like `Client.scan`. With a limit, only the range up to the last row counts as read."""
        span = Span.of(prefix, start, end)
        check_limit(limit)
        if limit == 0:
            return []
        stored = await self._stored(span, limit, reverse=reverse, keys_only=False)
        written = self._buffer.written(span, limit, reverse=reverse)
        keys = sorted(stored | written, reverse=reverse)[:limit]
        if not snapshot:
            self._read_spans.append(span.up_to(keys[-1], reverse=reverse) if len(keys) == limit else span)
        rows = (overlay(written[key], stored.get(key)) if key in written else stored[key] for key in keys)
        return list(filter(None, rows))

    def put(self, key: Data, value: Data, *, ttl: Duration | None = None, expire_at: int | None = None) -> None:
        """Buffers a write, which expires `ttl` after the commit or at the cluster timestamp `expire_at`."""
        key, value = to_bytes(key), to_bytes(value)
        if expire_at is None:
            self._write(kv.Mutation(key=key, put=kv.PutUpdate(value=value, ttl_ms=to_ttl_ms(ttl))))
        elif ttl is None:
            self._put_until(key, value, to_timestamp("expire_at", expire_at))
        else:
            raise ValueError("pass either ttl or expire_at")

    def delete(self, key: Data) -> None:
        """Buffers a delete."""
        self._write(kv.Mutation(key=to_bytes(key), delete=kv.DeleteUpdate()))

    def increment(self, key: Data, by: int = 1, *, ttl: Duration | None = None) -> None:
        """Buffers an addition to a counter, as in `Client.increment`. It reads nothing, so it causes no conflict.

        `ttl` applies only if this call creates the key, and counts from the commit.
        """
        check_increment(by)
        self._write(increment(to_bytes(key), by, to_ttl_ms(ttl)))

    async def delete_range(
        self, prefix: Data | None = None, *, start: Data | None = None, end: Data | None = None
    ) -> int:
        """Reads the keys of a range, buffers a delete of each, and returns their number."""
        span = Span.explicit(prefix, start, end)
        stored = await self._stored(span, None, reverse=False, keys_only=True)
        keys = stored | self._buffer.written(span, None, reverse=False)
        self._read_spans.append(span)
        delete = kv.DeleteUpdate()
        for key in keys:
            self._buffer.add(kv.Mutation(key=key, delete=delete))
        return len(keys)

    def _put_until(self, key: bytes, value: bytes, expire_at: int) -> None:
        self._write(kv.Mutation(key=key, put_until=kv.PutUntilUpdate(value=value, expire_at=expire_at)))

    def _check_open(self) -> None:
        if self._ended:
            raise RuntimeError("the transaction has ended; use it only inside its function or with block")

    @contextmanager
    def _request(self) -> Iterator[None]:
        self._check_open()
        try:
            yield
        except (ConflictError, SnapshotTooOldError) as error:
            if self._conflict:
                raise self._conflict from None
            self._conflict = error
            raise
        # A read that outlasts its transaction was not validated.
        self._check_open()

    async def _snapshot(self) -> int:
        if not self._start_ts:
            now = await self._session.timestamp()
            self._start_ts = self._start_ts or now
        return self._start_ts

    async def _stored(self, span: Span, limit: int | None, *, reverse: bool, keys_only: bool) -> dict[bytes, Entry]:
        """The snapshot's rows that this transaction has not deleted: all, or those among a scan's first `limit` rows.

        It omits some that were deleted and then written again. The buffer has their values.
        """
        rest = self._undeleted.get((span, reverse), span)
        # A repeated scan begins with a deleted row, and the caller has probably deleted the last scan's rows too.
        wanted = limit if limit is None or rest == span else 2 * limit + 1
        rows: dict[bytes, Entry] = {}
        while True:
            with self._request():
                scan = Scan(self._session, rest, await self._snapshot(), wanted, reverse=reverse, keys_only=keys_only)
                page = {entry.key: entry async for entry in scan}
            rows |= page
            kept = {key: entry for key, entry in rows.items() if not self._buffer.is_deleted(key)}
            if limit is None or wanted is None or len(page) < wanted:
                break
            last = next(reversed(page))
            if len(kept | self._buffer.written(span.up_to(last, reverse=reverse), limit, reverse=reverse)) >= limit:
                break
            # Buffered deletes have hidden some rows, and may hide many more. The next page begins with `last` again.
            rest = span.up_to(last, reverse=not reverse)
            wanted *= 2
        # Otherwise a loop that deletes the first page would read all earlier pages again each time.
        if leading := list(takewhile(self._buffer.is_deleted, rows)):
            self._undeleted[span, reverse] = span.up_to(leading[-1], reverse=not reverse)
        return kept

    async def _entries(self, keys: list[bytes], snapshot: bool) -> list[Entry | None]:
        own = {key: mutation for key in keys if (mutation := self._buffer.mutations.get(key))}
        stored: dict[bytes, Entry | None] = {}
        with self._request():
            if missing := [key for key in keys if key not in own or is_increment(own[key])]:
                entries, read_ts = await self._session.get_many(missing, self._start_ts)
                self._start_ts = self._start_ts or read_ts
                if read_ts != self._start_ts:
                    # A concurrent read has chosen the snapshot meanwhile.
                    entries, _ = await self._session.get_many(missing, self._start_ts)
                stored.update(zip(missing, entries, strict=True))
                if not snapshot:
                    self._read_keys.update(missing)
        return [overlay(own[key], stored.get(key)) if key in own else stored[key] for key in keys]

    def _write(self, mutation: kv.Mutation) -> None:
        self._check_open()
        self._buffer.add(mutation)

    async def _commit(self) -> None:
        if self._conflict:
            raise self._conflict
        if self._unfinished_checks:
            raise RuntimeError("a lock's check has not finished; nothing was written; use `await lock.check(txn)`")
        if self._buffer.mutations or self._feed_acks:
            request = kv.TxnCommitRequest(
                txn_id=self._id,
                start_ts=await self._snapshot(),
                mutations=self._buffer.mutations.values(),
                read_keys=sorted(self._read_keys),
                read_ranges=[span.encode() for span in self._read_spans],
                feed_acks=self._feed_acks.values(),
            )
            try:
                self.commit_ts = await self._session.commit(request)
            except (ConflictError, SnapshotTooOldError) as error:
                self._conflict = error
                raise

    def _footprint(self) -> list[Span]:
        """Spans that cover the reads and writes."""
        return [Span(key, key + b"\0") for key in self._read_keys | self._buffer.mutations.keys()] + self._read_spans


class Committing:
    """Ends a transaction with its block, and commits it unless the block raised."""

    def __init__(self, txn: Transaction) -> None:
        self._txn = txn

    async def __aenter__(self) -> Transaction:
        self._txn._check_open()
        return self._txn

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._txn._ended = True
        try:
            if kind is None:
                await self._txn._commit()
        finally:
            self._txn._is_finished = True


async def run(session: Session, work: Callable[[Transaction], Awaitable[T]]) -> T:
    """Reruns `work` after each conflict. The timeout never cuts a run short, which would leave its outcome unknown."""
    deadline = time.monotonic() + session.timeout
    conflicts, lease = 0, 0.0
    spans: list[Span] = []
    while True:
        txn, began = Transaction(session), time.monotonic()
        reservation = Reservation(session, txn._id, spans, lease) if spans else None
        try:
            async with reservation or nullcontext(), Committing(txn):
                result: T = await awaited(work(txn))
                # A holder must not wait for another reservation, and only its keys' groups know that it is one.
                if reservation and not reservation.overlaps(txn._footprint()):
                    await reservation.release()
                return result
        except Exception as error:
            if not (txn._conflict and _is_only(txn._conflict, error)):
                raise
            conflicts += 1
            if time.monotonic() >= deadline:
                txn._conflict.message += f" (after {conflicts} run(s))"
                raise txn._conflict from None
        took = time.monotonic() - began
        lease = lease + 0.1 if spans else max(lease, 2 * took + 0.1)
        # A slow transaction reserves earlier, while there is time for another run.
        if conflicts >= _RESERVE_AFTER_CONFLICTS or (conflicts > 1 and deadline - time.monotonic() < 4 * took):
            spans = txn._footprint()
        await session.pool.runtime.sleep(random.uniform(0, min(0.001 * 2 ** min(conflicts, 8), 0.2)))


def _is_only(conflict: DefiniteError, error: BaseException) -> bool:
    """Whether `error` is the conflict, or a task group's exception that holds nothing else."""
    grouped = getattr(error, "exceptions", None)
    if isinstance(grouped, tuple) and grouped:
        return all(_is_only(conflict, one) for one in grouped)
    return error is conflict
