import pickle

import pytest

from drover import ConflictError, DefiniteError, UnknownOutcomeError
from drover._retry import Failure, Retry
from drover.v1.kv_pb2 import TxnCommitRequest
from proxy import deliver, lose_request, lose_response, refuse

LOST = Failure("UNAVAILABLE", "", unknown=True)
BUSY = Failure("OVERLOADED", "")
EXPIRED = Failure("IDEMPOTENCY_EXPIRED", "", unknown=True)


@pytest.mark.parametrize(
    ("is_write", "first", "last", "kind", "reason"),
    [
        (False, LOST, LOST, DefiniteError, "TIMEOUT"),
        (True, BUSY, BUSY, DefiniteError, "OVERLOADED"),
        (False, Failure("UNAVAILABLE", ""), Failure("TIMEOUT", ""), DefiniteError, "UNAVAILABLE"),
        (True, LOST, BUSY, UnknownOutcomeError, "TIMEOUT_INDEFINITE"),
        (True, LOST, Failure("INTERNAL", ""), UnknownOutcomeError, "INTERNAL"),
        (True, LOST, Failure("TXN_TOO_OLD", ""), UnknownOutcomeError, "TXN_TOO_OLD"),
        (True, LOST, Failure("TXN_CONFLICT", ""), ConflictError, "TXN_CONFLICT"),
        (True, BUSY, Failure("TXN_CONFLICT", "", unknown=True), UnknownOutcomeError, "TIMEOUT_INDEFINITE"),
        (True, BUSY, EXPIRED, DefiniteError, "IDEMPOTENCY_EXPIRED"),
        (True, LOST, EXPIRED, UnknownOutcomeError, "IDEMPOTENCY_EXPIRED"),
    ],
)
def test_an_error_is_definite_only_if_no_attempt_can_apply(is_write, first, last, kind, reason):
    retry = Retry(is_write, endpoints=3)
    retry.backoff(first, remaining=10, jitter=0)
    with pytest.raises(kind) as caught:
        retry.backoff(last, remaining=0, jitter=0)
    assert caught.value.reason == reason


def test_full_disks_end_a_write_although_another_node_is_down():
    retry, full = Retry(is_write=True, endpoints=2), Failure("DISK_FULL", "")
    for failure in (full, Failure("UNAVAILABLE", "")):
        retry.backoff(failure, remaining=10, jitter=0)
    with pytest.raises(DefiniteError, match="DISK_FULL"):
        retry.backoff(full, remaining=10, jitter=0)


def test_attempts_get_more_time_after_a_timeout_and_wait_as_the_node_requests():
    retry = Retry(is_write=True, endpoints=3)
    assert retry.attempt_timeout(60) == 2
    assert retry.backoff(Failure("TIMEOUT", "", retry_after=3), remaining=58, jitter=1) == 3
    assert (retry.attempt_timeout(55), retry.attempt_timeout(0.7)) == (4, 0.7)


def test_a_write_whose_response_is_lost_applies_once(proxied, proxy):
    proxy.faults["CompareAndSet"] = [lose_response]
    assert proxied.compare_and_set("k", "1", expect=None) == proxied.get_entry("k").commit_ts
    proxy.faults["Commit"] = [lose_response]
    assert proxied.update("k", lambda entry: entry.value + b"2") == proxied.get("k") == b"12"
    assert [TxnCommitRequest.FromString(sent).attempt for sent in proxy.requests["Commit"][:2]] == [1, 2]


@pytest.mark.parametrize("applied", [True, False])
@pytest.mark.parametrize(
    ("method", "earlier", "write"),
    [
        ("Put", 0, lambda db: db.put("z", "2")),
        ("Delete", 0, lambda db: db.delete("z")),
        ("CompareAndSet", 0, lambda db: db.compare_and_set("z", "2", expect="1")),
        ("DeleteRange", 0, lambda db: db.delete_range("z")),
        ("DeleteRange", 1, lambda db: db.delete_range(start="lz", end="zz")),
        ("Commit", 0, lambda db: db.update("z", lambda _: "2")),
        ("Increment", 0, lambda db: db.increment("z")),
    ],
)
def test_settle_resolves_an_unknown_outcome(db, proxied, proxy, method, earlier, write, applied):
    db.put("lz", "")
    db.put("z", "1")
    proxy.faults[method] = [*[deliver] * earlier, lose_response if applied else lose_request, refuse("DISK_FULL")]
    with pytest.raises(UnknownOutcomeError) as caught:
        write(proxied)
    commit_ts = db.settle(pickle.loads(pickle.dumps(caught.value)))
    assert (commit_ts is not None) == (db.get("z", at=commit_ts) != b"1") == applied


def test_a_failed_settle_leaves_the_outcome_unknown(proxied, proxy):
    proxy.faults.update(Put=[lose_response, refuse("DISK_FULL")], Settle=[refuse("DISK_FULL")])
    with pytest.raises(UnknownOutcomeError) as first:
        proxied.put("k", "v")
    with pytest.raises(UnknownOutcomeError) as second:
        proxied.settle(first.value)
    assert proxied.settle(second.value) == proxied.get_entry("k").commit_ts


def test_a_write_succeeds_after_the_cluster_time_has_jumped(db):
    timestamp, sampled = db._core._session.clock.sample
    db._core._session.clock.sample = (timestamp - (3_600_000 << 16), sampled)
    assert db.put("k", "v") > timestamp


def test_a_write_that_reaches_no_node_fails_definitely(proxied, proxy):
    proxied.put("k", "v")
    proxy.close()
    for call in (lambda db: db.get("k"), lambda db: db.put("k", "w")):
        with pytest.raises(DefiniteError, match="ran out of time"):
            call(proxied.with_timeout(0.2))
