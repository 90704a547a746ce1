"""The application of `celery worker`, with SQS as its broker and DynamoDB as its result backend.

As a program, it enqueues the jobs and checks their results.
"""

from celery import Celery
from jobs import JOBS, PORT, square

app = Celery(broker=f"sqs://127.0.0.1:{PORT}", backend=f"dynamodb://127.0.0.1:{PORT}/results?ttl_seconds=3600")
task = app.task(square, acks_late=True)

if __name__ == "__main__":
    # The first read creates the table. Otherwise the workers would race to do so.
    assert task.AsyncResult("unknown").state == "PENDING"
    results = [task.delay(number) for number in range(JOBS)]
    assert [result.get() for result in results] == [number * number for number in range(JOBS)]
