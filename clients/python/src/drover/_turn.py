"""Decides when a new caller leaves a vacant lock to its waiters.

Otherwise a holder that locks again at once would beat them every time. Waiters store nothing, so a caller cannot know
whether there are any. It yields once per period of cluster time, which bounds the cost for an uncontended lock.
"""

from . import _holder
from ._errors import DefiniteError
from ._session import Session
from ._types import TICKS_PER_SECOND

_PERIOD_TICKS = TICKS_PER_SECOND * 400 // 1000
# Seconds for which a released lock is left to its waiters.
YIELD = 0.1


async def must_yield(session: Session, name: bytes, now: int) -> bool:
    """Whether a new caller that found the lock vacant at `now` must yield."""
    released = await session.latest_commit_ts(name)
    if now - released >= YIELD * TICKS_PER_SECOND:
        return False
    try:
        previous = _holder.decode(await session.get(name, released - 1))
    except DefiniteError as error:
        # A range that has just moved may lack this history, or the deleted value was not a lock.
        if error.reason not in ("SNAPSHOT_TOO_OLD", "FAILED_PRECONDITION"):
            raise
        return True
    return previous is not None and is_due(previous.token, now)


def is_due(acquired: int, now: int) -> bool:
    """Whether the last holder acquired the lock too early to have yielded in the current period."""
    period_start = now - now % _PERIOD_TICKS
    return acquired - period_start < YIELD * TICKS_PER_SECOND
