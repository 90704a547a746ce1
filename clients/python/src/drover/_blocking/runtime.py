"""The runtime whose coroutines block instead of suspending. Background work runs in daemon threads."""

import threading
import time
from collections.abc import Callable

from .._credentials import Tls
from .._runtime import Channel, ChannelOptions, Flag, Operation, T
from .adapt import run
from .channel import BlockingChannel


class _Flag:
    def __init__(self) -> None:
        self._event = threading.Event()
        self.set, self.is_set = self._event.set, self._event.is_set

    async def wait(self, timeout: float) -> None:
        self._event.wait(timeout)


class BlockingRuntime:
    def __init__(self) -> None:
        self._running: dict[threading.Thread, Flag] = {}

    def dial(self, target: str, tls: Tls | None, options: ChannelOptions) -> Channel:
        return BlockingChannel(target, tls, options)

    def flag(self) -> Flag:
        return _Flag()

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def spawn(self, name: str, work: Operation[None]) -> Flag:
        def main() -> None:
            try:
                run(work)
            finally:
                self._running.pop(thread).set()

        thread = threading.Thread(target=main, name=name, daemon=True)
        ended = self._running[thread] = _Flag()
        try:
            thread.start()
        except RuntimeError:
            self._running.pop(thread).set()
            work.close()
            raise
        return ended

    async def shield(self, work: Operation[T], undo: Callable[[], Operation[None]] | None = None) -> T:
        return await work

    async def join_shielded(self, timeout: float) -> None:
        """A thread cannot be cancelled, so `shield` leaves nothing in the background."""

    async def join(self, timeout: float) -> None:
        deadline = time.monotonic() + timeout
        for thread, ended in self._running.copy().items():
            if thread is not threading.current_thread():
                await ended.wait(deadline - time.monotonic())
