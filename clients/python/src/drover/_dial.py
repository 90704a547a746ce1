"""Checks endpoints before anything is sent."""

import ipaddress
import os
import re
from collections.abc import Iterable

File = str | os.PathLike[str]

_ENDPOINT = re.compile(r"(?:(https?)://)?([\w.-]+|\[[0-9a-fA-F:.]+\]):(\d{1,5})/?", re.ASCII)


def addresses(endpoints: str | Iterable[str], *, tls: bool, token: bool) -> list[str]:
    """Returns the distinct endpoints as `host:port`."""
    found = []
    for endpoint in filter(None, map(str.strip, endpoints.split(",") if isinstance(endpoints, str) else endpoints)):
        match = _ENDPOINT.fullmatch(endpoint)
        if not match or not 0 < int(match[3]) < 65536:
            raise ValueError(f"{endpoint!r} is not a valid endpoint; use host:port")
        scheme, host, port = match.groups()
        if scheme == "https" and not tls:
            raise ValueError(f"{endpoint} needs TLS; pass certs_dir or ca_file")
        if token and not tls and not _is_loopback(host):
            raise ValueError(f"the token would reach {endpoint} in plaintext; pass certs_dir or ca_file")
        found.append(f"{host}:{port}")
    if not found:
        raise ValueError("no endpoint was given; specify at least one node")
    return list(dict.fromkeys(found))


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host.strip("[]")).is_loopback
    except ValueError:
        return host.lower() == "localhost"
