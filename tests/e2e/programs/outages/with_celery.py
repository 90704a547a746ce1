"""Celery, through the load balancer or in Sentinel mode."""

import os
import sys

from celery import Celery
from journal import PORT, perform, produce
from kombu.exceptions import OperationalError

if os.environ["QUEUE"] == "celery-sentinel":
    app = Celery(broker=";".join(f"sentinel://127.0.0.1:{port}/1" for port in os.environ["PORTS"].split()))
else:
    app = Celery(broker=f"redis://127.0.0.1:{PORT}")
# By default, a reserved job returns after an hour.
app.conf.broker_transport_options = {"master_name": "mymaster", "visibility_timeout": 30}
task = app.task(perform, acks_late=True)

if sys.argv[1] == "work":
    app.worker_main(["worker", "--concurrency", "1"])
else:
    # If Kombu reconnects while it declares the queue, it publishes on the closed channel and raises AttributeError.
    produce(task.delay, OperationalError, AttributeError)
