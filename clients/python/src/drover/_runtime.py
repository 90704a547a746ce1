"""What the core needs from outside: connections, waiting and concurrency.

The core is written once, as coroutines that await nothing but these interfaces. `aio._runtime` implements them with
asyncio. `_blocking.runtime` implements them by blocking, so there a coroutine finishes in one step, without an event
loop. The core must therefore be safe both for threads and for a cancellation at any `await`. It has no asynchronous
generators, because an event loop that runs in a blocking caller's thread would adopt them.
"""

from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from typing import Any, Protocol, TypeVar

from google.protobuf.message import Message

from ._credentials import Tls
from ._status import RpcStatus

T = TypeVar("T")
M = TypeVar("M", bound=Message)
M_co = TypeVar("M_co", bound=Message, covariant=True)

Operation = Coroutine[Any, Any, T]
ChannelOptions = Sequence[tuple[str, int | str]]


@dataclass(slots=True, repr=False)
class Call:
    path: str
    request: Message
    metadata: tuple[tuple[str, str], ...]


class Reader(Protocol[M_co]):
    """The responses of a streaming call, read one ahead. The call is cancelled when the reader is collected."""

    async def receive(self, timeout: float) -> M_co | RpcStatus | None:
        """Returns `None` after the timeout. A status is the last result. A cancellation loses no result."""

    def close(self) -> None: ...


class Channel(Protocol):
    async def call(self, call: Call, response: type[M], timeout: float) -> M | RpcStatus: ...

    def stream(self, call: Call, response: type[M], on_end: Callable[[], None]) -> Reader[M]: ...

    def close(self) -> None:
        """Ends all calls with the status `CANCELLED`."""


class Flag(Protocol):
    def set(self) -> None: ...

    def is_set(self) -> bool: ...

    async def wait(self, timeout: float) -> None: ...


class Runtime(Protocol):
    """Serves one client, and those derived from it."""

    def dial(self, target: str, tls: Tls | None, options: ChannelOptions) -> Channel:
        """Returns a channel, which connects on its first call."""

    def flag(self) -> Flag: ...

    async def sleep(self, seconds: float) -> None: ...

    def spawn(self, name: str, work: Operation[None]) -> Flag:
        """Starts background work, and returns a flag that is set when it ends. Raises `RuntimeError` if it cannot."""

    async def shield(self, work: Operation[T], undo: Callable[[], Operation[None]] | None = None) -> T:
        """If the caller is cancelled, `work` continues in the background, followed by `undo` if it succeeds."""

    async def join_shielded(self, timeout: float) -> None:
        """Waits for the work that `shield` currently runs in the background."""

    async def join(self, timeout: float) -> None:
        """Waits for all background work."""
