"""celery with its broker and its results in one database. Each job is a chord. See queues.py."""

from collections.abc import Callable

import queues
from celery import Celery, chord

app = Celery(broker=queues.URL, backend=queues.URL)


@app.task(name="echo")
def echo(n: int) -> int:
    return n


@app.task(name="double_sum")
def double_sum(parts: list[int]) -> int:
    """The body of a chord. The worker that finishes the last part starts the body, which must happen only once."""
    return queues.double(sum(parts))


def enqueue(n: int) -> Callable[[], object]:
    result = chord(echo.s(part) for part in (n - 3, 1, 2))(double_sum.s())
    return lambda: result.result


if __name__ == "__main__":
    queues.check_queue(["celery", "--app", "celery_tasks", "worker", "--concurrency", "2"], enqueue, every=6)
