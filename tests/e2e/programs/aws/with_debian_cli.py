"""Runs every SQS command of the AWS CLI at `sys.argv[1]` that Drover supports.

It then passes messages through a FIFO queue, and creates the file `round` after each ten, until the file `stop` exists.
"""

import itertools
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

SQS = [sys.argv[1], "--endpoint-url", os.environ["AWS_ENDPOINT_URL"], "sqs"]
TEXT = " <a b='&amp;'>\"+%20\r\n\r\t]]>é😀\x85\u2028 "
ATTRIBUTES = {
    "größe": {"DataType": "String", "StringValue": TEXT},
    "bytes": {"DataType": "Binary", "BinaryValue": "AP/+"},
}


def run(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([*SQS, *arguments], capture_output=True, encoding="utf-8", check=False)


def sqs(command: str, **members: object) -> Any:
    result = run(command, "--cli-input-json", json.dumps(members))
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout or "{}")


def try_commands() -> None:
    log = run("get-queue-url", "--queue-name", "none", "--debug").stderr
    assert "'Action': 'GetQueueUrl'" in log, log
    assert "<ErrorResponse" in log, log
    assert "An error occurred (AWS.SimpleQueueService.NonExistentQueue)" in log, log

    dead, queue = (sqs("create-queue", QueueName=name, tags={"a": TEXT, "b": ""}) for name in ("dead", "work"))
    assert sqs("list-queues") == {"QueueUrls": [dead["QueueUrl"], queue["QueueUrl"]]}
    sqs("tag-queue", **queue, Tags={"c": ""})
    sqs("untag-queue", **queue, TagKeys=["b"])
    assert sqs("list-queue-tags", **queue) == {"Tags": {"a": TEXT, "c": ""}}
    arn = sqs("get-queue-attributes", **dead, AttributeNames=["All"])["Attributes"]["QueueArn"]
    policy = json.dumps({"deadLetterTargetArn": arn, "maxReceiveCount": 1})
    sqs("set-queue-attributes", **queue, Attributes={"RedrivePolicy": policy})
    assert sqs("list-dead-letter-source-queues", **dead) == {"queueUrls": [queue["QueueUrl"]]}

    trace = {"AWSTraceHeader": {"DataType": "String", "StringValue": "Root=1"}}
    sqs("send-message", **queue, MessageBody=TEXT, DelaySeconds=1, MessageSystemAttributes=trace)
    [message] = sqs("receive-message", **queue, WaitTimeSeconds=20, AttributeNames=["AWSTraceHeader"])["Messages"]
    assert message["Attributes"] == {"AWSTraceHeader": "Root=1"}, message
    change = {"ReceiptHandle": message["ReceiptHandle"], "VisibilityTimeout": 0}
    sqs("change-message-visibility", **queue, **change)
    entries = [{"Id": "good", **change}, {"Id": "bad", "ReceiptHandle": "\x01"}]
    changed = sqs("change-message-visibility-batch", **queue, Entries=entries)
    assert changed["Successful"] == [{"Id": "good"}], changed
    assert changed["Failed"][0]["SenderFault"] is True, changed
    sqs("delete-message", **queue, ReceiptHandle=message["ReceiptHandle"])
    sqs("purge-queue", **queue)
    sqs("delete-queue", **queue)


def pass_messages() -> None:
    attributes = {"FifoQueue": "true", "ContentBasedDeduplication": "true"}
    queue = sqs("create-queue", QueueName="jobs.fifo", Attributes=attributes)
    shared = {"MessageGroupId": "a", "MessageAttributes": ATTRIBUTES}
    for first in itertools.takewhile(lambda _: not Path("stop").exists(), itertools.count(step=10)):
        bodies = {str(number): f"{TEXT * 100}{number} " for number in range(first, first + 10)}
        entries = [{"Id": key, "MessageBody": body, **shared} for key, body in bodies.items()]
        assert len(sqs("send-message-batch", **queue, Entries=entries)["Successful"]) == len(bodies)
        messages = sqs("receive-message", **queue, MaxNumberOfMessages=10, MessageAttributeNames=["All"])["Messages"]
        assert [message["Body"] for message in messages] == list(bodies.values()), messages
        assert all(message["MessageAttributes"] == ATTRIBUTES for message in messages), messages
        receipts = [{"Id": message["MessageId"], "ReceiptHandle": message["ReceiptHandle"]} for message in messages]
        assert len(sqs("delete-message-batch", **queue, Entries=receipts)["Successful"]) == len(bodies)
        Path("round").touch()
    assert sqs("receive-message", **queue) == {}


try_commands()
pass_messages()
