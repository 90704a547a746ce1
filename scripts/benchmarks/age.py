"""Gives a store the history of one that has been in use: age.py drover|etcd|redis HOST:PORT KEYS VALUE_BYTES

Each key of the load generators is written five times. Next to each lie a deleted key and an expired one. Every system
gets the same writes in the same batches, however fast it is.
"""

import base64
import http.client
import json
import os
import socket
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Literal

import drover

Action = Literal["put", "expire", "delete"]

# Each pass applies an action to all keys with a suffix.
PASSES: list[tuple[Action, str]] = [
    ("put", ""),
    ("expire", "/expired"),
    ("put", "/deleted"),
    ("put", ""),
    ("put", ""),
    ("delete", "/deleted"),
    ("put", ""),
    ("put", ""),
]
# etcd allows 128 operations in a transaction.
BATCH = 125
CLIENTS = 4
TTL_SECONDS = 10
TIMEOUT_SECONDS = 60
REDIS_COMMANDS = {
    "put": "'SET', key, ARGV[n]",
    "expire": f"'SET', key, ARGV[n], 'EX', {TTL_SECONDS}",
    "delete": "'DEL', key",
}


def write_drover(client: drover.Client, action: Action, rows: dict[bytes, bytes]) -> None:
    with client.begin() as txn:
        for key, value in rows.items():
            if action == "delete":
                txn.delete(key)
            else:
                txn.put(key, value, ttl=TTL_SECONDS if action == "expire" else None)


def call_etcd(address: str, path: str, request: object) -> Any:
    connection = http.client.HTTPConnection(address, timeout=TIMEOUT_SECONDS)
    connection.request("POST", path, json.dumps(request, default=lambda data: base64.b64encode(data).decode()))
    response = connection.getresponse()
    body = response.read()
    connection.close()
    if response.status != 200:
        raise RuntimeError(f"etcd refused {path}: {body!r}")
    return json.loads(body)


def write_etcd(address: str, action: Action, rows: dict[bytes, bytes]) -> None:
    lease = call_etcd(address, "/v3/lease/grant", {"TTL": TTL_SECONDS})["ID"] if action == "expire" else 0
    deletes = [{"request_delete_range": {"key": key}} for key in rows]
    puts = [{"request_put": {"key": key, "value": value, "lease": lease}} for key, value in rows.items()]
    call_etcd(address, "/v3/kv/txn", {"success": deletes if action == "delete" else puts})


def write_redis(address: str, action: Action, rows: dict[bytes, bytes]) -> None:
    script = f"for n, key in ipairs(KEYS) do redis.call({REDIS_COMMANDS[action]}) end return 1"
    words = [b"EVAL", script.encode(), b"%d" % len(rows), *rows, *rows.values()]
    host, port = address.split(":")
    with socket.create_connection((host, int(port)), TIMEOUT_SECONDS) as connection:
        connection.sendall(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words))
        if (reply := connection.makefile("rb").readline()) != b":1\r\n":
            raise RuntimeError(f"the script failed: {reply!r}")


def age(write: Callable[[Action, dict[bytes, bytes]], None], keys: int, value_bytes: int) -> None:
    def write_batch(action: Action, suffix: str, first: int) -> None:
        numbers = range(first, min(first + BATCH, keys))
        write(action, {f"bench/{number:012}{suffix}".encode(): os.urandom(value_bytes) for number in numbers})

    expired_at = 0.0
    with ThreadPoolExecutor(CLIENTS) as pool:
        for action, suffix in PASSES:
            for batch in [pool.submit(write_batch, action, suffix, first) for first in range(0, keys, BATCH)]:
                batch.result()
            if action == "expire":
                expired_at = time.monotonic() + TTL_SECONDS
    time.sleep(max(0, expired_at - time.monotonic()))


def main() -> None:
    system, address, keys, value_bytes = sys.argv[1], sys.argv[2], int(sys.argv[3]), int(sys.argv[4])
    if system == "drover":
        with drover.connect(address, timeout=TIMEOUT_SECONDS) as client:
            age(lambda action, rows: write_drover(client, action, rows), keys, value_bytes)
    else:
        write = {"etcd": write_etcd, "redis": write_redis}[system]
        age(lambda action, rows: write(address, action, rows), keys, value_bytes)


if __name__ == "__main__":
    main()
