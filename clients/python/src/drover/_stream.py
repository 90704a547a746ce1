"""One streaming call to a node."""

from functools import partial
from typing import Generic

from google.protobuf.message import Message

from ._node import Node
from ._pool import CLOSED, REPLACED, Pool
from ._retry import Failure
from ._runtime import M, Reader
from ._status import RpcStatus


class Stream(Generic[M]):
    def __init__(
        self, pool: Pool, node: Node, method: str, request: Message, response: type[M], *, for_watch: bool
    ) -> None:
        self.node, self._pool, self._secrets = node, pool, pool.credentials.current()
        self._connection = node.acquire(self._secrets.tls, for_watch=for_watch)
        self._reader: Reader[M] | None = None
        if self._connection:
            call = pool.to_call(method, request, self._secrets)
            self._reader = self._connection.channel.stream(call, response, partial(node.release, self._connection))

    async def receive(self, timeout: float) -> M | Failure | None:
        """Returns `None` after the timeout. A failure is the last result."""
        if self._pool.successor:
            return REPLACED
        if not self._reader:
            return CLOSED
        result = await self._reader.receive(max(timeout, 0))
        return self._pool.failure(self.node, result, self._secrets) if isinstance(result, RpcStatus) else result

    def abandon(self, failure: Failure) -> None:
        """Closes a stream that has failed or stalled."""
        if self._connection:
            self.node.report(self._connection, failure)
        self.close()

    def close(self) -> None:
        if self._reader:
            self._reader.close()
