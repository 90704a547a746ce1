"""Follows the holder of a lock. Expiry writes nothing, so it is derived from the watch's timestamps."""

import logging
from collections import deque

from . import _holder
from ._errors import DroverError, SnapshotTooOldError
from ._exclusive import Exclusive
from ._holder import Holder
from ._retry import is_temporary
from ._session import Session
from ._types import Entry
from ._watch import Watch, open_watch
from .v1.watch_pb2 import WatchCreate

_log = logging.getLogger("drover")

# Seconds between two checks for expiry.
_POLL = 0.25


class Observer:
    """Iterates over the current holder, then each new one. `None` is a vacancy. A cancelled read loses nothing."""

    def __init__(self, session: Session, name: bytes) -> None:
        self._session, self._name = session, name
        self._watch: Watch | None = None
        self._latest: Entry | None = None
        self._unread: deque[Entry | None] = deque()
        # Empty before the first result.
        self._reported: tuple[Holder | None, ...] = ()
        self._closed = False
        self._reading = Exclusive("observer")

    async def close(self) -> None:
        """Cancels the watch and ends the iteration."""
        self._closed = True
        if self._watch:
            await self._watch.close()

    def __aiter__(self) -> "Observer":
        return self

    async def __anext__(self) -> Holder | None:
        with self._reading:
            while not self._closed:
                if not self._unread:
                    await self._receive()
                elif (holder := _holder.decode(self._unread.popleft())) not in self._reported:
                    self._reported = (holder,)
                    return holder
        # The watch may have started after `close`.
        await self.close()
        raise StopAsyncIteration

    async def __aenter__(self) -> "Observer":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _receive(self) -> None:
        """After an outage that outlasts the history, starts again with the current holder."""
        try:
            await (self._follow(self._watch) if self._watch else self._start())
        except DroverError as error:
            if not (is_temporary(error) or isinstance(error, SnapshotTooOldError)):
                raise
            _log.warning("the observer of %r starts again: %s", self._name, error)
            watch, self._watch = self._watch, None
            if watch:
                await watch.close()
            await self._session.pool.runtime.sleep(_POLL)

    async def _start(self) -> None:
        (entry,), read_ts = await self._session.get_many([self._name])
        self._watch = await open_watch(self._session, WatchCreate(key=self._name, after_ts=read_ts))
        self._record(entry)

    async def _follow(self, watch: Watch) -> None:
        for event in await watch._take(_POLL):
            self._expire(event.commit_ts)
            self._record(
                None if event.value is None else Entry(event.key, event.value, event.commit_ts, event.expire_at)
            )
        self._expire(watch.resolved_ts)

    def _expire(self, now: int) -> None:
        if self._latest and self._latest.expire_at is not None and self._latest.expire_at <= now:
            self._record(None)

    def _record(self, entry: Entry | None) -> None:
        self._latest = entry
        self._unread.append(entry)
