"""The state and requests of one holder. It creates, renews and deletes the lock's key, each by compare-and-set."""

import logging
import os
import sys
import time
from dataclasses import replace

from . import _holder
from ._errors import DefiniteError, DroverError, LockLostError, UnknownOutcomeError
from ._runtime import Operation
from ._session import Session
from ._transaction import Transaction
from ._types import to_ttl_ms
from .v1 import kv_pb2 as kv

_log = logging.getLogger("drover")

# Seconds between two readings of the clock, because timers stop while the machine is suspended.
_CLOCK_CHECK = 1.0
_KEY_CHANGED = "its key expired, or was deleted or replaced"
_CLIENT_CLOSED = "its client was closed"
_REPLACED = "its cluster was replaced"


class Claim:
    """What a `Lock` shares with its renewal task, which must not keep the `Lock` itself alive."""

    token: int = 0

    def __init__(self, session: Session, name: bytes, value: bytes, ttl: float) -> None:
        self._session, self.name, self._value, self._ttl = session, name, value, ttl
        self._runtime = session.pool.runtime
        self._owner = os.urandom(16).hex()
        self._commit_ts = 0
        # When the last confirmed write was first sent.
        self._sent_at = now()
        self._ended = self._runtime.flag()
        self._released = False
        self._end_cause: str | None = None
        self._renewal_error: DroverError | None = None

    @property
    def held(self) -> bool:
        if self._lease_left() <= 0:
            self._end("no renewal succeeded for two thirds of its TTL")
        elif self._session.pool.closed:
            self._end(_CLIENT_CLOSED)
        elif self._session.pool.successor:
            self._end(_REPLACED)
        return not self._ended.is_set()

    def check(self, txn: Transaction) -> Operation[None]:
        # Counted before the coroutine starts, so that a missing `await` cannot commit without the fence.
        txn._unfinished_checks += 1
        return self._check(txn)

    async def _check(self, txn: Transaction) -> None:
        try:
            entry = await txn.get_entry(self.name)
        finally:
            txn._unfinished_checks -= 1
        if self._session.pool.successor:
            self._end(_REPLACED)
        if self._session.pool.successor or not (entry and _holder.is_owned_by(entry, self._owner)):
            raise self._lost() from self._renewal_error

    async def release(self) -> None:
        if self._released:
            return
        was_held, self._released = self.held, True
        self._ended.set()
        try:
            deleted = await self._runtime.shield(self._replace(None, self._session.timeout))
        except DroverError as error:
            if was_held:
                raise
            raise self._lost() from self._renewal_error or error
        if not (was_held and deleted):
            raise self._lost() from self._renewal_error

    def _end(self, cause: str) -> None:
        if not self._ended.is_set():
            self._end_cause = cause
            self._ended.set()

    async def _release_on_close(self, timeout: float) -> None:
        """Counts as a loss, because another thread may still be in the lock's block."""
        self._end(_CLIENT_CLOSED)
        try:
            await self._replace(None, timeout)
        except DroverError as error:
            _log.warning("cannot release the lock %r, so it expires with its TTL: %s", self.name, error)

    def _lost(self) -> LockLostError:
        cause = self._end_cause or _KEY_CHANGED
        if self._renewal_error:
            cause += f" (a renewal failed with {self._renewal_error})"
        return LockLostError(
            "FAILED_PRECONDITION",
            f"the lock {self.name!r} with token {self.token} was lost because {cause}; "
            "another client may have taken it; acquire it again before continuing",
        )

    def _lease_left(self) -> float:
        return self._sent_at + self._ttl * 2 / 3 - now()

    def _renewal_due(self) -> float:
        return self._sent_at + self._ttl / 3

    async def hold_until(self, deadline: float) -> bool:
        while self.held and now() < deadline:
            await self._ended.wait(min(self._lease_left(), deadline - now(), _CLOCK_CHECK))
        return self.held

    def _record(self) -> kv.PutUpdate:
        return kv.PutUpdate(value=_holder.encode(self._owner, self.token, self._value), ttl_ms=to_ttl_ms(self._ttl))

    async def try_acquire(self) -> bool:
        """A cancellation cannot stop a write that was sent, so the attempt finishes, and is then undone."""
        return await self._runtime.shield(self._acquire(), undo=self._abandon)

    async def _abandon(self) -> None:
        if self.token and self.held:
            await self.release()

    async def _acquire(self) -> bool:
        try:
            token = await self._session.compare_and_set(self.name, kv.Expectation(absent=kv.Unit()), self._record())
        except UnknownOutcomeError as error:
            token = await self._session.settle(error.request)
            if token is None and not await self._session.get(self.name):
                raise DefiniteError("TIMEOUT", f"the lock {self.name!r} was not acquired in time; try again") from error
        if token is None:
            return False
        self.token = self._commit_ts = token
        # A late response leaves too little of the lease.
        deadline = now() + self._session.timeout
        while now() >= self._renewal_due():
            self._sent_at = now()
            if not await self._replace(self._record(), deadline - now()):
                return False
        self._session.pool.on_close.add(self._release_on_close)
        self._runtime.spawn("drover-lock", self._renew())
        return True

    async def _renew(self) -> None:
        while await self.hold_until(self._renewal_due()):
            sent_at = now()
            try:
                if await self._replace(self._record(), min(self._lease_left(), self._session.timeout)) and self.held:
                    self._sent_at, self._renewal_error = sent_at, None
                else:
                    self._end(_KEY_CHANGED)
            except DroverError as error:
                # The end of the lease cuts the last renewal short, which must not hide why the others failed.
                if not (self._renewal_error and error.reason.startswith("TIMEOUT")):
                    self._renewal_error = error
                if self.held:
                    _log.warning("cannot renew the lock %r: %s", self.name, error)
                await self.hold_until(now() + self._ttl / 15)
        self._session.pool.on_close.discard(self._release_on_close)

    async def _replace(self, put: kv.PutUpdate | None, timeout: float) -> bool:
        """Rewrites or deletes the key. Returns false if it is no longer this holder's."""
        session, expected = replace(self._session, timeout=timeout), self._commit_ts
        while (commit_ts := await session.compare_and_set(self.name, kv.Expectation(commit_ts=expected), put)) is None:
            # A renewal that is in flight, or whose outcome was unknown, may have applied.
            entry = await session.get(self.name)
            if not (entry and _holder.is_owned_by(entry, self._owner)):
                return False
            expected = entry.commit_ts
        self._commit_ts = commit_ts
        return True


def now() -> float:
    """Monotonic seconds, which on Linux include the time that the machine was suspended."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    return time.monotonic()
