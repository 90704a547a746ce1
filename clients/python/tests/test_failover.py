import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest

from bridge import APIS
from cluster import TIMEOUT, Cluster, wait_for


@contextmanager
def kill(cluster, node):
    cluster.kill(node)
    yield
    cluster.start(node)


@contextmanager
def pause(cluster, node):
    cluster.nodes[node].send_signal(signal.SIGSTOP)
    yield
    cluster.nodes[node].send_signal(signal.SIGCONT)


def transfer(txn):
    count = int(txn.get("a") or 0) + 1
    txn.put("a", str(count))
    txn.put("z", str(-count))
    return count


def check_transfers_during(cluster, fault):
    """The fault hits the leader, which is also the node that both clients and their watches start with."""
    leader, stop = cluster.leader(), threading.Event()

    def work(db):
        while not stop.is_set():
            done[db].append((db.transaction(transfer), db.increment("0")))

    def wait_for_transfers():
        goals = {db: len(done[db]) + 3 for db in clients}
        wait_for(lambda: all(len(done[db]) >= goals[db] for db in clients) or any(one.done() for one in workers))

    with ExitStack() as stack:
        clients = [stack.enter_context(cluster.connect(first=leader, api=api)) for api in APIS.values()]
        clients[0].delete_range("")
        locks = {db: stack.enter_context(db.lock(f"lock{at}", ttl=3000)) for at, db in enumerate(clients)}
        watches = [stack.enter_context(db.watch(start="a")) for db in clients]
        threads, done = stack.enter_context(ThreadPoolExecutor()), {db: [] for db in clients}
        stack.callback(stop.set)
        workers = [threads.submit(work, db) for db in clients * 2]
        wait_for_transfers()
        seen = {watch: watch.poll(TIMEOUT) for watch in watches}
        with fault(cluster, leader):
            wait_for_transfers()
            stop.set()
            for worker in workers:
                worker.result()
            end = clients[0].get_entry("a")
            for watch in watches:
                while watch.resolved_ts < end.commit_ts:
                    seen[watch] += watch.poll()
        for db, lock in locks.items():
            db.transaction(lock.check)

    counts = list(range(1, int(end.value) + 1))
    transfers, increments = zip(*(pair for db in clients for pair in done[db]), strict=True)
    assert sorted(transfers) == sorted(increments) == counts
    for events in seen.values():
        assert [int(event.value) for event in events] == [value for count in counts for value in (count, -count)]


@pytest.mark.parametrize("faults", [[kill], pytest.param([pause, kill] * 2, marks=pytest.mark.deep)])
def test_each_commit_applies_and_is_watched_once_when_the_leader_fails(tmp_path, faults):
    with Cluster(tmp_path, size=3, txn_lock_ttl_ms="3s") as cluster:
        for fault in faults:
            check_transfers_during(cluster, fault)
