"""Read-modify-write of one key, as the body of a transaction. A compare-and-set could not keep the expiry exactly."""

import re
from collections.abc import Callable

from ._errors import DefiniteError
from ._transaction import Transaction
from ._types import Data, Duration, Edit, Entry, Put, completed, to_bytes

Editor = Callable[[Entry | None], Data | Put | Edit]

_COUNTER = re.compile(rb"([+-]?)0*([0-9]{1,19})")
_INT64 = range(-(2**63), 2**63)


def update(txn: Transaction, key: Data, edit: Editor) -> bytes | None:
    entry = txn.get_entry(key)
    match completed(edit(entry)):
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
    _put_keeping_expiry(txn, key, str(count + by), entry)
    return count + by


def _put_keeping_expiry(txn: Transaction, key: Data, value: Data, entry: Entry | None) -> None:
    if entry and entry.expire_at:
        # Another client may have stored a later expiry than `put` accepts.
        txn._put_until(entry.key, to_bytes(value), entry.expire_at)
    else:
        txn.put(key, value)
