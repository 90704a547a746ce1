"""Decides whether a request is sent again, and which error ends it. Does no I/O.

Once one attempt of a write has an unknown outcome, so has the write, until a result comes from the group's log.
"""

from dataclasses import dataclass

from ._errors import SETTLE_ADVICE, DroverError, UnknownOutcomeError, definite

_TIMEOUTS = {"TIMEOUT", "TIMEOUT_INDEFINITE"}
_TRANSIENT = _TIMEOUTS | {
    "CUTOVER_PENDING",
    "LOCKED",
    "NOT_LEADER",
    "OVERLOADED",
    "REPLICA_STOPPED",
    "ROUTE_FENCED",
    "ROUTE_MOVED",
    "SHUTTING_DOWN",
    "STALE_ROUTE",
    "TIMESTAMP_TOO_LOW",
    "UNAVAILABLE",
}
# If definite, these hold for all earlier attempts too.
_FINAL = {"IDEMPOTENCY_REUSED", "IDEMPOTENCY_SETTLED", "TXN_ABORTED", "TXN_CONFLICT"}
# An attempt with fewer seconds than this would probably end with an unknown outcome.
_SHORTEST_ATTEMPT = 0.05


def is_temporary(error: DroverError) -> bool:
    """Whether a request that has run out of attempts may succeed later."""
    return isinstance(error, UnknownOutcomeError) or error.reason in _TRANSIENT


@dataclass(frozen=True)
class Failure:
    """Why one attempt failed."""

    reason: str
    message: str
    unknown: bool = False
    retry_after: float = 0
    bad_endpoint: bool = False
    """Waiting will not help, but another endpoint may."""
    detail: str | None = None
    """One of the details in docs/reference/errors.md."""
    lost_majority: str | None = None
    """Describes the majority that the node does not reach, if that is the cause."""
    successor: str = ""
    """`CLUSTER/HISTORY` of the node's cluster, if that has replaced the client's."""

    @property
    def is_transient(self) -> bool:
        return self.unknown or self.reason in _TRANSIENT

    @property
    def is_outage(self) -> bool:
        """Whether the node may be down or cut off from its peers."""
        return self.reason in _TIMEOUTS or self.reason in ("SHUTTING_DOWN", "UNAVAILABLE")

    @property
    def is_disk_full(self) -> bool:
        """Whether the node lacks space. A quota, which has the same reason, holds on every node."""
        return self.reason == "DISK_FULL" and self.detail != "OVER_QUOTA"


@dataclass
class Retry:
    """The failed attempts of one request. Times are in seconds."""

    is_write: bool
    endpoints: int
    attempts: int = 0
    timeouts: int = 0
    bad_endpoints: int = 0
    full_disks: int = 0
    lost_majority: str | None = None
    unknown: bool = False
    refusal: Failure | None = None
    """The last definite failure other than a timeout. It explains more than an attempt that the deadline cut short."""

    def attempt_timeout(self, remaining: float) -> float:
        """Leaves time for another endpoint, in case this one is cut off. Doubles, in case the request is just slow."""
        timeout = min(max(remaining / 3, 0.5), 2) * 2.0 ** min(self.timeouts, 20)
        return remaining if self.endpoints == 1 or remaining < 2 * timeout else timeout

    def backoff(self, failure: Failure, remaining: float, jitter: float) -> float:
        """Returns the pause before the next attempt, or raises the request's error. `jitter` is from 0 to 1."""
        self.attempts += 1
        self.timeouts += failure.reason in _TIMEOUTS
        self.bad_endpoints = self.bad_endpoints + 1 if failure.bad_endpoint else 0
        if failure.reason in _FINAL and not failure.unknown:
            raise definite(failure.reason, failure.message)
        if failure.reason == "IDEMPOTENCY_EXPIRED":
            # The node cannot rule out earlier attempts, but the client knows them all.
            raise self._error(failure.reason, failure.message)
        self.unknown |= self.is_write and failure.unknown
        self.full_disks += failure.is_disk_full
        if failure.lost_majority:
            self.lost_majority = failure.lost_majority
        elif not failure.is_outage:
            self.lost_majority = None
        may_have_space = failure.is_disk_full and self.full_disks < self.endpoints
        if not (failure.is_transient or may_have_space or 0 < self.bad_endpoints < self.endpoints):
            raise self._error(failure.reason, failure.message, failure.detail)

        pause = max(failure.retry_after, min(0.005 * 2.0 ** min(self.attempts - 1, 20), 0.5) * (1 + jitter) / 2)
        if not failure.unknown and failure.reason not in _TIMEOUTS:
            self.refusal = failure
        if pause + _SHORTEST_ATTEMPT >= remaining:
            error = self._out_of_time(failure)
            cause = self.refusal if self.refusal and not self.unknown else failure
            error.detail = "NO_MAJORITY" if self.lost_majority else cause.detail
            raise error
        return pause

    def _out_of_time(self, last: Failure) -> DroverError:
        reason = "TIMEOUT_INDEFINITE" if self.unknown else self.refusal.reason if self.refusal else "TIMEOUT"
        if self.lost_majority:
            effect = "" if self.unknown else "; nothing was changed"
            return self._error(reason, f"{self.lost_majority}{effect}; run `drover status`")
        summary = f"ran out of time after {self.attempts} attempt(s)"
        if self.refusal and not self.unknown:
            advice = "; run `drover status`" if self.timeouts else ""
            return definite(reason, f"{self.refusal.message}; {summary}, of which none applied{advice}")
        return self._error(reason, f"{summary}, last with {last.reason}: {last.message}")

    def _error(self, reason: str, message: str, detail: str | None = None) -> DroverError:
        if not self.unknown:
            return definite(reason, message, detail)
        error = UnknownOutcomeError(reason, message + SETTLE_ADVICE)
        error.detail = detail
        return error
