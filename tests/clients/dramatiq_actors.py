"""dramatiq with its broker and its results in one database. See queues.py."""

from collections.abc import Callable

import dramatiq
import queues
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import ResultMissing, Results
from dramatiq.results.backends import RedisBackend
from steps import step, until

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


def dead_worker() -> None:
    """Maintenance asks KEYS whether a dead worker has messages of other queues. A wrong answer would lose these."""
    dead = RedisBroker(url=queues.URL, namespace="orphans")
    survivor = RedisBroker(url=queues.URL, namespace="orphans", maintenance_chance=1_000_000)

    def fetch(fetcher: RedisBroker, queue: str) -> str:
        consumer = fetcher.consume(queue, timeout=10)
        return until(f"a message in {queue}", lambda: next(consumer)).message_id

    sent = {f"queue{n}": dead.enqueue(double.message(n).copy(queue_name=f"queue{n}")).message_id for n in range(4)}
    assert {queue: fetch(dead, queue) for queue in sent} == sent
    dead.client.zadd("orphans:__heartbeats__", {dead.broker_id: 0})
    assert {queue: fetch(survivor, queue) for queue in sent} == sent
    assert dead.client.zscore("orphans:__heartbeats__", dead.broker_id) is None


if __name__ == "__main__":
    step(dead_worker)
    queues.check_queue(["dramatiq", "dramatiq_actors", "--processes", "2"], enqueue)
