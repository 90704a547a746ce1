"""Lists the retained versions of a key: the changes since the oldest readable snapshot, and its version there."""

import time

from ._errors import SnapshotTooOldError
from ._session import Session
from ._subscription import Event
from ._types import Span
from .v1.history_pb2 import ChangesRequest, ChangesResponse


async def history(session: Session, key: bytes, limit: int | None) -> list[Event]:
    deadline = time.monotonic() + session.timeout
    oldest, now = 1, await session.timestamp()
    while True:
        try:
            return await _versions(session, key, oldest, now, limit)
        except SnapshotTooOldError:
            if oldest == now or time.monotonic() >= deadline:
                raise
        oldest = await _oldest_snapshot(session, key, oldest, now)


async def _versions(session: Session, key: bytes, oldest: int, now: int, limit: int | None) -> list[Event]:
    first = await session.get(key, oldest)
    request = _changes(session, key, oldest, now)
    events: list[Event] = []
    while limit is None or len(events) < limit:
        request.limit_rows = 0 if limit is None else limit - len(events)
        page = await session.call("History/Changes", request, ChangesResponse)
        for one in page.changes:
            events.append(
                Event(key, one.value if one.HasField("value") else None, one.commit_ts, one.expire_at or None)
            )
        if not page.HasField("cursor"):
            break
        request.cursor.CopyFrom(page.cursor)
    if first:
        events.append(Event(key, first.value, first.commit_ts, first.expire_at))
    return events[:limit]


async def _oldest_snapshot(session: Session, key: bytes, refused: int, now: int) -> int:
    """Bisects, because reading the garbage collection floor needs a privilege, and a keyspace may have a higher one."""
    readable = now
    while readable - refused > 1:
        middle = (refused + readable) // 2
        try:
            await session.call("History/Changes", _changes(session, key, middle, now), ChangesResponse)
            readable = middle
        except SnapshotTooOldError:
            refused = middle
    return readable


def _changes(session: Session, key: bytes, after: int, until: int) -> ChangesRequest:
    keys = Span(key, key + b"\0").encode()
    return ChangesRequest(range=keys, after_ts=after, read_ts=until, limit_rows=1, keyspace_id=session.keyspace_id)
