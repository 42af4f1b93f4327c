"""The locks of redis-py, which are released and extended by scripts, through a proxy: MODE PORT PROTOCOL PID-TO-KILL."""
import sys
from unittest import TestCase

import redis
from redis.exceptions import LockNotOwnedError
from steps import OUTAGE, step, writes_while_killing

PORT, PROTOCOL, VICTIM = int(sys.argv[2]), int(sys.argv[3]), int(sys.argv[4])
client = redis.Redis("127.0.0.1", PORT, protocol=PROTOCOL)


def extension() -> None:
    with client.lock("lock:long", timeout=600) as lock:
        assert lock.extend(600) and client.ttl(lock.name) > 600
        assert lock.reacquire() and client.ttl(lock.name) <= 600
    assert not lock.locked()


def expiry() -> None:
    """Who has lost a lock cannot release that of its successor."""
    first, second = client.lock("lock:short", timeout=0.05), client.lock("lock:short", timeout=600)
    assert first.acquire() and second.acquire(blocking_timeout=OUTAGE)
    TestCase().assertRaises(LockNotOwnedError, first.release)
    assert second.owned()


def failover() -> None:
    """All locks are held when the node dies. A release that ran twice would be refused."""
    locks = [client.lock(f"lock:{n}", timeout=600, blocking=False) for n in range(30)]
    assert all(lock.acquire() for lock in locks)

    def hand_over(i: int) -> None:
        held = locks[i % 30]
        rival = client.lock(held.name, timeout=600, blocking=False)
        assert not rival.acquire()
        held.release()
        assert rival.acquire()
        locks[i % 30] = rival

    writes_while_killing(VICTIM, hand_over)
    assert all(lock.owned() for lock in locks)


for check in (extension, expiry, failover):
    step(check)
