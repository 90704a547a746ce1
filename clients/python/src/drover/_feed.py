"""Feeds: named watches whose position the cluster keeps.

Each batch ends with a token. The last one received resumes the stream, and the last one whose events the caller has
all taken is the one to acknowledge.

A token covers all earlier batches too. So after a failure, the next read must not go on: it rewinds the stream to the
last acknowledgement. Only the node knows which one that is, if an outcome was unknown.
"""

import time
from collections.abc import Awaitable, Generator, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from ._errors import SETTLE_ADVICE, FeedError, UnknownOutcomeError, definite
from ._node import Node
from ._session import Session
from ._stream import Stream
from ._subscription import Event, Subscription, to_event
from ._transaction import Transaction
from ._types import Duration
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
        self._first_token = b""
        # The tokens of the ready events, of those that the caller has taken, and of those that `ack()` has covered.
        self._ready_token = self._taken_token = self._acknowledged_token = b""
        # The token of the last response that the caller has read past, even if that had no events.
        self._reached_token = b""
        self._sent_token = b""
        self._is_iterated = False
        # The last transaction since the last read that was to acknowledge the taken events.
        self._txn: Transaction | None = None
        self._must_rewind = False

    @property
    def resolved_ts(self) -> int:
        """Every change up to this timestamp has been returned. Zero until all initial rows have been."""
        return self._returned_ts if self._ready else self._received_ts

    def batch(self, timeout: Duration | None = None) -> "Batch":
        """Gives a `with` block the events of one `poll`. If the block raises, the unacknowledged events come again.

        Otherwise they are acknowledged when it ends, unless it has left that to a transaction with `ack(txn)`.
        """
        return Batch(self, timeout)

    def ack(self, txn: Transaction | None = None) -> Awaitable[None]:
        """Acknowledges the events returned so far, so that no consumer gets them again.

        With `txn`, it does so if and only if that commits. After iterating, it covers only whole batches. If it fails
        or has an unknown outcome, the next read continues after the last acknowledgement that took effect.
        """
        if txn is None:
            return self._acknowledge(self._taken_token, self._reached_token)
        if self._is_iterated:
            raise RuntimeError("a transaction acknowledges whole batches; read the feed with poll, not by iterating")
        # Buffered at once, so that a missing `await` cannot commit without the acknowledgement.
        txn._check_open()
        # The node advances a feed without events itself, which would conflict with a transaction that did so too.
        if self._taken_token:
            txn._feed_acks[self._request.name] = self._taken_token
            self._txn = txn
            self._must_rewind = False
        return _Done()

    async def _acknowledge(self, taken: bytes, reached: bytes) -> None:
        if reached and reached != self._sent_token:
            try:
                with _repeatable():
                    await self._session.call("Feeds/Ack", wire.AckFeedRequest(token=reached), wire.AckFeedResponse)
            except BaseException:
                self._must_rewind = True
                raise
        self._acknowledged_token = taken
        self._sent_token = reached
        self._txn = None
        self._must_rewind = False

    async def _fill(self, deadline: float) -> None:
        txn = self._txn
        if txn and not txn._is_finished:
            raise RuntimeError(
                "the transaction that acknowledges the last events has not finished, and reading on would skip them "
                "if it fails; read the feed after the transaction"
            )
        with self._reading:
            if self._must_rewind or (txn and txn.commit_ts is None):
                self._rewind()
        # If this read returns no events, the next transaction has nothing to acknowledge, and would be refused.
        if txn or self._taken_token == self._acknowledged_token:
            self._taken_token = b""
        self._txn = None
        await super()._fill(deadline)

    def _rewind(self) -> None:
        self._must_rewind = False
        self._ready.clear()
        self._ready_token = self._taken_token = self._reached_token = b""
        self._received_ts = 0
        # A node of release 0.8 ignores the flag. It continues after the later of the token and the acknowledgement.
        self._request.resume = self._first_token
        self._request.rewind = True
        # After a failure, the read opens the next stream anyway.
        if not self._failure:
            self._stream.close()
            node = self._stream.node
            self._replace_stream(node if node in self._pool.nodes else self._pool.leave(node))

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
        if self._ready:
            return
        self._reached_token = self._request.resume
        if self._ready_token:
            self._taken_token, self._ready_token = self._ready_token, b""

    def _open_stream(self, node: Node) -> Stream[wire.FeedBatch]:
        return Stream(self._pool, node, "Feeds/Read", self._request, wire.FeedBatch, for_watch=True)

    def _accept(self, response: wire.FeedBatch) -> None:
        if response.events or response.resolved_ts > self._received_ts:
            self._progressed()
        self.is_new |= response.created
        self._first_token = self._first_token or response.token
        self._request.rewind = False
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


class Batch:
    """The context manager that `Feed.batch` returns."""

    def __init__(self, feed: Feed, timeout: Duration | None) -> None:
        self._feed = feed
        self._timeout = timeout

    async def __aenter__(self) -> list[Event]:
        return await self._feed.poll(self._timeout)

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is not None:
            self._feed._must_rewind = True
        elif self._feed._txn is None:
            await self._feed.ack()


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
