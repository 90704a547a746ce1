"""Optimistic transactions: read one snapshot, buffer the writes, and send both sets in the commit."""

import random
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import TypeVar

from ._errors import ConflictError, DefiniteError, SnapshotTooOldError
from ._scan import Scan
from ._session import Session
from ._types import Data, Duration, Entry, Span, awaited, check_limit, to_bytes, to_keys, to_timestamp, to_ttl_ms
from .v1 import kv_pb2 as kv
from .v1.txn_pb2 import Reservation, ReserveRequest, ReserveResponse

T = TypeVar("T")

_RESERVE_AFTER_CONFLICTS = 3
_MAX_RESERVED_SPANS = 512
_RELEASE_TIMEOUT = 1.0


class Transaction:
    """Reads one snapshot plus its own writes. Reads may run concurrently, and writes are only buffered."""

    commit_ts: int | None = None
    """Set once the transaction has committed a write."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._id = session.pool.new_id()
        self._start_ts = 0
        self._writes: dict[bytes, kv.Mutation] = {}
        self._read_keys: set[bytes] = set()
        self._read_spans: list[Span] = []
        self._ended = False
        self._unfinished_checks = 0
        # Set if a newer snapshot may help. The same errors from the caller's other requests cause no rerun.
        self._conflict: DefiniteError | None = None

    async def get(self, key: Data) -> bytes | None:
        """Returns the value, or `None` if the key is absent."""
        return (await self.get_many([key]))[0]

    async def get_entry(self, key: Data) -> Entry | None:
        """Like `get`, with the timestamps."""
        return (await self._entries([to_bytes(key)]))[0]

    async def get_many(self, keys: Iterable[Data]) -> list[bytes | None]:
        """Returns the values in the order of `keys`."""
        return [entry.value if entry else None for entry in await self._entries(to_keys(keys))]

    async def scan(
        self,
        prefix: Data | None = None,
        *,
        start: Data | None = None,
        end: Data | None = None,
        reverse: bool = False,
        limit: int | None = None,
    ) -> list[Entry]:
        """Like `Client.scan`. With a limit, only the range up to the last row counts as read."""
        span = Span.of(prefix, start, end)
        check_limit(limit)
        if limit == 0:
            return []
        own = {key: _written(mutation) for key, mutation in self._writes.items() if key in span}
        with self._request():
            # Each buffered write may delete one of the stored rows.
            wanted = None if limit is None else limit + len(own)
            stored = Scan(self._session, span, await self._snapshot(), wanted, reverse=reverse, keys_only=False)
            merged = {entry.key: entry async for entry in stored} | own
        rows = sorted(filter(None, merged.values()), key=lambda entry: entry.key, reverse=reverse)[:limit]
        if len(rows) == limit:
            span = Span(rows[-1].key, span.end) if reverse else Span(span.start, rows[-1].key + b"\0")
        self._read_spans.append(span)
        return rows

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

    async def _entries(self, keys: list[bytes]) -> list[Entry | None]:
        found = {key: _written(self._writes[key]) for key in keys if key in self._writes}
        with self._request():
            if missing := [key for key in keys if key not in found]:
                entries, read_ts = await self._session.get_many(missing, self._start_ts)
                self._start_ts = self._start_ts or read_ts
                if read_ts != self._start_ts:
                    # A concurrent read has chosen the snapshot meanwhile.
                    entries, _ = await self._session.get_many(missing, self._start_ts)
                found.update(zip(missing, entries, strict=True))
                self._read_keys.update(missing)
        return [found[key] for key in keys]

    def _write(self, mutation: kv.Mutation) -> None:
        self._check_open()
        self._writes[mutation.key] = mutation

    async def _commit(self) -> None:
        if self._conflict:
            raise self._conflict
        if self._unfinished_checks:
            raise RuntimeError("a lock's check has not finished; nothing was written; use `await lock.check(txn)`")
        if self._writes:
            request = kv.TxnCommitRequest(
                txn_id=self._id,
                start_ts=await self._snapshot(),
                mutations=self._writes.values(),
                read_keys=sorted(self._read_keys),
                read_ranges=[span.encode() for span in self._read_spans],
            )
            try:
                self.commit_ts = await self._session.commit(request)
            except (ConflictError, SnapshotTooOldError) as error:
                self._conflict = error
                raise

    def _footprint(self) -> list[Span]:
        """Spans that cover the reads and writes, few enough to reserve."""
        points = [Span(key, key + b"\0") for key in self._read_keys | self._writes.keys()]
        spans = sorted(points + self._read_spans, key=lambda span: span.start)
        step = len(spans) // _MAX_RESERVED_SPANS + 1
        chunks = (spans[at : at + step] for at in range(0, len(spans), step))
        return [Span(c[0].start, max((span.end for span in c), key=lambda end: (end is None, end))) for c in chunks]


class Committing:
    """Ends a transaction with its block, and commits it unless the block raised."""

    def __init__(self, txn: Transaction) -> None:
        self._txn = txn

    async def __aenter__(self) -> Transaction:
        self._txn._check_open()
        return self._txn

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._txn._ended = True
        if kind is None:
            await self._txn._commit()


async def run(session: Session, work: Callable[[Transaction], Awaitable[T]]) -> T:
    """Reruns `work` after each conflict. The timeout never cuts a run short, which would leave its outcome unknown."""
    deadline = time.monotonic() + session.timeout
    conflicts, lease = 0, 0.0
    spans: list[Span] = []
    while True:
        txn, began = Transaction(session), time.monotonic()
        try:
            return await _run_once(txn, work, spans, lease)
        except Exception as error:
            if not (txn._conflict and _is_only(txn._conflict, error)):
                raise
            conflicts += 1
            if time.monotonic() >= deadline:
                txn._conflict.message += f" (after {conflicts} run(s))"
                raise txn._conflict from None
        took = time.monotonic() - began
        lease = lease + 0.1 if spans else max(lease, 2 * took + 0.1)
        if conflicts >= _RESERVE_AFTER_CONFLICTS:
            spans = txn._footprint()
        await session.pool.runtime.sleep(random.uniform(0, min(0.001 * 2 ** min(conflicts, 8), 0.2)))


async def _run_once(
    txn: Transaction, work: Callable[[Transaction], Awaitable[T]], spans: list[Span], lease: float
) -> T:
    """Reserves `spans` meanwhile. That holds off other writers, so that a hot key cannot starve the transaction."""

    async def reserve(session: Session, lease_ms: int) -> None:
        reservation = Reservation(txn_id=txn._id, ranges=[span.encode() for span in spans], lease_ms=lease_ms)
        request = ReserveRequest(reservation=reservation, keyspace_id=session.keyspace_id)
        # A reservation is advisory, and ends with its lease. The commit is validated either way.
        with suppress(DefiniteError):
            await session.call("Reservations/Reserve", request, ReserveResponse)

    try:
        if spans:
            await reserve(txn._session, int(lease * 1000))
        async with Committing(txn):
            return await awaited(work(txn))
    finally:
        if spans:
            await txn._session.pool.runtime.shield(reserve(replace(txn._session, timeout=_RELEASE_TIMEOUT), 0))


def _is_only(conflict: DefiniteError, error: BaseException) -> bool:
    """Whether `error` is the conflict, or a task group's exception that holds nothing else."""
    grouped = getattr(error, "exceptions", None)
    if isinstance(grouped, tuple) and grouped:
        return all(_is_only(conflict, one) for one in grouped)
    return error is conflict


def _written(mutation: kv.Mutation) -> Entry | None:
    if mutation.HasField("put_until"):
        return Entry(mutation.key, mutation.put_until.value, 0, mutation.put_until.expire_at)
    return Entry(mutation.key, mutation.put.value, 0) if mutation.HasField("put") else None
