"""A TCP relay, which stands for a load balancer or for the network in front of a node."""

import select
import socket
import socketserver
import threading
from contextlib import suppress
from pathlib import Path


class Relay(socketserver.ThreadingTCPServer):
    """Forwards each new connection to `target`, unless `refuses` its socket."""

    daemon_threads = True
    request_queue_size = 256

    def __init__(self, host, target):
        super().__init__((host, 0), None)
        self.address, self.target = f"{host}:{self.server_address[1]}", target
        self.refuses, self.sockets = lambda _: False, set()
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def cut(self, refuses):
        self.refuses = refuses
        for near in self.sockets.copy():
            with suppress(OSError):
                if refuses(near):
                    near.shutdown(socket.SHUT_RDWR)

    def __exit__(self, *_):
        self.shutdown()
        self.cut(lambda _: True)
        self.server_close()

    def finish_request(self, near, _):
        self.sockets.add(near)
        with suppress(OSError):
            if not self.refuses(near):
                with socket.create_connection(self.target.split(":")) as far:
                    _copy({near: far, far: near})
        self.sockets.remove(near)


def _copy(other):
    for end in other:
        end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    while True:
        for end in select.select(other, [], [])[0]:
            if not (data := end.recv(1 << 16)):
                return
            other[end].sendall(data)


def is_from(process, near):
    """Whether `process` holds the other end of the connection."""
    files = set()
    for descriptor in Path(f"/proc/{process.pid}/fd").iterdir():
        with suppress(OSError):
            files.add(str(descriptor.readlink()))
    ports = (f"{near.getpeername()[1]:04X}", f"{near.getsockname()[1]:04X}")
    rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
    return any((row[1][-4:], row[2][-4:]) == ports and f"socket:[{row[9]}]" in files for row in rows)
