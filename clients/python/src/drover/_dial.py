"""Checks endpoints and credentials before anything is sent."""

import ipaddress
import os
import re
import ssl
from collections.abc import Iterable
from pathlib import Path

import grpc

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


def authorization(token: str) -> str:
    token = token.removeprefix("\ufeff").strip()
    if not re.fullmatch(r"[!-~]+", token):
        raise ValueError("the token must be one word of printable ASCII")
    return f"Bearer {token}"


def credentials(ca_file: File | None, certificate: tuple[File, File] | None) -> grpc.ChannelCredentials | None:
    if ca_file is None:
        if certificate:
            raise ValueError("a client certificate needs ca_file to verify the nodes with")
        return None
    ca = _read_pem(ca_file)
    chain, key = map(_read_pem, certificate) if certificate else (None, None)
    # gRPC would report an unusable file only as a failure to connect.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        context.load_verify_locations(ca_file)
    except ssl.SSLError as error:
        raise ValueError(f"{ca_file} is not a PEM file of CA certificates") from error
    if certificate:
        try:
            context.load_cert_chain(*certificate, password="")
        except ssl.SSLError as error:
            files = " and ".join(map(str, certificate))
            raise ValueError(f"{files} are not a PEM certificate and its unencrypted key") from error
    return grpc.ssl_channel_credentials(ca, key, chain)


def _read_pem(file: File) -> bytes:
    return Path(file).read_bytes().removeprefix("\ufeff".encode())


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host.strip("[]")).is_loopback
    except ValueError:
        return host.lower() == "localhost"
