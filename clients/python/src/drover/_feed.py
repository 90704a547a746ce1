"""Feeds: named watches whose position the cluster keeps.

Each batch ends with a token. The last one received resumes the stream, and the last one whose events the caller has
all taken is the one to acknowledge.
"""

import time
from collections.abc import Awaitable, Generator, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from ._errors import SETTLE_ADVICE, FeedError, UnknownOutcomeError, definite
from ._node import Node
from ._session import Session
from ._stream import Stream
from ._subscription import Subscription, to_event
from ._transaction import Transaction
from .v1 import feed_pb2 as wire

# A response that arrives within this many seconds was probably queued.
_QUEUED = 0.001
# A read joins queued batches for at most this many seconds, and stops at this many bytes.
_JOIN_TIME = 0.02
_JOIN_BYTES = 256 << 10
# What a node counts for an event besides its key and values.
_EVENT_BYTES = 96


@dataclass(frozen=True, slots=True)
class FeedInfo:
    """A feed, as `Client.feeds` lists it."""

    name: str
    owner: str
    keyspace: str
    start: bytes | None
    """`None`, like `end`, if the caller may not read the feed's keys."""
    end: bytes | None
    position_ts: int
    """Every change up to this timestamp is acknowledged."""
    lag: float
    """The age of `position_ts`, in seconds."""
    initial: bool
    """Whether initial rows remain to be acknowledged."""
    broken: str | None
    """Why the feed is broken, if it is."""


class Feed(Subscription[wire.FeedBatch]):
    """Iterates over the events after the last acknowledgement, as a `Watch` does. Closing it acknowledges nothing."""

    is_new = False
    """Whether nothing had been acknowledged since the feed was created, when it was opened."""

    def __init__(self, session: Session, request: wire.ReadFeedRequest) -> None:
        super().__init__(session, "feed", repr(request.name))
        request.keyspace_id = session.keyspace_id
        # `resume` follows the tokens.
        self._request = request
        self._received_ts = self._returned_ts = self._joined_bytes = 0
        # The tokens of the ready events, of those that the caller has taken, and of the last acknowledgement.
        self._ready_token = self._taken_token = self._acknowledged_token = b""
        self._is_iterated = False
        # The last transaction that was to acknowledge the taken events.
        self._txn: Transaction | None = None

    @property
    def resolved_ts(self) -> int:
        """Every change up to this timestamp has been returned. Zero until all initial rows have been."""
        return self._returned_ts if self._ready else self._received_ts

    def ack(self, txn: Transaction | None = None) -> Awaitable[None]:
        """Acknowledges the events returned so far, so that no consumer gets them again.

        With `txn`, it does so if and only if that commits. After iterating, it covers only whole batches.
        """
        if txn is None:
            return self._acknowledge(self._taken_token)
        if self._is_iterated:
            raise RuntimeError("a transaction acknowledges whole batches; read the feed with poll, not by iterating")
        # Buffered at once, so that a missing `await` cannot commit without the acknowledgement.
        txn._check_open()
        if self._taken_token:
            txn._feed_acks[self._request.name] = self._taken_token
            self._txn = txn
        return _Done()

    async def _acknowledge(self, token: bytes) -> None:
        if token and token != self._acknowledged_token:
            with _repeatable():
                await self._session.call("Feeds/Ack", wire.AckFeedRequest(token=token), wire.AckFeedResponse)
        self._acknowledged_token, self._txn = token, None

    async def _fill(self, deadline: float) -> None:
        if self._txn and self._txn._conflict:
            raise RuntimeError(
                "the transaction that acknowledged the last events had a conflict, and reading on would skip them; "
                "poll outside the transaction's function, and run it again or open the feed again"
            )
        # If this read returns no events, the next transaction has nothing to acknowledge, and would be refused.
        if self._taken_token == self._acknowledged_token or (self._txn and self._txn._has_acknowledged):
            self._taken_token = b""
        if self._txn and not self._txn._has_failed:
            self._txn = None
        await super()._fill(deadline)
        if self._txn and self._ready:
            raise RuntimeError(
                "the transaction that acknowledged the last events failed, and reading on would skip them; "
                "run it again, open the feed again, or skip them with feed.ack()"
            )

    async def _receive(self, deadline: float) -> bool:
        """Joins queued batches. A consumer that paid one acknowledgement for each would fall further behind."""
        began, self._joined_bytes = time.monotonic(), 0
        has_arrived = is_queued = await super()._receive(deadline)
        if time.monotonic() - began < _QUEUED:
            while is_queued and self._joined_bytes < _JOIN_BYTES and time.monotonic() - began < _JOIN_TIME:
                is_queued = await super()._receive(time.monotonic() + _QUEUED)
        return has_arrived

    def _taken(self, *, by_iterating: bool) -> None:
        self._is_iterated = by_iterating
        if self._ready_token and not self._ready:
            self._taken_token, self._ready_token = self._ready_token, b""

    def _open_stream(self, node: Node) -> Stream[wire.FeedBatch]:
        return Stream(self._pool, node, "Feeds/Read", self._request, wire.FeedBatch, for_watch=True)

    def _accept(self, response: wire.FeedBatch) -> None:
        if response.events or response.resolved_ts > self._received_ts:
            self._progressed()
        self.is_new |= response.created
        self._held.extend(map(to_event, response.events))
        if response.fragment:
            return
        if self._held:
            self._returned_ts, self._ready_token = self.resolved_ts, response.token
            self._joined_bytes += sum(len(one.key) + len(one.value or b"") + _EVENT_BYTES for one in self._held)
            self._ready.extend(self._held)
            self._held.clear()
        self._request.resume, self._received_ts = response.token, response.resolved_ts

    def _how_to_resume(self) -> str:
        return "open it again"


class _Done:
    def __await__(self) -> Generator[None, None, None]:
        yield from ()


async def open_feed(session: Session, request: wire.ReadFeedRequest) -> Feed:
    """Returns once this is the feed's consumer."""
    feed = Feed(session, request)
    with _repeatable():
        await feed._open(is_write=True)
    return feed


async def list_feeds(session: Session) -> list[FeedInfo]:
    response = await session.call("Feeds/List", wire.ListFeedsRequest(), wire.ListFeedsResponse)
    return [
        FeedInfo(
            name=one.name,
            owner=one.owner,
            keyspace=one.keyspace,
            start=one.range.start if one.HasField("range") else None,
            end=one.range.end or None,
            position_ts=one.position_ts,
            lag=one.lag_ms / 1000,
            initial=one.initial,
            broken=one.broken or None,
        )
        for one in response.feeds
    ]


async def drop_feed(session: Session, name: str, owner: str | None) -> bool:
    request = wire.DropFeedRequest(name=name, owner=owner, request_id=session.pool.new_id())
    with _repeatable():
        return (await session.call("Feeds/Drop", request, wire.DropFeedResponse)).dropped


@contextmanager
def _repeatable() -> Iterator[None]:
    """For a call that is repeated instead of settled. A feed's refusal is final, whatever an earlier attempt did."""
    try:
        yield
    except UnknownOutcomeError as error:
        message = error.message.removesuffix(SETTLE_ADVICE)
        if isinstance(refusal := definite(error.reason, message, error.detail), FeedError):
            raise refusal from None
        error.message = f"{message}; an attempt may have applied: repeat the call"
        raise
