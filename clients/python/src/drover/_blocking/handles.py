"""The blocking forms of what a client returns."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, TypeVar

from .. import _feed, _lock, _transaction, _watch
from .._errors import DefiniteError
from .._subscription import Event, S
from .._types import Duration
from .adapt import Wrapper, blocking, plain, run

H = TypeVar("H", bound="_Subscription[Any]")


class Transaction(Wrapper[_transaction.Transaction]):
    """Reads one snapshot plus its own writes. Use it from one thread.

    A read with `snapshot=True` sees the same, but causes no conflict if its keys change before the commit.
    """

    get = blocking(_transaction.Transaction.get)
    get_entry = blocking(_transaction.Transaction.get_entry)
    get_many = blocking(_transaction.Transaction.get_many)
    scan = blocking(_transaction.Transaction.scan)
    delete_range = blocking(_transaction.Transaction.delete_range)
    put = plain(_transaction.Transaction.put)
    delete = plain(_transaction.Transaction.delete)
    increment = plain(_transaction.Transaction.increment)

    @property
    def start_ts(self) -> int | None:
        """The timestamp of the snapshot, which the first read or the commit takes."""
        return self._core.start_ts

    @property
    def commit_ts(self) -> int | None:
        """Set once the transaction has committed a write or an acknowledgement."""
        return self._core.commit_ts


class _Subscription(Wrapper[S]):
    def __init__(self, core: S) -> None:
        super().__init__(core)
        self._reading = threading.Lock()

    @property
    def interruption(self) -> DefiniteError | None:
        """Why it is reconnecting, or `None` once it makes progress again. Only a read updates this."""
        return self._core.interruption

    def close(self) -> None:
        """Cancels the stream and ends the iteration."""
        run(self._core.close())

    def poll(self, timeout: Duration | None = None) -> list[Event]:
        """Returns the events of one or more whole transactions, or none after the timeout. Raises once it is closed."""
        with self._reading:
            return run(self._core.poll(timeout))

    def __iter__(self: H) -> H:
        return self

    def __next__(self) -> Event:
        try:
            with self._reading:
                return run(anext(self._core))
        except StopAsyncIteration:
            raise StopIteration from None

    def __enter__(self: H) -> H:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Watch(_Subscription[_watch.Watch]):
    """Iterates over events in order of commit timestamp, then key. Read it from one thread; any thread may close it."""

    @property
    def resolved_ts(self) -> int:
        """Every event up to this timestamp has been returned."""
        return self._core.resolved_ts

    @property
    def position(self) -> str:
        """`resolved_ts` and the cluster's history. Save it, and pass it as `after` to resume."""
        return self._core.position


class Feed(_Subscription[_feed.Feed]):
    """Iterates over the events after the last acknowledgement, as a `Watch` does. Closing it acknowledges nothing."""

    @property
    def is_new(self) -> bool:
        """Whether nothing had been acknowledged since the feed was created, when it was opened."""
        return self._core.is_new

    @property
    def resolved_ts(self) -> int:
        """Every change up to this timestamp has been returned. Zero until all initial rows have been."""
        return self._core.resolved_ts

    @contextmanager
    def batch(self, timeout: Duration | None = None) -> Iterator[list[Event]]:
        """Gives a `with` block the events of one `poll`. If the block raises, the unacknowledged events come again.

        Otherwise they are acknowledged when it ends, unless it has left that to a transaction with `ack(txn)`.
        """
        batch = self._core.batch(timeout)
        with self._reading:
            events = run(batch.__aenter__())
        try:
            yield events
        except BaseException as error:
            run(batch.__aexit__(type(error)))
            raise
        run(batch.__aexit__(None))

    def ack(self, txn: Transaction | None = None) -> None:
        """Acknowledges the events returned so far, so that no consumer gets them again.

        With `txn`, it does so if and only if that commits. After iterating, it covers only whole batches. If it fails
        or has an unknown outcome, the next read continues after the last acknowledgement that took effect.
        """
        run(self._core.ack(None if txn is None else txn._core))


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
