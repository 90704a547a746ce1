"""A connection through gRPC's asyncio API.

gRPC raises `CancelledError` in a task that awaits a call which `close` has cancelled. The task itself was not
cancelled and must get an error instead, so it never awaits an unfinished call directly.
"""

import asyncio
import weakref
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Generic, cast

import grpc
import grpc.aio

from .._credentials import Tls
from .._runtime import Call, ChannelOptions, M, Reader
from .._status import CANCELLED, ENDED, RpcStatus
from ._tasks import Tasks


class AsyncioChannel:
    def __init__(self, tasks: Tasks, target: str, tls: Tls | None, options: ChannelOptions) -> None:
        tasks.check_loop()
        self._tasks, self._loop = tasks, asyncio.get_running_loop()
        self._calls: set[grpc.aio.Call] = set()
        if tls:
            self._channel = grpc.aio.secure_channel(target, grpc.ssl_channel_credentials(*tls), options)
        else:
            self._channel = grpc.aio.insecure_channel(target, options)

    async def call(self, call: Call, response: type[M], timeout: float) -> M | RpcStatus:
        self._tasks.check_loop()
        method = self._channel.unary_unary(call.path, type(call.request).SerializeToString, response.FromString)
        rpc, ended = method(call.request, timeout=timeout, metadata=call.metadata), asyncio.Event()
        self._track(rpc, ended.set)
        try:
            await ended.wait()
            return CANCELLED if rpc.cancelled() else await rpc
        except grpc.RpcError as error:
            return RpcStatus.of(error)
        finally:
            rpc.cancel()

    def stream(self, call: Call, response: type[M], on_end: Callable[[], None]) -> Reader[M]:
        self._tasks.check_loop()
        method = self._channel.unary_stream(call.path, type(call.request).SerializeToString, response.FromString)
        rpc = method(call.request, metadata=call.metadata)
        self._track(rpc, on_end)
        return _Reader(self._tasks, rpc)

    def close(self) -> None:
        for rpc in self._calls.copy():
            rpc.cancel()
        self._tasks.start("drover-close", self._channel.close(None))

    def _track(self, rpc: grpc.aio.Call, on_end: Callable[[], None]) -> None:
        def end(ended: grpc.aio.Call) -> None:
            self._calls.discard(ended)
            if self._loop.is_running():
                on_end()

        self._calls.add(rpc)
        rpc.add_done_callback(end)


class _Reader(Generic[M]):
    """Cancelling a read of gRPC's would cancel the whole call, so each read is a task of its own."""

    def __init__(self, tasks: Tasks, rpc: grpc.aio.UnaryStreamCall[Any, M]) -> None:
        self._tasks, self._rpc = tasks, rpc
        self._next = tasks.start("drover-watch", _read(rpc))
        weakref.finalize(self, _cancel_soon, asyncio.get_running_loop(), rpc).atexit = False

    async def receive(self, timeout: float) -> M | RpcStatus | None:
        await asyncio.wait([self._next], timeout=timeout)
        if not self._next.done():
            return None
        result = CANCELLED if self._next.cancelled() else self._next.result()
        if not isinstance(result, RpcStatus):
            self._next = self._tasks.start("drover-watch", _read(self._rpc))
        return result

    def close(self) -> None:
        self._rpc.cancel()


async def _read(rpc: grpc.aio.UnaryStreamCall[Any, M]) -> M | RpcStatus:
    try:
        response = await rpc.read()
    except grpc.RpcError as error:
        return RpcStatus.of(error)
    return ENDED if response is grpc.aio.EOF else cast(M, response)


def _cancel_soon(loop: asyncio.AbstractEventLoop, rpc: grpc.aio.Call) -> None:
    """The garbage collector may run in any thread, and after the loop has closed."""
    with suppress(RuntimeError):
        loop.call_soon_threadsafe(rpc.cancel)
