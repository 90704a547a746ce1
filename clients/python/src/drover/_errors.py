"""The exceptions. Each is either definite or has an unknown outcome."""

from .v1.kv_pb2 import SettleRequest
from .v1.txn_pb2 import TxnAbortRequest


class DroverError(Exception):
    """A request failed. `reason` is one of the stable names in docs/reference/errors.md."""

    detail: str | None = None
    """Narrows the reason of a refusal, such as `OVER_QUOTA`."""

    def __init__(self, reason: str, message: str) -> None:
        super().__init__(reason, message)
        self.reason = reason
        self.message = message

    def __str__(self) -> str:
        return f"{self.reason}: {self.message}"


class UnknownOutcomeError(DroverError):
    """The write may have applied, or may still apply. Pass this error to `Client.settle` to find out."""

    request: SettleRequest | TxnAbortRequest
    """The request that settles the write."""


class DefiniteError(DroverError):
    """The request did not apply and never will."""


class ConflictError(DefiniteError):
    """The transaction did not commit. It may succeed with a newer snapshot."""


class SnapshotTooOldError(DefiniteError):
    """The history that a read or watch needs has been collected."""


class AccessDeniedError(DefiniteError):
    """The credentials are missing or invalid, or do not cover the request."""


class LockBusyError(DefiniteError):
    """The lock was still held when the wait ended."""


class LockLostError(DefiniteError):
    """The lock has expired or was taken away, so another client may hold it."""


_CLASSES: dict[str, type[DefiniteError]] = {
    "TXN_CONFLICT": ConflictError,
    "TXN_ABORTED": ConflictError,
    "TXN_TOO_OLD": ConflictError,
    "SNAPSHOT_TOO_OLD": SnapshotTooOldError,
    "UNAUTHENTICATED": AccessDeniedError,
    "PERMISSION_DENIED": AccessDeniedError,
}


def definite(reason: str, message: str) -> DefiniteError:
    return _CLASSES.get(reason, DefiniteError)(reason, message)
