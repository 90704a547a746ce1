"""Read-modify-write of one key, as the body of a transaction. A compare-and-set could not keep the expiry exactly."""

import re
from collections.abc import Callable

from ._errors import DefiniteError
from ._transaction import Transaction
from ._types import Data, Duration, Edit, Entry, Put, to_bytes

Editor = Callable[[Entry | None], Data | Put | Edit]

_COUNTER = re.compile(rb"([+-]?)0*([0-9]{1,19})")
_INT64 = range(-(2**63), 2**63)


def update(txn: Transaction, key: Data, edit: Editor) -> bytes | None:
    entry = txn.get_entry(key)
    match edit(entry):
        case Edit.KEEP:
            return entry.value if entry else None
        case Edit.DELETE:
            if entry:
                txn.delete(key)
            return None
        case Put(value, ttl):
            txn.put(key, value, ttl=ttl)
        case value:
            txn.put(key, value, expire_at=entry.expire_at if entry else None)
    return to_bytes(value)


def increment(txn: Transaction, key: Data, by: int, ttl: Duration | None) -> int:
    if type(by) is not int or by not in _INT64:
        raise ValueError(f"by must be a 64-bit integer, not {by!r}")
    entry = txn.get_entry(key)
    if entry is None:
        txn.put(key, str(by), ttl=ttl)
        return by
    match = _COUNTER.fullmatch(entry.value)
    if not match or (count := int(match[1] + match[2])) not in _INT64:
        message = f"the value of {entry.key!r} is not a decimal 64-bit integer; nothing was changed"
        raise DefiniteError("FAILED_PRECONDITION", message)
    if count + by not in _INT64:
        raise DefiniteError("FAILED_PRECONDITION", f"adding {by} to {entry.key!r} would overflow; nothing was changed")
    txn.put(key, str(count + by), expire_at=entry.expire_at)
    return count + by
