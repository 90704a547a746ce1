"""Reads through redis-py's client-side cache on the first URL, and writes on the second."""

import sys
import time

from redis import Redis
from redis.cache import CacheConfig

near, far = sys.argv[1:]
reader = Redis.from_url(near, protocol=3, cache_config=CacheConfig(), socket_timeout=30)
writer = Redis.from_url(far, socket_timeout=30)


def converge(wanted):
    deadline = time.monotonic() + 20
    while reader.get("k") != wanted:
        assert time.monotonic() < deadline, wanted
        time.sleep(0.001)


cached = 0
for number in range(100):
    writer.set("k", number)
    converge(b"%d" % number)
    cached += reader.get_cache().size
assert cached > 0
writer.expire("k", 1)
converge(None)
