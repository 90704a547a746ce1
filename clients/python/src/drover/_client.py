"""The public interface. It checks the arguments and delegates."""

import math
import time
import uuid
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import AbstractContextManager
from dataclasses import replace
from pathlib import Path
from typing import TypeVar

from . import _dial, _holder, _lock, _transaction, _update
from ._credentials import Credentials
from ._dial import File
from ._errors import DroverError, UnknownOutcomeError
from ._holder import Holder
from ._lock import Lock
from ._pool import Pool
from ._session import Session
from ._transaction import Transaction
from ._types import (
    DAY,
    Data,
    Duration,
    Edit,
    Entry,
    Put,
    Span,
    check_limit,
    to_bytes,
    to_keys,
    to_seconds,
    to_timestamp,
    to_ttl_ms,
)
from ._watch import Watch
from .v1 import kv_pb2 as kv
from .v1.keyspaces_pb2 import GetKeyspaceRequest, Keyspace
from .v1.watch_pb2 import WatchCreate

T = TypeVar("T")


def connect(
    endpoints: str | Iterable[str],
    *,
    keyspace: str = "default",
    timeout: Duration = 10,
    certs_dir: File | None = None,
    user: str | None = None,
    ca_file: File | None = None,
    certificate: tuple[File, File] | None = None,
    token: str | None = None,
    token_file: File | None = None,
    expect_cluster: str | None = None,
) -> "Client":
    """Connects to the first of `endpoints` that responds, and fails over among them.

    Args:
        endpoints: `host:port` addresses, in a list or separated by commas.
        keyspace: The keyspace of all requests.
        timeout: The time for each request, including its retries.
        certs_dir: Uses TLS with the files that `drover cert` wrote there.
        user: Whose certificate to take from `certs_dir`. The default is `root`, unless there is a token.
        ca_file: Uses TLS, and trusts only the CAs in this PEM file.
        certificate: The PEM files of a client certificate and of its key.
        token: A bearer token. Without TLS, it is sent only to loopback addresses.
        token_file: A file with a bearer token. Like the certificates, it is read again when it changes.
        expect_cluster: The cluster id. The default is that of the first node that responds.
    """
    seconds = to_seconds("timeout", timeout, 0.001, DAY)
    if sum(identity is not None for identity in (user, certificate, token, token_file)) > 1:
        raise ValueError("pass only one of user, certificate, token and token_file")
    has_token = token is not None or token_file is not None
    if certs_dir is not None:
        ca_file = ca_file or Path(certs_dir, "ca.crt")
        if not has_token and certificate is None:
            stem = f"client.{'root' if user is None else user}"
            certificate = (Path(certs_dir, f"{stem}.crt"), Path(certs_dir, f"{stem}.key"))
    elif user is not None:
        raise ValueError("user needs certs_dir")
    headers = {}
    if expect_cluster is not None:
        try:
            headers["drover-cluster"] = uuid.UUID(str(expect_cluster)).hex
        except ValueError:
            raise ValueError(
                f"expect_cluster={expect_cluster!r} is not a cluster id; nothing was sent; "
                "pass the 32 hexadecimal digits of the nodes' cluster.id"
            ) from None
    credentials = Credentials(ca_file, certificate, token, token_file)
    pool = Pool(_dial.addresses(endpoints, tls=ca_file is not None, token=has_token), credentials, headers)
    try:
        pool.run(lambda *_: None, seconds, is_write=False, slow=False)
        return Client(Session(pool, seconds)).keyspace(keyspace)
    except BaseException:
        pool.close()
        raise


