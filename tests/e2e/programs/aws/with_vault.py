"""A client of two Vault servers that share a table. `init` initializes Vault, and `use` stores a secret per job."""

import json
import os
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

PORTS = (8200, 8210)
KEYS = Path("keys.json")
FOLDERS = 10


def call(method: str, path: str, body: object = None, port: int = PORTS[0]) -> Any:
    """Repeats the request while Vault is unavailable. Returns None for an absent path."""
    headers = {"X-Vault-Token": json.loads(KEYS.read_text())["root_token"]} if KEYS.exists() else {}
    data = None if body is None else json.dumps(body).encode()
    deadline = time.monotonic() + 120
    while True:
        try:
            with urlopen(Request(f"http://127.0.0.1:{port}/v1/{path}", data, headers, method=method)) as reply:
                return json.loads(reply.read() or "{}")
        except OSError as error:
            status = error.code if isinstance(error, HTTPError) else 503
            if status == 404:
                return None
            print(method, path, error.read() if isinstance(error, HTTPError) else error, flush=True)
            if 400 <= status < 500 or time.monotonic() > deadline:
                raise
        time.sleep(0.2)


def wait(condition: Callable[[], object]) -> None:
    while not condition():
        time.sleep(0.1)


def leaders() -> list[int]:
    return [port for port in PORTS if call("GET", "sys/leader", port=port).get("is_self")]


def name(job: int) -> str:
    return f"secret/{job % FOLDERS}/{job}"


def secret(job: int) -> dict[str, str]:
    return {"value": f"{job:04}" * 1024}


def is_kept(job: int) -> bool:
    return job % 7 != 0


def store(folder: int) -> None:
    """Each folder has one writer, because Vault deletes an empty folder without a transaction."""
    for job in range(folder, int(os.environ["JOBS"]), FOLDERS):
        wait(Path(f"stage-{job // int(os.environ['STAGE_JOBS'])}").exists)
        assert call("PUT", name(job), secret(job)) == {}
        if not is_kept(job):
            call("DELETE", name(job))
        with Path("done").open("a") as done:
            done.write(f"{job}\n")


def check(folder: int, port: int) -> None:
    jobs = list(filter(is_kept, range(folder, int(os.environ["JOBS"]), FOLDERS)))
    assert call("LIST", f"secret/{folder}", port=port)["data"]["keys"] == sorted(map(str, jobs))
    for job in jobs:
        assert call("GET", name(job), port=port)["data"] == secret(job), job


def init() -> None:
    KEYS.write_text(json.dumps(call("PUT", "sys/init", {"secret_shares": 1, "secret_threshold": 1})))


def use() -> None:
    key = {"key": json.loads(KEYS.read_text())["keys"][0]}
    call("PUT", "sys/unseal", key)
    call("POST", "sys/mounts/secret", {"type": "kv"})
    call("PUT", "sys/unseal", key, PORTS[1])
    with ThreadPoolExecutor(FOLDERS) as pool:
        list(pool.map(store, range(FOLDERS)))
        # The standby takes the lock, and has cached nothing.
        [active] = leaders()
        [standby] = set(PORTS) - {active}
        call("PUT", "sys/seal", port=active)
        wait(lambda: call("GET", "sys/leader", port=standby).get("is_self"))
        list(pool.map(lambda folder: check(folder, standby), range(FOLDERS)))


if __name__ == "__main__":
    {"init": init, "use": use}[sys.argv[1]]()
