"""A cluster whose nodes and partitions change by `ringfort apply`, and the checker that runs meanwhile."""

import argparse
import contextlib
import json
import subprocess
from collections.abc import Iterator
from typing import Any

from lib.processes import Cluster

CHANGE_SECONDS_MAX = 900
KEYS_PER_COMMAND = 200
ERROR_COUNTS = ("failed", "unknown", "reads_failed", "connections_broken")


def common_flags(description: str) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rate", type=int, default=500, help="the checker's operations per second (default: 500)")
    parser.add_argument("--workers", type=int, default=1, help="workers of each node (default: 1)")
    parser.add_argument("--durability", choices=["buffered", "fsync"], default="buffered")
    return parser


def key_batches(count: int) -> Iterator[list[str]]:
    for first in range(0, count, KEYS_PER_COMMAND):
        yield [f"key:{number}" for number in range(first, min(first + KEYS_PER_COMMAND, count))]


def describe(cluster: Cluster, nodes: int, partitions: int | None, workers: int) -> None:
    """Writes the config file with so many nodes, and starts those that do not run."""
    cluster.nodes = [f"n{number}" for number in range(1, nodes + 1)]
    cluster.write_config(partitions=partitions)
    for node in cluster.nodes:
        if node not in cluster.processes:
            cluster.start(node, workers=workers)


def newest_map(cluster: Cluster) -> Any:
    return max((cluster.ask(node, "MAP") for node in cluster.nodes[:3]), key=lambda seen: seen["epoch"])


def fill(cluster: Cluster, count: int) -> None:
    """Each key is its own value."""
    client = cluster.connect("proxy")
    for keys in key_batches(count):
        client.value("MSET", *(word for key in keys for word in (key, key)))


def verify(cluster: Cluster, count: int) -> None:
    client = cluster.connect("proxy")
    for keys in key_batches(count):
        if client.call("MGET", *keys).decode().split("\r\n")[2::2] != keys:
            raise SystemExit(f"a key from {keys[0]} to {keys[-1]} is lost or wrong")


@contextlib.contextmanager
def checked(cluster: Cluster, rate: int, *workloads: str, may_fail: bool = False) -> Iterator[None]:
    """Runs the checker around a block. Ends the script if it finds a violation, or an error unless requests `may_fail`."""
    report, log = cluster.folder / "check.json", cluster.folder / "check.log"
    command = [str(cluster.binary), "check", "--at", f"{cluster.host}:{cluster.first_port}", "--rate", str(rate)]
    with log.open("w") as output:
        checker = subprocess.Popen([*command, "--duration", "60m", "--json", str(report), *workloads], stdout=output, stderr=output)

    def let_it_work() -> None:
        # The checker prints a line every second.
        lines = log.read_text().count("\n")
        cluster.wait_until("the checker works", lambda: log.read_text().count("\n") > lines + 4)

    try:
        let_it_work()
        yield
        let_it_work()
        checker.terminate()
        code = checker.wait(CHANGE_SECONDS_MAX)
    finally:
        checker.kill()
        checker.wait()
    lines = log.read_text().splitlines()
    found = json.loads(report.read_text())
    errors = {name: found[name] for name in ERROR_COUNTS if found[name]} | found["errors"]
    if code or (errors and not may_fail):
        raise SystemExit("\n".join([*lines[-25:], f"the checker has ended with code {code}; errors: {errors}"]))
    print(lines[-1], *([f"errors: {errors}"] if errors else []), sep="\n", flush=True)


@contextlib.contextmanager
def three_nodes(nodes_max: int, keys: int, flags: argparse.Namespace) -> Iterator[Cluster]:
    """Three nodes with the defaults, and a proxy. The keys are verified at the end, and the logs stay after a failure."""
    section = {"name": "growing", "leaders": None, "partitions": None, "durability": flags.durability}
    with Cluster(section, spare_nodes=nodes_max - 3, is_large=True) as cluster:
        describe(cluster, 3, None, flags.workers)
        cluster.start("proxy")
        cluster.wait_until_serving()
        fill(cluster, keys)
        cluster.wait_until_healthy()
        yield cluster
        cluster.wait_until_healthy()
        verify(cluster, keys)
