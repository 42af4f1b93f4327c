"""What the Python scripts share: a step prints one line, and writes go on while a node dies."""
import os
import signal
import time
import traceback
from collections.abc import Callable
from typing import Any

import redis

# How long a client may be without service when a node dies, seconds.
OUTAGE = 20


def step(check: Callable[..., None], *arguments: object) -> None:
    try:
        check(*arguments)
        print("ok", check.__name__, flush=True)
    except Exception as why:  # noqa: BLE001 (whatever it is, it is the result)
        line = traceback.extract_tb(why.__traceback__)[-1].line if isinstance(why, AssertionError) else ""
        print(f"failed {check.__name__}: {type(why).__name__} {why} {line}".rstrip(), flush=True)


def until(what: str, find: Callable[[], Any]) -> Any:
    """Waits until `find` returns something true, and returns that."""
    deadline = time.monotonic() + OUTAGE
    while not (found := find()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited in vain for {what}")
        time.sleep(0.001)
    return found


def writes_while_killing(victim: int, write: Callable[[int], object]) -> int:
    """Calls `write` for 0 to 899, each until it succeeds, and kills the victim at 300. Returns how often it failed."""
    errors, gap, last = 0, 0.0, time.monotonic()
    for i in range(900):
        if i == 300:
            os.kill(victim, signal.SIGKILL)
        while True:
            try:
                write(i)
                break
            except (redis.ConnectionError, redis.TimeoutError, redis.ResponseError):
                errors += 1
                if time.monotonic() - last > OUTAGE:
                    raise
        gap = max(gap, time.monotonic() - last)
        last = time.monotonic()
    print(f"ok   {errors} errors, {gap:.2f} s without service", flush=True)
    return errors
