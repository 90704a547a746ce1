"""Celery on SQS."""

import os
import sys

from botocore.exceptions import ClientError
from celery import Celery
from journal import perform, produce
from kombu.exceptions import OperationalError

app = Celery(broker=os.environ["AWS_ENDPOINT_URL"].replace("http://", "sqs://any:any@"))
app.conf.broker_transport_options = {"visibility_timeout": 30}
task = app.task(perform, acks_late=True)

if sys.argv[1] == "work":
    app.worker_main(["worker", "--concurrency", "1"])
else:
    # If Kombu reconnects while it declares the queue, it publishes on the closed channel and raises AttributeError.
    produce(task.delay, ClientError, OperationalError, AttributeError)
