"""One channel per endpoint. Any node serves any request, so the pool stays with an endpoint until it fails."""

import logging
import random
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import TypeVar

import grpc
from google.protobuf.message import Message

from ._retry import Failure, Retry
from ._status import to_failure
from .v1.cluster_pb2 import GetNodeStatusRequest, GetNodeStatusResponse

T = TypeVar("T")
M = TypeVar("M", bound=Message)

CLOSED = Failure("FAILED_PRECONDITION", "the client is closed")

_log = logging.getLogger("drover")
_CHANNEL_OPTIONS = (
    ("grpc.max_receive_message_length", 256 << 20),
    ("grpc.enable_http_proxy", 0),
    ("grpc.enable_retries", 0),
    ("grpc.service_config_disable_resolution", 1),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1000),
    ("grpc.dns_min_time_between_resolutions_ms", 1000),
    # Pings during calls replace a connection whose peer has vanished.
    ("grpc.keepalive_time_ms", 2000),
    ("grpc.keepalive_timeout_ms", 5000),
    ("grpc.http2.ping_timeout_ms", 5000),
    ("grpc.http2.max_pings_without_data", 0),
)


@dataclass
class Node:
    address: str
    channel: grpc.Channel
    responsive: bool = False


class Pool:
    def __init__(self, addresses: list[str], tls: grpc.ChannelCredentials | None, headers: dict[str, str]) -> None:
        self.nodes = [Node(address, _channel(address, tls)) for address in addresses]
        self.closed = False
        # `Client.close` calls each with a timeout, while the channels are still open.
        self.on_close: set[Callable[[float], None]] = set()
        self._headers = headers
        self._current = self.nodes[0]

    @property
    def metadata(self) -> tuple[tuple[str, str], ...]:
        return tuple(self._headers.items())

    def run(self, attempt: Callable[[Node, float], T | Failure], timeout: float, *, is_write: bool, slow: bool) -> T:
        """Calls `attempt` with a node and a timeout until it succeeds. A `slow` attempt gets all the remaining time."""
        deadline, retry, node = time.monotonic() + timeout, Retry(is_write, len(self.nodes)), self._current
        while True:
            unreachable = self._probe(node, retry.attempt_timeout(deadline - time.monotonic()))
            remaining = deadline - time.monotonic()
            result = unreachable or attempt(node, remaining if slow else retry.attempt_timeout(remaining))
            if not isinstance(result, Failure):
                return result
            _log.debug("an attempt on %s failed: %s", node.address, result)
            # Also when the request ends here, so that the next one does not wait for the same node.
            if result.is_transient or result.bad_endpoint:
                node = self.leave(node)
            time.sleep(retry.backoff(result, deadline - time.monotonic(), random.random()))

    def send(self, node: Node, method: str, request: Message, response: type[M], timeout: float) -> M | Failure:
        """Makes one attempt."""
        if timeout <= 0:
            return Failure("TIMEOUT", "the deadline passed before the request was sent")
        try:
            call = node.channel.unary_unary(
                f"/drover.v1.{method}", type(request).SerializeToString, response.FromString
            )
            return call(request, timeout=timeout, metadata=self.metadata)
        except grpc.RpcError as error:
            return to_failure(node.address, error)
        except ValueError:
            if self.closed:
                return CLOSED
            raise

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
            node.channel.close()

    def _probe(self, node: Node, timeout: float) -> Failure | None:
        """Checks a new or failed node, because a write that is sent to a hung one has an unknown outcome."""
        if node.responsive:
            return None
        status = self.send(node, "Cluster/GetNodeStatus", GetNodeStatusRequest(), GetNodeStatusResponse, timeout)
        if isinstance(status, Failure):
            return replace(status, unknown=False)
        # From now on, a node of any other cluster refuses this client.
        self._headers.setdefault("drover-cluster", status.cluster_id)
        node.responsive = True
        return None


def _channel(address: str, tls: grpc.ChannelCredentials | None) -> grpc.Channel:
    target = f"dns:///{address}"
    return (
        grpc.secure_channel(target, tls, _CHANNEL_OPTIONS) if tls else grpc.insecure_channel(target, _CHANNEL_OPTIONS)
    )
