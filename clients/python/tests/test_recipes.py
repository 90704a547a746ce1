"""The functions of docs/using/recipes.md keep the page's promises under concurrency."""

import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from types import SimpleNamespace

import pytest

from cluster import wait_for
from drover import FeedTakenOverError, UnknownOutcomeError
from manual import program_of
from proxy import lose_request, lose_response, refuse

WORKERS = 4


@pytest.fixture(scope="module")
def recipes(cluster):
    names = {}
    with cluster.connect() as db:
        db.delete_range("")
        db.drop_feed("mailer")
        db.drop_feed("copier")
    exec(program_of("docs/using/recipes.md", cluster), names)
    names["db"].close()
    return SimpleNamespace(**names)


def in_parallel(work):
    with ThreadPoolExecutor(WORKERS) as threads:
        return list(threads.map(work, range(WORKERS)))


def rows(db, prefix):
    return {row.key[len(prefix) :]: row.value for row in db.scan(prefix)}


def test_the_counter_equals_the_files_and_causes_no_rerun(recipes, db):
    def upload(name, worker):
        rng, runs = random.Random(worker), []
        for _ in range(5):
            data = bytes(rng.randrange(100))
            db.transaction(lambda txn, data=data: runs.append(recipes.upload(txn, "t", name or worker, data)))
        return len(runs)

    assert in_parallel(partial(upload, None)) == [5] * WORKERS
    in_parallel(partial(upload, "shared"))
    assert int(db.get("usage/t")) == sum(map(len, rows(db, "files/t/").values()))


def test_the_index_is_unique_and_matches_the_rows(recipes, db):
    def change(worker):
        rng = random.Random(worker)
        for step in range(6):
            # All workers want the same address, and some of them for the same user.
            with suppress(ValueError):
                db.transaction(partial(recipes.set_email, user=rng.choice("uvw"), email=str(step)))
            with db.begin() as txn:
                emails, index = rows(txn, "emails/"), rows(txn, "by-email/")
            assert emails == {user: email for email, user in index.items()}
            assert len(emails) == len(index) > 0

    in_parallel(change)


def test_each_job_is_claimed_and_finished_once(recipes, db):
    def work(_):
        done = []
        while job := db.transaction(recipes.claim):
            assert db.transaction(partial(recipes.finish, job=job, result=job.value))
            done.append(int(job.value))
        return done

    db.transaction(lambda txn: [recipes.enqueue(txn, str(number)) for number in range(12)])
    assert sorted(number for done in in_parallel(work) for number in done) == list(range(12))
    assert (db.count("jobs/"), db.count("claims/"), db.count("results/")) == (0, 0, 12)


def test_claims_of_different_jobs_do_not_conflict(recipes, db, monkeypatch):
    db.transaction(lambda txn: [recipes.enqueue(txn, payload) for payload in "ab"])
    picks = [0, 1]
    monkeypatch.setattr("random.choice", lambda free: free[picks.pop()])
    with db.begin() as first, db.begin() as second:
        assert {recipes.claim(first).value, recipes.claim(second).value} == {b"a", b"b"}
        db.transaction(lambda txn: recipes.enqueue(txn, "c"))
    assert db.count("claims/") == 2


def test_a_job_whose_claim_expires_runs_again_and_has_one_result(recipes, db):
    db.transaction(lambda txn: recipes.enqueue(txn, "slow"))
    job = db.transaction(partial(recipes.claim, ttl=0.05))
    assert wait_for(lambda: db.transaction(recipes.claim)) == job
    finished = in_parallel(lambda worker: db.transaction(partial(recipes.finish, job=job, result=str(worker))))
    assert finished.count(True) == 1
    assert list(rows(db, "results/").values()) == [b"%d" % finished.index(True)]


@pytest.mark.usefixtures("no_feeds")
def test_the_outbox_counts_each_message_once_through_crashes_and_takeovers(recipes, db):
    mail, sends, orders = {}, [], range(5 * WORKERS)

    def send(key, value):
        mail[key] = value
        sends.append(key)
        if len(sends) == 1:
            raise InterruptedError
        if len(sends) == 2:
            db.feed("mailer").close()

    def place(worker):
        for order in orders[worker::WORKERS]:
            db.transaction(partial(recipes.place_order, order=order))

    with ThreadPoolExecutor() as threads:
        placed = threads.submit(in_parallel, place)
        for error in (InterruptedError, FeedTakenOverError):
            with db.feed("mailer", prefix="outbox/", initial=True) as feed, pytest.raises(error):
                wait_for(partial(recipes.relay, db, feed, send))
        with db.feed("mailer") as feed:
            wait_for(lambda: recipes.relay(db, feed, send) or (placed.done() and not db.count("outbox/")))
        placed.result()
    assert sorted(mail.values()) == sorted(b"placed %d" % order for order in orders)
    assert int(db.get("sent")) == len(orders) < len(sends)


@pytest.mark.usefixtures("no_feeds")
@pytest.mark.parametrize("failure", ["send", "lost commit", "lost response"])
def test_the_outbox_in_a_retry_loop_sends_and_records_every_message(recipes, proxied, proxy, failure):
    mail, errors = {}, []

    def send(key, value):
        if failure == "send" and not errors:
            raise InterruptedError
        mail[key] = value

    def relay():
        try:
            recipes.relay(proxied, feed, send)
        except (InterruptedError, UnknownOutcomeError) as error:
            errors.append(error)
            proxied.transaction(partial(recipes.place_order, order=2))
        return not proxied.count("outbox/")

    proxied.transaction(partial(recipes.place_order, order=1))
    if failure != "send":
        proxy.faults["Commit"] = [lose_request if failure == "lost commit" else lose_response, refuse("INTERNAL")]
    with proxied.feed("mailer", prefix="outbox/", initial=True) as feed:
        wait_for(relay)
    assert (sorted(mail.values()), proxied.get("sent"), len(errors)) == ([b"placed 1", b"placed 2"], b"2", 1)


@pytest.mark.usefixtures("no_feeds")
def test_a_copy_expires_with_its_original(recipes, db):
    with db.feed("copier", prefix="sessions/") as feed:
        db.put("sessions/gone", "", ttl=0.001)
        db.put("sessions/permanent", "")
        db.put("sessions/brief", "", ttl=3600)
        wait_for(lambda: recipes.copy(db, feed) or db.get_entry("copies/sessions/brief"))
    expiries = [[row.expire_at for row in db.scan(prefix)] for prefix in ("sessions/", "copies/")]
    assert expiries[0] == expiries[1] == [db.get_entry("sessions/brief").expire_at, None]
