"""celery with its broker and its results in database 16. See queues.py."""

from collections.abc import Callable

import queues
from celery import Celery

app = Celery(broker=queues.URL, backend=queues.URL)
double = app.task(queues.double)


def enqueue(n: int) -> Callable[[], object]:
    result = double.delay(n)
    return lambda: result.result


if __name__ == "__main__":
    queues.check_queue(["celery", "--app", "celery_tasks", "worker", "--concurrency", "2"], enqueue)
