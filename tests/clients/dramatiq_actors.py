"""dramatiq with its broker and its results in database 16. See queues.py."""

from collections.abc import Callable

import dramatiq
import queues
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import ResultMissing, Results
from dramatiq.results.backends import RedisBackend

broker = RedisBroker(url=queues.URL)
broker.add_middleware(Results(backend=RedisBackend(url=queues.URL)))
dramatiq.set_broker(broker)
double = dramatiq.actor(queues.double, store_results=True)


def enqueue(n: int) -> Callable[[], object]:
    message = double.send(n)

    def poll() -> object:
        try:
            return message.get_result()
        except ResultMissing:
            return None

    return poll


if __name__ == "__main__":
    queues.check_queue(["dramatiq", "dramatiq_actors", "--processes", "2"], enqueue)
