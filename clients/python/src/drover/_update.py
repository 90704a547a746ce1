"""Read-modify-write of one key, as the body of a transaction. A compare-and-set could not keep the expiry exactly."""

from collections.abc import Awaitable, Callable

from ._transaction import Transaction
from ._types import Data, Edit, Entry, Put, awaited, to_bytes

Edited = Data | Put | Edit
Editor = Callable[[Entry | None], Awaitable[Edited] | Edited]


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


def _put_keeping_expiry(txn: Transaction, key: Data, value: Data, entry: Entry | None) -> None:
    if entry and entry.expire_at:
        # Another client may have stored a later expiry than `put` accepts.
        txn._put_until(entry.key, to_bytes(value), entry.expire_at)
    else:
        txn.put(key, value)
