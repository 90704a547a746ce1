import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext

import pytest

from cluster import TIMEOUT, wait_for
from drover import ConflictError, DefiniteError, Entry, SnapshotTooOldError
from drover.v1.kv_pb2 import ScanRequest, TxnCommitRequest
from drover.v1.txn_pb2 import ReserveRequest
from proxy import deliver, refuse


def test_a_conflict_reruns_the_function_with_a_newer_snapshot(db):
    seen = []

    def work(txn):
        seen.append(txn.get("a"))
        if len(seen) == 1:
            db.put("a", "new")
            assert txn.get("a") is None
        txn.put("z", seen[-1] or "stale")
        return txn.get("z")

    assert db.transaction(work) == db.get("z") == b"new"
    assert seen == [None, b"new"]


def test_an_exception_discards_the_writes_and_causes_no_rerun(db):
    runs = []

    def work(txn):
        runs.append(txn)
        txn.put("k", "v")
        raise SnapshotTooOldError("SNAPSHOT_TOO_OLD", "from another read")

    with pytest.raises(SnapshotTooOldError):
        db.transaction(work)
    assert (len(runs), db.get("k")) == (1, None)
    with pytest.raises(RuntimeError, match="has ended"):
        runs[0].put("k", "late")


def test_a_collected_snapshot_causes_a_rerun(proxied, proxy):
    proxy.faults["BatchGet"] = [refuse("SNAPSHOT_TOO_OLD")]
    assert proxied.update("k", lambda _: "1") == b"1"


def test_reads_merge_the_transactions_own_writes(db):
    rng, model = random.Random(1), {}
    for step in range(10):
        with db.begin() as txn:
            for _ in range(12):
                key, choice = bytes([rng.choice(b"ghijklmnopqr")]), rng.random()
                if choice < 0.3:
                    txn.delete(key)
                    model.pop(key, None)
                elif choice < 0.35:
                    doomed = [one for one in model if key <= one < b"s"]
                    assert txn.delete_range(start=key, end="s") == len([model.pop(one) for one in doomed])
                elif choice < 0.7:
                    txn.increment(key, step - 3)
                    model[key] = b"%d" % (int(model.get(key, 0)) + step - 3)
                else:
                    model[key] = b"%d" % step
                    txn.put(key, model[key])
                reverse, limit, snapshot = rng.random() < 0.5, rng.choice([None, 0, 1, 2, 6]), rng.random() < 0.5
                rows = txn.scan(start="h", end="r", reverse=reverse, limit=limit, snapshot=snapshot)
                expected = sorted((row for row in model.items() if b"h" <= row[0] < b"r"), reverse=reverse)
                assert [(row.key, row.value) for row in rows] == expected[:limit]
                assert txn.get(key, snapshot=snapshot) == model.get(key)
        assert {row.key: row.value for row in db.scan()} == model


READS = {
    "get": lambda txn, **options: txn.get("k", **options),
    "get_entry": lambda txn, **options: txn.get_entry("k", **options).value,
    "get_many": lambda txn, **options: txn.get_many(["k"], **options)[0],
    "scan": lambda txn, **options: txn.scan("k", **options)[0].value,
}


@pytest.mark.parametrize("read", READS.values(), ids=READS)
def test_a_read_of_an_incremented_key_conflicts_unless_it_is_a_snapshot_read(db, read):
    db.put("k", "1")
    for snapshot, seen in ((True, b"3"), (False, b"15")):
        with nullcontext() if snapshot else pytest.raises(ConflictError), db.begin() as txn:
            txn.increment("k", 2)
            assert read(txn, snapshot=snapshot) == seen
            db.increment("k", 10)
    assert db.get("k") == b"23"


def test_an_increment_reads_nothing_and_conflicts_with_nothing(db):
    with db.begin() as txn:
        assert (txn.increment("a"), txn.increment("z", 5), txn.start_ts) == (None, None, None)
        txn.get("other")
        changed = db.put("a", "10")
    assert txn.start_ts < changed < txn.commit_ts
    assert db.get_many(["a", "z"]) == [b"11", b"5"]


