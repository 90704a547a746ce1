"""The asyncio client's load generator for clients.sh. It mirrors clients/typescript/bench/load.ts.

load.py get|put ENDPOINTS KEYS VALUE_BYTES CLIENTS SECONDS
"""

import asyncio
import json
import os
import random
import sys
import time

import drover.aio

# The share of a run before the measured part, in which the leaders are found.
WARM_UP = 0.25


async def measure(workload: str, endpoints: str, keys: int, value_bytes: int, clients: int, seconds: float) -> None:
    names = [f"bench/{number:012}" for number in range(keys)]
    values = [os.urandom(value_bytes) for _ in range(1024)]
    latencies: list[float] = []

    async def work(db: drover.aio.Client, measured_from: float) -> None:
        measured_until = measured_from + seconds
        while (began := time.monotonic()) < measured_until:
            if workload == "put":
                await db.put(random.choice(names), random.choice(values))
            elif await db.get(random.choice(names)) is None:
                raise RuntimeError("a key is missing")
            if measured_from <= (ended := time.monotonic()) < measured_until:
                latencies.append(ended - began)

    async with drover.aio.connect(endpoints) as db:
        measured_from = time.monotonic() + WARM_UP * seconds
        await asyncio.gather(*(work(db, measured_from) for _ in range(clients)))
    count = len(latencies)
    p99_ms = 1000 * sorted(latencies)[int(0.99 * count)]
    print(json.dumps({"count": count, "per_second": count / seconds, "p99_ms": p99_ms}))


if __name__ == "__main__":
    keys, value_bytes, clients = map(int, sys.argv[3:6])
    asyncio.run(measure(sys.argv[1], sys.argv[2], keys, value_bytes, clients, float(sys.argv[6])))
