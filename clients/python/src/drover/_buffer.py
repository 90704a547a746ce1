"""The writes of a transaction, and what its reads see of them. Does no I/O."""

import re
from bisect import bisect_left, insort

from ._errors import DefiniteError
from ._types import INT64, Entry, Span
from .v1 import kv_pb2 as kv

# What a node takes for a counter. `int` alone would also accept spaces and underscores.
_COUNTER = re.compile(rb"([+-]?)0*([0-9]{1,19})")


class Buffer:
    """One mutation for each key. A mutation is replaced and never changed, so a read in flight may keep it."""

    def __init__(self) -> None:
        self.mutations: dict[bytes, kv.Mutation] = {}
        # The sorted keys that are written and not deleted. The first scan builds it.
        self._index: list[bytes] | None = None

    def add(self, mutation: kv.Mutation) -> None:
        """Replaces the key's earlier mutation, or folds an increment into it. An error changes nothing."""
        key = mutation.key
        earlier = self.mutations.get(key)
        if earlier and is_increment(mutation):
            mutation = _fold(earlier, mutation)
        self.mutations[key] = mutation
        if self._index is not None:
            if earlier and not earlier.HasField("delete"):
                del self._index[bisect_left(self._index, key)]
            if not mutation.HasField("delete"):
                insort(self._index, key)

    def written(self, span: Span, limit: int | None, *, reverse: bool) -> dict[bytes, kv.Mutation]:
        """The puts and increments in `span`, up to `limit` in the order of the scan."""
        if self._index is None:
            self._index = sorted(key for key in self.mutations if not self.is_deleted(key))
        keys = self._index
        positions = _positions(keys, span)[:: -1 if reverse else 1][:limit]
        return {keys[at]: self.mutations[keys[at]] for at in positions}

    def is_deleted(self, key: bytes) -> bool:
        return key in self.mutations and self.mutations[key].HasField("delete")


def increment(key: bytes, by: int, ttl_ms: int) -> kv.Mutation:
    """An increment. Without a TTL, it has the form that a node of release 0.8 knows too."""
    if ttl_ms:
        return kv.Mutation(key=key, increment_ttl=kv.IncrementTtlUpdate(by=by, ttl_ms=ttl_ms))
    return kv.Mutation(key=key, increment=by)


def is_increment(mutation: kv.Mutation) -> bool:
    return mutation.WhichOneof("update") in ("increment", "increment_ttl")


def overlay(mutation: kv.Mutation, stored: Entry | None) -> Entry | None:
    """The entry that a mutation leaves. Only an increment depends on `stored`."""
    key = mutation.key
    match mutation.WhichOneof("update"):
        case "put":
            return Entry(key, mutation.put.value, 0)
        case "put_until":
            return Entry(key, mutation.put_until.value, 0, mutation.put_until.expire_at)
        case "increment" | "increment_ttl":
            value, expire_at = (stored.value, stored.expire_at) if stored else (b"0", None)
            return Entry(key, _incremented(key, value, _amount(mutation)), 0, expire_at)
    return None


def _positions(keys: list[bytes], span: Span) -> range:
    return range(bisect_left(keys, span.start), len(keys) if span.end is None else bisect_left(keys, span.end))


def _amount(mutation: kv.Mutation) -> int:
    return mutation.increment_ttl.by if mutation.HasField("increment_ttl") else mutation.increment


def _fold(earlier: kv.Mutation, later: kv.Mutation) -> kv.Mutation:
    """Adds the increment `later`. Its TTL counts only after a delete, because any other write has created the key."""
    key = earlier.key
    by = _amount(later)
    if is_increment(earlier):
        return increment(key, _sum(key, _amount(earlier), by), earlier.increment_ttl.ttl_ms)
    if earlier.HasField("delete"):
        return kv.Mutation(key=key, put=kv.PutUpdate(value=b"%d" % by, ttl_ms=later.increment_ttl.ttl_ms))
    folded = kv.Mutation()
    folded.CopyFrom(earlier)
    put = folded.put if folded.HasField("put") else folded.put_until
    put.value = _incremented(key, put.value, by)
    return folded


def _incremented(key: bytes, value: bytes, by: int) -> bytes:
    match = _COUNTER.fullmatch(value)
    if not match or (count := int(match[1] + match[2])) not in INT64:
        raise _refusal(key, "the value is not a decimal 64-bit integer without whitespace")
    return b"%d" % _sum(key, count, by)


def _sum(key: bytes, count: int, by: int) -> int:
    if count + by not in INT64:
        raise _refusal(key, f"adding {by} to {count} overflows 64 bits")
    return count + by


def _refusal(key: bytes, why: str) -> DefiniteError:
    return DefiniteError("FAILED_PRECONDITION", f"cannot increment {key!r}: {why}; nothing was changed")
