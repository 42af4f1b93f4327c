"""Runs one load of the load generator on several servers in turns, and compares their CPU time and their rate."""

import json
import statistics
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from lib.servers import BIN, Server, cpu_seconds, finish_work, start


@dataclass
class Cost:
    """The CPU seconds of all of a server's processes for one operation, and the operations a second."""

    cpu: float
    rate: float


@contextmanager
def running(names: Sequence[str]) -> Iterator[list[Server]]:
    with TemporaryDirectory() as folder, ExitStack() as stack:
        servers = []
        for name in names:
            servers.append(start(name, folder))
            stack.callback(servers[-1].stop)
        yield servers


def generator(server: Server, command: str, options: Sequence[object]) -> list[str]:
    target = ["--target", f"127.0.0.1:{server.port}", *["--cluster"] * server.cluster]
    return [f"{BIN}/ringfort-loadgen", command, *target, "--quiet", *map(str, options)]


def execute(words: Sequence[str]) -> None:
    done = subprocess.run(words, check=False, capture_output=True, text=True)
    if done.returncode:
        sys.exit(f"{' '.join(words)}: {done.stdout}{done.stderr}")


def generate(server: Server, options: Sequence[object]) -> tuple[int, float]:
    """Runs a load that must have no errors. Returns its operations, and their rate."""
    path = Path(server.dir, "report.json")
    execute(generator(server, "run", [*options, "--json", path]))
    report = json.loads(path.read_text())
    if report["errors"]:
        sys.exit(f"{server.name}, {options}: {report['first_error']}")
    return report["operations"], report["ops_per_second"]


def cost(server: Server, load: Callable[[Server], tuple[int, float]]) -> Cost:
    before = cpu_seconds(server.measured)
    operations, rate = load(server)
    finish_work(server.measured)
    return Cost((cpu_seconds(server.measured) - before) / operations, rate)


def ratios(rounds: Sequence[Sequence[Cost]]) -> list[Cost]:
    """For each server but the first, the medians of its ratios to that one."""
    pairs = [[(costs[i], costs[0]) for costs in rounds] for i in range(1, len(rounds[0]))]
    return [Cost(statistics.median(a.cpu / b.cpu for a, b in own), statistics.median(a.rate / b.rate for a, b in own)) for own in pairs]


def print_row(*cells: str) -> None:
    print(f"| {' | '.join(cells)} |", flush=True)
