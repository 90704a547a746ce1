"""Celery's roles in ../../tests/e2e/draining/workers.rs."""

import os
import sys
import time
from pathlib import Path

from celery import Celery
from redis import Redis

URL = f"redis://127.0.0.1:{os.environ['PORT']}"
app = Celery(broker=URL, backend=URL)


@app.task(name="job", autoretry_for=(RuntimeError,), default_retry_delay=1)
def job(text: str) -> int:
    if (marker := Path("failing") / text.rsplit(maxsplit=1)[-1]).exists():
        marker.unlink()
        raise RuntimeError(marker)
    with Path("done").open("a") as done:
        done.write(f"{text}\n")
    return len(text)


if sys.argv[1] == "enqueue":
    for file, countdown in (("immediate", None), ("delayed", 1)):
        for line in Path(file).read_text().splitlines():
            job.apply_async([line], countdown=countdown)
elif sys.argv[1] == "work":
    app.worker_main(["worker", "--concurrency", "2"])
else:
    redis = Redis.from_url(URL)
    while redis.exists("celery", "unacked"):
        time.sleep(0.25)
    # The ids are UUIDs, unlike those of the producer that imitates results.
    assert len(set(redis.scan_iter("celery-task-meta-*-*"))) == int(os.environ["JOBS"])
