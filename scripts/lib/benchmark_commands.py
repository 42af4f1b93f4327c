"""What scripts/bench has valkey-benchmark or redis-benchmark send. They replace `__rand_int__` by a key's 12 digits."""

from lib.resp import Client

RANDOM = "__rand_int__"
MSET_KEYS = 10
DELETE_IF_EQUAL = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0"
# Operations on one key with as many elements as the other operations have keys.
LARGE = ("hset-large", "lpush-large", "zadd-large")


def benchmark_commands(value: str, mget_keys: int) -> dict[str, list[str]]:
    """The words of each operation. Except for `LARGE`, the keys are those that the load generator fills."""
    key = f"key:{RANDOM}"
    return {
        "get": ["GET", key],
        "set": ["SET", key, value],
        "mget": ["MGET", *[key] * mget_keys],
        "mset": ["MSET", *[key, value] * MSET_KEYS],
        "eval": ["EVAL", DELETE_IF_EQUAL, "1", key, "other"],
        "hset": ["HSET", f"hash:{RANDOM}", "field:00003", value],
        "lpush": ["LPUSH", f"list:{RANDOM}", value],
        "zadd": ["ZADD", f"zset:{RANDOM}", RANDOM, "member"],
        "hset-large": ["HSET", "hset-large", f"element:{RANDOM}", value],
        "lpush-large": ["LPUSH", "lpush-large", value],
        "zadd-large": ["ZADD", "zadd-large", RANDOM, f"element:{RANDOM}"],
    }


def prepare_large(port: int, op: str, elements: int, value: str) -> None:
    """Gives the key of an operation in `LARGE` exactly so many elements."""
    client, names = Client(port), (f"element:{n:012}" for n in range(elements))
    if client.value("EXISTS", op) == b"1":
        if op == "lpush-large":
            client.value("LTRIM", op, 0, elements - 1)
    elif op == "hset-large":
        client.add_all("HSET", op, ([name, value] for name in names))
    elif op == "zadd-large":
        client.add_all("ZADD", op, enumerate(names))
    else:
        client.add_all("LPUSH", op, [[value]] * elements)
