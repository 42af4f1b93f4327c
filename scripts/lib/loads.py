"""Loads of scripts/bench that the load generator does not make. Each returns the part of its report that is read there."""

import csv
import os
import subprocess
from typing import Any

Report = dict[str, Any]


def report(operations: int, rate: float, p99_us: float, cpu_seconds: float) -> Report:
    return {
        "operations": operations,
        "ops_per_second": rate,
        "latency": {"p99_us": p99_us},
        "generator_cpu_us": cpu_seconds * 1e6 / operations,
    }


def redis_benchmark(command: list[str], requests: int, *words: str) -> Report:
    """`command` runs one test of redis-benchmark, or sends `words`."""
    before = sum(os.times()[2:4])
    done = subprocess.run([*command, "-n", str(requests), "--csv", *words], capture_output=True, text=True, timeout=600)
    if done.returncode:
        raise SystemExit(f"redis-benchmark failed: {done.stderr.strip()}")
    [row] = csv.DictReader(line for line in done.stdout.splitlines() if line.startswith('"'))
    return report(requests, float(row["rps"]), float(row["p99_latency_ms"]) * 1000, sum(os.times()[2:4]) - before)
