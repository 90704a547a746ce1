"""What only the asyncio client has: cancellation, and concurrency within one thread."""

import asyncio
import functools
import itertools
import sys
import threading
from contextlib import suppress

import pytest

import bridge
import drover
from cluster import TIMEOUT, wait_for
from drover.v1.txn_pb2 import ReserveRequest
from proxy import deliver, lose_request, refuse

TTL = 3000


@pytest.fixture
def api():
    return bridge


@pytest.fixture
def direct(db):
    return db._core


@pytest.fixture
def client(proxied):
    return proxied._core


def on_loop(test):
    return functools.wraps(test)(lambda **fixtures: bridge.on_loop(test, **fixtures))


class Gate:
    """A fault that holds a call until `open`, either before or after the node has handled it."""

    def __init__(self, *, applied):
        self.applied, self.arrived, self.opened = applied, threading.Event(), threading.Event()
        self.open = self.opened.set

    def __call__(self, forward, context):
        responses = list(forward()) if self.applied else None
        context.add_callback(self.open)
        self.arrived.set()
        self.opened.wait(TIMEOUT)
        return (responses or forward()) if context.is_active() else ()

    async def start(self, call):
        task = asyncio.create_task(call)
        assert await asyncio.to_thread(self.arrived.wait, TIMEOUT)
        return task


def hold(proxy, method, *, applied):
    proxy.faults[method].append(gate := Gate(applied=applied))
    return gate


async def cancel(task):
    task.cancel()
    await asyncio.wait([task])
    assert task.cancelled()


async def read_impatiently(items):
    """Returns the next item, after cancelling reads at varying points."""
    for steps in itertools.cycle(range(8)):
        task = asyncio.create_task(anext(items))
        for _ in range(steps):
            await asyncio.sleep(0)
        task.cancel()
        with suppress(asyncio.CancelledError):
            return await task
    raise AssertionError


@on_loop
async def test_cancelling_a_call_cancels_its_request_and_no_other(client, proxy):
    gate = hold(proxy, "Put", applied=False)
    task = await gate.start(client.put("k", "cancelled"))
    await client.put("k", "other")
    await cancel(task)
    assert await asyncio.to_thread(gate.opened.wait, TIMEOUT)
    assert (await client.get("k"), len(proxy.requests["Put"])) == (b"other", 2)


@on_loop
async def test_a_caller_that_cancels_before_each_timeout_leaves_a_hung_node(cluster, proxy, monkeypatch):
    monkeypatch.setattr("drover._pool._STALL_TIMEOUT", 0)
    monkeypatch.setattr("drover._retry.Retry.attempt_timeout", lambda _, remaining: remaining)
    async with drover.aio.connect([proxy.address, *cluster.endpoints], timeout=TIMEOUT, discover=False) as client:
        await cancel(await hold(proxy, "Get", applied=False).start(client.get("k")))
        await client.get("k")
    assert len(proxy.requests["Get"]) == 1


@on_loop
async def test_closing_fails_the_calls_in_flight_without_cancelling_their_tasks(client, direct, proxy):
    read = await hold(proxy, "Get", applied=False).start(client.get("k"))
    write = await hold(proxy, "Put", applied=True).start(client.put("k", "v"))
    await client.close()
    with pytest.raises(drover.DefiniteError, match="client is closed"):
        await read
    with pytest.raises(drover.UnknownOutcomeError) as caught:
        await write
    assert await direct.settle(caught.value)


@pytest.mark.parametrize("applied", [False, True])
@pytest.mark.parametrize("closes", [False, True])
@on_loop
async def test_a_cancelled_acquisition_leaves_no_lock(client, direct, proxy, applied, closes):
    gate = hold(proxy, "CompareAndSet", applied=applied)
    async with direct.watch("l") as watch:
        await cancel(await gate.start(client.lock("l", ttl=TTL)))
        gate.open()
        if closes:
            await client.close()
        assert [(await anext(watch)).value is None for _ in range(2)] == [False, True]


@on_loop
async def test_a_cancelled_waiter_ends_its_watch(client, direct, proxy):
    gate = hold(proxy, "WatchOne", applied=False)
    async with direct.lock("l", ttl=TTL):
        await cancel(await gate.start(client.lock("l", ttl=TTL)))
        assert await asyncio.to_thread(gate.opened.wait, TIMEOUT)
    assert not proxy.requests["CompareAndSet"]


@on_loop
async def test_a_holder_that_is_cancelled_twice_still_releases(client, direct, proxy):
    async def work():
        async with client.lock("l", ttl=TTL):
            asyncio.current_task().cancel()
            await asyncio.sleep(TIMEOUT)

    proxy.faults["CompareAndSet"] = [deliver]
    gate = hold(proxy, "CompareAndSet", applied=False)
    await cancel(await gate.start(work()))
    gate.open()
    await client.close()
    assert await direct.holder("l") is None


@on_loop
async def test_a_cancelled_transaction_writes_nothing_and_ends_its_reservation(client, proxy, monkeypatch):
    async def work(txn):
        txn.put("k", "v")
        await txn.get("z")

    monkeypatch.setattr("drover._reservation._TIMEOUT", TIMEOUT)
    proxy.faults.update(Commit=[refuse("TXN_CONFLICT")] * 3, BatchGet=[deliver] * 3)
    await cancel(await hold(proxy, "BatchGet", applied=True).start(client.transaction(work)))
    assert [ReserveRequest.FromString(sent).reservation.lease_ms > 0 for sent in proxy.requests["Reserve"]] == [1, 0]
    assert await client.get("k") is None


