"""The blocking forms of what a client returns."""

import threading

from .. import _lock, _transaction, _watch
from .._errors import DefiniteError
from .._types import Duration
from .._watch import Event
from .adapt import Wrapper, blocking, plain, run


class Transaction(Wrapper[_transaction.Transaction]):
    """Reads one snapshot plus its own writes. Use it from one thread."""

    get = blocking(_transaction.Transaction.get)
    get_entry = blocking(_transaction.Transaction.get_entry)
    get_many = blocking(_transaction.Transaction.get_many)
    scan = blocking(_transaction.Transaction.scan)
    put = plain(_transaction.Transaction.put)
    delete = plain(_transaction.Transaction.delete)

    @property
    def commit_ts(self) -> int | None:
        """Set once the transaction has committed a write."""
        return self._core.commit_ts


class Watch(Wrapper[_watch.Watch]):
    """Iterates over events in order of commit timestamp, then key. Read it from one thread; any thread may close it."""

    def __init__(self, watch: _watch.Watch) -> None:
        super().__init__(watch)
        self._reading = threading.Lock()

    close = blocking(_watch.Watch.close)

    @property
    def interruption(self) -> DefiniteError | None:
        """Why the watch is reconnecting, or `None` once it makes progress again. Only reading the watch updates it."""
        return self._core.interruption

    @property
    def resolved_ts(self) -> int:
        """Every event up to this timestamp has been returned. Pass it as `after` to resume."""
        return self._core.resolved_ts

    def poll(self, timeout: Duration | None = None) -> list[Event]:
        """Returns the events of one or more whole transactions, or none after the timeout. Raises once it is closed."""
        with self._reading:
            return run(self._core.poll(timeout))

    def __iter__(self) -> "Watch":
        return self

    def __next__(self) -> Event:
        try:
            with self._reading:
                return run(anext(self._core))
        except StopAsyncIteration:
            raise StopIteration from None

    def __enter__(self) -> "Watch":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Lock(Wrapper[_lock.Lock]):
    """An acquired lock, which a thread renews until it is released or lost.

    Holders can overlap, for example if a process pauses. Only `token` and `check` are safe against that.
    """

    wait_lost = blocking(_lock.Lock.wait_lost)
    release = blocking(_lock.Lock.release)

    @property
    def token(self) -> int:
        """The fencing token. Each later holder has a higher one."""
        return self._core.token

    @property
    def held(self) -> bool:
        """False once the lock is released or lost. It never becomes true again."""
        return self._core.held

    def check(self, txn: Transaction) -> None:
        """Lets `txn` commit only while the cluster records this holder. Raises `LockLostError` if it does not."""
        run(self._core.check(txn._core))

    def __enter__(self) -> "Lock":
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        run(self._core.__aexit__(kind))
