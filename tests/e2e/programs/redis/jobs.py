"""The job that the Python workers run. redis/programs/workers.rs describes its files."""

import os
import time
from pathlib import Path

JOBS = int(os.environ["JOBS"])
URL = f"redis://127.0.0.1:{os.environ['PORT']}"


def square(number: int) -> int:
    while not Path(f"stage-{number // int(os.environ['STAGE_JOBS'])}").exists():
        time.sleep(0.05)
    with Path("done").open("a") as done:
        done.write(f"{number}\n")
    return number * number
