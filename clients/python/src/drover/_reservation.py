"""Holds off other writers for one run of a transaction, so that a hot key cannot starve it.

A reservation is advisory, and ends with its lease. The commit is validated either way, so its errors are ignored.
"""

import time
from contextlib import suppress
from dataclasses import replace

from ._errors import DefiniteError
from ._runtime import Flag
from ._session import Session
from ._types import Span
from .v1 import txn_pb2 as txn

_MAX_SPANS = 512
# Times are in seconds. A node caps each lease, so a longer one is renewed.
_MAX_LEASE = 3.0
_RENEWAL_INTERVAL = 1.0
# For a renewal and for the release.
_TIMEOUT = 1.0


class Reservation:
    """Covers `spans` during an `async with` block, for about `lease` seconds at most."""

    def __init__(self, session: Session, txn_id: bytes, spans: list[Span], lease: float) -> None:
        self._session, self._txn_id, self._lease = session, txn_id, lease
        self._spans = _cover(spans)
        self._ranges = [span.encode() for span in self._spans]
        self._ended = session.pool.runtime.flag()
        self._renewals_ended: Flag | None = None

    async def __aenter__(self) -> None:
        try:
            await self._send(self._lease, self._session.timeout)
            if self._lease > _MAX_LEASE:
                self._renewals_ended = self._session.pool.runtime.spawn("drover-reservation", self._renew())
        except BaseException:
            await self.__aexit__()
            raise

    async def __aexit__(self, *_: object) -> None:
        await self.release()

    def overlaps(self, spans: list[Span]) -> bool:
        """Whether any key of `spans` is reserved."""
        return any(reserved.overlaps(span) for span in spans for reserved in self._spans)

    async def release(self) -> None:
        """Ends the reservation, unless that has been done."""
        if not self._ended.is_set():
            self._ended.set()
            await self._session.pool.runtime.shield(self._release())

    async def _renew(self) -> None:
        sent_at = time.monotonic()
        used_up_at = sent_at + self._lease
        while True:
            await self._ended.wait(sent_at + _RENEWAL_INTERVAL - time.monotonic())
            sent_at = time.monotonic()
            if self._ended.is_set() or self._session.pool.closed or sent_at >= used_up_at:
                return
            await self._send(self._lease, _TIMEOUT)

    async def _release(self) -> None:
        # A renewal that arrived after the release would reserve the keys again.
        if self._renewals_ended:
            await self._renewals_ended.wait(2 * _TIMEOUT)
        await self._send(0, _TIMEOUT)

    async def _send(self, lease: float, timeout: float) -> None:
        reservation = txn.Reservation(txn_id=self._txn_id, ranges=self._ranges, lease_ms=int(lease * 1000))
        request = txn.ReserveRequest(reservation=reservation, keyspace_id=self._session.keyspace_id)
        with suppress(DefiniteError):
            await replace(self._session, timeout=timeout).call("Reservations/Reserve", request, txn.ReserveResponse)


def _cover(spans: list[Span]) -> list[Span]:
    """Joins neighbours, until there are few enough spans to reserve."""
    spans = sorted(spans, key=lambda span: span.start)
    step = len(spans) // _MAX_SPANS + 1
    chunks = (spans[at : at + step] for at in range(0, len(spans), step))
    return [Span(c[0].start, max((span.end for span in c), key=lambda end: (end is None, end))) for c in chunks]
