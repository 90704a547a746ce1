"""A busy RQ worker. RQ reconnects only while it waits for a job, so its client must retry, as on Redis."""

import sys

from journal import PORT, perform, produce
from redis import Redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry
from rq import Queue, Worker

redis = Redis("127.0.0.1", PORT, retry=Retry(ConstantBackoff(1), -1))

if sys.argv[1] == "work":
    # With two queues, RQ pops a job instead of moving it, so `redis.redeliver` applies.
    Worker(["urgent", "default"], connection=redis).work()
else:
    queue = Queue(connection=redis)
    produce(lambda job: queue.enqueue(perform, job))
