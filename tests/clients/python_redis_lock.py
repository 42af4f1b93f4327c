"""python-redis-lock, whose scripts use two keys without a hash tag: MODE PORT PROTOCOL PID-TO-KILL."""

import os
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from threading import Event

import redis
from redis_lock import Lock, reset_all
from steps import OUTAGE, step, until

PORT, VICTIM = int(sys.argv[2]), int(sys.argv[4])
THREADS = 4
# A thread of the library renews a lock when a third of this time is left, which must be enough for a failover.
EXPIRE_SECONDS = 18
client = redis.Redis.from_url(f"redis://127.0.0.1:{PORT}/{16 if sys.argv[1] == 'db16' else 0}")


def reset() -> None:
    """The script finds the locks with KEYS."""
    locks = [Lock(client, f"reset:{n}") for n in range(10)]
    assert all(lock.acquire(blocking=False) for lock in locks)
    reset_all(client)
    assert not any(lock.locked() for lock in locks)


def count(is_over: Event) -> int:
    """Increments a counter under a lock, and returns how often. Two holders at once would lose an increment."""
    turns = 0
    while not is_over.is_set():
        lock = Lock(client, "counter")
        assert lock.acquire(timeout=3 * OUTAGE)
        client.set("counter", int(client.get("counter") or 0) + 1)
        lock.release()
        turns += 1
    return turns


def failover() -> None:
    """The node dies just before 12 locks are renewed, while threads take turns with another lock."""
    names, is_over = [f"renewed:{n}" for n in range(12)], Event()
    locks = [Lock(client, name, expire=EXPIRE_SECONDS, auto_renewal=True) for name in names]
    assert all(lock.acquire(blocking=False) for lock in locks)

    def seconds_left(name: str) -> float:
        left_ms = client.pttl(f"lock:{name}")
        assert left_ms > 0, f"{name} has expired"
        return left_ms / 1000

    with ThreadPoolExecutor(THREADS) as pool:
        counters = [pool.submit(count, is_over) for _ in range(THREADS)]
        try:
            until("the time for renewals", lambda: seconds_left(names[0]) < EXPIRE_SECONDS / 3 + 0.5)
            os.kill(VICTIM, signal.SIGKILL)
            until("the renewals", lambda: min(map(seconds_left, names)) > EXPIRE_SECONDS / 2)
            before = client.get("counter")
            until("a turn after the failover", lambda: client.get("counter") != before)
        finally:
            is_over.set()
    assert sum(counter.result() for counter in counters) == int(client.get("counter"))
    for name, lock in zip(names, locks, strict=True):
        assert not Lock(client, name).acquire(blocking=False)
        lock.release()


for check in (reset, failover):
    step(check)
