"""Increment, append and swap."""

import time
from contextlib import suppress

from ._errors import DroverError, UnknownOutcomeError
from ._runtime import M
from ._session import Atomic, Session
from ._types import Duration, check_increment, to_ttl_ms
from .v1 import kv_pb2 as kv

# These may be the recorded result of an earlier attempt, or come from a node that knows nothing of that attempt.
_AMBIGUOUS = ("FAILED_PRECONDITION", "VALUE_TOO_LARGE")


async def increment(session: Session, key: bytes, by: int, ttl: Duration | None) -> int:
    check_increment(by)
    request = kv.IncrementRequest(key=key, by=by, ttl_ms=to_ttl_ms(ttl))
    return (await _send(session, "Kv/Increment", request, kv.IncrementResponse)).count


async def append(session: Session, key: bytes, value: bytes, ttl: Duration | None) -> int:
    request = kv.AppendValueRequest(key=key, value=value, ttl_ms=to_ttl_ms(ttl))
    return (await _send(session, "Kv/Append", request, kv.AppendValueResponse)).length


async def swap(session: Session, key: bytes, value: bytes, ttl: Duration | None) -> bytes | None:
    request = kv.SwapRequest(key=key, value=value, ttl_ms=to_ttl_ms(ttl))
    response = await _send(session, "Kv/Swap", request, kv.SwapResponse)
    return response.previous.value if response.HasField("previous") else None


async def _send(session: Session, method: str, request: Atomic, response: type[M]) -> M:
    deadline = time.monotonic() + session.timeout
    while True:
        try:
            return await session.until(deadline).write(method, request, response)
        except UnknownOutcomeError as error:
            if error.reason not in _AMBIGUOUS:
                raise
            if await session.until(deadline).settle(error.request) is not None:
                # The request still has its idempotency key, so this returns the recorded result.
                with suppress(DroverError):
                    return await session.until(deadline).call(method, request, response)
                raise
