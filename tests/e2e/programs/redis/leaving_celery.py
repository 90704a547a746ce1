"""Celery and Kombu consumers that leave while they hold their last task. The first argument is the role."""

import os
import sys
import time
from pathlib import Path

from celery import Celery
from kombu import Connection, Consumer, Queue

URL = f"redis://127.0.0.1:{os.environ['PORT']}"
app = Celery(broker=URL)


@app.task(name="hold", acks_late=True)
def hold() -> None:
    """Runs until the test creates the file `open`."""
    Path("started").touch()
    while not Path("open").exists():
        time.sleep(0.05)


def take_one(*, no_ack: bool, ack_emulation: bool) -> None:
    with Connection(URL, transport_options={"ack_emulation": ack_emulation}) as connection:
        channel = connection.channel()
        with Consumer(channel, Queue("celery"), no_ack=no_ack, on_message=lambda message: message.ack()):
            connection.drain_events(timeout=60)


match sys.argv[1]:
    case "send":
        hold.delay()
    case "work":
        # With one task at a time, the worker sends nothing after its pop.
        app.worker_main(["worker", "--concurrency=1", "--prefetch-multiplier=1", "--without-mingle"])
    case "no_ack":
        take_one(no_ack=True, ack_emulation=True)
    case "no_ack_emulation":
        take_one(no_ack=False, ack_emulation=False)
    case role:
        sys.exit(f"unknown role {role}")
