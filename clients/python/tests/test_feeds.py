import threading
from concurrent.futures import ThreadPoolExecutor
from itertools import islice

import grpc
import pytest

from cluster import TIMEOUT, Cluster, wait_for
from drover import (
    ConflictError,
    DefiniteError,
    Entry,
    Event,
    FeedAcknowledgedError,
    FeedBrokenError,
    FeedNotFoundError,
    FeedTakenOverError,
    UnknownOutcomeError,
)
from drover.v1.feed_pb2 import AckFeedRequest, FeedBatch
from drover.v1.kv_pb2 import TxnCommitRequest
from drover.v1.watch_pb2 import WatchEvent
from proxy import deliver, lose_request, lose_response, refuse

pytestmark = pytest.mark.usefixtures("no_feeds")


def write_pair(db):
    with db.begin() as txn:
        txn.put("z", "2")
        txn.put("a", "1")
    return [Event(b"a", b"1", txn.commit_ts), Event(b"z", b"2", txn.commit_ts)]


def count(db, feed, events):
    """Adds the events to a counter, which lies outside the keys of these tests' feeds."""
    db.transaction(lambda txn: (txn.increment("0", len(events)), feed.ack(txn)))


def test_a_feed_resumes_after_its_last_acknowledgement(db):
    db.put("k", "before the feed")
    with db.feed("f", prefix="k") as feed:
        assert (feed.is_new, feed.poll(0.05)) == (True, [])
        feed.ack()
        first = db.put("k", "1")
        assert feed.poll(TIMEOUT) == [Event(b"k", b"1", first)]
        assert feed.resolved_ts >= first
        feed.ack()
        deleted = db.delete("k")
        assert next(feed) == Event(b"k", None, deleted)
    with pytest.raises(RuntimeError, match="feed is closed"):
        feed.poll()
    with db.feed("f", prefix="k", previous=True) as feed:
        assert not feed.is_new
        assert feed.poll(TIMEOUT) == [Event(b"k", None, deleted, previous=Entry(b"k", b"1", first))]


def test_a_feed_can_begin_with_the_current_rows(db):
    rows = [Event(b"k%02d" % number, b"v", db.put(b"k%02d" % number, "v")) for number in range(12)]
    with db.feed("f", prefix="k", initial=True) as feed:
        change = Event(b"k00", None, db.delete("k00"))
        assert (next(feed), feed.resolved_ts) == (rows[0], 0)
        assert list(islice(feed, len(rows))) == [*rows[1:], change]


def test_an_ack_inside_a_batch_acknowledges_none_of_it(db):
    with db.feed("f", start="a") as feed:
        events = write_pair(db)
        assert next(feed) == events[0]
        assert feed.resolved_ts < events[0].commit_ts
        feed.ack()
        with pytest.raises(RuntimeError, match="with poll"):
            db.transaction(feed.ack)
    with db.feed("f") as feed:
        assert list(islice(feed, 2)) == events
        feed.ack()
    last = db.put("k", "")
    with db.feed("f") as feed:
        assert next(feed).commit_ts == last


def test_a_consumer_that_is_behind_gets_its_batches_together(proxied, proxy, monkeypatch):
    def send_six(forward, context):
        yield next(forward())
        for number in range(6):
            event = WatchEvent(key=b"k", version={"value": bytes(100_000)})
            yield FeedBatch(events=[event], token=b"%d" % number).SerializeToString()

    for name in ("_QUEUED", "_JOIN_TIME"):
        monkeypatch.setattr(f"drover._feed.{name}", TIMEOUT)
    proxy.faults.update(Read=[send_six], Ack=[lambda *_: [b""]])
    with proxied.feed("f", prefix="") as feed:
        assert len(feed.poll(TIMEOUT)) == 3
        feed.ack()
        assert len(feed.poll(TIMEOUT)) == 3
    assert [AckFeedRequest.FromString(sent).token for sent in proxy.requests["Ack"]] == [b"2"]


def test_a_second_consumer_takes_over(db):
    with db.feed("f", start="a") as first:
        events = write_pair(db)
        assert first.poll(TIMEOUT) == events
        with db.feed("f") as second:
            for refused in (first.ack, lambda: count(db, first, events)):
                with pytest.raises(FeedTakenOverError):
                    refused()
            count(db, second, second.poll(TIMEOUT))
    assert db.get("0") == b"2"


