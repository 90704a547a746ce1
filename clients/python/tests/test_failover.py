import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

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
    """The fault hits the leader, which is also the node that the client and its watch use."""
    leader, done, stop = cluster.leader(), [], threading.Event()

    def work():
        while not stop.is_set():
            done.append(db.transaction(transfer))

    def wait_for_transfers():
        goal = len(done) + 6
        wait_for(lambda: len(done) >= goal or any(worker.done() for worker in workers))

    with cluster.connect(first=leader) as db, db.lock("lock", ttl=3000) as lock, ThreadPoolExecutor() as threads:
        db.delete("a")
        watch = db.watch(prefix="")
        workers = [threads.submit(work) for _ in range(3)]
        try:
            wait_for_transfers()
            events = watch.poll(TIMEOUT)
            with fault(cluster, leader):
                wait_for_transfers()
                stop.set()
                for worker in workers:
                    worker.result()
                end = db.get_entry("a")
                while watch.resolved_ts < end.commit_ts:
                    events += watch.poll()
        finally:
            stop.set()
            watch.close()
        db.transaction(lock.check)

    counts = list(range(1, int(end.value) + 1))
    assert sorted(done) == counts
    assert [int(event.value) for event in events] == [value for count in counts for value in (count, -count)]


@pytest.mark.parametrize("faults", [[kill], pytest.param([pause, kill] * 2, marks=pytest.mark.deep)])
def test_each_commit_applies_and_is_watched_once_when_the_leader_fails(tmp_path, faults):
    with Cluster(tmp_path, size=3, txn_lock_ttl_ms="3s") as cluster:
        for fault in faults:
            check_transfers_during(cluster, fault)
