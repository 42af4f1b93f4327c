"""Compares a job queue's rates without a hash tag, with one, and in database 16, for `run --rates`.

A library's script gets PORT ROUNDS SECONDS SIDES, and fills one queue for each side of that JSON list.
In each round the sides take turns, so that all meet the same noise, and the script prints their rates as a JSON list.
"""

import json
import statistics
import subprocess
from typing import NamedTuple

ROUNDS, SECONDS, WAITING = 7, 1.5, 100_000
# The length of the short queues, which is enough to keep a worker busy.
FEW = 200


class Goals(NamedTuple):
    """The least values that are accepted; 0 for a figure without a goal."""

    untagged: float
    # The share of the rate without a tag that is kept in a long queue.
    long_share: float = 0
    # The rate in database 16, divided by the rate with a tag.
    database_ratio: float = 0
    # The rate with default key names, divided by the rate with a tag.
    default_ratio: float = 0


def compare(name: str, command: list[str], goals: Goals, rounds: int, waiting: int) -> bool:
    """Runs a library's script, prints the medians over the rounds, and returns whether they meet the goals."""
    sides = [(0, False, FEW), (0, False, waiting), (0, True, FEW), (16, False, FEW)]
    text = json.dumps([{"database": database, "has_tag": has_tag, "jobs": jobs} for database, has_tag, jobs in sides])
    # An uncounted first round loads the scripts and warms up the client.
    done = subprocess.run([*command, str(rounds + 1), str(SECONDS), text], check=False, stdout=subprocess.PIPE, timeout=600)
    if done.returncode != 0:
        raise SystemExit(f"{name:9} FAILED with exit code {done.returncode}")
    untagged, long, tagged, unsharded = zip(*map(json.loads, done.stdout.splitlines()[1:]), strict=True)
    figures = [
        ("jobs/s without a tag", untagged, 0, goals.untagged),
        (f"jobs/s with {waiting:,} waiting", long, 0, 0),
        ("share of the rate that is kept", [a / b for a, b in zip(long, untagged, strict=True)], 2, goals.long_share),
        ("jobs/s with a tag", tagged, 0, 0),
        ("no tag beside a tag", [a / b for a, b in zip(untagged, tagged, strict=True)], 2, goals.default_ratio),
        ("jobs/s in database 16", unsharded, 0, 0),
        ("database 16 beside a tag", [a / b for a, b in zip(unsharded, tagged, strict=True)], 2, goals.database_ratio),
    ]
    are_all_met = True
    for what, values, digits, goal in figures:
        median = statistics.median(values)
        spread = f"({min(values):.{digits}f} to {max(values):.{digits}f})"
        verdict = f"{'met' if median >= goal else 'MISSED'}: at least {goal}" if goal else ""
        print(f"{name:9} {what:32} {median:8.{digits}f} {spread:16} {verdict}".rstrip(), flush=True)
        are_all_met &= median >= goal
    return are_all_met