class Client:
    """A connection to a cluster, from `connect`. Threads may share it.

    A failed request raises `DefiniteError` or, if it is a write that may have applied, `UnknownOutcomeError`. A range
    is a `prefix`, or the keys from `start` up to but excluding `end`. `at` reads the snapshot at that timestamp.
    """

    def __init__(self, session: Session) -> None:
        if not isinstance(session, Session):
            raise TypeError("create a client with drover.connect")
        self._session = session

    def keyspace(self, name: str) -> "Client":
        """Returns a client for an existing keyspace, with the same connections."""
        if name == "default":
            return Client(replace(self._session, keyspace_id=0))
        found = self._session.call("Keyspaces/Get", GetKeyspaceRequest(name=name), Keyspace)
        return Client(replace(self._session, keyspace_id=found.id))

    def with_timeout(self, timeout: Duration) -> "Client":
        """Returns a client with another timeout and the same connections."""
        return Client(replace(self._session, timeout=to_seconds("timeout", timeout, 0.001, DAY)))

    def close(self) -> None:
        """Releases the locks and closes the connections, for all clients that share them. Watches fail."""
        deadline = time.monotonic() + self._session.timeout
        try:
            for release in self._session.pool.on_close.copy():
                release(deadline - time.monotonic())
        finally:
            self._session.pool.close()

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def timestamp(self) -> int:
        """Returns a new timestamp, whose snapshot includes every acknowledged write."""
        return self._session.timestamp()

    def get(self, key: Data, *, at: int | None = None) -> bytes | None:
        """Returns the value, or `None` if the key is absent."""
        entry = self.get_entry(key, at=at)
        return entry.value if entry else None

    def get_entry(self, key: Data, *, at: int | None = None) -> Entry | None:
        """Like `get`, with the timestamps."""
        return self._session.get(to_bytes(key), to_timestamp("at", at))

    def get_many(self, keys: Iterable[Data], *, at: int | None = None) -> list[bytes | None]:
        """Returns the values from one snapshot, in the order of `keys`."""
        entries, _ = self._session.get_many(to_keys(keys), to_timestamp("at", at))
        return [entry.value if entry else None for entry in entries]

    def scan(
        self,
        prefix: Data | None = None,
        *,
        start: Data | None = None,
        end: Data | None = None,
        reverse: bool = False,
        limit: int | None = None,
        keys_only: bool = False,
        at: int | None = None,
    ) -> Iterator[Entry]:
        """Iterates over one snapshot of a range in key order, and fetches each page when it is needed."""
        check_limit(limit)
        span = Span.of(prefix, start, end)
        return self._session.scan(span, to_timestamp("at", at), limit, reverse=reverse, keys_only=keys_only)

    def count(
        self, prefix: Data | None = None, *, start: Data | None = None, end: Data | None = None, at: int | None = None
    ) -> int:
        """Counts the keys in one snapshot of a range."""
        return self._session.count(Span.of(prefix, start, end), to_timestamp("at", at))

    def put(self, key: Data, value: Data, *, ttl: Duration | None = None) -> int:
        """Writes a key, and returns the commit timestamp."""
        request = kv.PutRequest(key=to_bytes(key), value=to_bytes(value), ttl_ms=to_ttl_ms(ttl))
        return self._session.write("Kv/Put", request, kv.PutResponse).commit_ts

    def delete(self, key: Data) -> int:
        """Deletes a key, which may be absent, and returns the commit timestamp."""
        return self._session.write("Kv/Delete", kv.DeleteRequest(key=to_bytes(key)), kv.DeleteResponse).commit_ts

    def delete_range(self, prefix: Data | None = None, *, start: Data | None = None, end: Data | None = None) -> int:
        """Deletes a range, and returns the number of keys. Each batch is atomic, and an error concerns the last."""
        request, deleted = kv.DeleteRangeRequest(range=Span.explicit(prefix, start, end).encode()), 0
        while True:
            try:
                batch = self._session.write("Kv/DeleteRange", request, kv.DeleteRangeResponse)
            except DroverError as error:
                if deleted:
                    error.message += f"; earlier batches deleted {deleted} key(s)"
                raise
            deleted += batch.deleted
            if not batch.cursor:
                return deleted
            request.cursor = batch.cursor

    def compare_and_set(
        self, key: Data, value: Data | None, *, expect: Data | Entry | None, ttl: Duration | None = None
    ) -> int | None:
        """Writes `value` if the key has the value or the version `expect`. For both, `None` means absent.

        Returns the commit timestamp, or `None` if the comparison failed.
        """
        if expect is None:
            expectation = kv.Expectation(absent=kv.Unit())
        elif isinstance(expect, Entry):
            expectation = kv.Expectation(commit_ts=expect.commit_ts)
        else:
            expectation = kv.Expectation(value=to_bytes(expect))
        put = None if value is None else kv.PutUpdate(value=to_bytes(value), ttl_ms=to_ttl_ms(ttl))
        return self._session.compare_and_set(to_bytes(key), expectation, put)

    def settle(self, error: UnknownOutcomeError) -> int | None:
        """Returns the write's commit timestamp, or `None` if it wrote nothing and never will.

        Call it within two minutes, as the user that sent the write. If it fails, it raises `UnknownOutcomeError`.
        """
        return self._session.settle(error.request)

    def transaction(self, work: Callable[[Transaction], T]) -> T:
        """Calls `work`, commits, and returns its result. If `work` raises, nothing is written.

        After a conflict `work` runs again, so it must have no other effects. Once the timeout has passed, a conflict
        raises `ConflictError`.
        """
        return _transaction.run(self._session, work)

    def begin(self) -> AbstractContextManager[Transaction]:
        """A transaction for a `with` block, which commits at its end. A conflict raises `ConflictError`."""
        return _transaction.committing(Transaction(self._session))

    def update(self, key: Data, edit: _update.Editor) -> bytes | None:
        """Atomically replaces a key with `edit(entry)`, and returns the new value. `edit` may run several times.

        It returns a value, which keeps the key's expiry, or `Put(value, ttl)`, `Edit.DELETE` or `Edit.KEEP`.
        """
        return self.transaction(lambda txn: _update.update(txn, key, edit))

    def increment(self, key: Data, by: int = 1, *, ttl: Duration | None = None) -> int:
        """Adds to a decimal 64-bit counter, and returns the sum. `ttl` applies only if this call creates the key."""
        return self.transaction(lambda txn: _update.increment(txn, key, by, ttl))

    def touch(self, key: Data, ttl: Duration | None) -> bool:
        """Replaces a key's TTL, or with `None` removes it. Returns false if the key is absent."""
        return self.update(key, lambda entry: Put(entry.value, ttl) if entry else Edit.KEEP) is not None

    def watch(
        self,
        key: Data | None = None,
        *,
        prefix: Data | None = None,
        start: Data | None = None,
        end: Data | None = None,
        after: int | None = None,
        previous: bool = False,
    ) -> Watch:
        """Watches a key or a range for all writes after this call returns, or after the timestamp `after`."""
        request = WatchCreate(after_ts=to_timestamp("after", after), previous=previous)
        if key is None:
            request.range.CopyFrom(Span.explicit(prefix, start, end).encode())
        elif prefix is None and start is None and end is None:
            request.key = to_bytes(key)
        else:
            raise ValueError("pass either a key or a range")
        return Watch(self._session, request)

    def lock(self, name: Data, *, ttl: Duration = 15, wait: Duration | None = None) -> Lock:
        """Waits for the lock in the key `name`. Raises `LockBusyError` after `wait`. It is not reentrant."""
        return self.elect(name, b"", ttl=ttl, wait=wait)

    def elect(self, name: Data, value: Data, *, ttl: Duration = 15, wait: Duration | None = None) -> Lock:
        """Like `lock`, and announces `value` to `holder` and `observe`."""
        wait = math.inf if wait is None else to_seconds("wait", wait)
        return _lock.acquire(self._session, to_bytes(name), to_bytes(value), to_seconds("ttl", ttl, 1, DAY), wait)

    def holder(self, name: Data) -> Holder | None:
        """Returns the holder of a lock or the leader of an election."""
        return _holder.decode(self.get_entry(name))

    def observe(self, name: Data) -> Generator[Holder | None, None, None]:
        """Yields the current holder, then each new one. `None` is a vacancy."""
        return _holder.observe(self._session, to_bytes(name))
