"""The application of `taskiq worker`. As a program, it enqueues the jobs and checks their results."""

import asyncio

from consumer_group import URL, drained
from jobs import JOBS, payload, square_with_payload
from taskiq_redis import RedisAsyncResultBackend, RedisStreamBroker

results = RedisAsyncResultBackend(URL, prefix_str="taskiq")
broker = RedisStreamBroker(URL, queue_name="jobs", xread_count=10).with_result_backend(results)
task = broker.register_task(square_with_payload, "square")


async def produce() -> None:
    await broker.startup()
    jobs = [await task.kiq(number, payload(number)) for number in range(JOBS)]
    await drained()
    assert [(await job.get_result()).return_value for job in jobs] == [number * number for number in range(JOBS)]
    await broker.shutdown()


if __name__ == "__main__":
    asyncio.run(produce())
