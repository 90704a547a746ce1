"""The connections to one endpoint.

Calls share one connection. Watches have their own, because a node limits the streams of each. A retired connection
takes no new streams, and closes with its last one.
"""

import math
import threading
import time

import grpc

from ._credentials import Tls
from ._retry import Failure

# The lowest limit on streams that HTTP/2 recommends to servers and proxies.
_WATCHES_PER_CONNECTION = 100
# Seconds for which a new connection outlasts failures, so that many of them do not cause as many dials.
_MIN_AGE = 1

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
    def __init__(self, address: str, tls: Tls | None, for_watches: bool) -> None:
        self.tls, self.for_watches = tls, for_watches
        self.dialed_at = time.monotonic()
        self.streams = 0
        self.retired = False
        if tls:
            self.channel = grpc.secure_channel(_target(address), grpc.ssl_channel_credentials(*tls), _OPTIONS)
        else:
            self.channel = grpc.insecure_channel(_target(address), _OPTIONS)


class Node:
    def __init__(self, address: str) -> None:
        self.address = address
        self.responsive = False
        # Whether a node advertises the address. Any other may lead to several nodes.
        self.direct = False
        self._connections: list[Connection] = []
        self._closed = False
        self._lock = threading.Lock()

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
                connection = Connection(self.address, tls, for_watch)
                self._connections.append(connection)
            connection.streams += 1
            return connection

    def release(self, connection: Connection) -> None:
        with self._lock:
            connection.streams -= 1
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
