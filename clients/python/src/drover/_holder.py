"""The value of a lock's key, which all clients share: `drover-lock/1 OWNER TOKEN VALUE`.

OWNER is random for each acquisition. TOKEN is 0 in the acquiring write, whose commit timestamp is the token.
"""

import re
from dataclasses import dataclass

from ._errors import DefiniteError
from ._types import Entry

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
