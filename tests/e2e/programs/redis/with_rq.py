"""Enqueues the jobs for `rq worker`, and checks their results."""

import time

from jobs import JOBS, PORT, square
from redis import Redis
from rq import Queue

queue = Queue(connection=Redis("127.0.0.1", PORT))
jobs = [queue.enqueue(square, number, job_timeout=3600, result_ttl=3600) for number in range(JOBS)]
while queue.finished_job_registry.count < JOBS:
    assert queue.failed_job_registry.get_job_ids() == []
    time.sleep(0.5)
assert [job.return_value() for job in jobs] == [number * number for number in range(JOBS)]
assert (queue.count, queue.started_job_registry.count) == (0, 0)
