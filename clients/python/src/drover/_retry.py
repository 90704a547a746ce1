"""Decides whether a request is sent again, and which error ends it. Does no I/O.

Once one attempt of a write has an unknown outcome, so has the write, until a result comes from the group's log.
"""

from dataclasses import dataclass

from ._errors import DroverError, UnknownOutcomeError, definite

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


@dataclass(frozen=True)
class Failure:
    """Why one attempt failed."""

    reason: str
    message: str
    unknown: bool = False
    retry_after: float = 0
    bad_endpoint: bool = False
    """Waiting will not help, but another endpoint may."""

    @property
    def is_transient(self) -> bool:
        return self.unknown or self.reason in _TRANSIENT


@dataclass
class Retry:
    """The failed attempts of one request. Times are in seconds."""

    is_write: bool
    endpoints: int
    attempts: int = 0
    timeouts: int = 0
    bad_endpoints: int = 0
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
        if not (failure.is_transient or 0 < self.bad_endpoints < self.endpoints):
            raise self._error(failure.reason, failure.message)

        pause = max(failure.retry_after, min(0.005 * 2.0 ** min(self.attempts - 1, 20), 0.5) * (1 + jitter) / 2)
        if not failure.unknown and failure.reason not in _TIMEOUTS:
            self.refusal = failure
        if pause + _SHORTEST_ATTEMPT >= remaining:
            summary = f"ran out of time after {self.attempts} attempt(s)"
            if self.refusal and not self.unknown:
                raise definite(self.refusal.reason, f"{self.refusal.message}; {summary}, of which none applied")
            message = f"{summary}, last with {failure.reason}: {failure.message}"
            raise self._error("TIMEOUT_INDEFINITE" if self.unknown else "TIMEOUT", message)
        return pause

    def _error(self, reason: str, message: str) -> DroverError:
        if self.unknown:
            return UnknownOutcomeError(reason, f"{message}; an attempt may have applied: call Client.settle")
        return definite(reason, message)
