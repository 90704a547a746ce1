"""Reads through cashews's client-side cache on the first URL, and writes on the second."""

import asyncio
import sys

from cashews import Cache
from cashews.backends.memory import Memory


async def main(near, far):
    reader, writer, local = Cache(), Cache(), Memory()
    # cashews reads only the invalidations of RESP2, also on Redis, and redis-py 8 defaults to RESP3.
    options = {"client_side": True, "protocol": 2, "suppress": False, "socket_timeout": 30}
    reader.setup(near, local_cache=local, **options)
    writer.setup(far, **options)

    async def converge(wanted):
        while await reader.get("k") != wanted:
            await asyncio.sleep(0.001)

    cached = 0
    await converge(None)
    for number in range(100):
        await writer.set("k", number)
        await asyncio.wait_for(converge(number), 20)
        cached += await local.get("k") == number
    assert cached > 0
    await writer.expire("k", 1)
    await asyncio.wait_for(converge(None), 20)
    await asyncio.gather(reader.close(), writer.close())


asyncio.run(main(*sys.argv[1:]))