@on_loop
async def test_concurrent_reads_of_a_transaction_share_one_snapshot(client, direct, proxy):
    gate = hold(proxy, "BatchGet", applied=True)
    async with client.begin() as txn:
        slow = await gate.start(txn.get("k"))
        await direct.put("k", "new")
        fast = await txn.get("k")
        gate.open()
        assert await slow == fast == b"new"


@on_loop
async def test_a_read_that_outlasts_its_transaction_fails(client, proxy):
    gate = hold(proxy, "BatchGet", applied=True)
    async with client.begin() as txn:
        late = await gate.start(txn.get("k"))
    gate.open()
    with pytest.raises(RuntimeError, match="has ended"):
        await late


@pytest.mark.skipif(sys.version_info < (3, 11), reason="needs TaskGroup")
@on_loop
async def test_a_conflict_in_a_task_group_causes_a_rerun(client, proxy):
    async def work(txn):
        async with asyncio.TaskGroup() as group:
            reads = [group.create_task(txn.get(key)) for key in "az"]
        return [read.result() for read in reads]

    proxy.faults["BatchGet"] = [refuse("SNAPSHOT_TOO_OLD")] * 2
    assert await client.transaction(work) == [None, None]


@on_loop
async def test_a_check_that_is_not_awaited_stops_the_commit(direct):
    async def work(txn):
        lock.check(txn).close()
        txn.put("k", "v")

    async with direct.lock("l", ttl=TTL) as lock:
        with pytest.raises(RuntimeError, match=r"await lock\.check"):
            await direct.transaction(work)
    assert await direct.get("k") is None


@on_loop
async def test_cancelled_reads_of_a_watch_lose_nothing_even_while_it_reconnects(client, direct, proxy):
    proxy.faults["WatchOne"] = [lambda forward, _: itertools.islice(forward(), 2), *[lose_request] * 3]
    async with client.watch("k") as watch:
        writes = asyncio.gather(*(direct.put("k", "v") for _ in range(10)))
        assert [(await read_impatiently(watch)).commit_ts for _ in range(10)] == sorted(await writes)
        assert await direct.delete("k") == (await read_impatiently(watch)).commit_ts


@pytest.mark.usefixtures("no_feeds")
@on_loop
async def test_cancelled_reads_of_a_feed_lose_nothing(client, direct, proxy):
    proxy.faults["Read"] = [lambda forward, _: itertools.islice(forward(), 2), lose_request]
    async with client.feed("f", prefix="k") as feed:
        writes = asyncio.gather(*(direct.put("k", "v") for _ in range(10)))
        assert [(await read_impatiently(feed)).commit_ts for _ in range(10)] == sorted(await writes)


@pytest.mark.usefixtures("no_feeds")
@on_loop
async def test_an_ack_that_is_not_awaited_still_commits_with_its_transaction(direct):
    async with direct.feed("f", prefix="k") as feed:
        await direct.put("k", "old")
        assert await feed.poll(TIMEOUT)
        async with direct.begin() as txn:
            feed.ack(txn)
    await direct.put("k", "new")
    async with direct.feed("f") as feed:
        assert (await anext(feed)).value == b"new"


@on_loop
async def test_cancelled_reads_of_an_observer_lose_nothing(direct):
    async with direct.observe("l") as holders:
        assert await anext(holders) is None
        async with direct.lock("l", ttl=TTL) as lock:
            assert (await read_impatiently(holders)).token == lock.token
        assert await read_impatiently(holders) is None
    assert [holder async for holder in holders] == []


@on_loop
async def test_a_scan_continues_after_a_cancellation_and_refuses_a_second_reader(client, proxy):
    await asyncio.gather(*(client.put(key, "") for key in "abcdefg"))
    scan = client.scan()
    rows = [await anext(scan) for _ in range(5)]
    task = await hold(proxy, "Scan", applied=True).start(anext(scan))
    with pytest.raises(RuntimeError, match="another task"):
        await anext(scan)
    await cancel(task)
    assert b"".join(row.key for row in rows + [row async for row in scan]) == b"abcdefg"


def test_a_client_starts_no_thread_and_leaves_no_task(cluster):
    tasks, threads = bridge.on_loop(asyncio.all_tasks), set(threading.enumerate())
    with cluster.connect(api=bridge) as db:
        _open = db.lock("tasks", ttl=TTL), db.watch("k")
        assert not [thread for thread in set(threading.enumerate()) - threads if "drover" in thread.name]
    assert not [task for task in bridge.on_loop(asyncio.all_tasks) - tasks if "drover" in task.get_name()]
    # The remaining task is the one that lists them.
    wait_for(lambda: len(bridge.on_loop(asyncio.all_tasks) - tasks) == 1)


def test_another_event_loop_is_refused(direct, db):
    with pytest.raises(RuntimeError, match="another event loop"):
        asyncio.run(direct.put("k", "v"))
    assert db.get("k") is None
