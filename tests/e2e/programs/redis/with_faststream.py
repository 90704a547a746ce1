"""The application of `faststream run`. As a program, it publishes the jobs and waits until they are acknowledged."""

import asyncio
import os
from contextlib import suppress

import redis
from consumer_group import URL, drained
from faststream import FastStream
from faststream.redis import RedisBroker, StreamSub
from jobs import JOBS, PORT, payload, square_with_payload

broker = RedisBroker(URL)
app = FastStream(broker)


@broker.subscriber(stream=StreamSub("jobs", group="workers", consumer=f"reader-{PORT}", max_records=10))
@broker.subscriber(
    stream=StreamSub("jobs", group="workers", consumer=f"claimer-{PORT}", min_idle_time=int(os.environ["IDLE_MS"]))
)
def work(number: int, text: str) -> None:
    square_with_payload(number, text)


async def publish(number: int) -> None:
    while True:
        with suppress(redis.ConnectionError):
            await broker.publish({"number": number, "text": payload(number)}, stream="jobs")
            return
        await asyncio.sleep(0.25)


async def produce() -> None:
    # A worker creates the group, which ignores earlier entries.
    await drained()
    await broker.connect()
    for number in range(JOBS):
        await publish(number)
    await drained()
    await broker.stop()


if __name__ == "__main__":
    asyncio.run(produce())
