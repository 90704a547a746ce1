"""The runtime for asyncio.

It waits with `asyncio.wait`, which neither cancels what it waits for nor, as `wait_for` can before Python 3.12,
swallows the caller's cancellation.
"""

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress

from .._credentials import Tls
from .._errors import DroverError
from .._runtime import Channel, ChannelOptions, Flag, Operation, T
from ._channel import AsyncioChannel
from ._tasks import Tasks

_log = logging.getLogger("drover")


class _Flag:
    def __init__(self) -> None:
        self._future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._is_set = False

    def set(self) -> None:
        # `Lock.held` can get here from a worker thread, or after the loop has closed.
        self._is_set = True
        with suppress(RuntimeError):
            self._future.get_loop().call_soon_threadsafe(self._future.cancel)

    def is_set(self) -> bool:
        return self._is_set

    async def wait(self, timeout: float) -> None:
        await asyncio.wait([self._future], timeout=timeout)


class AsyncioRuntime:
    def __init__(self) -> None:
        self._background, self._shielded = Tasks(), Tasks()

    def dial(self, target: str, tls: Tls | None, options: ChannelOptions) -> Channel:
        return AsyncioChannel(self._background, target, tls, options)

    def flag(self) -> Flag:
        return _Flag()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def spawn(self, name: str, work: Operation[None]) -> Flag:
        ended = _Flag()
        self._background.start(name, work).add_done_callback(lambda _: ended.set())
        return ended

    async def shield(self, work: Operation[T], undo: Callable[[], Operation[None]] | None = None) -> T:
        task = self._shielded.start("drover-shielded", work)
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError:
            self._shielded.start("drover-cleanup", _clean_up(task, undo))
            raise
        return task.result()

    async def join_shielded(self, timeout: float) -> None:
        await self._shielded.join(timeout)

    async def join(self, timeout: float) -> None:
        await self._shielded.join(timeout)
        await self._background.join(timeout)


async def _clean_up(task: asyncio.Task[T], undo: Callable[[], Operation[None]] | None) -> None:
    try:
        await task
        if undo:
            await undo()
    except DroverError as error:
        _log.warning("cannot clean up after a cancelled call, so its lock may last until its TTL: %s", error)
