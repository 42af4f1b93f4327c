"""python-redis-lock, whose scripts use two keys without a hash tag, in database 16: MODE PORT PROTOCOL PID-TO-KILL."""

import os
import signal
import sys
from concurrent.futures import ThreadPoolExecutor

import redis
from redis_lock import Lock, reset_all
from steps import OUTAGE, step

PORT, VICTIM = int(sys.argv[2]), int(sys.argv[4])
THREADS, TURNS = 4, 225
client = redis.Redis.from_url(f"redis://127.0.0.1:{PORT}/16")


def reset() -> None:
    """The script finds the locks with KEYS."""
    locks = [Lock(client, f"reset:{n}") for n in range(10)]
    assert all(lock.acquire(blocking=False) for lock in locks)
    reset_all(client)
    assert not any(lock.locked() for lock in locks)


def failover() -> None:
    """The node dies while one thread holds the lock and the others wait. Two holders at once would lose an increment."""

    def count(_thread: int) -> None:
        for _ in range(TURNS):
            lock = Lock(client, "counter")
            assert lock.acquire(timeout=3 * OUTAGE)
            value = int(client.get("counter") or 0)
            if value == 300:
                os.kill(VICTIM, signal.SIGKILL)
            client.set("counter", value + 1)
            lock.release()

    with ThreadPoolExecutor(THREADS) as pool:
        list(pool.map(count, range(THREADS)))
    assert int(client.get("counter")) == THREADS * TURNS


for check in (reset, failover):
    step(check)
