"""The blocking client hides that its core consists of coroutines."""

import asyncio
import inspect
import threading

import pytest

import drover


@pytest.fixture
def api():
    return drover


def parameters(function):
    return [(one.name, one.kind, one.default) for one in inspect.signature(function).parameters.values()]


def members(cls):
    public = {name: getattr(cls, name) for name in dir(cls) if not name.startswith("_")}
    return {name: callable(member) and parameters(member) for name, member in public.items()}


def test_both_clients_have_the_same_members_and_parameters():
    assert parameters(drover.connect) == parameters(drover.aio.connect)
    for name in ("Client", "Transaction", "Watch", "Feed", "Lock"):
        assert members(getattr(drover, name)) == members(getattr(drover.aio, name))


def test_a_callback_may_raise_stop_iteration(db):
    with pytest.raises(StopIteration):
        db.transaction(lambda txn: next(iter(txn.scan())))


def test_calls_work_inside_an_event_loop(db):
    async def main():
        with db.lock("l", ttl=3000), db.begin() as txn:
            txn.put("k", "v")
        return next(db.scan()).value

    assert asyncio.run(main()) == b"v"


def test_no_thread_outlives_the_client(cluster):
    before = set(threading.enumerate())
    with cluster.connect() as db:
        _held = db.lock("threads", ttl=3000)
        started = [thread for thread in set(threading.enumerate()) - before if "drover" in thread.name]
    assert started
    for thread in started:
        thread.join()
