"""Chooses the node for each attempt, and sends it.

Any node serves any request. A request goes to its key's leader if that is known and healthy, and otherwise to the
current node, which the pool keeps until it fails. Retries go through the other nodes in turn.

A pool talks to one cluster for life. When a node says that its cluster has replaced that one, by a promotion or a
recovery, the pool gets a successor and sends nothing more (docs/using/failover.md).
"""

import logging
import math
import os
import random
import threading
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from weakref import WeakSet

from google.protobuf.message import Message

from ._credentials import Credentials, Secrets
from ._errors import SnapshotTooOldError
from ._node import Node
from ._retry import Failure, Retry
from ._routes import Routes
from ._runtime import Call, M, Runtime, T
from ._status import RpcStatus, to_failure
from .v1.cluster_pb2 import GetNodeStatusRequest, GetNodeStatusResponse
from .v1.keyspaces_pb2 import GetKeyspaceRequest, Keyspace
from .v1.txn_pb2 import TxnBeginRequest, TxnBeginResponse

CLOSED = Failure("FAILED_PRECONDITION", "the client is closed")
REPLACED = Failure("WRONG_CLUSTER", "another cluster has replaced the one on which this began; start again")

_log = logging.getLogger("drover")
# How many nodes a request expects behind an only endpoint that may be a load balancer.
_BALANCED_NODES = 3
# Seconds of cancelled attempts, without a success, that count as an outage.
_STALL_TIMEOUT = 2.0
# The most seconds for which `close` waits for background work, whose calls it has cancelled.
_JOIN_TIMEOUT = 5


@dataclass(frozen=True)
class Successor:
    pool: "Pool"
    keyspace_ids: dict[int, int]
    """The ids of the keyspaces of the same names, by their ids in the replaced cluster."""


