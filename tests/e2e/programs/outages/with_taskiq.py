"""taskiq's `ListQueueBroker`."""

import asyncio
import sys

import redis
from journal import PORT, perform, produce
from taskiq.api import run_receiver_task
from taskiq.exceptions import SendTaskError
from taskiq_redis import ListQueueBroker

broker = ListQueueBroker(f"redis://127.0.0.1:{PORT}", socket_timeout=None)
task = broker.register_task(perform, "perform")

if sys.argv[1] == "work":
    asyncio.run(run_receiver_task(broker))
else:
    loop = asyncio.new_event_loop()
    produce(lambda job: loop.run_until_complete(task.kiq(job)), SendTaskError, redis.ConnectionError)
