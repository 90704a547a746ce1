"""Locks and elections, with the protocol of docs/using/locks.md: a key with a TTL, written only by compare-and-set."""

import logging
import math
import random
import time
import warnings
import weakref
from dataclasses import dataclass

from . import _holder, _turn
from ._claim import Claim, now
from ._errors import DroverError, LockBusyError, SnapshotTooOldError
from ._retry import is_temporary
from ._runtime import Operation
from ._session import Session
from ._transaction import Transaction
from ._types import TICKS_PER_SECOND, Duration, to_seconds
from ._watch import open_watch
from .v1.watch_pb2 import WatchCreate

_log = logging.getLogger("drover")

# The most seconds between two reads by a waiter. Cluster time can jump past an expiry.
_MAX_POLL = 20
# Waiters spread their attempts over this many seconds, so that the fastest does not always win.
_MAX_JITTER = 0.025
_RETRY_DELAY = 0.2


class Lock:
    """An acquired lock, which is renewed in the background until it is released or lost.

    Holders can overlap, for example if a process pauses. Only `token` and `check` are safe against that.
    """

    token: int = 0
    """The fencing token. Each later holder has a higher one."""

    def __init__(self, claim: Claim) -> None:
        self._claim, self.token = claim, claim.token
        weakref.finalize(self, _warn_if_held, claim).atexit = False

    @property
    def held(self) -> bool:
        """False once the lock is released or lost. It never becomes true again."""
        return self._claim.held

    async def wait_lost(self, timeout: Duration | None = None) -> bool:
        """Waits until the lock is no longer held. Returns false if the timeout passes first."""
        return not await self._claim.hold_until(math.inf if timeout is None else now() + to_seconds("timeout", timeout))

    def check(self, txn: Transaction) -> Operation[None]:
        """Lets `txn` commit only while the cluster records this holder. Raises `LockLostError` if it does not."""
        return self._claim.check(txn)

    async def release(self) -> None:
        """Stops the renewals and deletes the key. A second call does nothing.

        Raises `LockLostError` if the lock was lost before. After any other error, the lock expires with its TTL.
        """
        await self._claim.release()

    async def __aenter__(self) -> "Lock":
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            await self.release()
        except DroverError as error:
            if kind is None:
                raise
            _log.warning("cannot release the lock %r: %s", self._claim.name, error)


async def acquire(session: Session, name: bytes, value: bytes, ttl: float, wait: float) -> Lock:
    waiter, has_warned = _Waiter(session, name, value, ttl, now() + wait), False
    while True:
        try:
            if lock := await waiter.take_or_wait():
                return lock
            has_warned = False
        except DroverError as error:
            if not waiter.outlasts(error):
                raise
            if not has_warned:
                _log.warning("the wait for the lock %r is interrupted; retrying: %s", name, error)
            has_warned = True
            await session.pool.runtime.sleep(_RETRY_DELAY)


@dataclass
class _Waiter:
    session: Session
    name: bytes
    value: bytes
    ttl: float
    deadline: float
    has_waited: bool = False

    def outlasts(self, error: DroverError) -> bool:
        """A wait with a limit begins only once it has reached the cluster."""
        is_waiting = self.deadline == math.inf or (self.has_waited and now() < self.deadline)
        return is_waiting and (is_temporary(error) or isinstance(error, SnapshotTooOldError))

    async def take_or_wait(self) -> Lock | None:
        """Reads the lock, then takes it or waits for it to change."""
        session, name = self.session, self.name
        (entry,), read_ts = await session.get_many([name])
        if not (entry or self.has_waited) and await _turn.must_yield(session, name, read_ts):
            await session.pool.runtime.sleep(_turn.YIELD)
        holder, is_last = _holder.decode(entry), now() >= self.deadline
        if not holder and await (claim := Claim(session, name, self.value, self.ttl)).try_acquire():
            return Lock(claim)
        if is_last:
            raise _busy(name, f"is held with token {holder.token}" if holder else "went to another client")
        self.has_waited = True
        if entry:
            expires_in = (entry.expire_at - read_ts) / TICKS_PER_SECOND if entry.expire_at else math.inf
            await _wait_for_write(session, name, read_ts, min(expires_in, _MAX_POLL, self.deadline - now()))
            await session.pool.runtime.sleep(random.uniform(0, _MAX_JITTER))
        return None


async def _wait_for_write(session: Session, name: bytes, after: int, limit: float) -> None:
    """Waits up to `limit` seconds for a write to the key above `after`."""
    async with await open_watch(session, WatchCreate(key=name, after_ts=after)) as watch:
        until = time.monotonic() + limit
        while not await watch.poll(max(min(until - time.monotonic(), 1), 0.01)):
            # A watch reconnects forever, whereas the next request raises an error that is final.
            if watch.interruption or time.monotonic() >= until:
                return


def _busy(name: bytes, state: str) -> LockBusyError:
    return LockBusyError("LOCKED", f"the lock {name!r} {state}; nothing was changed")


def _warn_if_held(claim: Claim) -> None:
    if claim.held:
        message = (
            f"the lock {claim.name!r} was never released, and stays held until its client is closed; "
            "use a `with` block, and limit the wait with `wait=` instead of abandoning the call"
        )
        warnings.warn(message, ResourceWarning, stacklevel=3)
