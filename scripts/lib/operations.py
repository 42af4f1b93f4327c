"""Operations of scripts/bench on scripts, streams, HyperLogLogs, bitmaps and places, each with the data that it needs."""

import functools
import hashlib
import itertools
import random
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from lib.loads import Due, Report, closed_loop
from lib.resp import Client, Word, encode

Commands = Callable[[str, random.Random], list[list[Word]]]
KEYS = 100
# So many operations are drawn beforehand, and sent again and again.
DRAWN = 40_000
BITS = 1 << 20
UNLOCK = (Path(__file__).resolve().parents[2] / "crates/measure/lua/unlock.lua").read_bytes()
UNLOCK_SHA = hashlib.sha1(UNLOCK).hexdigest()


class Operation(NamedTuple):
    fill: Commands
    ask: Commands
    reply: Due


def entry(rng: random.Random) -> list[Word]:
    return ["sensor", f"sensor:{rng.randrange(1000):04}", "reading", rng.randrange(100_000)]


def place(rng: random.Random) -> list[Word]:
    return [f"{10 + rng.random():.5f}", f"{50 + rng.random():.5f}"]


def lock_and_unlock(key: str, rng: random.Random) -> list[list[Word]]:
    """No two clients share a lock."""
    token = rng.randbytes(8).hex()
    return [["SET", key + token, token, "NX", "PX", 600_000], ["EVALSHA", UNLOCK_SHA, 1, key + token, token]]


OPERATIONS = {
    "unlock": Operation(lambda key, rng: [["SCRIPT", "LOAD", UNLOCK]], lock_and_unlock, b"+OK\r\n:1\r\n"),
    "xadd": Operation(lambda key, rng: [], lambda key, rng: [["XADD", key, "*", *entry(rng)]], 2),
    "xrange": Operation(
        lambda key, rng: [["XADD", key, n + 1, *entry(rng)] for n in range(300)],
        lambda key, rng: [["XRANGE", key, rng.randrange(200), "+", "COUNT", 100]],
        1 + 100 * 12,
    ),
    "pfadd": Operation(
        lambda key, rng: [["PFADD", key, *range(2500)]],
        lambda key, rng: [["PFADD", key, rng.randbytes(8).hex()]],
        1,
    ),
    "setbit": Operation(
        lambda key, rng: [["SETBIT", key, BITS - 1, 1]],
        # Among few enough bits that they go on changing.
        lambda key, rng: [["SETBIT", key, rng.randrange(0, BITS, BITS // 64), rng.randrange(2)]],
        1,
    ),
    "geosearch": Operation(
        lambda key, rng: [["GEOADD", key, *(word for n in range(1000) for word in (*place(rng), f"place:{n}"))]],
        lambda key, rng: [["GEOSEARCH", key, "FROMLONLAT", *place(rng), "BYRADIUS", 20, "km", "ASC", "COUNT", 10]],
        1 + 10 * 2,
    ),
}


@functools.cache
def batches_of(clients: int, op: str, pipeline: int) -> list[list[bytes]]:
    """For each client."""
    rng = random.Random(2)

    def batch() -> bytes:
        keys = [f"{op}:{rng.randrange(KEYS)}" for _ in range(pipeline)]
        return b"".join(encode(command) for key in keys for command in OPERATIONS[op].ask(key, rng))

    return [[batch() for _ in range(max(1, DRAWN // pipeline // clients))] for _ in range(clients)]


def prepare(port: int, clients: int, op: str, pipeline: int) -> None:
    """Does what is not to be timed: writes the keys anew, and draws the requests."""
    client, rng = Client(port), random.Random(1)
    for key in (f"{op}:{n}" for n in range(KEYS)):
        client.call_all([["DEL", key], *OPERATIONS[op].fill(key, rng)])
    batches_of(clients, op, pipeline)


def run_operation(port: int, clients: int, op: str, pipeline: int, seconds: float) -> Report:
    batches = [itertools.cycle(own) for own in batches_of(clients, op, pipeline)]
    return closed_loop(port, batches, OPERATIONS[op].reply * pipeline, pipeline, seconds)
