"""The background tasks of one client. An event loop holds only weak references to its tasks."""

import asyncio
from typing import Any

from .._runtime import Operation, T


class Tasks:
    def __init__(self) -> None:
        self._running: set[asyncio.Task[Any]] = set()
        self._loop: asyncio.AbstractEventLoop | None = None

    def check_loop(self) -> None:
        """The first caller's loop is the client's."""
        self._loop = self._loop or asyncio.get_running_loop()
        if asyncio.get_running_loop() is not self._loop:
            raise RuntimeError("the client belongs to another event loop; nothing was sent; connect in this loop")

    def start(self, name: str, work: Operation[T]) -> asyncio.Task[T]:
        try:
            self.check_loop()
        except RuntimeError:
            work.close()
            raise
        task = asyncio.create_task(work, name=name)
        self._running.add(task)
        task.add_done_callback(self._running.discard)
        return task

    async def join(self, timeout: float) -> None:
        """Waits for the tasks that run now. Cancels none of them."""
        if self._running:
            await asyncio.wait(self._running, timeout=timeout)
