"""The example for redis-py in docs/use/locks.md, through a proxy: MODE PORT PROTOCOL PID-TO-KILL."""
import pathlib
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import TestCase

from redis.exceptions import ExecAbortError
from steps import step, writes_while_killing

PORT, VICTIM = sys.argv[2], int(sys.argv[4])
source = (pathlib.Path(__file__).parent / "locks.md").read_text().split("```python\n")[1].split("```")[0]
assert source.count("6379") == 1
example: dict[str, Any] = {}
exec(source.replace("6379", PORT), example)
client, update = example["client"], example["update"]


def increment(value: bytes | None) -> int:
    return int(value or 0) + 1


def exclusion() -> None:
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda _: update("fenced-py:count", increment), range(100)))
    assert client.get("fenced-py:count") == b"100"


def lost_lock() -> None:
    """A holder whose lock has passed to another writes nothing."""

    def overtaken(_: bytes | None) -> str:
        client.delete("lock:fenced-py:value")
        update("fenced-py:value", lambda _: "new")
        return "old"

    TestCase().assertRaisesRegex(ExecAbortError, "FENCED", update, "fenced-py:value", overtaken)
    assert client.get("fenced-py:value") == b"new"


def failover() -> None:
    errors = writes_while_killing(VICTIM, lambda i: update(f"fenced-py:{i % 30}", increment))
    assert 900 <= sum(int(client.get(f"fenced-py:{n}")) for n in range(30)) <= 900 + errors


for check in (exclusion, lost_lock, failover):
    step(check)
