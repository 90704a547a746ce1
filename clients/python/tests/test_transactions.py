import random
from contextlib import nullcontext

import pytest

from cluster import TIMEOUT
from drover import ConflictError, SnapshotTooOldError
from drover.v1.kv_pb2 import TxnCommitRequest
from drover.v1.txn_pb2 import ReserveRequest
from proxy import refuse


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


def test_scans_merge_the_transactions_own_writes(db):
    rng, model = random.Random(1), {}
    for step in range(10):
        with db.begin() as txn:
            for _ in range(8):
                key = bytes([rng.choice(b"ghijklmnopqr")])
                if rng.random() < 0.4:
                    txn.delete(key)
                    model.pop(key, None)
                else:
                    model[key] = b"%d" % step
                    txn.put(key, model[key])
                reverse, limit = rng.random() < 0.5, rng.choice([None, 0, 1, 2, 6])
                rows = txn.scan(start="h", end="r", reverse=reverse, limit=limit)
                expected = sorted((row for row in model.items() if b"h" <= row[0] < b"r"), reverse=reverse)
                assert [(row.key, row.value) for row in rows] == expected[:limit]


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
    monkeypatch.setattr("drover._transaction._RELEASE_TIMEOUT", TIMEOUT)
    keys = [b"k%d" % number for number in range(600)]
    proxy.faults["Commit"] = [refuse("TXN_CONFLICT")] * 3
    proxied.transaction(lambda txn: (txn.get_many(keys), txn.put("z", "")))
    taken, released = (ReserveRequest.FromString(proxy.requests["Reserve"][at]).reservation for at in (0, -1))
    assert taken.txn_id == TxnCommitRequest.FromString(proxy.requests["Commit"][3]).txn_id
    assert taken.lease_ms > released.lease_ms == 0
    assert len(taken.ranges) <= 512
    assert all(any(span.start <= key < span.end for span in taken.ranges) for key in [*keys, b"z"])
