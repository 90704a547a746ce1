"""A connection through gRPC's blocking API."""

import threading
import weakref
from collections.abc import Callable, Iterable
from queue import Empty, SimpleQueue
from typing import Generic

import grpc

from .._credentials import Tls
from .._runtime import Call, ChannelOptions, M, Reader
from .._status import CANCELLED, ENDED, RpcStatus


class BlockingChannel:
    def __init__(self, target: str, tls: Tls | None, options: ChannelOptions) -> None:
        self._closed = False
        if tls:
            self._channel = grpc.secure_channel(target, grpc.ssl_channel_credentials(*tls), options)
        else:
            self._channel = grpc.insecure_channel(target, options)

    async def call(self, call: Call, response: type[M], timeout: float) -> M | RpcStatus:
        try:
            method = self._channel.unary_unary(call.path, type(call.request).SerializeToString, response.FromString)
            return method(call.request, timeout=timeout, metadata=call.metadata)
        except grpc.RpcError as error:
            return RpcStatus.of(error)
        except ValueError:
            if self._closed:
                return CANCELLED
            raise

    def stream(self, call: Call, response: type[M], on_end: Callable[[], None]) -> Reader[M]:
        try:
            method = self._channel.unary_stream(call.path, type(call.request).SerializeToString, response.FromString)
            responses = method(call.request, metadata=call.metadata)
        except ValueError:
            if self._closed:
                return _Reader((), lambda: None, on_end)
            raise
        return _Reader(responses, responses.cancel, on_end)

    def close(self) -> None:
        self._closed = True
        self._channel.close()


class _Reader(Generic[M]):
    """gRPC has no read with a timeout, so a thread reads."""

    def __init__(self, responses: Iterable[M], cancel: Callable[[], object], on_end: Callable[[], None]) -> None:
        self._results: SimpleQueue[M | RpcStatus] = SimpleQueue()
        self._demand: SimpleQueue[bool] = SimpleQueue()
        # The thread has no reference to the reader, so an abandoned one is closed too.
        self._finalize = weakref.finalize(self, _cancel, cancel, self._demand)
        arguments = (responses, self._results, self._demand, on_end)
        threading.Thread(target=_read, args=arguments, name="drover-watch", daemon=True).start()

    async def receive(self, timeout: float) -> M | RpcStatus | None:
        try:
            result = self._results.get(timeout=timeout)
        except Empty:
            return None
        self._demand.put(True)
        return result

    def close(self) -> None:
        self._finalize()


def _read(
    responses: Iterable[M], results: SimpleQueue[M | RpcStatus], demand: SimpleQueue[bool], on_end: Callable[[], None]
) -> None:
    status = ENDED
    try:
        for response in responses:
            results.put(response)
            if not demand.get():
                break
    except grpc.RpcError as error:
        status = RpcStatus.of(error)
    finally:
        results.put(status)
        on_end()


def _cancel(cancel: Callable[[], object], demand: SimpleQueue[bool]) -> None:
    demand.put(False)
    cancel()
