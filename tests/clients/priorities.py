"""A queue with a list for each priority, in any partitions, as celery has it: MODE PORT PROTOCOL PID-TO-KILL."""
import sys
import threading

import redis
from steps import step, until, writes_while_killing

PORT, PROTOCOL, VICTIM = int(sys.argv[2]), int(sys.argv[3]), int(sys.argv[4])
# The most urgent first; so many that the victim leads some.
KEYS = [f"priority:{n}" for n in range(12)]
client = redis.Redis("127.0.0.1", PORT, protocol=PROTOCOL, decode_responses=True, socket_timeout=None)


def urgent_first() -> None:
    for key in reversed(KEYS):
        client.lpush(key, "a", "b")
    due = [(key, job) for key in KEYS for job in "ab"]
    assert [tuple(client.brpop(KEYS, 1)) for _ in due] == due
    assert client.brpop(KEYS, 0.05) is None


def failover() -> None:
    """No timeout helps the workers over the failover. The idle ones wait all through it."""
    done: list[list[int]] = [[] for _ in range(4)]
    woken: list[int] = []
    idle = [f"idle:{key}" for key in KEYS]

    def work(keys: list[str], jobs: list[int]) -> None:
        while True:
            jobs.append(int(client.brpop(keys, 0)[1]))

    workers = [(KEYS, jobs) for jobs in done] + [([key], woken) for key in idle]
    for worker in workers:
        threading.Thread(target=work, args=worker, daemon=True).start()
    until("waiting workers", lambda: client.info("clients")["blocked_clients"] >= len(workers))
    writes_while_killing(VICTIM, lambda i: client.lpush(KEYS[i % len(KEYS)], i))
    for n, key in enumerate(idle):
        client.lpush(key, n)
    until("all jobs", lambda: sum(map(len, done)) >= 900 and len(woken) >= len(idle))
    assert sorted(job for jobs in done for job in jobs) == list(range(900)) and client.exists(*KEYS) == 0
    assert sorted(woken) == list(range(len(idle)))
    lines = [[job for job in jobs if job % len(KEYS) == n] for jobs in done for n in range(len(KEYS))]
    assert all(line == sorted(line) for line in lines)


for check in (urgent_first, failover):
    step(check)