def test_a_transaction_acknowledges_once_and_only_if_it_commits(db):
    with db.feed("f", start="a") as feed:
        events = write_pair(db)
        assert feed.poll(TIMEOUT) == events
        # A poll without events leaves the earlier ones to be acknowledged.
        assert feed.poll(0.05) == []
        with pytest.raises(ZeroDivisionError):
            db.transaction(lambda txn: (feed.ack(txn), 1 / 0))
        count(db, feed, events)
        with pytest.raises(FeedAcknowledgedError):
            count(db, feed, events)
        count(db, feed, feed.poll(0.05))
    assert db.get("0") == b"2"


def test_a_rerun_that_polls_again_gets_the_same_events(proxied, proxy):
    events, polled = write_pair(proxied), []
    proxy.faults["Commit"] = [refuse("TXN_CONFLICT")]
    with proxied.feed("f", start="a", initial=True) as feed:
        proxied.transaction(lambda txn: (polled.append(feed.poll(TIMEOUT)), feed.ack(txn)))
    assert polled == [events, events]


def test_a_read_before_the_acknowledging_transaction_has_finished_is_refused(db):
    with db.feed("f", start="a") as feed:
        assert write_pair(db) == feed.poll(TIMEOUT)
        with db.begin() as txn:
            feed.ack(txn)
            with pytest.raises(RuntimeError, match="has not finished"):
                feed.poll(0)


@pytest.mark.parametrize("fail", [lambda txn: txn.increment("1"), lambda _: 1 / 0], ids=["commit", "function"])
def test_the_events_of_a_failed_transaction_come_again_unless_they_are_skipped(db, fail):
    db.put("1", "no counter")
    with db.feed("f", start="a") as feed:
        events = write_pair(db)
        for _ in range(2):
            assert feed.poll(TIMEOUT) == events
            with pytest.raises((DefiniteError, ZeroDivisionError)):
                db.transaction(lambda txn: (feed.ack(txn), fail(txn)))
        feed.ack()
        assert write_pair(db) == feed.poll(TIMEOUT)


@pytest.mark.parametrize("fault", [lose_request, lose_response], ids=["lost", "committed"])
def test_a_read_after_an_unknown_commit_continues_after_what_was_applied(proxied, proxy, fault):
    with proxied.feed("f", start="a") as feed:
        events = write_pair(proxied)
        assert feed.poll(TIMEOUT) == events
        proxy.faults["Commit"] = [fault, refuse("INTERNAL")]
        with pytest.raises(UnknownOutcomeError):
            count(proxied, feed, events)
        # A poll that finds nothing must not let its transaction acknowledge the earlier events.
        count(proxied, feed, feed.poll(0))
        last = proxied.put("last", "")
        while feed.resolved_ts < last:
            count(proxied, feed, feed.poll(TIMEOUT))
    assert proxied.get("0") == b"3"


def test_a_commit_that_arrives_after_the_rewind_conflicts(proxied, proxy):
    with proxied.feed("f", start="a") as feed:
        events = write_pair(proxied)
        assert feed.poll(TIMEOUT) == events
        proxy.faults["Commit"] = [lose_request, refuse("INTERNAL")]
        with pytest.raises(UnknownOutcomeError):
            count(proxied, feed, events)
        assert feed.poll(TIMEOUT) == events
        delayed = proxy.requests["Commit"][-2]
        assert TxnCommitRequest.FromString(delayed).feed_acks
        with pytest.raises(grpc.RpcError) as caught:
            proxy.channel.unary_unary("/drover.v1.Txn/Commit")(delayed)
        assert caught.value.code() == grpc.StatusCode.ABORTED
        count(proxied, feed, events)
    assert proxied.get("0") == b"2"


def test_the_events_of_a_failed_ack_come_again(proxied, proxy):
    with proxied.feed("f", start="a") as feed:
        events = write_pair(proxied)
        assert list(islice(feed, 2)) == events
        proxy.faults["Ack"] = [lose_request, refuse("INTERNAL")]
        with pytest.raises(UnknownOutcomeError):
            feed.ack()
        assert list(islice(feed, 2)) == events


