"""Increment, append and swap. Below cluster version 0.4, a transaction gives the same result."""

import time
from contextlib import suppress

from . import _transaction, _update
from ._errors import DefiniteError, DroverError, UnknownOutcomeError
from ._runtime import M
from ._session import Atomic, Session
from ._types import Duration, to_ttl_ms
from .v1 import kv_pb2 as kv

# These may be the recorded result of an earlier attempt, or come from a node that knows nothing of that attempt.
_AMBIGUOUS = ("FAILED_PRECONDITION", "VALUE_TOO_LARGE")


async def increment(session: Session, key: bytes, by: int, ttl: Duration | None) -> int:
    if type(by) is not int or by not in _update.INT64:
        raise ValueError(f"by must be a 64-bit integer, not {by!r}")
    request = kv.IncrementRequest(key=key, by=by, ttl_ms=to_ttl_ms(ttl))
    if response := await _send(session, "Kv/Increment", request, kv.IncrementResponse):
        return response.count
    return await _transaction.run(session, lambda txn: _update.increment(txn, key, by, ttl))


async def append(session: Session, key: bytes, value: bytes, ttl: Duration | None) -> int:
    request = kv.AppendValueRequest(key=key, value=value, ttl_ms=to_ttl_ms(ttl))
    if response := await _send(session, "Kv/Append", request, kv.AppendValueResponse):
        return response.length
    return await _transaction.run(session, lambda txn: _update.append(txn, key, value, ttl))


async def swap(session: Session, key: bytes, value: bytes, ttl: Duration | None) -> bytes | None:
    request = kv.SwapRequest(key=key, value=value, ttl_ms=to_ttl_ms(ttl))
    if response := await _send(session, "Kv/Swap", request, kv.SwapResponse):
        return response.previous.value if response.HasField("previous") else None
    return await _transaction.run(session, lambda txn: _update.swap(txn, key, value, ttl))


async def _send(session: Session, method: str, request: Atomic, response: type[M]) -> M | None:
    """Returns `None` if the cluster lacks the operation, and no attempt can apply."""
    deadline = time.monotonic() + session.timeout
    while True:
        try:
            return await session.until(deadline).write(method, request, response)
        except DefiniteError as error:
            if error.detail in ("ATOMICS_UNSUPPORTED", "UNIMPLEMENTED"):
                return None
            raise
        except UnknownOutcomeError as error:
            if error.reason not in _AMBIGUOUS:
                raise
            if await session.until(deadline).settle(error.request) is not None:
                # The request still has its idempotency key, so this returns the recorded result.
                with suppress(DroverError):
                    return await session.until(deadline).call(method, request, response)
                raise
