"""django-redis, which counts and unlocks by scripts, in database 1 of a proxy: MODE PORT PROTOCOL PID-TO-KILL."""
import sys
from unittest import TestCase

from django.conf import settings
from django.core.cache import cache
from steps import step, writes_while_killing

PORT, PROTOCOL, VICTIM = int(sys.argv[2]), int(sys.argv[3]), int(sys.argv[4])
LOCATION = f"redis://127.0.0.1:{PORT}/1?protocol={PROTOCOL}"
settings.configure(CACHES={"default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": LOCATION, "KEY_PREFIX": "dr"}})


def counters() -> None:
    assert cache.set("n", 5, 600) and cache.incr("n", 3) == 8 and cache.decr("n") == 7 and 0 < cache.ttl("n") <= 600
    TestCase().assertRaises(ValueError, cache.incr, "none")
    # When its script fails it falls back to GET and SET, which cannot do this.
    assert cache.incr("new", 2, ignore_key_check=True) == 2
    assert sorted(cache.iter_keys("n*")) == ["n", "new"]


def many() -> None:
    """Both are transactions over unrelated keys."""
    values = {f"many{i}": i for i in range(50)}
    cache.set_many(values, 600)
    assert cache.get_many(values) == values and cache.delete_pattern("many*") == 50 and not cache.get_many(values)


def locks() -> None:
    with cache.lock("lock", timeout=600):
        assert not cache.lock("lock").acquire(blocking=False)
    assert not cache.has_key("lock")


def failover() -> None:
    errors = writes_while_killing(VICTIM, lambda i: cache.incr(f"f{i % 30}", ignore_key_check=True))
    counts = [cache.get(f"f{i}") for i in range(30)]
    assert min(counts) >= 30 and sum(counts) <= 900 + errors, counts


for check in (counters, many, locks, failover):
    step(check)
