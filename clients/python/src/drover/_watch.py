"""A watch that resumes on any node.

Events are held back until the resolved timestamp reaches them. A new stream starts after that timestamp and sends the
held events again, so they are discarded with the old stream.
"""

import logging
import math
import random
import threading
import time
from collections import deque
from dataclasses import dataclass

from ._errors import DefiniteError, definite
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
    """Iterates over events in order of commit timestamp, then key. Read it from one thread; any thread may close it."""

    interruption: DefiniteError | None = None
    """Why the watch is reconnecting, or `None` once it makes progress again. Only reading the watch updates it."""

    def __init__(self, session: Session, request: WatchCreate) -> None:
        request.keyspace_id, request.progress_ms = session.keyspace_id, _PROGRESS_MS
        self._pool = session.pool
        # `after_ts` follows the resolved timestamp.
        self._request = request
        self._held: deque[Event] = deque()
        self._ready: deque[Event] = deque()
        self._closed = threading.Event()
        self._failure: Failure | None = None
        self._reset_timers()
        self._stream = self._pool.run(self._start, session.timeout, is_write=False, slow=False)

    @property
    def resolved_ts(self) -> int:
        """Every event up to this timestamp has been returned. Pass it as `after` to resume."""
        return self._ready[0].commit_ts - 1 if self._ready else self._request.after_ts

    def poll(self, timeout: Duration | None = None) -> list[Event]:
        """Returns the events of one or more whole transactions, or none after the timeout. Raises once it is closed."""
        self._fill(math.inf if timeout is None else time.monotonic() + to_seconds("timeout", timeout))
        if self._closed.is_set():
            raise RuntimeError(f"the watch is closed; to resume, start another with after={self.resolved_ts}")
        events, self._ready = list(self._ready), deque()
        return events

    def close(self) -> None:
        """Cancels the watch and ends the iteration."""
        self._closed.set()
        self._stream.close()

    def __iter__(self) -> "Watch":
        return self

    def __next__(self) -> Event:
        self._fill(math.inf)
        if self._closed.is_set():
            raise StopIteration
        return self._ready.popleft()

    def __enter__(self) -> "Watch":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _start(self, node: Node, timeout: float) -> Stream | Failure:
        stream = Stream(self._pool, node, self._request)
        first = stream.receive(timeout) or Failure("TIMEOUT", f"{node.address} did not accept the watch in time")
        if isinstance(first, Failure):
            stream.abandon(first)
            return first
        self._accept(first)
        return stream

    def _fill(self, deadline: float) -> None:
        while not self._ready and not self._closed.is_set():
            if self._failure:
                self._reconnect(self._failure, deadline)
            else:
                self._receive(deadline)
            if time.monotonic() >= deadline:
                return

    def _receive(self, deadline: float) -> None:
        result = self._stream.receive(min(deadline, self._stalled_at) - time.monotonic())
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
        self._retry = Retry(is_write=False, endpoints=len(self._pool.nodes))
        self._stall_timeout = _STALL_TIMEOUT
        self._stalled_at = time.monotonic() + _STALL_TIMEOUT

    def _reconnect(self, failure: Failure, deadline: float) -> None:
        """Raises if the failure is final, and then does so on every call."""
        self._stream.abandon(failure)
        _log.debug("the watch on %s failed: %s", self._stream.node.address, failure)
        pause = self._retry.backoff(failure, math.inf, random.random())
        if not self._pool.closed:
            error = definite(failure.reason, failure.message)
            if not self.interruption:
                _log.warning("the watch of %s is interrupted; reconnecting: %s", _describe(self._request), error)
            self.interruption = error
        self._closed.wait(min(pause, deadline - time.monotonic()))
        self._held.clear()
        self._stream = Stream(self._pool, self._pool.leave(self._stream.node), self._request)
        self._failure, self._stalled_at = None, time.monotonic() + self._stall_timeout
        # A concurrent `close` may have seen only the old stream.
        if self._closed.is_set():
            self._stream.close()


def _describe(request: WatchCreate) -> str:
    return repr(request.key) if request.key else f"the range from {request.range.start!r}"


def _decode(event: WatchEvent) -> Event:
    value = event.version.value if event.HasField("version") else None
    previous = to_entry(event.key, event.previous) if event.HasField("previous") else None
    return Event(event.key, value, event.commit_ts, event.version.expire_at or None, previous)
