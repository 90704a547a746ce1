import threading
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import islice

import pytest

from cluster import TIMEOUT, wait_for
from drover import DefiniteError, Entry, Event, SnapshotTooOldError
from drover.v1.watch_pb2 import WatchEvent, WatchResponse
from proxy import deliver, lose_request, refuse


def write_pair(db):
    with db.begin() as txn:
        txn.put("z", "2")
        txn.put("a", "1")
    return [Event(b"a", b"1", txn.commit_ts), Event(b"z", b"2", txn.commit_ts)]


def test_a_watch_reports_later_writes_to_its_key(db):
    old = db.put("k", "old")
    with db.watch("k", previous=True) as watch:
        db.put("k2", "")
        assert watch.poll(0.05) == []
        put, deleted = db.put("k", ""), db.delete("k")
        assert next(watch) == Event(b"k", b"", put, previous=Entry(b"k", b"old", old))
        assert next(watch) == Event(b"k", None, deleted, previous=Entry(b"k", b"", put))


def test_resuming_inside_a_transaction_returns_all_of_it(db):
    with db.watch(prefix="") as watch:
        events = write_pair(db)
        assert next(watch) == events[0]
    with db.watch(prefix="", after=watch.resolved_ts) as resumed:
        assert resumed.poll(TIMEOUT) == events
        assert resumed.resolved_ts >= events[0].commit_ts


def test_a_position_resumes_a_watch_only_in_its_own_history(db):
    with db.watch(prefix="") as watch:
        events = write_pair(db)
        assert next(watch) == events[0]
    with db.watch(prefix="", after=watch.position) as resumed:
        assert resumed.poll(TIMEOUT) == events
    timestamp, _ = watch.position.split("@")
    with pytest.raises(SnapshotTooOldError, match="another history"):
        db.watch(prefix="", after=f"{timestamp}@{'ab' * 16}")


def test_a_disconnect_between_fragments_repeats_nothing(proxied, proxy):
    start, events = proxied.timestamp(), write_pair(proxied)

    def send_half(forward, context):
        half = WatchEvent(key=b"a", commit_ts=events[0].commit_ts, version={"value": b"1"})
        yield WatchResponse(resolved_ts=start).SerializeToString()
        yield WatchResponse(resolved_ts=start, events=[half], fragment=True).SerializeToString()
        lose_request(forward, context)

    proxy.faults["WatchOne"] = [send_half, refuse("OVERLOADED")]
    with proxied.watch(prefix="", after=start) as watch:
        assert watch.poll(TIMEOUT) == events


def test_a_watch_leaves_a_node_that_makes_no_progress(proxied, proxy, monkeypatch):
    def repeat_first(forward, context):
        first, ended = next(forward()), threading.Event()
        context.add_callback(ended.set)
        while not ended.wait(0.02):
            yield first

    monkeypatch.setattr("drover._subscription._STALL_TIMEOUT", 0.2)
    proxy.faults["WatchOne"] = [repeat_first]
    with proxied.watch(prefix="") as watch:
        assert write_pair(proxied) == watch.poll(TIMEOUT)


def test_a_late_read_is_not_taken_for_a_stall(proxied, proxy, monkeypatch):
    def repeat_first_then_pause(forward, context):
        responses = forward()
        yield from [next(responses)] * 2
        time.sleep(1)
        yield from responses

    monkeypatch.setattr("drover._subscription._STALL_TIMEOUT", 0)
    monkeypatch.setattr("drover._subscription._GRACE", TIMEOUT)
    proxy.faults["WatchOne"] = [repeat_first_then_pause]
    with proxied.watch(prefix="") as watch:
        monkeypatch.setattr("drover._subscription._STALL_TIMEOUT", TIMEOUT)
        time.sleep(0.5)
        assert write_pair(proxied) == watch.poll(TIMEOUT)
    assert len(proxy.requests["WatchOne"]) == 1


def test_a_watch_behind_the_safe_point_fails_for_good(proxied, proxy):
    proxy.faults["WatchOne"] = [lambda forward, _: islice(forward(), 1), refuse("SNAPSHOT_TOO_OLD")]
    with proxied.watch(prefix="") as watch:
        for _ in range(2):
            with pytest.raises(SnapshotTooOldError):
                watch.poll(TIMEOUT)


def test_another_thread_can_close_a_watch_or_its_client(db):
    first, second = db.watch(prefix=""), db.watch(prefix="")
    with ThreadPoolExecutor() as threads:
        ended, failed = threads.submit(list, first), threads.submit(list, second)
        first.close()
        assert ended.result() == []
        with pytest.raises(RuntimeError, match="watch is closed"):
            first.poll()
        db.close()
        with pytest.raises(DefiniteError, match="client is closed"):
            failed.result()


def test_an_abandoned_watch_ends_its_stream(proxied):
    watch = proxied.watch(prefix="")
    connection = watch._core._stream._connection
    assert connection.streams == 1
    del watch
    wait_for(lambda: connection.streams == 0)


@pytest.mark.deep
def test_a_large_transaction_arrives_whole(db):
    with db.watch(prefix="") as watch:
        db.transaction(lambda txn: [txn.put(key, bytes(1 << 20)) for key in "abcxyz"])
        assert b"".join(event.key for event in watch.poll(TIMEOUT)) == b"abcxyz"


def test_a_watch_reports_an_interruption_until_it_resumes(proxied, proxy, caplog):
    proxy.faults["WatchOne"] = [lambda forward, _: islice(forward(), 1), *[lose_request] * 1000]
    with proxied.watch(prefix="") as watch:
        wait_for(lambda: watch.poll(0.05) or len(proxy.requests["WatchOne"]) > 3)
        assert watch.interruption
        assert caplog.text.count("is interrupted") == 1
        proxy.faults["WatchOne"] = [deliver] * 1000
        assert write_pair(proxied) == watch.poll(TIMEOUT)
        assert watch.interruption is None
