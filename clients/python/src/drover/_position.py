"""Where a watch can resume: `MS.LOGICAL@HISTORY`, as in the Rust client and the CLI.

A timestamp alone is not enough, because a cluster cannot recognize one that its predecessor issued after the takeover.
"""

import re
from dataclasses import dataclass

from ._errors import SnapshotTooOldError

_LOGICAL_BITS = 16
_TEXT = re.compile(r"([1-9][0-9]{0,13})\.(0|[1-9][0-9]{0,4})@([0-9a-f]{32})")


@dataclass(frozen=True, slots=True)
class Position:
    resolved_ts: int
    history: str

    @staticmethod
    def parse(text: str) -> "Position":
        match = _TEXT.fullmatch(text.strip())
        if not match or int(match[2]) >> _LOGICAL_BITS:
            raise ValueError(
                f"after={text!r} is not the position of a watch; nothing was sent; pass watch.position whole, or "
                "convert the CLI's ms.logical to a timestamp with ms << 16 | logical"
            )
        return Position(int(match[1]) << _LOGICAL_BITS | int(match[2]), match[3])

    def __str__(self) -> str:
        milliseconds, logical = divmod(self.resolved_ts, 1 << _LOGICAL_BITS)
        return f"{milliseconds}.{logical}@{self.history}"

    def check(self, own_history: str) -> None:
        """Refuses a position of another history."""
        if self.history != own_history:
            message = (
                f"the position {self} is of another history than this cluster's, {own_history}, which may lack changes "
                "that were seen there; nothing was sent; scan again, and watch after the scan"
            )
            raise SnapshotTooOldError("SNAPSHOT_TOO_OLD", message)
