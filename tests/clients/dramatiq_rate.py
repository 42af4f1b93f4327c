"""dramatiq's jobs a second in one queue, through a proxy: PORT ROUNDS SECONDS SIDES. See rates.py."""

import json
import sys
import time
from uuid import uuid4

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from steps import until

PORT, ROUNDS, SECONDS, SIDES = int(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3]), json.loads(sys.argv[4])
# The default number of a worker's threads.
THREADS = 8
# The number of jobs in one command of `fill`.
BATCH = 2000


class App(dramatiq.Middleware):
    """A queue in which each job adds another, so that the queue keeps its length. A broker can have only one worker in its life."""

    def __init__(self, index: int) -> None:
        url, has_tag = f"redis://127.0.0.1:{PORT}/{SIDES[index]['database']}", SIDES[index]["has_tag"]
        self.broker = RedisBroker(url=url, namespace="{dramatiq}" if has_tag else "dramatiq")
        self.broker.add_middleware(self)
        self.actor = dramatiq.actor(self.work, broker=self.broker, queue_name=f"rate-{index}", max_retries=0)
        self.key = f"{self.broker.namespace}:{self.actor.queue_name}"
        self.completed: list[str] = []

    def fill(self, jobs: int) -> None:
        """Uses plain commands: without a hash tag, adding a long queue would take minutes."""
        message = self.actor.message("reader@example.com")
        for added in range(0, jobs, BATCH):
            ids = [str(uuid4()) for _ in range(min(BATCH, jobs - added))]
            copies = {one: message.copy(message_id=one, options={"redis_message_id": one}).encode() for one in ids}
            self.broker.client.hset(f"{self.key}.msgs", mapping=copies)
            self.broker.client.rpush(self.key, *ids)

    def work(self, to: str) -> None:
        self.actor.send(to)

    def after_ack(self, _broker: dramatiq.Broker, message: dramatiq.MessageProxy) -> None:
        self.completed.append(message.message_id)

    def measure(self) -> float:
        """Returns the jobs a second that are completed."""
        # The timeout is how long the worker takes to stop.
        worker = dramatiq.Worker(self.broker, worker_threads=THREADS, worker_timeout=100)
        worker.start()
        until("a busy worker", lambda: len(self.completed) >= THREADS)
        before, start = len(self.completed), time.monotonic()
        time.sleep(SECONDS)
        rate = (len(self.completed) - before) / (time.monotonic() - start)
        worker.stop()
        assert not self.broker.client.exists(f"{self.key}.XQ"), "a job has failed"
        return rate


for index, side in enumerate(SIDES):
    App(index).fill(side["jobs"])
for _ in range(ROUNDS):
    print(json.dumps([App(index).measure() for index in range(len(SIDES))]), flush=True)
