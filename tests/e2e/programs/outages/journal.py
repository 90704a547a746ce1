"""The job and the producer of the Python queues. ../../tests/e2e/programs/outages.rs describes their files."""

import itertools
import os
import time
from collections.abc import Callable
from pathlib import Path

PORT = int(os.environ["PORT"])
INTERVAL_S = float(os.environ["INTERVAL_S"])
# A producer is faster than a worker, which must catch up in every round.
MAX_BACKLOG = 50


def record(file: str, job: str) -> None:
    with Path(file).open("a") as jobs:
        jobs.write(f"{job}\n")


def count(file: str) -> int:
    return Path(file).read_text().count("\n") if Path(file).exists() else 0


def perform(job: str) -> None:
    record("done", job)


def current_round() -> int:
    return Path("../round").stat().st_size


def produce(send: Callable[[str], object], *expected: type[Exception]) -> None:
    """Sends jobs until it is killed. It tolerates only the errors by which the library reports an outage."""
    for number in itertools.count():
        job = f"{current_round()}-{number}"
        try:
            send(job)
            record("sent", job)
        except expected as error:
            print(job, repr(error), flush=True)
        time.sleep(INTERVAL_S)
        while count("sent") - count("done") > MAX_BACKLOG:
            time.sleep(0.1)