def test_an_increment_keeps_the_expiry(db):
    db.put("stored", "1", ttl=3600)
    expire_at = db.get_entry("stored").expire_at
    with db.begin() as txn:
        txn.put("ttl", "+007", ttl=3600)
        txn.put("until", "-" + "0" * 5000 + "1", expire_at=expire_at)
        for key in ("stored", "ttl", "until"):
            txn.increment(key)
        assert txn.get_entry("stored") == Entry(b"stored", b"2", 0, expire_at)
    stored, ttl, until = db.scan()
    assert (stored.value, ttl.value, until.value) == (b"2", b"8", b"0")
    assert stored.expire_at == until.expire_at == expire_at < ttl.expire_at


def test_only_the_increment_that_creates_a_key_gives_it_a_ttl(db):
    db.put("stored", "1")
    db.put("deleted", "1")
    with db.begin() as txn:
        txn.delete("deleted")
        txn.put("put", "1")
        txn.increment("incremented")
        for key in ("deleted", "incremented", "new", "put", "stored"):
            txn.increment(key, ttl=3600)
            txn.increment(key, ttl=7200)
        assert txn.get("new") == b"2"
    lifetimes = {
        row.key: (row.value, row.expire_at and (row.expire_at >> 16) - (row.commit_ts >> 16)) for row in db.scan()
    }
    new = (b"2", 3_600_000)
    old = (b"3", None)
    assert lifetimes == {b"deleted": new, b"incremented": old, b"new": new, b"put": old, b"stored": old}


@pytest.mark.parametrize("reverse", [False, True])
def test_a_scan_for_one_row_reads_one_row_however_many_writes_are_buffered(proxied, proxy, reverse):
    proxied.transaction(lambda txn: [txn.put(key, "") for key in "az"])
    with proxied.begin() as txn:
        for number in range(1000):
            txn.delete(f"deleted/{number}")
            txn.put(f"put/{number}", "")
        assert [row.key for row in txn.scan(limit=1, reverse=reverse)] == [b"z" if reverse else b"a"]
    assert [ScanRequest.FromString(sent).limit_rows for sent in proxy.requests["Scan"]] == [1]


def test_a_run_that_uses_none_of_its_reserved_keys_releases_them_before_its_commit(proxied, proxy, monkeypatch):
    monkeypatch.setattr("drover._reservation._TIMEOUT", TIMEOUT)
    sent_before_commit = []

    def note(*call):
        sent_before_commit.append(ReserveRequest.FromString(proxy.requests["Reserve"][-1]).reservation.lease_ms)
        return deliver(*call)

    proxy.faults["Commit"] = [refuse("TXN_CONFLICT")] * 3 + [note]
    keys = iter("aaaz")
    proxied.transaction(lambda txn: txn.put(next(keys), ""))
    assert sent_before_commit == [0]


def test_the_client_refuses_the_same_increments_as_the_node(db):
    refused = pytest.raises(DefiniteError, match=r"^FAILED_PRECONDITION")
    for value in ["", "-", " 1", "1\n", "1_000", "1.0", "\u0661", str(2**63 - 1), str(-(2**63) - 1)]:
        db.put("k", value)
        with refused, db.begin() as txn:
            txn.increment("k")
            txn.put("z", "")
        assert db.get_many(["k", "z"]) == [value.encode(), None]
        with db.begin() as txn:
            txn.increment("k")
            with refused:
                txn.get("k")
            txn.put("k", value)
            with refused:
                txn.increment("k")
        assert db.get("k") == value.encode()
    with db.begin() as txn:
        txn.increment("n", 2**63 - 1)
        with refused:
            txn.increment("n")
        with pytest.raises(ValueError, match="64-bit"):
            txn.increment("n", 1.5)
    assert db.get("n") == b"%d" % (2**63 - 1)


def test_a_range_delete_covers_own_writes_and_counts_as_a_read(db):
    runs = []

    def work(txn):
        txn.increment("k1")
        txn.put("k2", "")
        txn.put("l", "")
        runs.append(txn.delete_range("k"))
        if len(runs) == 1:
            db.put("k3", "")

    db.put("k1", "no counter")
    db.transaction(work)
    assert (runs, [row.key for row in db.scan()]) == ([2, 3], [b"l"])
    with pytest.raises(ValueError, match="no key or bound"):
        db.transaction(lambda txn: txn.delete_range())


