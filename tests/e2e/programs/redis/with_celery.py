"""The application of `celery worker`. As a program, it enqueues the jobs and checks their results."""

from celery import Celery
from jobs import JOBS, PORT, square

URL = f"redis://127.0.0.1:{PORT}"
app = Celery(broker=URL, backend=URL)
task = app.task(square, acks_late=True)

if __name__ == "__main__":
    results = [task.delay(number) for number in range(JOBS)]
    assert [result.get() for result in results] == [number * number for number in range(JOBS)]
