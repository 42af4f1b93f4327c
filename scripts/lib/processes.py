"""Three nodes and a proxy as separate processes on loopback ports. Nothing restarts a process that ends."""

import contextlib
import json
import random
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from lib.resp import Client

NODES = ("n1", "n2", "n3")
# The ports that a cluster needs, in a row: four for the proxy and for each node.
PORTS = 16
WAIT_SECONDS = 60


def find_free_ports() -> int:
    """The first of PORTS free ports in a row, below the range from which the system takes ports for connections."""
    for first in random.sample(range(10_000, 30_000), 50):
        with contextlib.suppress(OSError):
            for port in range(first, first + PORTS):
                socket.create_server(("127.0.0.1", port)).close()
            return first
    raise SystemExit(f"no {PORTS} free ports in a row")


class Cluster:
    def __init__(self, binary: Path, folder: Path, host: str, first_port: int) -> None:
        self.binary, self.folder, self.host, self.first_port = binary, folder, host, first_port
        self.config = folder / "cluster.toml"
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def write_config(self, cluster_section: str) -> None:
        def address(offset: int) -> str:
            return f'"{self.host}:{self.first_port + offset}"'

        lines = ["[cluster]", cluster_section, "[proxy]", f"listen = {address(0)}", f"metrics = {address(1)}"]
        for number, node in enumerate(NODES, 1):
            lines += ["[[node]]", f'id = "{node}"']
            lines += [f"{key} = {address(4 * number + i)}" for i, key in enumerate(["client", "peer", "proxy", "metrics"])]
        self.config.write_text("\n".join(lines) + "\n")

    def start(self, name: str, prefix: Sequence[str] = (), workers: int = 1) -> None:
        """Starts a node or the proxy, through the command `prefix`, and waits until it listens."""
        role = ["proxy"] if name == "proxy" else ["node", "--id", name, "--data-dir", str(self.folder / name)]
        command = [*prefix, str(self.binary), *role, "--config", str(self.config), "--workers", str(workers)]
        with open(self.folder / f"{name}.log", "ab") as log:
            self.processes[name] = subprocess.Popen(command, stdout=log, stderr=log)
        self.wait_until(f"{name} listens", lambda: bool(self.connect(name).call("PING")))

    def stop(self, how: signal.Signals) -> None:
        """Ends all processes, the proxy first."""
        for names in ["proxy"], NODES:
            processes = [self.processes.pop(name) for name in names if name in self.processes]
            for process in processes:
                process.send_signal(how)
            for process in processes:
                process.wait(WAIT_SECONDS)

    def ended(self) -> list[str]:
        """A sentence for each process that has ended."""
        codes = {name: process.poll() for name, process in self.processes.items()}
        return [f"{name} has ended with code {code}" for name, code in codes.items() if code is not None]

    def connect(self, name: str, timeout: float = WAIT_SECONDS) -> Client:
        offset = 0 if name == "proxy" else 4 * (NODES.index(name) + 1)
        return Client(self.first_port + offset, self.host, timeout)

    def ask(self, node: str, question: str) -> Any:
        """The JSON with which a node answers `RINGFORT question`."""
        reply = self.connect(node).call("RINGFORT", question)
        if not reply.startswith(b"$"):
            raise ConnectionError(f"{node} answers {reply!r}")
        return json.loads(reply.split(b"\r\n", 1)[1])

    def wait_until(self, what: str, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + WAIT_SECONDS
        while not self.ended() and time.monotonic() < deadline:
            try:
                if condition():
                    return
            except OSError:
                pass
            time.sleep(0.1)
        raise SystemExit(f"waited in vain until {what}: {', '.join(self.ended()) or 'timed out'}; see {self.folder}")
