"""Value types, and the checks that convert arguments to their wire form."""

import inspect
import math
from collections.abc import Awaitable, Iterable
from dataclasses import dataclass
from datetime import timedelta
from enum import Enum, auto
from typing import TypeVar

from .v1 import kv_pb2 as kv

T = TypeVar("T")
Data = bytes | bytearray | memoryview | str
Duration = float | timedelta

DAY = 86_400.0
INT64 = range(-(2**63), 2**63)
TICKS_PER_SECOND = 1000 << 16
"""A timestamp is Unix milliseconds followed by a 16-bit counter."""
# The years 2000 to 2453. Unix time in microseconds or coarser units is below this range, and in nanoseconds above it.
_PLAUSIBLE_TIMESTAMPS = range(946_684_800 * TICKS_PER_SECOND, 10**18)


@dataclass(frozen=True, slots=True)
class Entry:
    """One version of a key. `commit_ts` is zero for a transaction's own write."""

    key: bytes
    value: bytes
    commit_ts: int
    expire_at: int | None = None


@dataclass(frozen=True, slots=True)
class Put:
    """A result for `Client.update` that also replaces the expiry. With `ttl=None` the value never expires."""

    value: Data
    ttl: Duration | None


class Edit(Enum):
    """The results for `Client.update` that write no value."""

    KEEP = auto()
    DELETE = auto()


@dataclass(frozen=True, slots=True)
class Span:
    """The keys from `start` up to but excluding `end`. `None` is unbounded."""

    start: bytes
    end: bytes | None

    @staticmethod
    def of(prefix: Data | None, start: Data | None, end: Data | None) -> "Span":
        if prefix is None:
            return Span(b"" if start is None else to_bytes(start), None if end is None else to_bytes(end))
        if start is not None or end is not None:
            raise ValueError("pass either a prefix, or start and end")
        stem = to_bytes(prefix).rstrip(b"\xff")
        return Span(to_bytes(prefix), stem[:-1] + bytes([stem[-1] + 1]) if stem else None)

    @staticmethod
    def explicit(prefix: Data | None, start: Data | None, end: Data | None) -> "Span":
        """Like `of`, but an argument that is accidentally `None` cannot select all keys."""
        span = Span.of(prefix, start, end)
        if prefix is None and span == Span(b"", None):
            raise ValueError('no key or bound was given; nothing was sent; pass a range, or prefix="" for all keys')
        return span

    def up_to(self, key: bytes, *, reverse: bool) -> "Span":
        """The part that a scan has covered once it has returned `key`."""
        return Span(key, self.end) if reverse else Span(self.start, key + b"\0")

    def overlaps(self, other: "Span") -> bool:
        return (other.end is None or self.start < other.end) and (self.end is None or other.start < self.end)

    def encode(self) -> kv.KeyRange:
        return kv.KeyRange(start=self.start, end=self.end)


def to_entry(key: bytes, version: kv.Version) -> Entry:
    return Entry(key, version.value, version.commit_ts, version.expire_at or None)


def to_bytes(data: Data) -> bytes:
    if not isinstance(data, Data):
        raise TypeError(f"a key or value must be bytes or str, not {type(data).__name__}")
    return data.encode() if isinstance(data, str) else bytes(data)


def to_keys(keys: Iterable[Data]) -> list[bytes]:
    if isinstance(keys, Data):
        raise TypeError("pass a list of keys, not one key")
    return [to_bytes(key) for key in keys]


def to_seconds(name: str, duration: Duration, least: float = 0, most: float = math.inf) -> float:
    seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if isinstance(seconds, bool) or not isinstance(seconds, int | float):
        raise TypeError(f"{name} must be seconds or a timedelta, not {duration!r}")
    if not least <= seconds <= most:
        raise ValueError(f"{name} must be from {least:g} to {most:g} seconds, not {seconds}")
    return seconds


def to_ttl_ms(ttl: Duration | None) -> int:
    return 0 if ttl is None else round(to_seconds("ttl", ttl, 0.001, 1e10) * 1000)


def to_timestamp(name: str, timestamp: int | None) -> int:
    """Refuses other units of time, because an expiry in the past deletes the key. On the wire, zero means "now"."""
    if timestamp is None:
        return 0
    if type(timestamp) is not int or timestamp not in _PLAUSIBLE_TIMESTAMPS:
        advice = "ttl= in seconds, or an entry's expire_at" if name == "expire_at" else "db.timestamp() or a commit_ts"
        raise ValueError(
            f"{name}={timestamp!r} is not a timestamp of the cluster, which is neither Unix time nor a revision; "
            f"nothing was sent; pass {advice}, or convert the CLI's ms.logical with ms << 16 | logical"
        )
    return timestamp


def completed(result: T, advice: str = "pass a plain function without async or yield") -> T:
    """Returns a callback's result, unless that is code which has yet to run. This also detects wrapped functions."""
    if inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
        if inspect.iscoroutine(result):
            result.close()
        raise TypeError(
            f"the callback returned an unfinished {type(result).__name__}; nothing was written; "
            f"{advice}, and return a list instead of a generator"
        )
    return result


async def awaited(result: Awaitable[T] | T) -> T:
    """Like `completed`, for a callback that may be asynchronous."""
    value: T = await result if inspect.isawaitable(result) else result
    return completed(value, "await each call, do not yield")


def check_increment(by: int) -> None:
    if type(by) is not int or by not in INT64:
        raise ValueError(f"by must be a 64-bit integer, not {by!r}")


def check_limit(limit: int | None) -> None:
    if limit is not None and limit < 0:
        raise ValueError(f"limit must not be negative, but is {limit}; pass None for all rows")