class Pool:
    def __init__(
        self, runtime: Runtime, addresses: list[str], credentials: Credentials, headers: dict[str, str]
    ) -> None:
        self.runtime, self.credentials = runtime, credentials
        # Replaced, never changed in place, so that threads read it without the lock.
        self.nodes = [Node(runtime, address, is_endpoint=True) for address in addresses]
        self.routes = Routes()
        self.failed_at = -math.inf
        self.closed = False
        # `Client.close` calls each with a timeout, while the channels are still open.
        self.on_close: set[Callable[[float], Awaitable[None]]] = set()
        self._headers = headers
        self.successor: Successor | None = None
        # The keyspaces that were opened, by name.
        self.keyspace_ids: dict[str, int] = {}
        self._expected = headers.get("drover-cluster")
        # Idempotency keys and transaction ids end with the last tag: the start of the history id, once that is known.
        self._tags = [os.urandom(4)]
        # This cluster's time when the client followed it from another.
        self._followed_at = 0
        self._earlier_tags: tuple[bytes, ...] = ()
        # This client's pools for all clusters, by `CLUSTER/HISTORY`.
        self._family = {"": self}
        self._current = self.nodes[0]
        # Nodes that have left the cluster, for as long as a call or a watch uses them.
        self._removed: WeakSet[Node] = WeakSet()
        self._lock = threading.Lock()

    def usable(self) -> list[Node]:
        """The endpoints, and the learned nodes that have ever responded."""
        return [node for node in self.nodes if node.is_endpoint or node.has_responded]

    def new_id(self) -> bytes:
        return os.urandom(12) + self._tags[-1]

    def has_made(self, write_id: bytes) -> bool:
        """Whether the id was made for the present cluster, by any process."""
        return write_id.endswith(tuple(self._tags))

    def is_of_predecessor(self, write_id: bytes) -> bool:
        """Whether the id was made for a replaced cluster. This one has no record of its write."""
        return write_id.endswith(self._earlier_tags)

    def history_name(self) -> str | None:
        """The history id that every call carries, once known. The cluster id stands for it below version 0.8."""
        history = self._headers.get("drover-history")
        return self._headers["drover-cluster"] if history == "none" else history

    def check_snapshot(self, at: int) -> None:
        """The old cluster may have run on, and its successor cannot recognize the timestamps from then."""
        if 0 < at < self._followed_at:
            message = f"the timestamp {at} may be of the cluster that this client has left; nothing was sent"
            raise SnapshotTooOldError("SNAPSHOT_TOO_OLD", f"{message}; start again without a timestamp")

    def to_call(self, method: str, request: Message, secrets: Secrets) -> Call:
        bearer = {"authorization": f"Bearer {secrets.token}"} if secrets.token else {}
        return Call(f"/drover.v1.{method}", request, tuple((self._headers | bearer).items()))

    def failure(self, node: Node, status: RpcStatus, sent: Secrets) -> Failure:
        """A refusal of credentials is transient if their files now hold others."""
        failure = to_failure(node.address, status)
        if (failure.reason == "UNAUTHENTICATED" or failure.bad_endpoint) and self.credentials.current(0) != sent:
            return Failure("UNAVAILABLE", "the credentials were renewed", unknown=failure.unknown)
        return failure

    async def run(
        self,
        attempt: Callable[[Node, float], Awaitable[T | Failure]],
        timeout: float,
        *,
        leader: int = 0,
        is_write: bool = False,
        slow: bool = False,
    ) -> T:
        """Calls `attempt` with a node and a timeout until it succeeds. A `slow` attempt gets all the remaining time."""
        usable = self.usable()
        node = next((one for one in usable if leader and one.id == leader and one.is_healthy), self._current)
        choices = len(usable) if len(usable) > 1 or node.direct else _BALANCED_NODES
        deadline, retry = time.monotonic() + timeout, Retry(is_write, choices)
        while True:
            unreachable, began = None, time.monotonic()
            try:
                if retry.attempts or not node.responsive or "drover-history" not in self._headers:
                    unreachable = await self.probe(node, retry.attempt_timeout(deadline - began))
                remaining = deadline - time.monotonic()
                result = unreachable or await attempt(node, remaining if slow else retry.attempt_timeout(remaining))
            except BaseException:
                self._leave_if_stalled(node, began)
                raise
            if not isinstance(result, Failure):
                node.stalled_since = math.inf
                return result
            _log.debug("an attempt on %s failed: %s", node.address, result)
            if result.is_outage or result.bad_endpoint or result.is_disk_full:
                node.failed_at = time.monotonic()
            # Also when the request ends here, so that the next one does not wait for the same node.
            if result.is_transient or result.bad_endpoint or result.is_disk_full:
                node = self.leave(node)
            await self.runtime.sleep(retry.backoff(result, deadline - time.monotonic(), random.random()))

    async def send(self, node: Node, method: str, request: Message, response: type[M], timeout: float) -> M | Failure:
        """Makes one attempt."""
        if self.successor:
            return REPLACED
        deadline = time.monotonic() + timeout
        if timeout <= 0:
            return Failure("TIMEOUT", "the deadline passed before the request was sent")
        secrets = self.credentials.current()
        if not (connection := node.acquire(secrets.tls, for_watch=False)):
            return CLOSED
        try:
            result = await connection.channel.call(self.to_call(method, request, secrets), response, timeout)
            if not isinstance(result, RpcStatus):
                return result
            failure = self.failure(node, result, secrets)
            node.report(connection, failure)
        finally:
            node.release(connection)
        if failure.successor:
            await self._follow(node, failure.successor, deadline)
        return REPLACED if failure.successor and self.successor else failure

    async def _follow(self, found: Node, name: str, deadline: float) -> None:
        """Makes the cluster of `found` the successor. After a failure, the next refusal tries again."""
        cluster, _, history = name.partition("/")
        with self._lock:
            if self._expected not in (None, cluster) or self.closed or self.successor:
                return
            if name not in self._family:
                # The endpoints may be among the nodes that a recovery has left out.
                addresses = dict.fromkeys([found.address, *(node.address for node in self.nodes if node.is_endpoint)])
                headers = {"drover-cluster": cluster, "drover-history": history}
                pool = self._family[name] = Pool(self.runtime, list(addresses), self.credentials, headers)
                pool.on_close, pool._family, pool._lock = self.on_close, self._family, self._lock
                pool._expected, pool._earlier_tags = self._expected, (*self._earlier_tags, *self._tags)
        pool, opened, ids = self._family[name], self.keyspace_ids.copy(), {0: 0}
        source = next((node for node in pool.nodes if node.address == found.address), pool.nodes[0])
        if await pool.probe(source, deadline - time.monotonic()):
            return
        now = await pool.send(source, "Txn/Begin", TxnBeginRequest(), TxnBeginResponse, deadline - time.monotonic())
        if isinstance(now, Failure):
            return
        for keyspace, old_id in opened.items():
            request = GetKeyspaceRequest(name=keyspace)
            result = await pool.send(source, "Keyspaces/Get", request, Keyspace, deadline - time.monotonic())
            if not isinstance(result, Failure):
                ids[old_id] = pool.keyspace_ids[keyspace] = result.id
            elif result.is_transient or result.reason == "WRONG_CLUSTER":
                return
        with self._lock:
            if self.successor or self.keyspace_ids != opened:
                return
            pool._followed_at = max(pool._followed_at, now.start_ts)
            self.successor = Successor(pool, ids)
        _log.warning("cluster %s has replaced this client's, which now follows it", cluster)
        for node in self.nodes:
            node.disconnect()

    def register(self, keyspace: str, keyspace_id: int) -> bool:
        """Has a failover look up the keyspace. Returns false if it is too late."""
        with self._lock:
            self.keyspace_ids[keyspace] = keyspace_id
            return not self.successor

    async def probe(self, node: Node, timeout: float) -> Failure | None:
        """Checks and identifies a node, because a write that is sent to a hung one has an unknown outcome."""
        request = GetNodeStatusRequest(history=True)
        status = await self.send(node, "Cluster/GetNodeStatus", request, GetNodeStatusResponse, timeout)
        if isinstance(status, Failure):
            return replace(status, unknown=False)
        # From now on, a node of any other cluster refuses this client.
        is_own = self._headers.setdefault("drover-cluster", status.cluster_id) == status.cluster_id
        history = status.history if status.HasField("history") else "none"
        # An upgrade gives a cluster its history id.
        if is_own and history and self._headers.get("drover-history", "none") == "none":
            self._headers["drover-history"] = history
        if is_own and history not in ("", "none") and len(self._tags) == 1:
            self._tags.append(bytes.fromhex(history[:8]))
        node.mark_responsive(status.node.node_id)
        node.direct |= status.node.grpc_address == node.address
        return None

    def leave(self, node: Node) -> Node:
        """Moves on from a node that failed, and returns the next."""
        node.responsive, self.failed_at = False, time.monotonic()
        usable = self.usable()
        following = usable[(usable.index(node) + 1) % len(usable) if node in usable else 0]
        if self._current is node:
            self._current = following
        return following

    def _leave_if_stalled(self, node: Node, began: float) -> None:
        """Callers that always cancel before an attempt times out would otherwise stay on a hung node."""
        node.stalled_since = min(node.stalled_since, began)
        if time.monotonic() - node.stalled_since >= _STALL_TIMEOUT:
            node.stalled_since, node.failed_at = math.inf, time.monotonic()
            self.leave(node)
            if not node.direct:
                node.disconnect()

    def learn(self, advertised: dict[str, int]) -> None:
        """Takes the cluster's node ids by address. Endpoints stay, and a node that one leads to is not dialed again."""
        with self._lock:
            if self.closed:
                return
            kept = {node.address: node for node in self.nodes if node.is_endpoint or node.address in advertised}
            removed = [node for node in self.nodes if node.address not in kept]
            reached = {node.id for node in kept.values()}
            for address, node_id in advertised.items():
                if address not in kept and node_id not in reached:
                    kept[address] = Node(self.runtime, address, is_endpoint=False)
                if address in kept:
                    kept[address].direct = True
            self.nodes = list(kept.values())
            self._removed.update(removed)
        for node in removed:
            self.leave(node)
            node.disconnect()

    async def close(self) -> None:
        with self._lock:
            for pool in self._family.values():
                pool.closed = True
            nodes = [node for pool in self._family.values() for node in (*pool.nodes, *pool._removed)]
        for node in nodes:
            node.close()
        await self.runtime.join(_JOIN_TIMEOUT)
