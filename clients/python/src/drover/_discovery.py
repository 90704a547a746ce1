"""Learns the cluster's nodes, routes and leaders.

A request starts a refresh when one is due, and never waits for it, so an idle client sends nothing. An advertised
address gets requests only after it has responded to a probe, because it may be unreachable from here.
"""

import logging
import math
import random
import threading
import time
from collections.abc import Iterable
from contextlib import closing

from . import _dial
from ._credentials import Secrets
from ._node import Node
from ._pool import Pool
from ._retry import Failure
from ._routes import Routes
from ._stream import Stream
from .v1.cluster_pb2 import Topology, WatchTopologyRequest
from .v1.distribution_pb2 import ListRoutesRequest, ListRoutesResponse

_log = logging.getLogger("drover")

# Seconds between refreshes, for each page of routes. The shorter interval applies after a failure.
_INTERVAL = 5.0
_MIN_INTERVAL = 0.5
_CALL_TIMEOUT = 3.0


class Discovery:
    def __init__(self, pool: Pool) -> None:
        self._pool = pool
        self._began_at = self._ended_at = -math.inf
        self._pages = 1
        self._revision = 0
        self._running = threading.Lock()
        self._next: Discovery | None = None

    def following(self, successor: Pool) -> "Discovery":
        self._next = self._next or Discovery(successor)
        return self._next

    def refresh_if_due(self) -> None:
        interval = _MIN_INTERVAL if self._pool.failed_at >= self._began_at else _INTERVAL
        is_due = time.monotonic() - self._ended_at >= interval * self._pages
        if is_due and not self._pool.closed and self._running.acquire(blocking=False):
            try:
                self._pool.runtime.spawn("drover-discovery", self._run())
            except RuntimeError as error:
                # For example, no thread can start in an `atexit` handler. The request itself needs none.
                self._end(error)

    async def _run(self) -> None:
        self._began_at = time.monotonic()
        problem: Failure | RuntimeError | None = None
        try:
            problem = await self._refresh()
        except RuntimeError as error:
            problem = error
        finally:
            self._end(problem)

    def _end(self, problem: Failure | RuntimeError | None) -> None:
        if problem:
            _log.debug("cannot refresh the nodes and leaders; the known ones stay in use: %s", problem)
        self._ended_at = time.monotonic()
        self._running.release()

    async def _refresh(self) -> Failure | None:
        pool = self._pool
        # The source varies, because each node is certain only of the leaders of its own groups.
        source = random.SystemRandom().choice([node for node in pool.nodes if node.is_healthy] or pool.usable())
        topology = await self._load_routes(source) or await self._topology(source)
        if isinstance(topology, Failure):
            source.failed_at = pool.failed_at = time.monotonic()
            return topology
        # A load balancer may lead to another node than before.
        await self._probe(node for node in pool.nodes if node.is_endpoint and not (node.responsive and node.direct))
        if topology.revision >= self._revision:
            self._revision = topology.revision
            pool.learn(dialable(topology, pool.credentials.current()))
        await self._probe(node for node in pool.nodes if not node.is_endpoint and not node.responsive)
        return None

    async def _load_routes(self, source: Node) -> Failure | None:
        pages: list[ListRoutesResponse] = []
        while not pages or pages[-1].HasField("next"):
            request = ListRoutesRequest(start=pages[-1].next if pages else b"")
            page = await self._pool.send(source, "Distribution/ListRoutes", request, ListRoutesResponse, _CALL_TIMEOUT)
            if isinstance(page, Failure):
                return page
            pages.append(page)
        self._pool.routes, self._pages = Routes(pages, self._pool.routes), len(pages)
        return None

    async def _topology(self, source: Node) -> Topology | Failure:
        request = WatchTopologyRequest(only_nodes=True)
        with closing(Stream(self._pool, source, "Cluster/WatchTopology", request, Topology, for_watch=False)) as stream:
            return await stream.receive(_CALL_TIMEOUT) or Failure(
                "TIMEOUT", f"{source.address} listed no nodes in time"
            )

    async def _probe(self, nodes: Iterable[Node]) -> None:
        due = [node for node in nodes if time.monotonic() >= node.next_probe_at]
        for ended in [self._pool.runtime.spawn("drover-probe", self._probe_one(node)) for node in due]:
            await ended.wait(2 * _CALL_TIMEOUT)

    async def _probe_one(self, node: Node) -> None:
        if failure := await self._pool.probe(node, _CALL_TIMEOUT):
            _log.debug("a probe of %s failed: %s", node.address, failure)
            node.mark_unreachable()


def dialable(topology: Topology, secrets: Secrets) -> dict[str, int]:
    """The node ids by address. The rules for endpoints apply, so a token never leaves loopback in plaintext."""
    found = {}
    for node in topology.nodes:
        try:
            (address,) = _dial.addresses([node.grpc_address], tls=bool(secrets.tls), token=bool(secrets.token))
            found[address] = node.node_id
        except ValueError as error:
            _log.debug("the address of node %d is not used: %s", node.node_id, error)
    return found
