"""A cluster whose nodes and partitions change by `ringfort apply`, and the checker that runs meanwhile."""

import argparse
import contextlib
import json
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from lib.paths import bin_folder
from lib.processes import Cluster, find_free_ports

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


class GrowingCluster(Cluster):
    def __init__(self, folder: Path, nodes_max: int, flags: argparse.Namespace) -> None:
        nodes = [f"n{number}" for number in range(1, nodes_max + 1)]
        super().__init__(bin_folder() / "ringfort", folder, "127.0.0.1", find_free_ports(nodes), nodes)
        self.flags = flags

    def describe(self, nodes: int, partitions: int) -> None:
        """Writes the file with the first so many nodes, and starts those that do not run."""
        self.write_config(f'name = "growing"\npartitions = {partitions}\nmaxmemory = "0"\ndurability = "{self.flags.durability}"')
        self.config.write_text("[[node]]".join(self.config.read_text().split("[[node]]")[: 1 + nodes]))
        for node in self.nodes[:nodes]:
            if node not in self.processes:
                self.start(node, workers=self.flags.workers)

    def tool(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Runs a subcommand, with the file as its last word."""
        return subprocess.run([self.binary, *words, self.config], capture_output=True, text=True, check=False, timeout=CHANGE_SECONDS_MAX)

    def apply(self) -> None:
        done = self.tool("apply", "--yes")
        if done.returncode:
            raise SystemExit(done.stdout + done.stderr)

    def wait_until_healthy(self) -> None:
        self.wait_until("the cluster is healthy", lambda: self.tool("status", "--exit-code", "--config").returncode == 0)

    def newest_map(self) -> Any:
        return max((self.ask(node, "MAP") for node in self.nodes[:3]), key=lambda seen: seen["epoch"])

    def fill(self, count: int) -> None:
        """Each key is its own value."""
        client = self.connect("proxy")
        for keys in key_batches(count):
            client.value("MSET", *(word for key in keys for word in (key, key)))

    def verify(self, count: int) -> None:
        client = self.connect("proxy")
        for keys in key_batches(count):
            if client.call("MGET", *keys).decode().split("\r\n")[2::2] != keys:
                raise SystemExit(f"a key from {keys[0]} to {keys[-1]} is lost or wrong")

    @contextlib.contextmanager
    def checked(self, *workloads: str) -> Iterator[None]:
        """Runs the checker around a block. Ends the script if it finds a violation, an error or a disconnect."""
        report, log = self.folder / "check.json", self.folder / "check.log"
        command = [str(self.binary), "check", "--at", f"{self.host}:{self.first_port}", "--rate", str(self.flags.rate)]
        with log.open("w") as output:
            checker = subprocess.Popen([*command, "--duration", "60m", "--json", str(report), *workloads], stdout=output, stderr=output)

        def let_it_work() -> None:
            # The checker prints a line every second.
            lines = log.read_text().count("\n")
            self.wait_until("the checker works", lambda: log.read_text().count("\n") > lines + 4)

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
        if code or errors:
            raise SystemExit("\n".join([*lines[-25:], f"the checker has ended with code {code}; errors: {errors}"]))
        print(lines[-1], flush=True)


@contextlib.contextmanager
def three_nodes(nodes_max: int, keys: int, flags: argparse.Namespace) -> Iterator[GrowingCluster]:
    """Three nodes with 16 partitions, and a proxy. The keys are verified at the end, and the logs stay after a failure."""
    folder = Path(tempfile.mkdtemp(prefix="ringfort-growing-"))
    cluster = GrowingCluster(folder, nodes_max, flags)
    try:
        cluster.describe(3, 16)
        cluster.start("proxy")
        cluster.wait_until_formed()
        cluster.fill(keys)
        cluster.wait_until_healthy()
        yield cluster
        cluster.wait_until_healthy()
        cluster.verify(keys)
    except BaseException:
        print(f"the logs are in {folder}")
        raise
    finally:
        cluster.stop(signal.SIGKILL)
        for node in cluster.nodes:
            shutil.rmtree(folder / node, ignore_errors=True)
    shutil.rmtree(folder)
