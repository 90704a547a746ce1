"""Read-modify-write of one key, as the body of a transaction. A compare-and-set could not keep the expiry exactly."""

import re
from collections.abc import Awaitable, Callable

from ._errors import DefiniteError
from ._transaction import Transaction
from ._types import Data, Duration, Edit, Entry, Put, awaited, to_bytes

Edited = Data | Put | Edit
Editor = Callable[[Entry | None], Awaitable[Edited] | Edited]

_COUNTER = re.compile(rb"([+-]?)0*([0-9]{1,19})")
INT64 = range(-(2**63), 2**63)


async def update(txn: Transaction, key: Data, edit: Editor) -> bytes | None:
    entry = await txn.get_entry(key)
    edited: Edited = await awaited(edit(entry))
    match edited:
        case Edit.KEEP:
            return entry.value if entry else None
        case Edit.DELETE:
            if entry:
                txn.delete(key)
            return None
        case Put(value, ttl):
            txn.put(key, value, ttl=ttl)
        case value:
            if not isinstance(value, Data):
                raise TypeError(
                    f"the update callback returned {type(value).__name__}; nothing was written; "
                    "return bytes, str or Put to write the key, Edit.DELETE to delete it, or Edit.KEEP to leave it"
                )
            _put_keeping_expiry(txn, key, value, entry)
    return to_bytes(value)


async def increment(txn: Transaction, key: Data, by: int, ttl: Duration | None) -> int:
    entry = await txn.get_entry(key)
    if entry is None:
        txn.put(key, str(by), ttl=ttl)
        return by
    match = _COUNTER.fullmatch(entry.value)
    if not match or (count := int(match[1] + match[2])) not in INT64:
        message = f"the value of {entry.key!r} is not a decimal 64-bit integer; nothing was changed"
        raise DefiniteError("FAILED_PRECONDITION", message)
    if count + by not in INT64:
        raise DefiniteError("FAILED_PRECONDITION", f"adding {by} to {entry.key!r} would overflow; nothing was changed")
    _put_keeping_expiry(txn, key, str(count + by), entry)
    return count + by


async def append(txn: Transaction, key: bytes, value: bytes, ttl: Duration | None) -> int:
    return len(await update(txn, key, lambda entry: entry.value + value if entry else Put(value, ttl)) or b"")


async def swap(txn: Transaction, key: bytes, value: bytes, ttl: Duration | None) -> bytes | None:
    previous = await txn.get(key)
    txn.put(key, value, ttl=ttl)
    return previous


def _put_keeping_expiry(txn: Transaction, key: Data, value: Data, entry: Entry | None) -> None:
    if entry and entry.expire_at:
        # Another client may have stored a later expiry than `put` accepts.
        txn._put_until(entry.key, to_bytes(value), entry.expire_at)
    else:
        txn.put(key, value)
