"""Reads one snapshot of a range, page by page."""

from collections import deque

from ._exclusive import Exclusive
from ._session import Session
from ._types import Entry, Span, to_entry
from .v1 import kv_pb2 as kv


class Scan:
    """Iterates over the entries. A read that fails or is cancelled can be repeated."""

    def __init__(
        self, session: Session, span: Span, at: int, limit: int | None, *, reverse: bool, keys_only: bool
    ) -> None:
        self._session, self._remaining = session, limit
        options = session.options(at)
        self._request = kv.ScanRequest(range=span.encode(), reverse=reverse, keys_only=keys_only, options=options)
        self._rows: deque[kv.KeyValue] = deque()
        self._reading = Exclusive("scan")

    def __aiter__(self) -> "Scan":
        return self

    async def __anext__(self) -> Entry:
        while not self._rows:
            if self._remaining == 0:
                raise StopAsyncIteration
            with self._reading:
                await self._fetch()
        row = self._rows.popleft()
        return to_entry(row.key, row.version)

    async def _fetch(self) -> None:
        self._request.limit_rows = self._remaining or 0
        page = await self._session.call("Kv/Scan", self._request, kv.ScanResponse)
        self._rows.extend(page.entries)
        self._request.cursor = page.cursor
        if not page.cursor:
            self._remaining = 0
        elif self._remaining is not None:
            self._remaining -= page.count


async def count(session: Session, span: Span, at: int) -> int:
    request, total = kv.ScanRequest(range=span.encode(), count_only=True, options=session.options(at)), 0
    while True:
        page = await session.call("Kv/Scan", request, kv.ScanResponse)
        total += page.count
        if not page.cursor:
            return total
        request.cursor = page.cursor
