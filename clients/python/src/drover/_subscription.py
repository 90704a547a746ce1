"""What a watch and a feed share: a stream of events that resumes on any node.

Events are held back until their transaction is complete. A new stream sends the held events again, so they are
discarded with the old stream.
"""

import logging
import math
import random
import time
from abc import ABC, abstractmethod
from collections import deque
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from ._errors import DefiniteError, definite
from ._exclusive import Exclusive
from ._node import Node
from ._retry import Failure, Retry
from ._runtime import M
from ._session import Session
from ._stream import Stream
from ._types import Duration, Entry, to_entry, to_seconds
from .v1.watch_pb2 import WatchEvent

S = TypeVar("S", bound="Subscription[Any]")

_log = logging.getLogger("drover")

# Seconds without progress before the next endpoint is tried. It doubles, so that a long catch-up can finish.
_STALL_TIMEOUT = 5.0
# Seconds that a caller who reads late gets for the queued responses, of which the first may show no progress.
_GRACE = 1.0


@dataclass(frozen=True, slots=True)
class Event:
    """A write. `value` is `None` for a delete. `previous` is what it replaced, if that was requested."""

    key: bytes
    value: bytes | None
    commit_ts: int
    expire_at: int | None = None
    previous: Entry | None = None


class Subscription(ABC, Generic[M]):
    _stream: Stream[M]
    _stalled_at: float
    _has_grace: bool

    interruption: DefiniteError | None = None
    """Why it is reconnecting, or `None` once it makes progress again. Only a read updates this."""

    def __init__(self, session: Session, kind: str, subject: str) -> None:
        self._session, self._pool, self._discovery = session, session.pool, session.discovery
        self._kind, self._subject = kind, subject
        self._held: deque[Event] = deque()
        self._ready: deque[Event] = deque()
        self._closed = self._pool.runtime.flag()
        self._reading = Exclusive(kind)
        self._failure: Failure | None = None
        self._reconnect_at: float | None = None
        self._reset_timers()

    async def poll(self, timeout: Duration | None = None) -> list[Event]:
        """Returns the events of one or more whole transactions, or none after the timeout. Raises once it is closed."""
        events = await self._take(math.inf if timeout is None else to_seconds("timeout", timeout))
        if self._closed.is_set():
            raise RuntimeError(f"the {self._kind} is closed; to resume, {self._how_to_resume()}")
        return events

    async def close(self) -> None:
        """Cancels the stream and ends the iteration."""
        self._closed.set()
        self._stream.close()

    def __aiter__(self: S) -> S:
        return self

    async def __anext__(self) -> Event:
        await self._fill(math.inf)
        if self._closed.is_set():
            raise StopAsyncIteration
        event = self._ready.popleft()
        self._taken(by_iterating=True)
        return event

    async def __aenter__(self: S) -> S:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    @abstractmethod
    def _open_stream(self, node: Node) -> Stream[M]:
        """Starts a stream after the last event that has become ready."""

    @abstractmethod
    def _accept(self, response: M) -> None:
        """Adds the events to `_held`, and moves those of complete transactions to `_ready`."""

    @abstractmethod
    def _how_to_resume(self) -> str: ...

    def _taken(self, *, by_iterating: bool) -> None:
        """The caller's read is about to return."""

    async def _open(self, *, is_write: bool = False) -> None:
        self._stream = await self._pool.run(self._start, self._session.timeout, is_write=is_write)

    async def _start(self, node: Node, timeout: float) -> Stream[M] | Failure:
        stream = self._open_stream(node)
        try:
            first = await stream.receive(timeout) or Failure(
                "TIMEOUT", f"{node.address} did not accept the {self._kind} in time", unknown=True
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
        self._taken(by_iterating=False)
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

    async def _receive(self, deadline: float) -> bool:
        """Returns whether a response has arrived."""
        result = await self._stream.receive(min(deadline, self._stalled_at) - time.monotonic())
        if isinstance(result, Failure):
            self._failure = result
        elif result:
            if self._has_grace and time.monotonic() >= self._stalled_at:
                self._has_grace, self._stalled_at = False, time.monotonic() + _GRACE
            self._accept(result)
            return True
        elif time.monotonic() >= self._stalled_at:
            self._stall_timeout *= 2
            self._failure = Failure("TIMEOUT", f"the {self._kind} makes no progress")
        return False

    def _progressed(self) -> None:
        self._reset_timers()
        if self.interruption:
            self.interruption = None
            _log.info("the %s %s has resumed", self._kind, self._subject)

    def _reset_timers(self) -> None:
        self._retry = Retry(is_write=False, endpoints=len(self._pool.usable()))
        self._stall_timeout, self._has_grace = _STALL_TIMEOUT, True
        self._stalled_at = time.monotonic() + _STALL_TIMEOUT

    def _interrupt(self, failure: Failure) -> float:
        """Returns the pause before the next stream. Raises if the failure is final, and then does so on every call."""
        self._stream.abandon(failure)
        _log.debug("the %s on %s failed: %s", self._kind, self._stream.node.address, failure)
        pause = self._retry.backoff(failure, math.inf, random.random())
        if not self._pool.closed:
            error = definite(failure.reason, failure.message)
            if not self.interruption:
                _log.warning("the %s %s is interrupted; reconnecting: %s", self._kind, self._subject, error)
            self.interruption = error
        return pause

    async def _reconnect(self, failure: Failure, deadline: float) -> None:
        # The pause outlasts a cancellation. Otherwise reads that are cancelled sooner would never reconnect.
        if self._reconnect_at is None:
            self._reconnect_at = time.monotonic() + self._interrupt(failure)
        if (pause := min(self._reconnect_at, deadline) - time.monotonic()) > 0:
            await self._closed.wait(pause)
        self._reconnect_at = None
        self._replace_stream(self._pool.leave(self._stream.node))

    def _replace_stream(self, node: Node) -> None:
        self._held.clear()
        self._stream = self._open_stream(node)
        self._failure, self._stalled_at = None, time.monotonic() + self._stall_timeout
        # A concurrent `close` may have seen only the old stream.
        if self._closed.is_set():
            self._stream.close()


def to_event(event: WatchEvent) -> Event:
    value = event.version.value if event.HasField("version") else None
    previous = to_entry(event.key, event.previous) if event.HasField("previous") else None
    return Event(event.key, value, event.commit_ts, event.version.expire_at or None, previous)
