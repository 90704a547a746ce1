"""Huey, with its default storage."""

import sys

import redis
from huey import RedisHuey
from journal import PORT, perform, produce

huey = RedisHuey(host="127.0.0.1", port=PORT)
task = huey.task()(perform)

if sys.argv[1] == "work":
    huey.create_consumer(workers=4, periodic=False).run()
else:
    produce(task, redis.ConnectionError, redis.TimeoutError)
