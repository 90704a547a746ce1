"""A waiter's place in the queue of a lock: an empty key that sorts by arrival, directly after the lock's key.

Tickets only decide who tries next. Exclusion rests on the lock's key alone, so a failed write here costs at most a turn
or a short delay, and is logged instead of raised.
"""

import logging
import os
from dataclasses import replace
from typing import NamedTuple

from ._errors import AccessDeniedError, DefiniteError, DroverError
from ._session import Session
from ._types import TICKS_PER_SECOND, Span
from .v1 import kv_pb2 as kv

_log = logging.getLogger("drover")

_SEPARATOR = b"\0drover-waiter/"
_TTL_MS = 60_000
# The age in seconds at which a ticket is written again, and the longest time between two checks of it.
REFRESH = 20
# Seconds for which a vacant lock is left to earlier waiters before they count as dead.
GRACE = 1


class Position(NamedTuple):
    is_first: bool
    needs_write: bool
    """Whether the ticket is missing or old."""


class Ticket:
    def __init__(self, session: Session, name: bytes, arrival: int) -> None:
        """Chooses a place without writing anything."""
        self._session, self._prefix = session, name + _SEPARATOR
        self._key = self._prefix + f"{arrival:016x}{os.urandom(4).hex()}".encode()
        self._may_exist = False

    def position(self, now: int) -> Position:
        span = Span(self._prefix, self._key + b"\0")
        try:
            tickets = {row.key: row for row in self._session.scan(span, 0, 2, reverse=True, keys_only=False)}
        except DefiniteError as error:
            if error.reason != "KEY_TOO_LARGE":
                raise
            # No client can write a ticket for such a long name.
            tickets = {}
        own = tickets.pop(self._key, None)
        return Position(not tickets, own is None or now - own.commit_ts >= REFRESH * TICKS_PER_SECOND)

    def write(self) -> None:
        self._may_exist = True
        try:
            self._session.write("Kv/Put", kv.PutRequest(key=self._key, ttl_ms=_TTL_MS), kv.PutResponse)
        except AccessDeniedError:
            # The lock itself would be denied too, but only after the wait.
            raise
        except DroverError as error:
            _log.warning("cannot queue for a lock as %r, so other waiters may go first: %s", self._key, error)

    def evict_earlier(self) -> None:
        """Deletes all earlier tickets. A waiter that was only slow writes its own again, and so keeps its place."""
        request = kv.DeleteRangeRequest(range=Span(self._prefix, self._key).encode())
        try:
            while cursor := self._session.write("Kv/DeleteRange", request, kv.DeleteRangeResponse).cursor:
                request.cursor = cursor
        except DroverError as error:
            _log.debug("the tickets before %r were not deleted, and will expire: %s", self._key, error)

    def leave(self) -> None:
        if not self._may_exist:
            return
        try:
            replace(self._session, timeout=GRACE).write("Kv/Delete", kv.DeleteRequest(key=self._key), kv.DeleteResponse)
        except DroverError as error:
            _log.debug("the ticket %r was not deleted; the next waiter will evict it: %s", self._key, error)
