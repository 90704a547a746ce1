"""Turns the core's coroutines into plain calls. On the blocking runtime they never suspend."""

import functools
import inspect
from collections.abc import AsyncIterator, Awaitable, Callable, Generator
from typing import Concatenate, Generic, ParamSpec, TypeVar

from .._runtime import T
from .._types import completed

C = TypeVar("C")
U = TypeVar("U")
P = ParamSpec("P")


class Wrapper(Generic[C]):
    def __init__(self, core: C) -> None:
        self._core = core


class _StoppedError(Exception):
    """Carries a callback's `StopIteration`, which a coroutine would replace with `RuntimeError`."""


def run(operation: Awaitable[T]) -> T:
    try:
        next(operation.__await__())
    except StopIteration as finished:
        result: T = finished.value
        return result
    except _StoppedError as stopped:
        raise stopped.args[0] from None
    raise AssertionError("the core awaited something other than its runtime")


async def call_back(callback: Callable[[U], T], argument: U) -> T:
    try:
        return completed(callback(argument))
    except StopIteration as error:
        raise _StoppedError(error) from None


def iterate(items: AsyncIterator[T]) -> Generator[T, None, None]:
    while True:
        try:
            item = run(anext(items))
        except StopAsyncIteration:
            return
        yield item


def returning(
    method: Callable[Concatenate[C, P], U], convert: Callable[[U], T]
) -> Callable[Concatenate[Wrapper[C], P], T]:
    """A wrapper's method with the parameters and documentation of the core's, and a converted result."""

    @functools.wraps(method)
    def wrapped(self: Wrapper[C], /, *args: P.args, **kwargs: P.kwargs) -> T:
        return convert(method(self._core, *args, **kwargs))

    if not inspect.iscoroutinefunction(method):
        # Otherwise `help` would show the core's result type.
        vars(wrapped)["__signature__"] = inspect.signature(method).replace(return_annotation=inspect.Signature.empty)
    return wrapped


def blocking(method: Callable[Concatenate[C, P], Awaitable[T]]) -> Callable[Concatenate[Wrapper[C], P], T]:
    """A wrapper's method that runs the core's to its end."""
    return returning(method, run)


def plain(method: Callable[Concatenate[C, P], T]) -> Callable[Concatenate[Wrapper[C], P], T]:
    """A wrapper's method for one of the core's that is no coroutine."""
    return returning(method, lambda result: result)
