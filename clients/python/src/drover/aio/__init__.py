"""The client for asyncio. It has the API of `drover`, and uses its errors and value types. Start with `connect`.

Any call may be cancelled. A cancelled write may still apply, but at most once. A cancelled `lock` leaves no lock held,
and a cancelled read of a watch, a feed, a scan or an observer loses nothing.
"""

from collections.abc import Iterable

from .._client import Client
from .._connect import open_client
from .._dial import File
from .._feed import Feed
from .._lock import Lock
from .._observer import Observer
from .._opening import Opening
from .._transaction import Transaction
from .._types import Duration
from .._watch import Watch
from ._runtime import AsyncioRuntime

__all__ = ["Client", "Feed", "Lock", "Observer", "Opening", "Transaction", "Watch", "connect"]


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
) -> Opening[Client]:
    """Like `drover.connect`. Await the result, or use it in `async with`. The client belongs to that event loop."""
    opening = open_client(
        AsyncioRuntime(),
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
    return Opening(opening)
