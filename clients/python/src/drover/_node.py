"""One address: its health and its connections.

Calls share one connection. Watches have their own, because a node limits the streams of each. A retired connection
takes no new streams, and closes with its last one.
"""

import math
import threading
import time

from ._credentials import Tls
from ._retry import Failure
from ._runtime import Channel, Runtime

# The lowest limit on streams that HTTP/2 recommends to servers and proxies.
_WATCHES_PER_CONNECTION = 100
# Seconds for which a new connection outlasts failures, so that many of them do not cause as many dials.
_MIN_AGE = 1
# Seconds after an outage for which a node is not preferred. One that is cut off or full still responds to probes.
_AVOID = 5.0
# The most seconds between two background probes of an unreachable address.
_MAX_PROBE_INTERVAL = 30.0

_OPTIONS = (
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
    # Another dial of a name with several addresses may then reach another node.
    ("grpc.service_config", '{"loadBalancingConfig": [{"pick_first": {"shuffleAddressList": true}}]}'),
)


class Connection:
    def __init__(self, channel: Channel, tls: Tls | None, for_watches: bool) -> None:
        self.channel, self.tls, self.for_watches = channel, tls, for_watches
        self.dialed_at = time.monotonic()
        self.streams = 0
        self.retired = False


class Node:
    def __init__(self, runtime: Runtime, address: str, *, is_endpoint: bool) -> None:
        self._runtime, self.address, self.is_endpoint = runtime, address, is_endpoint
        # The node that responded to the last probe, or zero.
        self.id = 0
        self.responsive = self.has_responded = False
        self.failed_at = self.next_probe_at = -math.inf
        # When the oldest attempt began that was cancelled since the last success.
        self.stalled_since = math.inf
        self._probe_interval = 0.0
        # Whether a node advertises the address. Any other may lead to several nodes.
        self.direct = False
        self._connections: list[Connection] = []
        self._closed = False
        self._lock = threading.Lock()

    @property
    def is_healthy(self) -> bool:
        return self.responsive and time.monotonic() - self.failed_at >= _AVOID

    def mark_responsive(self, node_id: int) -> None:
        self.id, self.responsive, self.has_responded = node_id, True, True
        self.next_probe_at, self._probe_interval = -math.inf, 0

    def mark_unreachable(self) -> None:
        """Delays the next background probe, and stops gRPC from redialing until then."""
        self.id, self.responsive = 0, False
        self._probe_interval = min(2 * self._probe_interval + 1, _MAX_PROBE_INTERVAL)
        self.next_probe_at = time.monotonic() + self._probe_interval
        self.disconnect()

    def acquire(self, tls: Tls | None, *, for_watch: bool) -> Connection | None:
        """Returns a connection for one more stream, or `None` after `close`."""
        limit = _WATCHES_PER_CONNECTION if for_watch else math.inf
        with self._lock:
            if self._closed:
                return None
            for connection in self._connections:
                connection.retired |= connection.tls != tls
                if not connection.retired and connection.for_watches == for_watch and connection.streams < limit:
                    break
            else:
                connection = Connection(self._runtime.dial(_target(self.address), tls, _OPTIONS), tls, for_watch)
                self._connections.append(connection)
            connection.streams += 1
            return connection

    def release(self, connection: Connection) -> None:
        with self._lock:
            connection.streams -= 1
        if connection.retired or len(self._connections) > 1:
            self._close_unused()

    def disconnect(self) -> None:
        """Retires all connections."""
        with self._lock:
            for connection in self._connections:
                connection.retired = True
        self._close_unused()

    def _close_unused(self) -> None:
        with self._lock:
            unused = [one for one in self._connections if one.retired and not one.streams]
            for one in unused:
                self._connections.remove(one)
        for one in unused:
            one.channel.close()

    def report(self, connection: Connection, failure: Failure) -> None:
        """Retires the connection if another may avoid the failure. A watch may have hit the limit on streams."""
        is_old = time.monotonic() - connection.dialed_at >= _MIN_AGE
        if (connection.for_watches or not self.direct) and (failure.is_disk_full or (failure.is_outage and is_old)):
            with self._lock:
                connection.retired = True

    def close(self) -> None:
        with self._lock:
            self._closed = True
            connections, self._connections = self._connections, []
        for connection in connections:
            connection.channel.close()


def _target(address: str) -> str:
    return f"dns:///{address}"
