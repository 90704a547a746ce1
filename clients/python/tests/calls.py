"""Every call, lock and watch, in both Python clients and, through `crates/drover/examples/client_calls.rs`, in Rust.

Each has a client that connects before the fault, so that none gains from another's failover. Its key holds `1`.
"""

import json
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from bridge import APIS
from cluster import TIMEOUT

LOCK_TTL = 3000


def rewrite(txn, key):
    found = txn.get(key) is not None
    txn.put(key, "2")
    return found


# The call, its result, and the value of its key afterwards.
CALLS = {
    "timestamp": (lambda db, _: db.timestamp() > 0, True, b"1"),
    "get": (lambda db, key: db.get(key) == b"1", True, b"1"),
    "get_many": (lambda db, key: db.get_many([key]).count(b"1"), 1, b"1"),
    "scan": (lambda db, key: len(list(db.scan(key))), 1, b"1"),
    "count": (lambda db, key: db.count(key), 1, b"1"),
    "put": (lambda db, key: db.put(key, "2") > 0, True, b"2"),
    "delete": (lambda db, key: db.delete(key) > 0, True, None),
    "delete_range": (lambda db, key: db.delete_range(key), 1, None),
    "compare_and_set": (lambda db, key: db.compare_and_set(key, "2", expect="1") is not None, True, b"2"),
    "increment": (lambda db, key: db.increment(key), 2, b"2"),
    "touch": (lambda db, key: db.touch(key, LOCK_TTL), True, b"1"),
    "transaction": (lambda db, key: db.transaction(lambda txn: rewrite(txn, key)), True, b"2"),
    "watch": (lambda db, key: db.watch(prefix=key).resolved_ts > 0, True, b"1"),
    "lock": (lambda db, key: db.lock(key + "lock", ttl=LOCK_TTL, wait=LOCK_TTL).release(), None, b"1"),
    "holder": (lambda db, key: db.holder(key + "lock") is not None, False, b"1"),
}


def open_watch(db, key):
    watch = db.watch(prefix=key)
    return lambda: len(watch.poll(TIMEOUT))


def observe(db, key):
    holders = db.observe(key + "lock")
    next(holders)
    return lambda: next(holders) is not None


# These start before the fault, and return the rest.
SPANNING = {
    "open_watch": (open_watch, 1, b"2"),
    "observe": (observe, True, b"1"),
    "held_lock": (lambda db, key: db.lock(key + "lock", ttl=LOCK_TTL).release, None, b"1"),
}


def prepare_python(client, stack, calls, endpoints, timeout, watches, **credentials):
    """Returns a function that makes the calls. With idle `watches`, all use one client."""

    # Other nodes would let a client avoid a load balancer instead of dialing it again.
    discover = len(endpoints) > 1

    def connect():
        return stack.enter_context(APIS[client].connect(endpoints, timeout=TIMEOUT, discover=discover, **credentials))

    def prepare(name):
        db, key = shared if watches else connect(), f"{client}/{name}/"
        if name in SPANNING:
            return SPANNING[name][0](db, key)
        return lambda: CALLS[name][0](db.with_timeout(timeout), key)

    def finish():
        futures = dict(zip(calls, map(threads.submit, prepared), strict=True))
        return {name: str(error) if (error := one.exception()) else one.result() for name, one in futures.items()}

    threads = stack.enter_context(ThreadPoolExecutor(len(calls)))
    shared = connect()
    prepared = list(map(prepare, calls))
    for _ in range(watches):
        stack.enter_context(shared.watch(prefix="idle"))
    return finish


def prepare_rust(stack, **options):
    command = [os.environ["CLIENT_CALLS"], json.dumps(options, default=str)]
    process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
    stack.callback(process.kill)
    assert process.stdout.readline() == "ready\n"
    return lambda: json.loads(process.communicate("\n")[0])


CLIENTS = {client: partial(prepare_python, client) for client in APIS} | {"rust": prepare_rust}
