"""Any node serves any request, so the pool stays with an endpoint until it fails."""

import logging
import random
import time
from collections.abc import Callable
from dataclasses import replace
from typing import TypeVar

import grpc
from google.protobuf.message import Message

from ._credentials import Credentials, Secrets
from ._node import Node
from ._retry import Failure, Retry
from ._status import to_failure
from .v1.cluster_pb2 import GetNodeStatusRequest, GetNodeStatusResponse

T = TypeVar("T")
M = TypeVar("M", bound=Message)

CLOSED = Failure("FAILED_PRECONDITION", "the client is closed")

_log = logging.getLogger("drover")
# How many nodes a request expects behind an only endpoint that may be a load balancer.
_BALANCED_NODES = 3


class Pool:
    def __init__(self, addresses: list[str], credentials: Credentials, headers: dict[str, str]) -> None:
        self.nodes = [Node(address) for address in addresses]
        self.credentials = credentials
        self.closed = False
        # `Client.close` calls each with a timeout, while the channels are still open.
        self.on_close: set[Callable[[float], None]] = set()
        self._headers = headers
        self._current = self.nodes[0]

    def metadata(self, secrets: Secrets) -> tuple[tuple[str, str], ...]:
        bearer = {"authorization": f"Bearer {secrets.token}"} if secrets.token else {}
        return tuple((self._headers | bearer).items())

    def failure(self, node: Node, error: grpc.RpcError, sent: Secrets) -> Failure:
        """A refusal of credentials is transient if their files now hold others."""
        failure = to_failure(node.address, error)
        if (failure.reason == "UNAUTHENTICATED" or failure.bad_endpoint) and self.credentials.current(0) != sent:
            return Failure("UNAVAILABLE", "the credentials were renewed", unknown=failure.unknown)
        return failure

    def run(self, attempt: Callable[[Node, float], T | Failure], timeout: float, *, is_write: bool, slow: bool) -> T:
        """Calls `attempt` with a node and a timeout until it succeeds. A `slow` attempt gets all the remaining time."""
        choices = len(self.nodes) if len(self.nodes) > 1 or self._current.direct else _BALANCED_NODES
        deadline, retry, node = time.monotonic() + timeout, Retry(is_write, choices), self._current
        while True:
            unreachable = self._probe(node, retry.attempt_timeout(deadline - time.monotonic()))
            remaining = deadline - time.monotonic()
            result = unreachable or attempt(node, remaining if slow else retry.attempt_timeout(remaining))
            if not isinstance(result, Failure):
                return result
            _log.debug("an attempt on %s failed: %s", node.address, result)
            # Also when the request ends here, so that the next one does not wait for the same node.
            if result.is_transient or result.bad_endpoint or result.is_disk_full:
                node = self.leave(node)
            time.sleep(retry.backoff(result, deadline - time.monotonic(), random.random()))

    def send(self, node: Node, method: str, request: Message, response: type[M], timeout: float) -> M | Failure:
        """Makes one attempt."""
        if timeout <= 0:
            return Failure("TIMEOUT", "the deadline passed before the request was sent")
        secrets = self.credentials.current()
        if not (connection := node.acquire(secrets.tls, for_watch=False)):
            return CLOSED
        try:
            call = connection.channel.unary_unary(
                f"/drover.v1.{method}", type(request).SerializeToString, response.FromString
            )
            return call(request, timeout=timeout, metadata=self.metadata(secrets))
        except grpc.RpcError as error:
            failure = self.failure(node, error, secrets)
            node.report(connection, failure)
            return failure
        except ValueError:
            if self.closed:
                return CLOSED
            raise
        finally:
            node.release(connection)

    def leave(self, node: Node) -> Node:
        """Moves on from a node that failed, and returns the next."""
        node.responsive = False
        following = self.nodes[(self.nodes.index(node) + 1) % len(self.nodes)]
        if self._current is node:
            self._current = following
        return following

    def close(self) -> None:
        self.closed = True
        for node in self.nodes:
            node.close()

    def _probe(self, node: Node, timeout: float) -> Failure | None:
        """Checks a new or failed node, because a write that is sent to a hung one has an unknown outcome."""
        if node.responsive:
            return None
        status = self.send(node, "Cluster/GetNodeStatus", GetNodeStatusRequest(), GetNodeStatusResponse, timeout)
        if isinstance(status, Failure):
            return replace(status, unknown=False)
        # From now on, a node of any other cluster refuses this client.
        self._headers.setdefault("drover-cluster", status.cluster_id)
        node.responsive, node.direct = True, status.node.grpc_address == node.address
        return None
