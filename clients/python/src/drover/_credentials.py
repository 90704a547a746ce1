"""The token and the certificates, which follow their files. The last usable version of each stays in use."""

import logging
import re
import ssl
import threading
import time
from dataclasses import dataclass, field, replace
from pathlib import Path

from ._dial import File

_log = logging.getLogger("drover")

# Seconds for which the files are not read again, unless a node refuses their contents.
_MAX_AGE = 1
_MAX_TOKEN_BYTES = 4096

Tls = tuple[bytes, bytes | None, bytes | None]
"""The CAs, the key and the certificate, in PEM."""


@dataclass(frozen=True)
class Secrets:
    tls: Tls | None = field(repr=False)
    token: str | None = field(repr=False)


class Credentials:
    def __init__(
        self, ca_file: File | None, certificate: tuple[File, File] | None, token: str | None, token_file: File | None
    ) -> None:
        if certificate and ca_file is None:
            raise ValueError("a client certificate needs ca_file to verify the nodes with")
        self._pems = [] if ca_file is None else [Path(file).absolute() for file in (ca_file, *(certificate or ()))]
        # A pipe can be read only once.
        self._token_file = Path(token_file).absolute() if token_file and Path(token_file).is_file() else None
        if token_file is not None:
            token = _read_token(token_file)
        self._secrets = Secrets(self._load_tls(None), None if token is None else _check_token(token))
        self._read_at = time.monotonic()
        self._problems: list[str] = []
        self._lock = threading.Lock()

    def current(self, max_age: float = _MAX_AGE) -> Secrets:
        if time.monotonic() - self._read_at < max_age:
            return self._secrets
        with self._lock:
            if time.monotonic() - self._read_at >= max_age:
                self._reload()
                self._read_at = time.monotonic()
            return self._secrets

    def _reload(self) -> None:
        known, self._problems = self._problems, []
        for reload in (self._reload_tls, self._reload_token):
            try:
                reload()
            except (OSError, ValueError) as error:
                self._problems.append(str(error))
                if str(error) not in known:
                    _log.warning("cannot reload credentials; the last usable ones stay in use: %s", error)

    def _reload_tls(self) -> None:
        self._secrets = replace(self._secrets, tls=self._load_tls(self._secrets.tls))

    def _reload_token(self) -> None:
        if self._token_file and self._secrets.token:
            token = _check_token(_read_token(self._token_file))
            # Idempotency keys are per user, so a retry as another one could apply twice. A token ends with its user.
            if token.split("_", 3)[3:] != self._secrets.token.split("_", 3)[3:]:
                raise ValueError("token_file holds no token of the same user")
            self._secrets = replace(self._secrets, token=token)

    def _load_tls(self, known: Tls | None) -> Tls | None:
        # The check reads the files itself, so it counts only if they are the same afterwards.
        while self._pems and (found := _read_tls(*self._pems)) != known:
            _check_tls(*self._pems)
            known = found
        return known


def _read_token(file: File) -> str:
    try:
        with Path(file).open("rb") as stream:
            contents = stream.read(_MAX_TOKEN_BYTES + 1)
    except OSError as error:
        # The path may be a token that was passed by mistake.
        raise OSError(error.errno, f"cannot read token_file: {error.strerror}") from None
    if len(contents) > _MAX_TOKEN_BYTES:
        raise ValueError("token_file is too long for a token")
    # A token is ASCII, so this removes a byte-order mark and decodes UTF-16.
    return contents.replace(b"\0", b"").decode("ascii", "ignore")


def _check_token(token: str) -> str:
    token = token.removeprefix("\ufeff").strip()
    if not re.fullmatch(r"[!-~]+", token):
        raise ValueError("the token must be one word of printable ASCII")
    return token


def _read_tls(*files: Path) -> Tls:
    ca, *pair = (file.read_bytes().removeprefix("\ufeff".encode()) for file in files)
    return (ca, pair[1], pair[0]) if pair else (ca, None, None)


def _check_tls(ca: Path, certificate: Path | None = None, key: Path | None = None) -> None:
    """gRPC would report an unusable file only as a failure to connect."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        context.load_verify_locations(ca)
    except ssl.SSLError as error:
        raise ValueError(f"{ca} is not a PEM file of CA certificates") from error
    if certificate:
        try:
            context.load_cert_chain(certificate, key, password="")
        except ssl.SSLError as error:
            raise ValueError(f"{certificate} and {key} are not a PEM certificate and its unencrypted key") from error
