"""The job that the Python workers run. ../tests/e2e/programs/jobs.rs describes its files."""

import os
import time
from pathlib import Path

JOBS = int(os.environ["JOBS"])
PORT = int(os.environ["PORT"])


def square(number: int) -> int:
    while not Path(f"stage-{number // int(os.environ['STAGE_JOBS'])}").exists():
        time.sleep(0.05)
    with Path("done").open("a") as done:
        done.write(f"{number}\n")
    return number * number


def payload(number: int) -> str:
    return f"{number:08}" * 512


def square_with_payload(number: int, text: str) -> int:
    assert text == payload(number)
    return square(number)
