"""Observes the one consumer group of the stream `jobs`."""

import asyncio
from contextlib import suppress

import redis.asyncio as redis
from jobs import PORT

# On a busy machine, a failover can outlast redis-py's default of 5 s.
URL = f"redis://127.0.0.1:{PORT}?socket_timeout=60"


async def drained() -> None:
    """Waits until the group exists, and has received and acknowledged every entry."""
    async with redis.from_url(URL) as client:
        while True:
            with suppress(redis.ConnectionError):
                groups = await client.xinfo_groups("jobs") if await client.exists("jobs") else []
                if [(group["lag"], group["pending"]) for group in groups] == [(0, 0)]:
                    return
            await asyncio.sleep(0.25)
