"""Compares a job queue's rates without a hash tag, with one, and in database 16, for `run --rates`.

A library's script gets PORT ROUNDS SECONDS SIDES, and fills one queue for each side of that JSON list.
In each round the sides take turns, so that all meet the same noise, and the script prints their rates as a JSON list.
"""

import json
import statistics
import subprocess

ROUNDS, SECONDS, WAITING = 7, 1.5, 100_000
# The length of the short queues, which is enough to keep a worker busy.
FEW = 200


def compare(name: str, command: list[str], rounds: int, waiting: int) -> None:
    """Runs a library's script, and prints the medians over the rounds."""
    sides = [(0, False, FEW), (0, False, waiting), (0, True, FEW), (16, False, FEW)]
    text = json.dumps([{"database": database, "has_tag": has_tag, "jobs": jobs} for database, has_tag, jobs in sides])
    # An uncounted first round loads the scripts and warms up the client.
    done = subprocess.run([*command, str(rounds + 1), str(SECONDS), text], check=False, stdout=subprocess.PIPE, timeout=600)
    if done.returncode != 0:
        raise SystemExit(f"{name:9} FAILED with exit code {done.returncode}")
    untagged, long, tagged, unsharded = zip(*map(json.loads, done.stdout.splitlines()[1:]), strict=True)
    figures = [
        ("jobs/s without a tag", untagged, 0),
        (f"jobs/s with {waiting:,} waiting", long, 0),
        ("share of the rate that is kept", [a / b for a, b in zip(long, untagged, strict=True)], 2),
        ("jobs/s with a tag", tagged, 0),
        ("no tag beside a tag", [a / b for a, b in zip(untagged, tagged, strict=True)], 2),
        ("jobs/s in database 16", unsharded, 0),
        ("database 16 beside a tag", [a / b for a, b in zip(unsharded, tagged, strict=True)], 2),
    ]
    for what, values, digits in figures:
        median = statistics.median(values)
        spread = f"({min(values):.{digits}f} to {max(values):.{digits}f})"
        print(f"{name:9} {what:32} {median:8.{digits}f} {spread}", flush=True)
