"""Checks the arguments of `connect`, and finds the first node."""

import uuid
from collections.abc import Iterable
from pathlib import Path

from . import _dial
from ._client import Client
from ._credentials import Credentials
from ._dial import File
from ._discovery import Discovery
from ._pool import Pool
from ._runtime import Runtime
from ._session import Session
from ._types import DAY, Duration, to_seconds


async def open_client(
    runtime: Runtime,
    endpoints: str | Iterable[str],
    *,
    keyspace: str,
    timeout: Duration,
    certs_dir: File | None,
    user: str | None,
    ca_file: File | None,
    certificate: tuple[File, File] | None,
    token: str | None,
    token_file: File | None,
    expect_cluster: str | None,
    discover: bool,
) -> Client:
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
    pool = Pool(runtime, _dial.addresses(endpoints, tls=ca_file is not None, token=has_token), credentials, headers)
    discovery = Discovery(pool) if discover else None
    try:
        await pool.run(_accept, seconds)
        if discovery:
            discovery.refresh_if_due()
        return await Client(Session(pool, discovery, seconds)).keyspace(keyspace)
    except BaseException:
        await pool.close()
        raise


async def _accept(*_: object) -> None:
    """An empty attempt. The pool probes a node before it makes one."""
