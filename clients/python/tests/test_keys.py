import asyncio
from datetime import timedelta

import pytest

from cluster import wait_for
from drover import DefiniteError, Edit, Entry, Put


def keys(entries):
    return [entry.key for entry in entries]


def test_reads_return_the_latest_value_or_that_of_a_snapshot(db):
    first = db.put("größe", b"\0\xff")
    db.put("größe", "")
    assert db.get_many(["z", "größe".encode(), "größe"]) == [None, b"", b""]
    assert db.get_many([]) == []
    assert db.delete("größe") > first
    assert db.get("größe") is None
    assert db.get_entry("größe", at=first) == Entry("größe".encode(), b"\0\xff", first)


def test_a_value_may_exceed_the_default_message_limit_of_grpc(db):
    db.put("k", bytes(5 << 20))
    assert len(db.get("k")) == 5 << 20


def test_a_value_expires(db):
    at = db.put("k", "v", ttl=timedelta(milliseconds=20))
    assert (db.get_entry("k", at=at).expire_at >> 16) - (at >> 16) == 20
    wait_for(lambda: db.get("k") is None)


def test_compare_and_set_tells_absence_values_and_versions_apart(db):
    assert db.compare_and_set("k", "v", expect="") is None
    assert db.compare_and_set("k", "", expect=None)
    assert db.compare_and_set("k", "v", expect=None) is None
    old = db.get_entry("k")
    assert db.compare_and_set("k", "", expect="")
    assert db.compare_and_set("k", None, expect=old) is None
    assert db.compare_and_set("k", None, expect=db.get_entry("k"))
    assert db.get("k") is None


def test_a_scan_reads_one_snapshot_across_pages_and_groups(db):
    stored = [bytes([letter]) for letter in b"abcdefgnopqrst"]
    for key in stored:
        db.put(key, "v")
    assert keys(db.scan(reverse=True, limit=11)) == stored[::-1][:11]
    assert keys(db.scan(limit=0)) == []
    assert [(row.key, row.value) for row in db.scan(start="g", end="o", keys_only=True)] == [(b"g", b""), (b"n", b"")]
    assert db.count() == 14
    scan = db.scan()
    next(scan)
    assert db.delete_range(start="b") == 13
    assert keys(scan) == stored[1:]


def test_a_prefix_may_end_in_the_highest_byte(db):
    for key in (b"a", b"a\xff", b"a\xff\xff", b"b", b"\xff\xff"):
        db.put(key, "")
    assert keys(db.scan(b"a\xff")) == [b"a\xff", b"a\xff\xff"]
    assert keys(db.scan(b"\xff")) == [b"\xff\xff"]


def test_update_keeps_the_expiry_unless_it_is_replaced(db):
    assert db.update("k", lambda _: Put("1", ttl=3600)) == b"1"
    first = db.get_entry("k")
    assert db.update("k", lambda _: Edit.KEEP) == b"1"
    assert db.get_entry("k") == first
    assert db.update("k", lambda entry: entry.value + b"0") == b"10"
    assert db.increment("k", -15, ttl=1) == -5
    assert db.get_entry("k").expire_at == first.expire_at > 0
    assert db.touch("k", None)
    assert db.get_entry("k").expire_at is None
    assert db.update("k", lambda _: Edit.DELETE) is None
    assert not db.touch("k", 60)
    assert db.increment("k", ttl=3600) == 1
    assert db.get_entry("k").expire_at


def test_counters_are_shared_with_the_cli(db, cluster):
    db.put("k", "+007")
    assert db.increment("k") == 8
    assert cluster.cli("increment", "k") == "9"
    assert db.increment("k", -10) == -1


@pytest.mark.parametrize(
    ("call", "kind", "text"),
    [
        (lambda db: db.put("k", 5), TypeError, "not int"),
        (lambda db: db.put("k", "v", ttl=0), ValueError, "ttl must be from"),
        (lambda db: db.put("k", "v", ttl=float("nan")), ValueError, "ttl must be from"),
        (lambda db: db.put("k", "v", ttl="5s"), TypeError, "seconds or a timedelta"),
        (lambda db: db.put("", "v"), DefiniteError, "KEY_EMPTY"),
        (lambda db: db.put("k" * 5000, "v"), DefiniteError, "KEY_TOO_LARGE"),
        (lambda db: db.get("k", at=0), ValueError, "not a timestamp"),
        (lambda db: db.get("k", at=1795178560529.0), ValueError, "not a timestamp"),
        (lambda db: db.get("k", at=2**59), DefiniteError, "TIMESTAMP_IN_FUTURE"),
        (lambda db: db.get_many("key"), TypeError, "list of keys"),
        (lambda db: db.scan("a", end="b"), ValueError, "either a prefix"),
        (lambda db: db.scan(limit=-1), ValueError, "negative"),
        (lambda db: db.delete_range(), ValueError, "pass a range"),
        (lambda db: db.delete_range(end=""), DefiniteError, "RANGE_REVERSED"),
        (lambda db: db.update("k", lambda _: None), TypeError, "Edit.DELETE.*Edit.KEEP"),
        (lambda db: db.update("k", asyncio.sleep), TypeError, "unfinished"),
        (lambda db: db.transaction(asyncio.sleep), TypeError, "unfinished"),
        (lambda db: db.transaction(lambda txn: (yield txn.delete("k"))), TypeError, "unfinished"),
        (lambda db: db.delete_range(start="", end=None), ValueError, "pass a range"),
        (lambda db: db.watch(None), ValueError, 'prefix=""'),
        (lambda db: db.increment("k", 1.5), ValueError, "64-bit integer"),
        (lambda db: db.append("k", 1), TypeError, "not int"),
        (lambda db: db.swap("k", "v", ttl=0), ValueError, "ttl must be from"),
        (lambda db: db.history("k", limit=-1), ValueError, "negative"),
        (lambda db: db.history(""), DefiniteError, "KEY_EMPTY"),
        (lambda db: db.watch("k", prefix="k"), ValueError, "either a key"),
        (lambda db: db.watch("k", after=2**59), DefiniteError, "TIMESTAMP_IN_FUTURE"),
        (lambda db: db.lock("l", ttl=0.5), ValueError, "ttl must be from 1"),
        (lambda db: db.lock("k"), DefiniteError, "is not a lock"),
        (lambda db: db.keyspace("missing"), DefiniteError, "FAILED_PRECONDITION.*missing"),
        (lambda db: db.keyspace(""), DefiniteError, "INVALID_ARGUMENT"),
    ],
)
def test_bad_input_is_refused_and_changes_nothing(db, call, kind, text):
    at = db.put("k", "1")
    with pytest.raises(kind, match=text):
        call(db)
    assert list(db.scan()) == [Entry(b"k", b"1", at)]


@pytest.mark.parametrize("wrong", [42, "1800000000000.0", *(1_800_000_000 * 1000**unit for unit in range(4))])
def test_other_units_of_time_are_not_timestamps(db, wrong):
    with pytest.raises(ValueError, match=r"^expire_at=.*ttl="):
        db.transaction(lambda txn: txn.put("k", "v", expire_at=wrong))
    with pytest.raises(ValueError, match=r"^after=.*<< 16"):
        db.watch("k", after=wrong)


def test_a_stored_expiry_is_kept_however_late_it_is(db):
    db.transaction(lambda txn: txn._core._put_until(b"k", b"1", 2**61))
    assert (db.increment("k"), db.get_entry("k").expire_at) == (2, 2**61)
    assert (db.update("k", lambda _: "3"), db.get_entry("k").expire_at) == (b"3", 2**61)
