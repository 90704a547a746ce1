"""An SQS worker that handles no error itself, and so ends on any that boto3 does not retry."""

import sys

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError
from journal import perform, produce

sqs = boto3.resource("sqs", config=Config(retries={"mode": "standard", "max_attempts": 20}))
queue = sqs.create_queue(QueueName="jobs")

if sys.argv[1] == "work":
    while True:
        for message in queue.receive_messages(WaitTimeSeconds=20, MaxNumberOfMessages=10):
            perform(message.body)
            message.delete()
else:
    produce(lambda job: queue.send_message(MessageBody=job), ClientError)
