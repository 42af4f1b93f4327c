"""The client-side cache of redis-py, through a proxy: MODE PORT PROTOCOL PID-TO-KILL."""
import sys

import redis
from redis.cache import CacheConfig
from steps import step, until, writes_while_killing

PORT, PROTOCOL, VICTIM = int(sys.argv[2]), int(sys.argv[3]), int(sys.argv[4])
writer = redis.Redis("127.0.0.1", PORT, protocol=PROTOCOL)
reader = redis.Redis("127.0.0.1", PORT, protocol=PROTOCOL, cache_config=CacheConfig(), decode_responses=True)


def is_cached(key: str) -> bool:
    """Whether a read leaves another command the last one that the server has seen."""
    reader.get(key)
    own = reader.client_id()
    reader.get(key)
    return writer.client_list(client_id=[own])[0]["cmd"] != "get"


def invalidations() -> None:
    assert reader.get("py:cached") is None
    for value in "ab":
        writer.set("py:cached", value)
        until("the new value", lambda value=value: reader.get("py:cached") == value)
        until("a hit", lambda: is_cached("py:cached"))
    writer.pexpire("py:cached", 100)
    until("the expiry", lambda: reader.get("py:cached") is None)


def failover() -> None:
    """Every key is in the cache when the node dies, and changes afterwards."""

    def change(i: int) -> None:
        writer.set(f"py:cached:{i % 30}", i)
        until(f"value {i}", lambda: reader.get(f"py:cached:{i % 30}") == str(i))

    writes_while_killing(VICTIM, change)
    until("hits", lambda: all(is_cached(f"py:cached:{n}") for n in range(30)))


for check in (invalidations, failover):
    step(check)
