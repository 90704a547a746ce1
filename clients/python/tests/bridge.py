"""Gives `drover.aio` the blocking client's interface, so that each test runs against both.

Every call runs as a task on one event loop in another thread. The tests' callbacks block, so they get threads too.
"""

import asyncio
import inspect
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import drover

LOOP = asyncio.new_event_loop()
LOOP.set_default_executor(ThreadPoolExecutor(64))
threading.Thread(target=LOOP.run_forever, name="bridge", daemon=True).start()


def on_loop(function, *args, **kwargs):
    async def call():
        result = function(*args, **kwargs)
        return await result if inspect.isawaitable(result) else result

    return asyncio.run_coroutine_threadsafe(call(), LOOP).result()


def connect(*args, **kwargs):
    return Bridged(on_loop(drover.aio.connect, *args, **kwargs))


class Bridged:
    def __init__(self, core):
        self._core = core

    def __getattr__(self, name):
        if not inspect.isfunction(getattr(type(self._core), name, None)):
            return on_loop(getattr, self._core, name)
        method = getattr(self._core, name)
        return lambda *args, **kwargs: _outward(on_loop(method, *map(_inward, args), **kwargs))

    def __enter__(self):
        return self.__aenter__()

    def __exit__(self, *error):
        return on_loop(self._core.__aexit__, *error)

    def __iter__(self):
        return self.__aiter__()

    def __next__(self):
        try:
            return self.__anext__()
        except StopAsyncIteration:
            raise StopIteration from None


def _outward(value):
    is_async = isinstance(value, drover.aio.Transaction) or hasattr(value, "__aenter__") or hasattr(value, "__anext__")
    return Bridged(value) if is_async else value


def _inward(value):
    if callable(value):
        return lambda argument: asyncio.to_thread(value, _outward(argument))
    return value._core if isinstance(value, Bridged) else value


APIS = {"threads": drover, "tasks": sys.modules[__name__]}
