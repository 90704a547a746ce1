"""Lets a caller write either `await db.lock(name)` or `async with db.lock(name)`."""

from collections.abc import Coroutine, Generator
from contextlib import AbstractAsyncContextManager
from typing import Any, TypeVar

from ._runtime import Operation

R = TypeVar("R", bound=AbstractAsyncContextManager[Any])


class Opening(Coroutine[Any, Any, R]):
    """A coroutine that returns a resource. As a context manager, it also closes the resource."""

    def __init__(self, operation: Operation[R]) -> None:
        self._operation = operation

    def __await__(self) -> Generator[Any, None, R]:
        return self._operation.__await__()

    def send(self, value: Any) -> Any:
        return self._operation.send(value)

    def throw(self, *error: Any) -> Any:
        return self._operation.throw(*error)

    def close(self) -> None:
        self._operation.close()

    async def __aenter__(self) -> R:
        self._resource = await self._operation
        return self._resource

    async def __aexit__(self, *error: Any) -> None:
        await self._resource.__aexit__(*error)
