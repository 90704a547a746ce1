"""A running client follows a promotion, and nothing else. A relay stands for the load balancer."""

import json

import pytest

from cluster import TIMEOUT, Cluster, wait_for
from drover import DefiniteError, LockLostError, SnapshotTooOldError, UnknownOutcomeError
from drover.v1.kv_pb2 import Options, SettleRequest
from relay import Relay


def site(stack, directory, name):
    (directory / name).mkdir()
    return stack.enter_context(Cluster(directory / name))


def switch(old, new, repository, balancer):
    old.cli("backup", "create", repository)
    old.cli("standby", "stop-writes", repository)
    with new.spawn("standby", "follow", repository) as follower:
        assert "applied backup" in follower.stdout.readline()
        follower.kill()
    old.kill(0)
    new.cli("standby", "promote", repository, "--yes")
    with new.connect() as direct:
        promoted_at = direct.put("marker", "1")
    balancer.target = new.endpoints[0]
    return promoted_at


@pytest.mark.deep
def test_a_client_follows_two_promotions_and_ends_what_it_had_begun(api, stack, tmp_path):
    first, second, third = (site(stack, tmp_path, name) for name in ("first", "second", "third"))
    balancer = stack.enter_context(Relay(first.host, first.endpoints[0]))
    # The keyspace `app` has another id in each copy.
    for line in ("create old", "create app", "drop old --yes"):
        first.cli("keyspace", *line.split())
    wait_for(lambda: len(json.loads(first.cli("keyspace", "list", "--json"))["keyspaces"]) == 2)
    db, idle, strict = (
        stack.enter_context(api.connect(balancer.address, keyspace="app", timeout=TIMEOUT, expect_cluster=expected))
        for expected in (None, None, first.id)
    )
    for number in range(8):
        db.put(f"k{number}", "1")
    watch, scan, lock = stack.enter_context(db.watch("k0")), db.scan("k"), db.lock("lock", ttl=3600)
    next(scan)
    unknown = UnknownOutcomeError("UNAVAILABLE", "the response was lost")
    unknown.request = SettleRequest(key=b"k0", options=Options(idempotency_key=db._core._session.pool.new_id()))

    def span_the_switch(txn):
        txn.put("lost", txn.get("k0"))
        switch(first, second, tmp_path / "there", balancer)
        db.put("k0", "2")

    with pytest.raises(DefiniteError, match=r"^WRONG_CLUSTER"):
        db.transaction(span_the_switch)
    assert db.get_many(["k0", "k1", "lost"]) == [b"2", b"1", None]
    assert second.cli("get", "k0", "--keyspace=app") == "2"
    for ended in (watch.poll, lambda: list(scan)):
        with pytest.raises(DefiniteError, match=r"^WRONG_CLUSTER"):
            ended()
    assert not lock.held
    with pytest.raises(LockLostError, match="replaced"):
        lock.release()
    with pytest.raises(DefiniteError):
        strict.with_timeout(2).get("k0")

    before_following = switch(second, third, tmp_path / "back", balancer)
    assert db.get("k0") == idle.get("k0") == b"2"
    # The client cannot tell this timestamp from one that the old cluster issued after the promotion.
    with pytest.raises(SnapshotTooOldError):
        db.watch("k0", after=before_following)
    with pytest.raises(UnknownOutcomeError, match=r"^WRONG_CLUSTER"):
        db.settle(unknown)

    third.kill(0)
    first.start(0)
    with first.connect(keyspace="app") as stale:
        with pytest.raises(DefiniteError, match="writes are stopped"):
            stale.get("k0")
        first.cli("standby", "resume-writes")
        assert stale.get("k0") == b"1"
    balancer.target = first.endpoints[0]
    with pytest.raises(DefiniteError):
        db.with_timeout(5).get("k0")


@pytest.mark.deep
def test_a_position_that_the_old_site_issued_after_the_promotion_is_refused(stack, tmp_path):
    old, new = (site(stack, tmp_path, name) for name in ("old", "new"))
    old.cli("backup", "create", tmp_path / "backups")
    with new.spawn("standby", "follow", tmp_path / "backups") as follower:
        assert "applied backup" in follower.stdout.readline()
        follower.kill()
    new.cli("standby", "promote", tmp_path / "backups", "--yes")
    with old.connect() as db, db.watch("k") as watch:
        lost = db.put("k", "lost")
        assert next(watch).commit_ts == lost
    assert old.cli("watch", "k", "--after", watch.position, "--until", str(watch.resolved_ts)) == ""

    with new.connect() as restarted:
        wait_for(lambda: restarted.timestamp() > watch.resolved_ts)
        with pytest.raises(SnapshotTooOldError, match="another history"):
            restarted.watch("k", after=watch.position)
