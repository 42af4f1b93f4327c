"""The three strategies of limits, each made of scripts, through a proxy: MODE PORT PROTOCOL PID-TO-KILL."""
import sys

from limits import parse
from limits.storage import RedisStorage
from limits.strategies import STRATEGIES
from steps import step, writes_while_killing

PORT, PROTOCOL, VICTIM = int(sys.argv[2]), int(sys.argv[3]), int(sys.argv[4])
storage = RedisStorage(f"redis://127.0.0.1:{PORT}", protocol=PROTOCOL)
limiters = [(name, strategy(storage)) for name, strategy in STRATEGIES.items()]


def windows() -> None:
    limit = parse("5/hour")
    for name, limiter in limiters:
        assert limiter.hit(limit, name, cost=3) and limiter.get_window_stats(limit, name).remaining == 2, name
        assert [limiter.hit(limit, name) for _ in range(3)] == [True, True, False] and not limiter.test(limit, name), name
        limiter.clear(limit, name)
        assert limiter.get_window_stats(limit, name).remaining == 5, name


def failover() -> None:
    """Each user tries 20 times, and reaches the limit after the node has died."""
    limit, users = parse("15/hour"), [(f"{name}{n}", limiter) for name, limiter in limiters for n in range(15)]
    granted = [0] * len(users)

    def hit(i: int) -> None:
        user, limiter = users[i % len(users)]
        granted[i % len(users)] += limiter.hit(limit, user)

    errors = writes_while_killing(VICTIM, hit)
    assert max(granted) == 15 and sum(granted) >= 15 * len(users) - errors, granted


for check in (windows, failover):
    step(check)