def test_a_block_acknowledges_its_batch_only_if_it_succeeds(db):
    with db.feed("f", start="a") as feed:
        events = write_pair(db)
        with pytest.raises(ZeroDivisionError), feed.batch(TIMEOUT):
            _ = 1 / 0
        # This block hides the failure of its transaction.
        with feed.batch(TIMEOUT) as batch, pytest.raises(ZeroDivisionError):
            db.transaction(lambda txn: (feed.ack(txn), 1 / 0))
        assert batch == events
        with feed.batch(TIMEOUT) as batch:
            assert batch == events
    later = write_pair(db)
    with db.feed("f") as feed:
        assert feed.poll(TIMEOUT) == later


def test_a_consumer_that_was_taken_over_does_not_take_the_feed_back_by_rewinding(db):
    with db.feed("f", start="a") as first:
        events = write_pair(db)
        with pytest.raises(FeedTakenOverError), first.batch(TIMEOUT):
            db.feed("f").close()
        with pytest.raises(FeedTakenOverError):
            first.poll(TIMEOUT)
    with db.feed("f") as feed:
        assert feed.poll(TIMEOUT) == events


@pytest.mark.parametrize("with_txn", [False, True], ids=["plain", "transaction"])
def test_a_job_that_polls_a_quiet_feed_keeps_it_current(db, with_txn):
    db.feed("f", prefix="quiet/").close()
    began = db.timestamp()
    with db.feed("f") as feed:
        wait_for(lambda: feed.poll(0.01) or feed.resolved_ts > began)
        if with_txn:
            db.transaction(feed.ack)
        else:
            feed.ack()
    wait_for(lambda: db.feeds()[0].position_ts > began)
    with db.feed("f") as feed:
        assert feed.is_new == with_txn


def test_a_transaction_that_only_acknowledges_conflicts_if_its_read_has_changed(proxied, proxy):
    def acknowledge(feed):
        with proxied.begin() as txn:
            txn.get("0")
            feed.ack(txn)
            proxied.put("0", "changed")

    with proxied.feed("f", start="a") as feed:
        events = write_pair(proxied)
        assert feed.poll(TIMEOUT) == events
        with pytest.raises(ConflictError):
            acknowledge(feed)
        assert feed.poll(TIMEOUT) == events
        proxy.faults["Commit"] = [lose_request, refuse("INTERNAL")]
        with pytest.raises(UnknownOutcomeError) as caught:
            acknowledge(feed)
        assert proxied.settle(caught.value) is None
        assert feed.poll(TIMEOUT) == events


def test_feeds_are_listed_and_dropped(db):
    with pytest.raises(FeedNotFoundError):
        db.feed("f")
    with db.feed("f", prefix="k") as feed:
        db.put("k", "v")
        assert feed.poll(TIMEOUT)
        with pytest.raises(DefiniteError, match="other keys"):
            db.feed("f", prefix="other")
        (info,) = db.feeds()
        assert (info.name, info.keyspace, info.start, info.end, info.broken) == ("f", "default", b"k", b"l", None)
        assert 0 < info.position_ts < db.timestamp()
        assert 0 <= info.lag < TIMEOUT
        assert (db.drop_feed("f"), db.drop_feed("f"), db.feeds()) == (True, False, [])
        with pytest.raises(FeedNotFoundError):
            feed.ack()


@pytest.mark.deep
def test_a_takeover_or_a_drop_ends_the_stream(db):
    with db.feed("taken", prefix="") as taken, db.feed("taken"), db.feed("dropped", prefix="") as dropped:
        db.drop_feed("dropped")
        for feed, error in ((taken, FeedTakenOverError), (dropped, FeedNotFoundError)):
            with pytest.raises(error):
                feed.poll(TIMEOUT)


def test_a_feed_follows_the_clients_keyspace(db, cluster, api):
    name = f"feed-{api.__name__}"
    cluster.cli("keyspace", "create", name)
    space = db.keyspace(name)
    with space.feed("f", prefix="k") as feed:
        db.put("k", "outside")
        space.put("k", "inside")
        assert [event.value for event in feed.poll(TIMEOUT)] == [b"inside"]
        space.transaction(feed.ack)
    assert [info.keyspace for info in db.feeds()] == [name]


def test_a_broken_feed_fails_for_good(proxied, proxy):
    broken = refuse("FAILED_PRECONDITION", detail="FEED_BROKEN")
    proxy.faults["Read"] = [lambda forward, _: islice(forward(), 1), broken, lose_request, broken]
    with proxied.feed("f", prefix="") as feed:
        for _ in range(2):
            with pytest.raises(FeedBrokenError):
                feed.poll(TIMEOUT)
    with pytest.raises(FeedBrokenError):
        proxied.feed("f")


