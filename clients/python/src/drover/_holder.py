"""The value of a lock's key, which all clients share: `drover-lock/1 OWNER TOKEN VALUE`.

OWNER is random for each acquisition. TOKEN is 0 in the acquiring write, whose commit timestamp is the token.
"""

import re
from collections.abc import Generator, Iterator
from dataclasses import dataclass
from itertools import groupby

from ._errors import DefiniteError
from ._session import Session
from ._types import Entry
from ._watch import Watch
from .v1.watch_pb2 import WatchCreate

_RECORD = re.compile(rb"drover-lock/1 [0-9a-f]{32} (0|[1-9][0-9]{0,19}) (.*)", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Holder:
    """The holder of a lock or the leader of an election: its fencing token, and the value that it announced."""

    token: int
    value: bytes


def encode(owner: str, token: int, value: bytes) -> bytes:
    return f"drover-lock/1 {owner} {token} ".encode() + value


def is_owned_by(entry: Entry, owner: str) -> bool:
    return entry.value.startswith(f"drover-lock/1 {owner} ".encode())


def decode(entry: Entry | None) -> Holder | None:
    if entry is None:
        return None
    match = _RECORD.fullmatch(entry.value)
    if not match or int(match[1]) >= 2**64:
        message = f"the key {entry.key!r} is not a lock; nothing was changed; use another name"
        raise DefiniteError("FAILED_PRECONDITION", message)
    return Holder(int(match[1]) or entry.commit_ts, match[2])


def observe(session: Session, name: bytes) -> Generator[Holder | None, None, None]:
    (entry,), read_ts = session.get_many([name])
    with Watch(session, WatchCreate(key=name, after_ts=read_ts)) as watch:
        for holder, _renewals in groupby(_versions(entry, watch), decode):
            yield holder


def _versions(entry: Entry | None, watch: Watch) -> Iterator[Entry | None]:
    """Yields the key's states. Expiry writes nothing, so it is derived from the timestamps."""
    yield entry
    while True:
        for event in watch.poll(0.25):
            if _has_expired(entry, event.commit_ts):
                yield None
            entry = None if event.value is None else Entry(event.key, event.value, event.commit_ts, event.expire_at)
            yield entry
        if _has_expired(entry, watch.resolved_ts):
            entry = None
            yield None


def _has_expired(entry: Entry | None, now: int) -> bool:
    return entry is not None and entry.expire_at is not None and entry.expire_at <= now