@pytest.mark.parametrize("reverse", [False, True])
def test_deleting_in_pages_reads_each_row_a_few_times(proxied, proxy, reverse):
    keys = [b"%04096d" % number for number in range(40)]
    proxied.transaction(lambda txn: [txn.put(key, "") for key in keys])
    with proxied.begin() as txn:
        while rows := txn.scan("0", limit=2, reverse=reverse):
            for row in rows:
                txn.delete(row.key)
    assert sum(ScanRequest.FromString(sent).limit_rows for sent in proxy.requests["Scan"]) < 3 * len(keys)
    assert proxied.count() == 0


@pytest.mark.parametrize(("reverse", "limit", "read"), [(False, None, "abc"), (False, 1, "ab"), (True, 1, "bc")])
@pytest.mark.parametrize("written", "abc")
def test_a_scan_conflicts_with_writes_to_the_part_that_it_read(db, reverse, limit, read, written):
    db.put("b", "")
    with pytest.raises(ConflictError) if written in read else nullcontext(), db.begin() as txn:
        txn.scan(end="d", reverse=reverse, limit=limit)
        txn.put("z", "")
        db.put(written, "")
    assert (db.get("z") is None) == (txn.commit_ts is None) == (written in read)


def test_a_starved_transaction_reserves_its_keys_and_releases_them(proxied, proxy, monkeypatch):
    monkeypatch.setattr("drover._reservation._TIMEOUT", TIMEOUT)
    keys = [b"k%d" % number for number in range(600)]
    proxy.faults["Commit"] = [refuse("TXN_CONFLICT")] * 3
    proxied.transaction(lambda txn: (txn.get_many(keys), txn.put("z", "")))
    taken, released = (ReserveRequest.FromString(proxy.requests["Reserve"][at]).reservation for at in (0, -1))
    assert taken.txn_id == TxnCommitRequest.FromString(proxy.requests["Commit"][3]).txn_id
    assert taken.lease_ms > released.lease_ms == 0
    assert len(taken.ranges) <= 512
    assert all(any(span.start <= key < span.end for span in taken.ranges) for key in [*keys, b"z"])


def leases(proxy):
    return [ReserveRequest.FromString(sent).reservation.lease_ms for sent in proxy.requests["Reserve"]]


@pytest.fixture
def short_leases(proxy, monkeypatch):
    """The fourth run has a reservation, which needs renewals."""
    for name, seconds in (("_MAX_LEASE", 0), ("_RENEWAL_INTERVAL", 0.02), ("_TIMEOUT", TIMEOUT)):
        monkeypatch.setattr(f"drover._reservation.{name}", seconds)
    proxy.faults["Commit"] = [refuse("TXN_CONFLICT")] * 3


@pytest.mark.usefixtures("short_leases")
def test_the_release_follows_a_renewal_in_flight(proxied, proxy):
    arrived, seen = threading.Event(), []

    def outlast_the_commit(forward, context):
        arrived.set()
        wait_for(lambda: len(proxy.requests["Commit"]) == 4)
        time.sleep(0.3)
        seen.extend(leases(proxy))
        yield from forward()

    def work(txn):
        txn.put("k", "v")
        arrived.wait(TIMEOUT if leases(proxy) else 0.15)

    proxy.faults["Reserve"] = [deliver, outlast_the_commit]
    proxied.transaction(work)
    assert seen[0] == seen[1] > 0
    assert leases(proxy) == [*seen, 0]


@pytest.mark.usefixtures("short_leases")
def test_renewals_end_with_the_wanted_lease(proxied, proxy):
    def work(txn):
        txn.put("k", "v")
        if leases(proxy):
            time.sleep(leases(proxy)[0] / 1000 + 0.5)
            sent = leases(proxy)
            time.sleep(0.2)
            assert leases(proxy) == sent

    proxied.transaction(work)
    assert leases(proxy)[-1] == 0


@pytest.mark.deep
def test_a_slow_transaction_commits_beside_a_steady_writer(db):
    stop, runs = threading.Event(), []

    def write():
        while not stop.wait(0.05):
            db.increment("k")

    def work(txn):
        runs.append(txn.get("k"))
        time.sleep(4)
        txn.put("k", "-1000000")

    with ThreadPoolExecutor() as threads:
        writer = threads.submit(write)
        try:
            db.with_timeout(60).transaction(work)
        finally:
            stop.set()
        writer.result()
    assert len(runs) > 1
    assert int(db.get("k")) < 0
