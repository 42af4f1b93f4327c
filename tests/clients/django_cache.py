"""Django's cache and its sessions, in databases 0 and 1 of a proxy: MODE PORT PROTOCOL PID-TO-KILL. One line for each step."""
import sys

from django.conf import settings
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import caches
from steps import step, writes_while_killing

PORT, PROTOCOL, VICTIM = int(sys.argv[2]), int(sys.argv[3]), int(sys.argv[4])


def backend(database: int) -> dict[str, object]:
    return {
        "BACKEND": "django.core.cache.backends.redis.RedisCache",
        "LOCATION": f"redis://127.0.0.1:{PORT}/{database}",
        "OPTIONS": {"protocol": PROTOCOL},
    }


settings.configure(
    CACHES={"default": backend(0), "second": backend(1)},
    SESSION_CACHE_ALIAS="second",
)
both = [caches["default"], caches["second"]]


def methods() -> None:
    for database, cache in enumerate(both):
        assert cache.add("a", [database]) and not cache.add("a", "other") and cache.has_key("a")
        assert cache.get_or_set("n", 5) == 5 and cache.incr("n", 3) == 8 and cache.decr("n") == 7
        assert cache.touch("a", None) and cache.touch("a", 600) and not cache.touch("none")
        assert cache.get_many(["a", "n", "none"]) == {"a": [database], "n": 7}
        cache.delete_many(["n", "none"])
        assert cache.get("n") is None


def clear() -> None:
    assert both[1].clear() and [cache.get("a") for cache in both] == [[0], None]


def set_many() -> None:
    """It is one transaction: an MSET, and an EXPIRE for each key."""
    values = {f"m{i}": i for i in range(200)}
    for cache in both:
        assert cache.set_many(values) == [] and cache.get_many(values) == values


def sessions() -> None:
    session = SessionStore()
    session["user"] = "ada"
    session.save()
    first = session.session_key
    session.cycle_key()
    assert not session.exists(first) and SessionStore(session.session_key)["user"] == "ada"


def failover() -> None:
    counters = [(cache, f"f{i}") for cache in both for i in range(15)]
    for cache, key in counters:
        cache.set(key, 0)

    def count(i: int) -> None:
        cache, key = counters[i % 30]
        # The first write after the kill is a transaction.
        if i % 10 == 0:
            values = {f"many{n}": i for n in range(20)}
            assert both[0].set_many(values) == [] and both[0].get_many(values) == values
        cache.incr(key)

    errors = writes_while_killing(VICTIM, count)
    counts = [cache.get(key) for cache, key in counters]
    assert min(counts) >= 30 and sum(counts) <= 900 + errors, counts


for check in (methods, clear, set_many, sessions, failover):
    step(check)
