"""The load generator of `scripts/bench kubernetes`. It speaks only to kube-apiservers on loopback.

A run makes one measurement and prints it as JSON. An error fails the run, except in `simulate`, which lists the
errors and tries again. Most responses are protobuf, which costs the servers least, and stay unparsed.
"""

import argparse
import itertools
import json
import math
import random
import secrets
import signal
import ssl
import sys
import threading
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import datetime, timezone
from http.client import HTTPException, HTTPResponse, HTTPSConnection
from pathlib import Path
from typing import Any

Json = dict[str, Any]

PODS = "/api/v1/namespaces/default/pods"
EVENTS = "/api/v1/namespaces/default/events"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
JSON, PROTOBUF = "application/json", "application/vnd.kubernetes.protobuf"
FAILURES = (OSError, HTTPException)
# Three copies of their base64 bring a stored pod to 4 KB.
PADDING_BYTES = 770
RENEW_SECONDS = 10
ATTEMPTS = 5
# For each kind of request: enough that those which hang after a kill do not hold back the later ones.
THREADS = 64
TIMEOUT_SECONDS = 90
READY_SECONDS = 600
# A connection is not reused after this long, because its server may have closed it.
IDLE_SECONDS = 30
# The slowest update of each such period is logged if it took longer than that.
LATE_SECONDS = 5


def pods_of(node: int) -> str:
    return f"{PODS}?fieldSelector=spec.nodeName%3Dnode-{node}"


class Api:
    """The API servers. Requests go to each in turn."""

    def __init__(self, options: argparse.Namespace) -> None:
        self.ports = itertools.cycle(range(options.port, options.port + options.servers))
        self.tls = ssl.create_default_context(cafile=options.credentials / "api.crt")
        self.token = (options.credentials / "tokens.csv").read_text().split(",")[0]
        # By port: the unused connections, each with the time of its last use. They take turns, to stay open.
        self.idle: dict[int, deque[tuple[HTTPSConnection, float]]] = {}

    def connect(self, port: int, timeout: float | None) -> HTTPSConnection:
        return HTTPSConnection("127.0.0.1", port, timeout=timeout, context=self.tls)

    def open_connections(self, count: int) -> None:
        """Opened on demand, their TLS handshakes would turn a short delay into a long overload."""
        for port in itertools.islice(self.ports, count):
            connection = self.connect(port, TIMEOUT_SECONDS)
            self.send(connection, "GET", "/version", None, JSON).read()
            self.idle.setdefault(port, deque()).append((connection, time.monotonic()))

    def send(self, connection: HTTPSConnection, method: str, path: str, body: Json | None, accept: str) -> HTTPResponse:
        kind = "application/merge-patch+json" if method == "PATCH" else JSON
        headers = {"Authorization": f"Bearer {self.token}", "Accept": accept, "Content-Type": kind}
        connection.request(method, path, json.dumps(body) if body else None, headers)
        response = connection.getresponse()
        if response.status not in (200, 201):
            raise HTTPException(f"{method} {path}: {response.status} {response.read()[:300]!r}")
        return response

    def call(self, method: str, path: str, body: Json | None = None, accept: str = PROTOBUF) -> bytes:
        port = next(self.ports)
        idle = self.idle.setdefault(port, deque())
        try:
            connection, used = idle.popleft()
            if time.monotonic() > used + IDLE_SECONDS:
                connection.close()  # The request opens it again.
        except IndexError:
            connection = self.connect(port, TIMEOUT_SECONDS)
        content = self.send(connection, method, path, body, accept).read()
        idle.append((connection, time.monotonic()))
        return content


