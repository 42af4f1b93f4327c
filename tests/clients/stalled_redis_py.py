"""With redis-py's default settings, a stall of a majority makes no write count twice, and leaves no subscriber deaf."""
import contextlib
import os
import signal
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import redis
from steps import step, until

MODE, PORT, FOLLOWERS = sys.argv[1], int(sys.argv[2]), [int(pid) for pid in sys.argv[4].split(",")]
# Longer than the 5 s after which redis-py resends a command.
STALL = 8
Client = redis.Redis | redis.RedisCluster


def connect() -> Client:
    return (redis.RedisCluster if MODE == "cluster" else redis.Redis)(host="127.0.0.1", port=PORT)


def pipelined(r: Client, key: str, depth: int, is_transaction: bool = False) -> None:
    pipeline = r.pipeline(transaction=is_transaction)
    pipeline.incr(key)
    for i in range(depth):
        pipeline.get(key if is_transaction else f"stalled:{i}")
        pipeline.incr(f"{{{key}}}:other" if is_transaction else f"stalled:other:{i}")
    pipeline.execute()


WRITES: dict[str, Callable[[Client, str], object]] = {
    "command": lambda r, key: r.incr(key),
    "script": lambda r, key: r.eval("return redis.call('INCR', KEYS[1])", 1, key),
    "pipeline": lambda r, key: pipelined(r, key, 3),
    "deep pipeline": lambda r, key: pipelined(r, key, 1500),
    "transaction": lambda r, key: pipelined(r, key, 1, True),
}


def write_until(end: float, r: Client, name: str) -> list[str]:
    """Increments a new key each time, and returns the keys."""
    keys: list[str] = []
    while time.monotonic() < end:
        keys.append(f"stalled:{os.getpid()}:{name}:{len(keys)}")
        with contextlib.suppress(redis.RedisError, redis.exceptions.RedisClusterException):
            WRITES[name](r, keys[-1])
        time.sleep(0.01)
    return keys


def stall() -> None:
    r, clients, end = connect(), {name: connect() for name in WRITES}, time.monotonic() + STALL + 4
    subscriber = redis.Redis(host="127.0.0.1", port=PORT).pubsub()
    subscriber.subscribe("stalled")
    subscriber.psubscribe("stall*")
    subscriber.ssubscribe("stalled")
    with ThreadPoolExecutor(len(WRITES)) as pool:
        writers = [pool.submit(write_until, end, client, name) for name, client in clients.items()]
        time.sleep(1)
        try:
            for pid in FOLLOWERS:
                os.kill(pid, signal.SIGSTOP)
            resume = time.monotonic() + STALL
            while time.monotonic() < resume:
                subscriber.get_message(timeout=0.1)
        finally:
            for pid in FOLLOWERS:
                os.kill(pid, signal.SIGCONT)
    heard = set()

    def hears_all() -> bool:
        with contextlib.suppress(redis.ResponseError):
            r.publish("stalled", "after")
            r.spublish("stalled", "after")
        while message := subscriber.get_message(timeout=0.1):
            heard.add(message["type"])
        return heard >= {"message", "pmessage", "smessage"}

    until("a message of each kind", hears_all)
    twice = [key for writer in writers for key in writer.result() if int(r.get(key) or 0) > 1]
    assert not twice, twice


step(stall)
