"""What scripts/checks/backups and scripts/checks/backup-figures share: clusters and real servers that end with their `with` block."""

import contextlib
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from lib.processes import Cluster, find_free_ports
from lib.resp import Client
from lib.servers import BIN, free_ports

HOST = "127.0.0.1"
RINGFORT = Path(BIN).resolve() / "ringfort"
LOAD_SECONDS_MAX = 300


def server_binary(variable: str, name: str) -> str:
    """The program `name` in the folder that an environment variable names, or else in the path."""
    found = shutil.which(name, path=os.environ.get(variable))
    if not found:
        raise SystemExit(f"there is no {name}: set {variable} to its folder")
    return os.path.abspath(found)


@contextlib.contextmanager
def running_cluster(folder: Path, partitions: int) -> Iterator[Cluster]:
    """Three nodes and a proxy, without a memory limit. Their data is deleted at the end, and their logs stay."""
    folder.mkdir(exist_ok=True)
    cluster = Cluster(RINGFORT, folder, HOST, find_free_ports())
    cluster.write_config(f'name = "backup"\npartitions = {partitions}\nmaxmemory = "0"')
    try:
        for name in [*cluster.nodes, "proxy"]:
            cluster.start(name)
        cluster.wait_until_formed()
        yield cluster
    finally:
        cluster.stop(signal.SIGKILL)
        for node in cluster.nodes:
            shutil.rmtree(folder / node, ignore_errors=True)


@contextlib.contextmanager
def server_on(binary: str, file: Path) -> Iterator[Client]:
    """A Redis or Valkey that has loaded `file`, and saves to it."""
    [port], log_path = free_ports(1), file.with_suffix(".log")
    command = [binary, "--bind", HOST, "--port", str(port), "--save", "", "--databases", "32"]
    with open(log_path, "wb") as log:
        process = subprocess.Popen([*command, "--dir", str(file.parent), "--dbfilename", file.name], stdout=log, stderr=log)
    try:
        deadline = time.monotonic() + LOAD_SECONDS_MAX
        while b"Ready to accept connections" not in log_path.read_bytes():
            if process.poll() is not None or time.monotonic() > deadline:
                raise SystemExit(f"{binary} does not load {file}:\n{log_path.read_text()[-2000:]}")
            time.sleep(0.05)
        yield Client(port, HOST)
    finally:
        process.kill()
        process.wait()


def tool(cluster: Cluster, *words: str | Path) -> list[str]:
    """The command line of a subcommand of `ringfort` for `cluster`."""
    return [str(RINGFORT), *map(str, words), "--config", str(cluster.config)]
