"""For the checks of backups: clusters and real servers that end with their `with` block."""

import contextlib
import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from lib.processes import HOST, Cluster
from lib.resp import Client
from lib.servers import free_ports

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
    with Cluster({"name": "backup", "partitions": partitions, "maxmemory": "0"}, folder=folder, is_large=True) as cluster:
        cluster.start_all()
        yield cluster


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