def test_a_disconnect_repeats_nothing_and_keeps_the_consumer(proxied, proxy):
    def send_a_batch_and_a_fragment(forward, context):
        for response in forward():
            yield response
            if FeedBatch.FromString(response).events:
                break
        yield FeedBatch(events=[WatchEvent(key=b"half")], fragment=True).SerializeToString()
        lose_request(forward, context)

    proxy.faults["Read"] = [send_a_batch_and_a_fragment, refuse("OVERLOADED"), deliver]
    with proxied.feed("f", start="a") as feed:
        assert write_pair(proxied) == feed.poll(TIMEOUT)
        wait_for(lambda: feed.poll(0.05) or not proxy.faults["Read"])
        feed.ack()
        assert write_pair(proxied) == feed.poll(TIMEOUT)


def test_lost_responses_change_no_result(proxied, proxy):
    with proxied.feed("f", start="a") as feed:
        proxy.faults.update({method: [lose_response] for method in ("Ack", "Drop")})
        assert write_pair(proxied) == feed.poll(TIMEOUT)
        feed.ack()
        write_pair(proxied)
        proxy.faults["Commit"] = [lose_response]
        count(proxied, feed, feed.poll(TIMEOUT))
    assert (proxied.get("0"), proxied.drop_feed("f")) == (b"2", True)


def test_a_feed_skips_nothing_after_another_has_failed_their_transaction(db):
    with db.feed("f", prefix="a") as kept, db.feed("dropped", prefix="a") as dropped:
        db.put("a1", "1")
        assert kept.poll(TIMEOUT) == dropped.poll(TIMEOUT)
        db.drop_feed("dropped")
        with pytest.raises(FeedNotFoundError):
            db.transaction(lambda txn: (txn.put("z", "1"), kept.ack(txn), dropped.ack(txn)))
        assert [event.key for event in kept.poll(TIMEOUT)] == [b"a1"]


def test_an_unknown_ack_is_repeated_and_an_unknown_commit_is_settled(proxied, proxy):
    with proxied.feed("f", start="a") as feed:
        assert write_pair(proxied) == feed.poll(TIMEOUT)
        proxy.faults.update({method: [lose_request, refuse("INTERNAL")] for method in ("Ack", "Commit")})
        with pytest.raises(UnknownOutcomeError, match="repeat the call") as caught:
            feed.ack()
        with pytest.raises(ValueError, match="repeat it"):
            proxied.settle(caught.value)
        with pytest.raises(UnknownOutcomeError) as caught:
            proxied.transaction(feed.ack)
        assert proxied.settle(caught.value)
    events = write_pair(proxied)
    with proxied.feed("f") as feed:
        assert feed.poll(TIMEOUT) == events


@pytest.mark.deep
def test_a_large_transaction_arrives_whole(db):
    with db.feed("f", prefix="") as feed:
        db.transaction(lambda txn: [txn.put(key, bytes(1 << 20)) for key in "abcxyz"])
        assert b"".join(event.key for event in feed.poll(TIMEOUT)) == b"abcxyz"


@pytest.mark.deep
def test_a_consumer_applies_each_change_once_while_nodes_are_killed(api, stack, tmp_path):
    cluster = stack.enter_context(Cluster(tmp_path, size=3, txn_lock_ttl_ms="3s"))
    db = stack.enter_context(cluster.connect(api=api))
    feed = stack.enter_context(db.feed("f", start="a"))
    stop, written, seen = threading.Event(), [], []

    def write():
        while not stop.wait(0.05):
            written.extend(write_pair(db))

    def consume_until(is_done):
        while not is_done():
            events = feed.poll(0.2)
            count(db, feed, events)
            seen.extend(events)

    with ThreadPoolExecutor() as threads:
        writer = threads.submit(write)
        try:
            for node in range(3):
                cluster.kill(node)
                goal = len(written) + 10
                consume_until(lambda goal=goal: len(seen) >= goal or writer.done())
                cluster.start(node)
        finally:
            stop.set()
        writer.result()
    consume_until(lambda: len(seen) >= len(written))
    assert seen == written
    assert db.get("0") == b"%d" % len(written)
