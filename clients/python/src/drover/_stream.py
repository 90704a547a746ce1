"""One `WatchOne` call. gRPC has no read with a timeout, so a thread reads one response ahead."""

import threading
import weakref
from collections.abc import Callable, Iterator
from functools import partial
from queue import Empty, SimpleQueue

import grpc

from ._node import Node
from ._pool import CLOSED, Pool
from ._retry import Failure
from .v1.watch_pb2 import WatchCreate, WatchResponse

_METHOD = "/drover.v1.Watch/WatchOne"


class Stream:
    def __init__(self, pool: Pool, node: Node, request: WatchCreate) -> None:
        self.node = node
        self._results: SimpleQueue[WatchResponse | Failure] = SimpleQueue()
        self._demand: SimpleQueue[bool] = SimpleQueue()
        secrets, call = pool.credentials.current(), None
        self._connection = connection = node.acquire(secrets.tls, for_watch=True)
        try:
            if connection:
                method = connection.channel.unary_stream(
                    _METHOD, WatchCreate.SerializeToString, WatchResponse.FromString
                )
                call = method(request, metadata=pool.metadata(secrets))
        except ValueError:
            if not pool.closed:
                raise
        if connection and call:
            explain, release = partial(pool.failure, node, sent=secrets), partial(node.release, connection)
            arguments = (node.address, call, self._results, self._demand, explain, release)
            threading.Thread(target=_read, args=arguments, name="drover-watch", daemon=True).start()
        else:
            self._results.put(CLOSED)
        # The thread has no reference to the stream, so an abandoned one is closed too.
        self.close = weakref.finalize(self, _cancel, call, self._demand)

    def abandon(self, failure: Failure) -> None:
        """Closes a stream that has failed or stalled."""
        if self._connection:
            self.node.report(self._connection, failure)
        self.close()

    def receive(self, timeout: float) -> WatchResponse | Failure | None:
        """Returns `None` after the timeout. A failure is the last result."""
        try:
            result = self._results.get(timeout=max(timeout, 0))
        except Empty:
            return None
        self._demand.put(True)
        return result


def _read(
    address: str,
    call: Iterator[WatchResponse],
    results: SimpleQueue[WatchResponse | Failure],
    demand: SimpleQueue[bool],
    explain: Callable[[grpc.RpcError], Failure],
    release: Callable[[], None],
) -> None:
    failure = Failure("UNAVAILABLE", f"the watch on {address} ended")
    try:
        for response in call:
            results.put(response)
            if not demand.get():
                break
    except grpc.RpcError as error:
        failure = explain(error)
    finally:
        results.put(failure)
        release()


def _cancel(call: grpc.RpcContext | None, demand: SimpleQueue[bool]) -> None:
    demand.put(False)
    if call:
        call.cancel()
