"""Value types, and the checks that convert arguments to their wire form."""

import math
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import timedelta
from enum import Enum, auto

from .v1 import kv_pb2 as kv

Data = bytes | bytearray | memoryview | str
Duration = float | timedelta

DAY = 86_400.0
TICKS_PER_SECOND = 1000 << 16
"""A timestamp is Unix milliseconds followed by a 16-bit counter."""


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

    def __contains__(self, key: bytes) -> bool:
        return self.start <= key and (self.end is None or key < self.end)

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


def to_timestamp(timestamp: int | None) -> int:
    """Refuses zero, which on the wire means "now"."""
    if timestamp is None:
        return 0
    if type(timestamp) is not int or not 0 < timestamp < 2**64:
        raise ValueError(f"{timestamp!r} is not a timestamp; take one from the cluster, or pass None for now")
    return timestamp


def check_limit(limit: int | None) -> None:
    if limit is not None and limit < 0:
        raise ValueError(f"limit must not be negative, but is {limit}; pass None for all rows")