class Cluster:
    """The kinds of requests. Each takes the number of a node or a pod. Pod N is on node N modulo their count."""

    def __init__(self, api: Api, nodes: int, pods: int) -> None:
        self.api, self.nodes, self.pods = api, nodes, pods

    def register(self, node: int) -> None:
        metadata = {"name": f"node-{node}"}
        self.api.call("POST", "/api/v1/nodes", {"metadata": metadata})
        spec = {"holderIdentity": metadata["name"], "leaseDurationSeconds": 4 * RENEW_SECONDS}
        self.api.call("POST", LEASES, {"metadata": metadata, "spec": spec})

    def renew(self, node: int) -> None:
        now = datetime.now(timezone.utc).isoformat(timespec="microseconds")
        self.api.call("PATCH", f"{LEASES}/node-{node}", {"spec": {"renewTime": now}})

    def list(self, node: int) -> None:
        found, expected = self.api.call("GET", pods_of(node)).count(b"bench:1"), len(range(node, self.pods, self.nodes))
        if found != expected:
            sys.exit(f"node {node} has {found} pods, expected {expected}")

    def create(self, pod: int) -> None:
        metadata = {"name": f"pod-{pod}", "annotations": {"padding": 3 * secrets.token_urlsafe(PADDING_BYTES)}}
        spec = {"nodeName": f"node-{pod % self.nodes}", "containers": [{"name": "main", "image": "bench:1"}]}
        self.api.call("POST", PODS, {"metadata": metadata, "spec": spec})

    def get(self, pod: int) -> None:
        self.api.call("GET", f"{PODS}/pod-{pod}")

    def update(self, pod: int) -> str:
        """Returns the pod's new status message, which is unique."""
        message = secrets.token_hex(8)
        self.api.call("PATCH", f"{PODS}/pod-{pod}/status", {"status": {"message": message}})
        return message

    def event(self, pod: int) -> None:
        subject = {"kind": "Pod", "namespace": "default", "name": f"pod-{pod}"}
        metadata = {"name": f"pod-{pod}.{secrets.token_hex(8)}"}
        self.api.call("POST", EVENTS, {"metadata": metadata, "involvedObject": subject, "reason": "Started"})


