"""The blocking `connect` and `Client`."""

from collections.abc import AsyncIterator, Callable, Generator, Iterable, Iterator
from contextlib import contextmanager

from .. import _client as core
from .._connect import open_client
from .._dial import File
from .._holder import Holder
from .._observer import Observer
from .._runtime import T
from .._types import Data, Duration, Entry
from .._update import Edited
from .adapt import Wrapper, blocking, call_back, iterate, returning, run
from .handles import Feed, Lock, Transaction, Watch
from .runtime import BlockingRuntime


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
    discover: bool = True,
) -> "Client":
    """Connects to the first of `endpoints` that responds, and fails over among the cluster's nodes.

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
        discover: Learns the other nodes, and sends each request to its leader. Otherwise only `endpoints` are used.
    """
    opening = open_client(
        BlockingRuntime(),
        endpoints,
        keyspace=keyspace,
        timeout=timeout,
        certs_dir=certs_dir,
        user=user,
        ca_file=ca_file,
        certificate=certificate,
        token=token,
        token_file=token_file,
        expect_cluster=expect_cluster,
        discover=discover,
    )
    return Client(run(opening))


def _entries(entries: AsyncIterator[Entry]) -> Iterator[Entry]:
    return iterate(entries)


def _holders(observer: Observer) -> Generator[Holder | None, None, None]:
    try:
        yield from iterate(observer)
    finally:
        run(observer.close())


class Client(Wrapper[core.Client]):
    """A connection to a cluster, from `connect`. Threads may share it.

    A failed request raises `DefiniteError` or, if it is a write that may have applied, `UnknownOutcomeError`. A range
    is a `prefix`, or the keys from `start` up to but excluding `end`. `at` reads the snapshot at that timestamp.
    """

    def __init__(self, client: core.Client) -> None:
        if not isinstance(client, core.Client):
            raise TypeError("create a client with drover.connect")
        super().__init__(client)

    close = blocking(core.Client.close)
    timestamp = blocking(core.Client.timestamp)
    get = blocking(core.Client.get)
    get_entry = blocking(core.Client.get_entry)
    get_many = blocking(core.Client.get_many)
    count = blocking(core.Client.count)
    history = blocking(core.Client.history)
    put = blocking(core.Client.put)
    delete = blocking(core.Client.delete)
    delete_range = blocking(core.Client.delete_range)
    compare_and_set = blocking(core.Client.compare_and_set)
    increment = blocking(core.Client.increment)
    append = blocking(core.Client.append)
    swap = blocking(core.Client.swap)
    touch = blocking(core.Client.touch)
    settle = blocking(core.Client.settle)
    holder = blocking(core.Client.holder)
    feeds = blocking(core.Client.feeds)
    drop_feed = blocking(core.Client.drop_feed)
    scan = returning(core.Client.scan, _entries)
    observe = returning(core.Client.observe, _holders)
    watch = returning(core.Client.watch, lambda opening: Watch(run(opening)))
    feed = returning(core.Client.feed, lambda opening: Feed(run(opening)))
    lock = returning(core.Client.lock, lambda opening: Lock(run(opening)))
    elect = returning(core.Client.elect, lambda opening: Lock(run(opening)))

    def keyspace(self, name: str) -> "Client":
        """Returns a client for an existing keyspace, with the same connections."""
        return Client(run(self._core.keyspace(name)))

    def with_timeout(self, timeout: Duration) -> "Client":
        """Returns a client with another timeout and the same connections."""
        return Client(self._core.with_timeout(timeout))

    def transaction(self, work: Callable[[Transaction], T]) -> T:
        """Calls `work`, commits, and returns its result. If `work` raises, nothing is written.

        After a conflict `work` runs again, so it must have no other effects. Once the timeout has passed, a conflict
        raises `ConflictError`.
        """
        return run(self._core.transaction(lambda txn: call_back(work, Transaction(txn))))

    @contextmanager
    def begin(self) -> Iterator[Transaction]:
        """A transaction for a `with` block, which commits at its end. A conflict raises `ConflictError`."""
        block = self._core.begin()
        try:
            yield Transaction(run(block.__aenter__()))
        except BaseException as error:
            run(block.__aexit__(type(error), error, error.__traceback__))
            raise
        run(block.__aexit__(None, None, None))

    def update(self, key: Data, edit: Callable[[Entry | None], Edited]) -> bytes | None:
        """Atomically replaces a key with `edit(entry)`, and returns the new value. `edit` may run several times.

        It returns a value, which keeps the key's expiry, or `Put(value, ttl)`, `Edit.DELETE` or `Edit.KEEP`.
        """
        return run(self._core.update(key, lambda entry: call_back(edit, entry)))

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
