"""The exceptions. Each is either definite or has an unknown outcome."""

from .v1.kv_pb2 import SettleRequest, TxnCommitRequest
from .v1.txn_pb2 import TxnAbortRequest

SETTLE_ADVICE = "; an attempt may have applied: call Client.settle"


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

    request: SettleRequest | TxnAbortRequest | TxnCommitRequest | None = None
    """The request that settles the write. `None` for the calls of feeds, which are safe to repeat instead."""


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


class FeedError(DefiniteError):
    """The state of a feed forbids the request."""


class FeedNotFoundError(FeedError):
    """The feed does not exist, or was dropped."""


class FeedBrokenError(FeedError):
    """The feed cannot deliver its next change. Drop it, and rebuild what was derived from it."""


class FeedTakenOverError(FeedError):
    """Another consumer has opened the feed."""


class FeedAcknowledgedError(FeedError):
    """The transaction did not commit, because its events are already acknowledged. Go on to the next ones."""


class FeedOtherOwnerError(FeedError):
    """The feed was not created, because another user has one with its name and range. See `separate`."""


# By detail or by reason.
_CLASSES: dict[str, type[DefiniteError]] = {
    "TXN_CONFLICT": ConflictError,
    "TXN_ABORTED": ConflictError,
    "TXN_TOO_OLD": ConflictError,
    "SNAPSHOT_TOO_OLD": SnapshotTooOldError,
    "UNAUTHENTICATED": AccessDeniedError,
    "PERMISSION_DENIED": AccessDeniedError,
    "FEED_NOT_FOUND": FeedNotFoundError,
    "FEED_BROKEN": FeedBrokenError,
    "FEED_TAKEN_OVER": FeedTakenOverError,
    "FEED_ACKNOWLEDGED": FeedAcknowledgedError,
    "FEED_OTHER_OWNER": FeedOtherOwnerError,
}


def definite(reason: str, message: str, detail: str | None = None) -> DefiniteError:
    error = _CLASSES.get(detail or "", _CLASSES.get(reason, DefiniteError))(reason, message)
    error.detail = detail
    return error
