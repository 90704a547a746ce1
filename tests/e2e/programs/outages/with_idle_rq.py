"""`rq worker` with its default client, which retries nothing. It gets one job after each outage."""

import itertools
import sys
import time

from journal import PORT, current_round, record
from redis import Redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry
from rq import Queue
from rq.cli import main


def is_waiting(redis: Redis) -> bool:
    return any(client["cmd"] == "blmove" and "b" in client["flags"] for client in redis.client_list())


def produce() -> None:
    redis = Redis("127.0.0.1", PORT, db=2, retry=Retry(ConstantBackoff(1), -1))
    for number in itertools.count():
        while current_round() < number or not is_waiting(redis):
            time.sleep(0.5)
        job = Queue(connection=redis).enqueue("os.getpid")
        record("sent", f"{number}-0")
        # The next outage must find the worker idle.
        while not (job.is_finished and is_waiting(redis)):
            time.sleep(0.5)
        record("done", f"{number}-0")


if sys.argv[1] == "work":
    main(["worker", "--url", f"redis://127.0.0.1:{PORT}/2"])
else:
    produce()
