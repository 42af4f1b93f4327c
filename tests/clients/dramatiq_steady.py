"""dramatiq at a low rate in database 16 of a proxy: PORT. Prints a line for each job that runs.

After SIGTERM it fails unless every job that was sent has run.
"""

import itertools
import signal
import sys
import threading
import time

import dramatiq
import redis
from dramatiq.brokers.redis import RedisBroker
from steps import until

URL = f"redis://127.0.0.1:{sys.argv[1]}/16"
PAUSE_SECONDS = 1
sent: set[int] = set()
done: set[int] = set()


def work(n: int) -> None:
    done.add(n)
    print(f"ran {n}", flush=True)


def start(broker: RedisBroker) -> tuple[dramatiq.Actor, dramatiq.Worker]:
    actor = dramatiq.actor(work, broker=broker)
    worker = dramatiq.Worker(broker, worker_threads=2)
    worker.start()
    return actor, worker


def main() -> None:
    is_over = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: is_over.set())
    actor, worker = start(RedisBroker(url=URL))
    for n in itertools.takewhile(lambda _: not is_over.is_set(), itertools.count()):
        try:
            actor.send_with_options(args=(n,), delay=300 if n % 5 == 0 else None)
            sent.add(n)
        except redis.RedisError as error:
            print(f"error: {error}", flush=True)
        time.sleep(PAUSE_SECONDS)
    worker.stop()
    # A job whose reply was lost with a proxy belongs to the first worker until another one finds that worker dead.
    _, worker = start(RedisBroker(url=URL, heartbeat_timeout=3000, maintenance_chance=1_000_000))
    until(f"the jobs {sent - done}", lambda: sent <= done)
    worker.stop()
    print(f"all {len(sent)} jobs have run")


main()
