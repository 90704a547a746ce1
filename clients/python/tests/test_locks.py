from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import islice

import pytest

from cluster import TIMEOUT, wait_for
from drover import ConflictError, DefiniteError, Holder, LockBusyError, LockLostError, _claim, _lock, _turn
from proxy import deliver, lose_request, lose_response, refuse

TTL = 3000
RECORD = b"drover-lock/1 000000000000000000000000000000ab 65537 db1:80"


@pytest.fixture
def skip(monkeypatch):
    """Advances the clock of the leases by some seconds."""
    skipped, now = [], _claim.now
    for module in (_claim, _lock):
        monkeypatch.setattr(module, "now", lambda: now() + sum(skipped))
    monkeypatch.setattr(_claim, "_CLOCK_CHECK", 0.02)
    return skipped.append


def test_locks_exclude_those_of_the_cli(db, cluster, proxied, proxy):
    with db.lock("l", ttl=TTL) as first:
        cluster.cli("lock", "l", "--wait=0s", "--", "true", status=1)
    with ThreadPoolExecutor() as threads, cluster.spawn("elect", "l", "rust", f"--ttl={TTL}s") as cli:
        try:
            token = int(cli.stdout.readline())
            assert db.holder("l") == Holder(token, b"rust")
            with pytest.raises(LockBusyError):
                db.lock("l", wait=0.1)
            waiter = threads.submit(proxied.lock, "l", ttl=TTL, wait=TIMEOUT)
            wait_for(lambda: proxy.requests["WatchOne"])
        finally:
            cli.terminate()
        with waiter.result() as last:
            assert first.token < token < last.token


def test_an_observer_sees_holders_and_vacancies_but_no_renewals(db, skip):
    with closing(db.observe("l")) as observer:
        assert next(observer) is None
        db.put("l", RECORD, ttl=0.2)
        with db.elect("l", "py thon\n", ttl=TTL) as leader:
            skip(TTL / 2)
            wait_for(lambda: leader._core._claim._renewal_due() > _claim.now())
            assert db.get_entry("l").commit_ts > leader.token
            skip(TTL / 4)
        db.put("l", RECORD, ttl=0.01)
        crashed = Holder(65537, b"db1:80")
        for expected in (crashed, None, Holder(leader.token, b"py thon\n"), None, crashed, None):
            assert next(observer) == expected


def test_a_replaced_holder_can_neither_commit_nor_release(db, skip):
    lock = db.lock("l", ttl=TTL)
    db.transaction(lock.check)

    def replaced_before_the_commit():
        with db.begin() as txn:
            lock.check(txn)
            txn.put("z", "")
            db.put("l", RECORD)

    with pytest.raises(ConflictError):
        replaced_before_the_commit()
    with pytest.raises(LockLostError):
        db.transaction(lock.check)
    skip(TTL / 3)
    assert lock.wait_lost(TIMEOUT)
    with pytest.raises(LockLostError, match="deleted or replaced"):
        lock.release()
    assert db.get_many(["l", "z"]) == [RECORD, None]


def test_a_paused_holder_gives_up_before_its_key_expires(db, skip):
    with pytest.raises(LockLostError), db.lock("l", ttl=TTL):
        skip(TTL * 2 / 3)
    assert db.holder("l") is None


def test_unknown_outcomes_of_the_acquisition_and_a_renewal_are_resolved(proxied, proxy, skip):
    proxy.faults["CompareAndSet"] = [lose_response, refuse("DISK_FULL")] * 2
    with proxied.lock("l", ttl=TTL, wait=0) as lock:
        skip(TTL / 3)
        wait_for(lambda: not proxy.faults["CompareAndSet"])
        assert proxied.holder("l").token == lock.token
    assert proxied.holder("l") is None


def test_a_lock_that_arrives_late_is_renewed_first(proxied, proxy, skip):
    def delay(forward, _):
        skip(TTL)
        return forward()

    proxy.faults["CompareAndSet"] = [delay]
    with proxied.lock("l", ttl=TTL) as lock:
        assert proxied.get_entry("l").commit_ts > lock.token


@pytest.mark.deep
def test_contending_holders_lose_no_update(db):
    def add_one(_):
        with db.lock("l", ttl=TTL) as lock:
            count = int(db.get("z") or 0)
            db.put("z", str(count + 1))
            return lock.token, count

    with ThreadPoolExecutor(8) as threads:
        assert [count for _, count in sorted(threads.map(add_one, range(40)))] == list(range(40))


