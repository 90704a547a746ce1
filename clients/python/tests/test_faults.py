"""One table of faults, for both Python clients and the Rust client.

A fault is a generator. It yields its cluster and the clients' options, and strikes when it is resumed.
"""

import json
import re
import shutil
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

import drover
from calls import CALLS, CLIENTS, LOCK_TTL, SPANNING
from cluster import TIMEOUT, Cluster, wait_for
from relay import Relay, is_from


def signalled(number, stack, directory):
    cluster = stack.enter_context(Cluster(directory, size=3))
    cluster.lead_on(0)
    yield cluster, {}
    cluster.nodes[0].send_signal(number)


def cut_off(stack, directory):
    cluster = Cluster(directory, size=3)
    relays = [stack.enter_context(Relay(cluster.host, endpoint)) for endpoint in cluster.endpoints]
    cluster.advertised = [relay.address for relay in relays]
    stack.enter_context(cluster).lead_on(0)
    yield cluster, {}
    relays[0].cut(lambda _: True)
    for relay in relays[1:]:
        relay.cut(partial(is_from, cluster.nodes[0]))


def full_disk(stack, directory):
    cluster = stack.enter_context(Cluster(directory, size=3))
    # If the full node won an election, all nodes would refuse writes until it handed over.
    cluster.lead_on(1)
    cluster.kill(0)
    cluster.start(0, f"--disk-reserve-bytes={shutil.disk_usage(directory).free * 3 // 2}")
    with (
        drover.connect(cluster.endpoints[0], timeout=TIMEOUT, discover=False) as db,
        pytest.raises(drover.DroverError, match="DISK_FULL"),
    ):
        wait_for(lambda: not db.put("k", "v"))
    # No lock can be taken through this node before the fault.
    yield cluster, {"calls": [*CALLS, "open_watch", "observe"]}


def balanced(fault, stack, directory):
    """The only endpoint leads to the first node. After the fault, new connections reach the second."""
    for cluster, options in fault(stack, directory):
        balancer = stack.enter_context(Relay(cluster.host, cluster.endpoints[0]))
        yield cluster, options | {"endpoints": [balancer.address]}
        balancer.target = cluster.endpoints[1]


def many_watches(limit, stack, directory):
    cluster = Cluster(directory, server_http2_max_streams=limit, server_http2_shared_streams=0)
    yield stack.enter_context(cluster), {"watches": limit + 1}


def renew_token(cluster, file):
    """Replaces the token, and revokes the old one at once."""
    old = file.read_text()
    file.write_text(cluster.cli("token", "create", "app"))
    cluster.cli("token", "revoke", old.split("_")[1])


def with_token(stack, directory):
    cluster, file = stack.enter_context(Cluster(directory, tls=True)), directory / "token"
    cluster.cli("user", "create", "app", "--role=admin")
    file.write_text(cluster.cli("token", "create", "app"))
    return cluster, file


def renewed_token(stack, directory):
    cluster, file = with_token(stack, directory)
    yield cluster, {"token_file": file}
    renew_token(cluster, file)


def replaced_ca(stack, directory):
    cluster = stack.enter_context(Cluster(directory, tls=True))
    yield cluster, {}
    cluster.kill(0)
    for command in ("ca --rotate", f"node {cluster.host} --overwrite", "client root --overwrite", "ca --retire"):
        cluster.cli("cert", *command.split())
    # The manual gives clients this long to load new files. The Rust client does so only on a timer.
    time.sleep(2)
    cluster.start(0)


FAULTS = {
    "cut off behind a balancer": partial(balanced, cut_off),
    "full disk": full_disk,
    "more watches than streams": partial(many_watches, 100),
    "renewed token": renewed_token,
}
DEEP_FAULTS = {
    "1,025 watches": partial(many_watches, 1024),
    "cut off": cut_off,
    "full disk behind a balancer": partial(balanced, full_disk),
    "killed": partial(signalled, signal.SIGKILL),
    "killed behind a balancer": partial(balanced, partial(signalled, signal.SIGKILL)),
    "paused": partial(signalled, signal.SIGSTOP),
    "paused behind a balancer": partial(balanced, partial(signalled, signal.SIGSTOP)),
    "replaced CA": replaced_ca,
}


def prepare(stack, cluster, **options):
    """Returns a function that makes the calls of all clients, and returns the results by key."""
    options = {"endpoints": cluster.endpoints, "timeout": TIMEOUT, "watches": 0, "certs_dir": cluster.certs} | options
    threads = stack.enter_context(ThreadPoolExecutor())
    prepared = {client: start(stack, **options) for client, start in CLIENTS.items()}

    def finish():
        futures = {client: threads.submit(run) for client, run in prepared.items()}
        return {f"{client}/{call}/": got for client, one in futures.items() for call, got in one.result().items()}

    return finish


@pytest.mark.parametrize("name", [*FAULTS, *(pytest.param(name, marks=pytest.mark.deep) for name in DEEP_FAULTS)])
def test_every_call_succeeds_and_applies_once(name, stack, tmp_path):
    fault, table = (FAULTS | DEEP_FAULTS)[name](stack, tmp_path), CALLS | SPANNING
    cluster, options = next(fault)
    options.setdefault("calls", list(table))
    expected = {f"{client}/{call}/": table[call][1:] for client in CLIENTS for call in options["calls"]}
    with cluster.connect(first=-1) as db:
        db.transaction(lambda txn: [txn.put(key, "1") for key in expected])
    finish = prepare(stack, cluster, **options)
    next(fault, None)

    db = stack.enter_context(drover.connect(cluster.endpoints[-1], timeout=TIMEOUT, certs_dir=cluster.certs))
    for client in CLIENTS:
        db.put(f"{client}/open_watch/", "2")
        stack.enter_context(db.lock(f"{client}/observe/lock", ttl=LOCK_TTL))
    assert {key: (result, db.get(key)) for key, result in finish().items()} == expected


def test_a_lost_majority_is_named_in_one_sentence(stack, tmp_path):
    sentence = re.compile(
        r"(TIMEOUT|UNAVAILABLE): no majority: node 1 reaches only 1 of the 3 replicas of group \d; "
        r"nothing was changed; run `drover status`"
    )
    cluster = stack.enter_context(Cluster(tmp_path, size=3))
    cluster.kill(1)
    cluster.kill(2)
    # A watch has no deadline by which the node would have to respond.
    unexplained = set(CALLS) - {"watch"}

    # On a slow machine, a client's timer can fire before the node's response arrives.
    def all_are_explained():
        results = prepare(stack, cluster, calls=list(unexplained), timeout=2)()
        others = {key: text for key, text in results.items() if not sentence.fullmatch(str(text))}
        print(others)
        unexplained.intersection_update(key.split("/")[1] for key in others)
        return not unexplained

    def cli_message():
        with cluster.spawn("put", "k", "v", "--json", "--timeout=1s") as process:
            return json.load(process.stdout)["error"]["message"]

    wait_for(lambda: sentence.fullmatch(cli_message()))
    wait_for(all_are_explained)


def test_a_backup_schedule_follows_its_token_file(stack, tmp_path):
    cluster, file = with_token(stack, tmp_path)
    arguments = [tmp_path / "backups", "--every=1s", "--full-every=1h", f"--token-file={file}", "--json"]
    schedule = stack.enter_context(cluster.spawn("backup", "schedule", *arguments))
    stack.callback(schedule.kill)
    assert schedule.stdout.readline()
    renew_token(cluster, file)
    with cluster.connect() as db:
        revoked_ms = db.timestamp() >> 16
    assert any(float(json.loads(line)["at"]) > revoked_ms for line in schedule.stdout)