class Simulation:
    """Nodes at work. Requests follow a schedule, and delays count from it, so a stall delays all that are due."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.watching = threading.Semaphore(0)
        self.stop = threading.Event()
        # When each failed request began, or a watch ended, in Unix seconds.
        self.errors: list[int] = []
        # By status message: when each acknowledged update was due, was acknowledged, and was delivered by a watch.
        self.due: dict[str, float] = {}
        self.acknowledged: dict[str, float] = {}
        self.delivered: dict[str, float] = {}

    def record_error(self, at: float, error: object) -> None:
        self.errors.append(int(at))
        if len(self.errors) <= 20:
            print(time.strftime("%X", time.localtime(at)), error, file=sys.stderr)

    def watch(self, node: int, version: str) -> None:
        api = self.cluster.api
        while True:
            path = f"{pods_of(node)}&watch=1&timeoutSeconds=86400&resourceVersion={version}"
            try:
                with closing(api.connect(next(api.ports), None)) as connection:
                    lines = api.send(connection, "GET", path, None, JSON)
                    self.watching.release()
                    for event in map(json.loads, lines):
                        if event["type"] == "ERROR":
                            raise HTTPException(event["object"])
                        self.delivered.setdefault(event["object"]["status"].get("message"), time.monotonic())
                raise HTTPException("it ended")
            except FAILURES as error:
                self.record_error(time.time(), f"the watch of node {node}: {error}")
            # Without a version, a watch begins with the current pods.
            version = ""
            time.sleep(1)

    def repeat(self, request: Callable[[int], str | None], objects: int, per_second: float) -> None:
        def send(number: int, due: float) -> None:
            # Without further attempts, a store that fails requests would seem faster than one that holds them.
            for _ in range(ATTEMPTS):
                sent_at = time.time()
                try:
                    if message := request(number):
                        self.due[message], self.acknowledged[message] = due, time.monotonic()
                    return
                except FAILURES as error:
                    self.record_error(sent_at, error)
                    time.sleep(0.5)

        began = time.monotonic()
        with ThreadPoolExecutor(THREADS) as pool:
            for sent, number in enumerate(itertools.cycle(random.sample(range(objects), objects))):
                due = began + sent / per_second
                if self.stop.wait(due - time.monotonic()):
                    return
                pool.submit(send, number, due)

    def run(self, rate: int) -> Json:
        """Prints a line once every node is watching, and runs until SIGUSR1."""
        cluster = self.cluster
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
        version = json.loads(cluster.api.call("GET", pods_of(0), accept=JSON))["metadata"]["resourceVersion"]
        for node in range(cluster.nodes):
            threading.Thread(target=self.watch, args=(node, version), daemon=True).start()
            if not self.watching.acquire(timeout=TIMEOUT_SECONDS):
                sys.exit(f"the watch of node {node} did not start")
        cluster.api.open_connections(3 * THREADS)
        with ThreadPoolExecutor(3) as pool:
            loops = [pool.submit(self.repeat, kind, cluster.pods, rate) for kind in (cluster.update, cluster.event)]
            loops.append(pool.submit(self.repeat, cluster.renew, cluster.nodes, cluster.nodes / RENEW_SECONDS))
            print("running", flush=True)
            signal.sigwait([signal.SIGUSR1])
            self.stop.set()
        for loop in loops:
            loop.result()
        return self.report()

    def log_late_updates(self) -> None:
        """Tells a slow write from a slow watch."""
        by_time = sorted(self.due.items(), key=lambda item: item[1])
        for _, period in itertools.groupby(by_time, lambda item: item[1] // LATE_SECONDS):
            delay, message, due = max((self.delivered[message] - due, message, due) for message, due in period)
            if delay > LATE_SECONDS:
                at = time.strftime("%X", time.localtime(time.time() - time.monotonic() + due))
                write = self.acknowledged[message] - due
                print(f"{at} an update took {write:.1f} s, and reached its watch after {delay:.1f} s", file=sys.stderr)

    def report(self) -> Json:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while missing := sum(message not in self.delivered for message in self.due):
            if time.monotonic() > deadline:
                sys.exit(f"the watches missed {missing} of {len(self.due)} acknowledged updates")
            time.sleep(0.1)
        self.log_late_updates()
        delays = sorted(1e3 * (self.delivered[message] - due) for message, due in self.due.items())
        if not delays:
            sys.exit("no update succeeded")
        shares = {"p50_ms": 0.5, "p99_ms": 0.99, "max_ms": 1}
        figures = {name: delays[math.ceil(share * len(delays)) - 1] for name, share in shares.items()}
        return {"count": len(delays), **figures, "errors": self.errors}


def closed_loop(request: Callable[[int], object], objects: int, clients: int, seconds: float | None) -> Json:
    """Each client has its own objects. It picks them at random for a time, or without one takes each once."""

    def run(client: int) -> int:
        own, count, began = range(client, objects, clients), 0, time.monotonic()
        while time.monotonic() < began + seconds if seconds else count < len(own):
            request(random.choice(own) if seconds else own[count])
            count += 1
        return count

    with ThreadPoolExecutor(clients) as pool:
        return {"count": sum(pool.map(run, range(min(clients, objects))))}


def wait_ready(api: Api, pid: int) -> Json:
    began = time.monotonic()
    namespaces = [f"/api/v1/namespaces/{name}" for name in ("default", "kube-node-lease")]
    while True:
        try:
            # Only the cache serves such a list.
            for path in ["/readyz", f"{pods_of(0)}&resourceVersion=0", *namespaces]:
                api.call("GET", path)
            return {"seconds": time.monotonic() - began}
        except FAILURES:
            if time.monotonic() > began + READY_SECONDS or not Path(f"/proc/{pid}").exists():
                raise
            time.sleep(0.1)


def measure(options: argparse.Namespace) -> Json:
    cluster, kind = Cluster(Api(options), options.nodes, options.pods), options.workload
    if kind == "ready":
        return wait_ready(cluster.api, options.pid)
    if kind == "simulate":
        return Simulation(cluster).run(options.rate)
    objects = options.nodes if kind in ("register", "renew", "list") else options.pods
    seconds = None if kind in ("register", "create") else options.seconds
    return closed_loop(getattr(cluster, kind), objects, options.clients, seconds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    kinds = ["register", "renew", "list", "create", "get", "update", "event"]
    parser.add_argument("workload", choices=["ready", "simulate", *kinds])
    parser.add_argument("--credentials", type=Path, required=True, help="the directory of api.crt and tokens.csv")
    parser.add_argument("--pid", type=int, help="for ready: the server's process")
    for name in ("port", "servers", "nodes", "pods", "rate", "clients", "seconds"):
        parser.add_argument(f"--{name}", type=int, required=True)
    try:
        print(json.dumps(measure(parser.parse_args())))
    except FAILURES as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
