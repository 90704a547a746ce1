"""Requests in one keyspace. Writes carry an idempotency key or a transaction id, so retries apply them at most once."""

import math
import time
from dataclasses import dataclass, field

from ._discovery import Discovery
from ._errors import DefiniteError, DroverError, UnknownOutcomeError
from ._node import Node
from ._pool import Pool
from ._retry import Failure
from ._runtime import M
from ._types import TICKS_PER_SECOND, Entry, to_entry
from .v1 import feed_pb2 as feeds
from .v1 import keyspaces_pb2 as keyspaces
from .v1 import kv_pb2 as kv
from .v1 import txn_pb2 as txn
from .v1.history_pb2 import ChangesRequest, ClusterHistory, GetHistoryRequest

Atomic = kv.IncrementRequest | kv.AppendValueRequest | kv.SwapRequest
_KeyWrite = kv.PutRequest | kv.DeleteRequest | kv.CompareAndSetRequest | Atomic
_Write = _KeyWrite | kv.DeleteRangeRequest
_Read = kv.GetRequest | kv.LatestCommitTsRequest | kv.BatchGetRequest | kv.ScanRequest
_WithOptions = _Write | _Read | kv.SettleRequest
_TxnRequest = kv.TxnCommitRequest | txn.TxnBeginRequest | txn.TxnAbortRequest | txn.ReserveRequest
_FeedWrite = feeds.AckFeedRequest | feeds.DropFeedRequest
_Lookup = feeds.ListFeedsRequest | keyspaces.GetKeyspaceRequest | GetHistoryRequest
_Request = _WithOptions | _TxnRequest | _FeedWrite | _Lookup | ChangesRequest
_OneKey = _KeyWrite | kv.GetRequest | kv.LatestCommitTsRequest

# Seconds after its timeout for which a write can be settled.
_SETTLE_WINDOW = 120
# Seconds for which the cluster time is extrapolated.
_CLOCK_MAX_AGE = 60
# A larger request may be slow only because of its size.
_LARGE_BYTES = 256 << 10
_MAX_BYTES = 255 << 20
# The id of a keyspace that a successor lacks. No cluster gives it out, so requests fail as for a dropped one.
_MISSING_KEYSPACE = 2**32 - 1


@dataclass
class _Clock:
    sample: tuple[int, float] = (0, -math.inf)
    """A cluster timestamp, and the monotonic time at which it arrived."""


