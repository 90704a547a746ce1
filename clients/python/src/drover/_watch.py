"""A watch that resumes on any node.

Events are held back until the resolved timestamp reaches them. A new stream starts after that timestamp and sends the
held events again, so they are discarded with the old stream.
"""

import logging
import math
import random
import time
from collections import deque
from dataclasses import dataclass

from ._errors import DefiniteError, definite
from ._exclusive import Exclusive
from ._node import Node
from ._retry import Failure, Retry
from ._session import Session
from ._stream import Stream
from ._types import Duration, Entry, to_entry, to_seconds
from .v1.watch_pb2 import WatchCreate, WatchEvent, WatchResponse

_log = logging.getLogger("drover")

_PROGRESS_MS = 1000
# Seconds without progress before the next endpoint is tried. It doubles, so that a long catch-up can finish.
_STALL_TIMEOUT = 5.0


@dataclass(frozen=True, slots=True)
class Event:
    """A write. `value` is `None` for a delete. `previous` is what it replaced, if the watch requested that."""

    key: bytes
    value: bytes | None
    commit_ts: int
    expire_at: int | None = None
    previous: Entry | None = None


class Watch:
    """Iterates over events in order of commit timestamp, then key. Read it from one task; any task may close it.

    A cancelled read loses no event.
    """

    _stream: Stream[WatchResponse]

    interruption: DefiniteError | None = None
    """Why the watch is reconnecting, or `None` once it makes progress again. Only reading the watch updates it."""

    def __init__(self, session: Session, request: WatchCreate) -> None:
        request.keyspace_id, request.progress_ms = session.keyspace_id, _PROGRESS_MS
        self._pool, self._discovery = session.pool, session.discovery
        # `after_ts` follows the resolved timestamp.
        self._request = request
        self._held: deque[Event] = deque()
        self._ready: deque[Event] = deque()
        self._closed = self._pool.runtime.flag()
        self._reading = Exclusive("watch")
        self._failure: Failure | None = None
        self._reconnect_at: float | None = None
        self._reset_timers()

    @property
    def resolved_ts(self) -> int:
        """Every event up to this timestamp has been returned. Pass it as `after` to resume."""
        return self._ready[0].commit_ts - 1 if self._ready else self._request.after_ts

    async def poll(self, timeout: Duration | None = None) -> list[Event]:
        """Returns the events of one or more whole transactions, or none after the timeout. Raises once it is closed."""
        events = await self._take(math.inf if timeout is None else to_seconds("timeout", timeout))
        if self._closed.is_set():
            raise RuntimeError(f"the watch is closed; to resume, start another with after={self.resolved_ts}")
        return events

    async def close(self) -> None:
        """Cancels the watch and ends the iteration."""
        self._closed.set()
        self._stream.close()

    def __aiter__(self) -> "Watch":
        return self

    async def __anext__(self) -> Event:
        await self._fill(math.inf)
        if self._closed.is_set():
            raise StopAsyncIteration
        return self._ready.popleft()

    async def __aenter__(self) -> "Watch":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def _open_stream(self, node: Node) -> Stream[WatchResponse]:
        return Stream(self._pool, node, "Watch/WatchOne", self._request, WatchResponse, for_watch=True)

    async def _start(self, node: Node, timeout: float) -> Stream[WatchResponse] | Failure:
        stream = self._open_stream(node)
        try:
            first = await stream.receive(timeout) or Failure(
                "TIMEOUT", f"{node.address} did not accept the watch in time"
            )
        except BaseException:
            stream.close()
            raise
        if isinstance(first, Failure):
            stream.abandon(first)
            return first
        self._accept(first)
        return stream

    async def _take(self, timeout: float) -> list[Event]:
        await self._fill(time.monotonic() + timeout)
        if self._closed.is_set():
            return []
        events, self._ready = list(self._ready), deque()
        return events

    async def _fill(self, deadline: float) -> None:
        with self._reading:
            while not self._ready and not self._closed.is_set():
                if self._discovery:
                    self._discovery.refresh_if_due()
                if self._failure:
                    await self._reconnect(self._failure, deadline)
                else:
                    await self._receive(deadline)
                if time.monotonic() >= deadline:
                    return

    async def _receive(self, deadline: float) -> None:
        result = await self._stream.receive(min(deadline, self._stalled_at) - time.monotonic())
        if isinstance(result, Failure):
            self._failure = result
        elif result:
            self._accept(result)
        elif time.monotonic() >= self._stalled_at:
            self._stall_timeout *= 2
            self._failure = Failure("TIMEOUT", "the watch makes no progress")

    def _accept(self, response: WatchResponse) -> None:
        if response.events or response.resolved_ts > self._request.after_ts:
            self._reset_timers()
            if self.interruption:
                self.interruption = None
                _log.info("the watch of %s has resumed", _describe(self._request))
        self._held.extend(map(_decode, response.events))
        while self._held and self._held[0].commit_ts <= response.resolved_ts:
            self._ready.append(self._held.popleft())
        self._request.after_ts = response.resolved_ts

    def _reset_timers(self) -> None:
        self._retry = Retry(is_write=False, endpoints=len(self._pool.usable()))
        self._stall_timeout = _STALL_TIMEOUT
        self._stalled_at = time.monotonic() + _STALL_TIMEOUT

    def _interrupt(self, failure: Failure) -> float:
        """Returns the pause before the next stream. Raises if the failure is final, and then does so on every call."""
        self._stream.abandon(failure)
        _log.debug("the watch on %s failed: %s", self._stream.node.address, failure)
        pause = self._retry.backoff(failure, math.inf, random.random())
        if not self._pool.closed:
            error = definite(failure.reason, failure.message)
            if not self.interruption:
                _log.warning("the watch of %s is interrupted; reconnecting: %s", _describe(self._request), error)
            self.interruption = error
        return pause

    async def _reconnect(self, failure: Failure, deadline: float) -> None:
        # The pause outlasts a cancellation. Otherwise reads that are cancelled sooner would never reconnect.
        if self._reconnect_at is None:
            self._reconnect_at = time.monotonic() + self._interrupt(failure)
        if (pause := min(self._reconnect_at, deadline) - time.monotonic()) > 0:
            await self._closed.wait(pause)
        self._reconnect_at = None
        self._held.clear()
        self._stream = self._open_stream(self._pool.leave(self._stream.node))
        self._failure, self._stalled_at = None, time.monotonic() + self._stall_timeout
        # A concurrent `close` may have seen only the old stream.
        if self._closed.is_set():
            self._stream.close()


async def open_watch(session: Session, request: WatchCreate) -> Watch:
    """Returns once a node has accepted the watch."""
    session.pool.check_snapshot(request.after_ts)
    watch = Watch(session, request)
    watch._stream = await session.pool.run(watch._start, session.timeout)
    return watch


def _describe(request: WatchCreate) -> str:
    return repr(request.key) if request.key else f"the range from {request.range.start!r}"


def _decode(event: WatchEvent) -> Event:
    value = event.version.value if event.HasField("version") else None
    previous = to_entry(event.key, event.previous) if event.HasField("previous") else None
    return Event(event.key, value, event.commit_ts, event.version.expire_at or None, previous)
