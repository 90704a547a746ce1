"""The load of `scripts/bench python`. Prints requests per second, the p99 in ms and the CPU per request in µs."""

import argparse
import asyncio
import os
import random
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import drover

WARM_UP = 1.0


class Load:
    def __init__(self, options: argparse.Namespace) -> None:
        self.options, self.value = options, os.urandom(options.value_bytes)
        self._start = time.monotonic() + WARM_UP
        self._end = self._start + options.seconds
        self._latencies: list[float] = []
        self._cpu_at_start = 0.0

    def requests(self) -> Iterator[str]:
        """Yields one worker's keys, and measures the time until the worker takes the next."""
        while (began := time.monotonic()) < self._end:
            yield f"bench/{random.randrange(self.options.keys):012}"
            if self._start <= (ended := time.monotonic()) < self._end:
                self._cpu_at_start = self._cpu_at_start or time.process_time()
                self._latencies.append(ended - began)

    def report(self) -> None:
        cpu, count = time.process_time() - self._cpu_at_start, len(self._latencies)
        print(count / self.options.seconds, sorted(self._latencies)[count * 99 // 100] * 1e3, cpu / count * 1e6)


def with_threads(load: Load) -> None:
    def work(_: int) -> None:
        for key in load.requests():
            if load.options.mix == "put":
                db.put(key, load.value)
            elif db.get(key) is None:
                raise KeyError(key)

    with drover.connect(load.options.endpoints) as db, ThreadPoolExecutor(load.options.clients) as threads:
        list(threads.map(work, range(load.options.clients)))
        load.report()


async def with_tasks(load: Load) -> None:
    async def work() -> None:
        for key in load.requests():
            if load.options.mix == "put":
                await db.put(key, load.value)
            elif await db.get(key) is None:
                raise KeyError(key)

    async with drover.aio.connect(load.options.endpoints) as db:
        await asyncio.gather(*(work() for _ in range(load.options.clients)))
        load.report()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("client", choices=["threads", "tasks"])
    parser.add_argument("mix", choices=["put", "get"])
    parser.add_argument("--endpoints", required=True)
    for name in ("--clients", "--keys", "--value-bytes", "--seconds"):
        parser.add_argument(name, type=int, required=True)
    load = Load(parser.parse_args())
    if load.options.client == "threads":
        with_threads(load)
    else:
        asyncio.run(with_tasks(load))


if __name__ == "__main__":
    main()