@dataclass(frozen=True)
class Session:
    """It stays with one cluster, so work of several requests never spans two."""

    pool: Pool
    discovery: Discovery | None
    timeout: float
    keyspace_id: int = 0
    clock: _Clock = field(default_factory=_Clock)

    def current(self) -> "Session":
        """This session on the cluster that has replaced its own, if one has."""
        if not (successor := self.pool.successor):
            return self
        keyspace_id = successor.keyspace_ids.get(self.keyspace_id, _MISSING_KEYSPACE)
        discovery = self.discovery and self.discovery.following(successor.pool)
        return Session(successor.pool, discovery, self.timeout, keyspace_id).current()

    def until(self, deadline: float) -> "Session":
        return Session(self.pool, self.discovery, deadline - time.monotonic(), self.keyspace_id, self.clock)

    async def call(self, method: str, request: _Request, response: type[M]) -> M:
        """Sends a request until it succeeds, is refused or runs out of time."""
        if (size := request.ByteSize()) > _MAX_BYTES:
            message = f"the request is {size} bytes, the limit is {_MAX_BYTES}; nothing was sent"
            raise DefiniteError("BATCH_TOO_LARGE", message)
        if isinstance(request, (_Read, ChangesRequest)):
            self.pool.check_snapshot(request.options.read_ts if isinstance(request, _Read) else request.after_ts)

        async def attempt(node: Node, timeout: float) -> M | Failure:
            options = request.options if isinstance(request, _WithOptions) else request
            options.timeout_ms = max(1, int(timeout * 1000))
            if isinstance(request, kv.TxnCommitRequest):
                request.attempt += 1
            return await self.pool.send(node, method, request, response, timeout)

        slow = size > _LARGE_BYTES or isinstance(request, txn.ReserveRequest)
        is_write = isinstance(request, (_Write, _FeedWrite, kv.TxnCommitRequest))
        return await self.pool.run(attempt, self.timeout, leader=self._leader(request), is_write=is_write, slow=slow)

    async def timestamp(self) -> int:
        now = (await self.call("Txn/Begin", txn.TxnBeginRequest(), txn.TxnBeginResponse)).start_ts
        self.clock.sample = (now, time.monotonic())
        return now

    async def history_name(self) -> str:
        if known := self.pool.history_name():
            return known
        found = await self.call("History/GetHistory", GetHistoryRequest(), ClusterHistory)
        return found.id or found.cluster_id

    async def get(self, key: bytes, at: int = 0) -> Entry | None:
        response = await self.call("Kv/Get", kv.GetRequest(key=key, options=self.options(at)), kv.GetResponse)
        return to_entry(key, response.version) if response.HasField("version") else None

    async def latest_commit_ts(self, key: bytes) -> int:
        """The timestamp of the key's last write or deletion, or 0 if none is known."""
        request = kv.LatestCommitTsRequest(key=key, options=self.options(0))
        return (await self.call("Kv/LatestCommitTs", request, kv.LatestCommitTsResponse)).commit_ts

    async def get_many(self, keys: list[bytes], at: int = 0) -> tuple[list[Entry | None], int]:
        """Returns the entries and the snapshot timestamp."""
        request = kv.BatchGetRequest(keys=keys, options=self.options(at))
        response = await self.call("Kv/BatchGet", request, kv.BatchGetResponse)
        found = zip(keys, response.versions, strict=True)
        return [to_entry(key, one.version) if one.HasField("version") else None for key, one in found], response.read_ts

    async def write(self, method: str, request: _Write, response: type[M]) -> M:
        deadline = time.monotonic() + self.timeout
        try:
            return await self._write_with_new_key(method, request, response, deadline)
        except DefiniteError as error:
            if error.reason != "IDEMPOTENCY_EXPIRED":
                raise
        # The cluster time has jumped, or this machine was suspended.
        await self.until(deadline).timestamp()
        return await self._write_with_new_key(method, request, response, deadline)

    async def compare_and_set(self, key: bytes, expect: kv.Expectation, put: kv.PutUpdate | None) -> int | None:
        request = kv.CompareAndSetRequest(key=key, expect=expect, put=put, delete=None if put else kv.DeleteUpdate())
        response = await self.write("Kv/CompareAndSet", request, kv.CompareAndSetResponse)
        return response.commit_ts if response.succeeded else None

    async def commit(self, request: kv.TxnCommitRequest) -> int:
        request.keyspace_id = self.keyspace_id
        try:
            return (await self.call("Txn/Commit", request, kv.TxnCommitResponse)).commit_ts
        except UnknownOutcomeError as error:
            if request.mutations:
                primary = request.mutations[0].key
                error.request = txn.TxnAbortRequest(
                    txn_id=request.txn_id, primary=primary, start_ts=request.start_ts, keyspace_id=self.keyspace_id
                )
            else:
                # It only acknowledges feeds, so repeating it settles it.
                error.request = request
            raise

    async def settle(self, request: kv.SettleRequest | txn.TxnAbortRequest | kv.TxnCommitRequest | None) -> int | None:
        if request is None:
            raise ValueError("this call of a feed cannot be settled; repeat it instead")
        write_id = request.options.idempotency_key if isinstance(request, kv.SettleRequest) else request.txn_id
        try:
            if self.pool.is_of_predecessor(write_id):
                raise DefiniteError("WRONG_CLUSTER", "the write's cluster has been replaced; read its keys instead")
            if isinstance(request, kv.TxnCommitRequest):
                return await self._commit_again(request)
            if isinstance(request, kv.SettleRequest):
                request.sent_here = self.pool.has_made(write_id)
                response = await self.call("Kv/Settle", request, kv.SettleResponse)
                if response.verdict in (response.VERDICT_APPLIED, response.VERDICT_NEVER):
                    return response.commit_ts if response.succeeded else None
            elif (state := await self.call("Txn/Abort", request, txn.TxnState)).settled:
                return state.commit_ts if state.kind == state.KIND_COMMITTED else None
            error = UnknownOutcomeError("INTERNAL", "the node returned no final outcome; the write may have applied")
        except DroverError as cause:
            error = UnknownOutcomeError(cause.reason, f"{cause.message}; the original write may have applied")
        error.request = request
        raise error

    async def _commit_again(self, request: kv.TxnCommitRequest) -> int | None:
        try:
            return await self.commit(request)
        except DefiniteError as error:
            # Only these hold for the earlier attempts too.
            if error.reason in ("TXN_CONFLICT", "TXN_ABORTED"):
                return None
            raise

    def options(self, at: int) -> kv.Options:
        return kv.Options(read_ts=at, keyspace_id=self.keyspace_id)

    def _leader(self, request: _Request) -> int:
        if not self.discovery:
            return 0
        self.discovery.refresh_if_due()
        key = _routing_key(request)
        return 0 if key is None else self.pool.routes.leader(self.keyspace_id, key)

    async def _write_with_new_key(self, method: str, request: _Write, response: type[M], deadline: float) -> M:
        # The nodes compare `not_after` with the cluster time, so the local wall clock plays no part.
        if time.monotonic() - self.clock.sample[1] > _CLOCK_MAX_AGE:
            await self.until(deadline).timestamp()
        timestamp, sampled = self.clock.sample
        request.options.not_after = timestamp + int((deadline + _SETTLE_WINDOW - sampled) * TICKS_PER_SECOND)
        request.options.idempotency_key = self.pool.new_id()
        request.options.keyspace_id = self.keyspace_id
        try:
            return await self.until(deadline).call(method, request, response)
        except UnknownOutcomeError as error:
            if isinstance(request, kv.DeleteRangeRequest):
                key, cursor = b"" if request.cursor else request.range.start, request.cursor
            else:
                key, cursor = request.key, b""
            error.request = kv.SettleRequest(key=key, cursor=cursor, options=request.options)
            raise


def _routing_key(request: _Request) -> bytes | None:
    """The key whose leader does the request's first work. A cursor is opaque, so later pages follow the first."""
    if isinstance(request, _OneKey):
        return request.key
    match request:
        case kv.BatchGetRequest() if request.keys:
            return request.keys[0]
        case kv.TxnCommitRequest() if request.mutations:
            return request.mutations[0].key
        case kv.ScanRequest(reverse=True) if request.range.end:
            return request.range.end
        case kv.ScanRequest() | kv.DeleteRangeRequest() | ChangesRequest():
            return request.range.start
    return None
