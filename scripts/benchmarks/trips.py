"""Times single requests for `scripts/bench trips`, with one client for each port on loopback.

python3 trips.py SECONDS read|script|put|leased|txn PORT...
"""

import base64
import http.client
import json
import os
import random
import socket
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

TIMEOUT = 60
MIN_SAMPLES = 3
# Each row names the next, so that no read can be prefetched.
FILL = "for n = 0, 199 do redis.call('SET', 'row' .. n, n + 1) end return 0"
FOLLOW = "local n = 0 for _ = 1, {} do n = redis.call('GET', 'row' .. n) end {} return tonumber(n)"


def timed(request: Callable[..., object], *arguments: object) -> float:
    began = time.perf_counter()
    request(*arguments)
    return time.perf_counter() - began


def redis(workload: str, port: int) -> Iterator[float]:
    stream = socket.create_connection(("127.0.0.1", port), TIMEOUT).makefile("rw", newline="")

    def run(script: str, expected: int) -> None:
        print(f'EVAL "{script}" 1 declared', end="\r\n", file=stream, flush=True)
        if (reply := stream.readline()) != f":{expected}\r\n":
            sys.exit(f"the script returned {reply!r}, expected {expected}")

    run(FILL, 0)
    while True:
        if workload == "script":
            yield timed(run, FOLLOW.format(20, "redis.call('SET', KEYS[1], n)"), 20)
        else:
            yield (timed(run, FOLLOW.format(101, ""), 101) - timed(run, FOLLOW.format(1, ""), 1)) / 100


def etcd(workload: str, port: int) -> Iterator[float]:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)

    def call(path: str, request: object) -> dict[str, Any]:
        connection.request("POST", f"/v3/{path}", json.dumps(request, default=lambda b: base64.b64encode(b).decode()))
        response: dict[str, Any] = json.load(connection.getresponse())
        if "header" not in response or (path == "kv/txn" and not response.get("succeeded")):
            sys.exit(f"{path} returned {response}")
        return response

    value = os.urandom(4000)
    while workload == "put":
        # Writers in lockstep would share one log entry.
        time.sleep(random.uniform(0, 0.05))
        yield timed(call, "kv/put", {"key": os.urandom(8), "value": value})
    if workload == "txn":
        compare = [{"key": b"a", "target": "VERSION", "version": 0}]
        success = [{"request_put": {"key": b"b", "value": value}}, {"request_range": {"key": b"c"}}]
        while True:
            yield timed(call, "kv/txn", {"compare": compare, "success": success})
    lease = call("lease/grant", {"TTL": 3600})["ID"]
    try:
        while True:
            yield timed(call, "kv/put", {"key": os.urandom(8), "value": value, "lease": lease})
    finally:
        # The reaper's heartbeats would disturb later measurements.
        call("lease/revoke", {"ID": lease})


def client(seconds: float, workload: str, port: int) -> list[float]:
    requests = (redis if workload in ("read", "script") else etcd)(workload, port)
    samples: list[float] = []
    began = time.perf_counter()
    while len(samples) < MIN_SAMPLES or time.perf_counter() - began < seconds:
        samples.append(next(requests))
    return samples


def main() -> None:
    seconds, workload, *ports = sys.argv[1:]
    began = time.perf_counter()
    with ThreadPoolExecutor(len(ports)) as pool:
        samples = [one for each in pool.map(partial(client, float(seconds), workload), map(int, ports)) for one in each]
    rate = len(samples) / (time.perf_counter() - began)
    print(json.dumps({"count": len(samples), "per_second": rate, "p50_us": statistics.median(samples) * 1e6}))


if __name__ == "__main__":
    main()
