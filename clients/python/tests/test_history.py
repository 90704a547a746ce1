import secrets

import pytest

from cluster import Cluster, wait_for
from drover import Event
from drover.v1.history_pb2 import ChangesRequest
from proxy import deliver, refuse


def test_history_lists_writes_and_deletes_across_pages(db):
    # The longest key, because the end of its range is one byte longer.
    key = secrets.token_bytes(4096)
    assert db.history(key) == []
    events = [Event(key, b"x" * size, db.put(key, b"x" * size)) for size in range(6)]
    events.append(Event(key, None, db.delete(key)))
    last = db.get_entry(key, at=db.put(key, "brief", ttl=0.001))
    events.append(Event(key, b"brief", last.commit_ts, last.expire_at))
    db.put(key[:-1], "neighbour")
    for limit in (None, 0, 1, 6, 100):
        assert db.history(key, limit=limit) == events[::-1][:limit]


def test_history_starts_with_the_version_of_the_oldest_snapshot(proxied, proxy):
    def refuse_below_the_floor(forward, context):
        is_kept = ChangesRequest.FromString(proxy.requests["Changes"][-1]).after_ts >= floor
        return (deliver if is_kept else refuse("SNAPSHOT_TOO_OLD"))(forward, context)

    _, floor, _ = (proxied.put("k", value) for value in "123")
    proxy.faults["Changes"] = [refuse_below_the_floor] * 100
    assert [event.value for event in proxied.history("k")] == [b"3", b"2"]


@pytest.mark.deep
def test_history_shrinks_to_the_live_version_with_garbage_collection(tmp_path):
    with (
        Cluster(tmp_path, storage_gc_retention_ms="1s", limits_default_deadline_ms="1s") as cluster,
        cluster.connect() as db,
    ):
        db.put("k", "old")
        live = Event(b"k", b"new", db.put("k", "new"))
        wait_for(lambda: db.put("a", "") and db.history("k") == [live])
