"""rq with its own worker. See queues.py."""

import queues
from redis import Redis
from rq import Queue

queue = Queue(connection=Redis.from_url(queues.URL))
# The worker forks for each job.
queues.check_queue(["rq.cli", "worker", "--url", queues.URL], lambda n: queue.enqueue(queues.double, n).return_value, every=6)
