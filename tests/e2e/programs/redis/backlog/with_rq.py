"""RQ's roles in ../../../tests/e2e/redis/programs/backlog/run.rs."""

import os
import sys
import time
from datetime import timedelta
from pathlib import Path

from redis import Redis
from rq import Queue, Retry, SimpleWorker
from rq.scheduler import RQScheduler

redis = Redis("127.0.0.1", int(os.environ["PORT"]))
queue = Queue(connection=redis, default_timeout=3600)
# RQ does not run a function of `__main__`.
PERFORM = "with_rq.perform"
RETRY = Retry(max=1, interval=1)


def perform(text: str) -> None:
    while Path("count").stat().st_size >= Path("limit").stat().st_size:
        time.sleep(0.05)
    if (marker := Path("failing", text.split()[1])).exists():
        marker.unlink()
        raise RuntimeError("the first attempt fails")
    with Path("count").open("a") as count, Path("done").open("a") as done:
        done.write(f"{text}\n")
        count.write(".")


def enqueue() -> None:
    jobs = [Queue.prepare_data(PERFORM, [text], retry=RETRY) for text in Path("immediate").read_text().splitlines()]
    for start in range(0, len(jobs), 500):
        queue.enqueue_many(jobs[start : start + 500])
    for text in Path("delayed").read_text().splitlines():
        queue.enqueue_in(timedelta(seconds=1), PERFORM, text, retry=RETRY)


def work() -> None:
    SimpleWorker([queue], connection=redis).work(logging_level="WARNING")


def schedule() -> None:
    scheduler = RQScheduler([queue], connection=redis, logging_level="WARNING")
    scheduler.acquire_locks()
    scheduler.work()


def settle() -> None:
    while queue.count or queue.scheduled_job_registry.count or queue.started_job_registry.count:
        time.sleep(0.25)
    assert queue.failed_job_registry.get_job_ids() == []
    # Do what a worker does once the results have expired.
    queue.finished_job_registry.cleanup(time.time() + 3600)
    assert queue.finished_job_registry.count == 0


def clean() -> None:
    keys = [queue.job_class.key_for(job_id) for job_id in queue.job_ids[::100]]
    assert redis.exists(*keys) == len(keys)
    assert queue.empty() == int(os.environ["JOBS"])
    assert (queue.count, redis.exists(*keys)) == (0, 0)


if __name__ == "__main__":
    globals()[sys.argv[1]]()