def test_closing_a_client_releases_its_locks(db, proxied):
    lock = proxied.with_timeout(TIMEOUT).lock("l", ttl=TTL)
    proxied.close()
    assert (lock.held, db.holder("l")) == (False, None)
    with pytest.raises(LockLostError, match="client was closed"):
        lock.release()


def test_a_lost_lock_reports_why_its_renewal_failed(proxied, proxy, skip, caplog):
    lock = proxied.lock("l", ttl=TTL)
    proxy.faults["CompareAndSet"] = [refuse("UNAUTHENTICATED")]
    skip(TTL / 3)
    wait_for(lambda: "cannot renew" in caplog.text)
    skip(TTL / 3)
    with pytest.raises(LockLostError, match="UNAUTHENTICATED"):
        lock.release()


def test_an_interrupted_waiter_warns_and_raises_if_it_cannot_read_the_lock(proxied, proxy, caplog):
    proxied.put("l", RECORD)
    proxy.faults["WatchOne"] = [lambda forward, _: islice(forward(), 1), *[lose_request] * 1000]
    proxy.faults["BatchGet"] = [deliver, refuse("INTERNAL")]
    with pytest.raises(DefiniteError, match="INTERNAL"):
        proxied.lock("l")
    assert "b'l' is interrupted" in caplog.text


@pytest.mark.parametrize("reads_before", [0, 1])
def test_a_wait_without_a_limit_outlasts_an_outage(api, db, proxy, caplog, reads_before):
    db.put("l", RECORD)
    with ThreadPoolExecutor() as pool, api.connect(proxy.address, timeout=1, discover=False) as client:
        proxy.faults["BatchGet"] = [deliver] * reads_before + [lose_request] * 1000
        proxy.faults["WatchOne"] = [lose_request] * 1000
        waiter = pool.submit(client.elect, "l", "standby", ttl=TTL)
        wait_for(lambda: waiter.done() or "the wait for the lock" in caplog.text)
        db.delete("l")
        proxy.faults.clear()
        token = waiter.result(TIMEOUT).token
        assert db.holder("l") == Holder(token, b"standby")


def test_an_observer_starts_again_after_an_outage_that_outlasts_the_history(proxied, proxy):
    proxy.faults["WatchOne"] = [lambda forward, _: islice(forward(), 1), refuse("SNAPSHOT_TOO_OLD")]
    with closing(proxied.observe("l")) as observer:
        assert next(observer) is None
        proxied.put("l", RECORD)
        assert next(observer) == Holder(65537, b"db1:80")


def test_a_holder_that_locks_again_leaves_a_turn_to_others(db, monkeypatch):
    async def take_the_turn(_):
        await db._core.put("l", RECORD)

    db.lock("l", ttl=TTL).release()
    monkeypatch.setattr(_turn, "YIELD", TIMEOUT)
    monkeypatch.setattr(db._core._session.pool.runtime, "sleep", take_the_turn)
    with pytest.raises(LockBusyError, match="went to another client"):
        db.lock("l", ttl=TTL, wait=0)


@pytest.mark.parametrize(
    ("acquired_ms", "now_ms", "is_due"), [(399, 400, True), (499, 799, True), (500, 799, False), (500, 800, True)]
)
def test_a_lock_is_yielded_once_per_period(acquired_ms, now_ms, is_due):
    assert _turn.is_due(acquired_ms << 16, now_ms << 16) == is_due


def test_a_waiter_writes_nothing(db):
    with db.lock("l", ttl=TTL), db.watch(prefix="l") as events:
        with pytest.raises(LockBusyError):
            db.lock("l", ttl=TTL, wait=0.3)
        db.put("last", "")
        assert next(events).key == b"last"


def test_a_key_that_just_held_another_value_can_be_locked(db):
    db.put("l", "other")
    db.delete("l")
    with db.lock("l", ttl=TTL, wait=0) as lock:
        assert db.holder("l").token == lock.token


def test_an_unreferenced_lock_warns_and_is_still_renewed(db, skip, recwarn):
    token = db.lock("l", ttl=TTL).token
    wait_for(lambda: recwarn.list)
    assert "never released" in str(recwarn.pop(ResourceWarning).message)
    skip(TTL / 3)
    wait_for(lambda: db.get_entry("l").commit_ts > token)
