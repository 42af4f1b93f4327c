"""Nodes, by default three, and a proxy as separate processes on loopback ports. Nothing restarts a process that ends."""

import contextlib
import json
import os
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
WAIT_SECONDS = 60


def find_free_ports(nodes: Sequence[str] = NODES) -> int:
    """The first of a cluster's free ports in a row, below the range from which the system takes ports for connections."""
    # Four for the proxy and for each node.
    count = 4 * (1 + len(nodes))
    for first in random.sample(range(10_000, 30_000), 50):
        with contextlib.suppress(OSError):
            for port in range(first, first + count):
                socket.create_server(("127.0.0.1", port)).close()
            return first
    raise SystemExit(f"no {count} free ports in a row")


class Cluster:
    def __init__(self, binary: Path, folder: Path, host: str, first_port: int, nodes: Sequence[str] = NODES) -> None:
        self.binary, self.folder, self.host, self.first_port = binary, folder, host, first_port
        self.nodes, self.config = nodes, folder / "cluster.toml"
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def write_config(self, cluster_section: str) -> None:
        def address(offset: int) -> str:
            return f'"{self.host}:{self.first_port + offset}"'

        if leaders := os.environ.get("LEADERS"):
            cluster_section += f'\nleaders = "{leaders}"'
        lines = ["[cluster]", cluster_section, "[proxy]", f"listen = {address(0)}", f"metrics = {address(1)}"]
        for number, node in enumerate(self.nodes, 1):
            lines += ["[[node]]", f'id = "{node}"']
            lines += [f"{key} = {address(4 * number + i)}" for i, key in enumerate(["client", "peer", "proxy", "metrics"])]
        self.config.write_text("\n".join(lines) + "\n")

    def start(self, name: str, prefix: Sequence[str] = (), workers: int = 1, flags: Sequence[str] = ()) -> None:
        """Starts a node or the proxy, through the command `prefix`, and waits until it listens."""
        role = ["proxy"] if name == "proxy" else ["node", "--id", name, "--data-dir", str(self.folder / name)]
        command = [*prefix, str(self.binary), *role, "--config", str(self.config), "--workers", str(workers), *flags]
        with open(self.folder / f"{name}.log", "ab") as log:
            self.processes[name] = subprocess.Popen(command, stdout=log, stderr=log)
        self.wait_until(f"{name} listens", lambda: bool(self.connect(name).call("PING")))

    def stop(self, how: signal.Signals) -> None:
        """Ends all processes, the proxy first."""
        for names in ["proxy"], self.nodes:
            processes = [self.processes.pop(name) for name in names if name in self.processes]
            for process in processes:
                process.send_signal(how)
            for process in processes:
                process.wait(WAIT_SECONDS)

    def kill(self, name: str) -> None:
        process = self.processes.pop(name)
        process.kill()
        process.wait(WAIT_SECONDS)

    def ended(self) -> list[str]:
        """A sentence for each process that has ended."""
        codes = {name: process.poll() for name, process in self.processes.items()}
        return [f"{name} has ended with code {code}" for name, code in codes.items() if code is not None]

    def connect(self, name: str, timeout: float = WAIT_SECONDS) -> Client:
        offset = 0 if name == "proxy" else 4 * (self.nodes.index(name) + 1)
        return Client(self.first_port + offset, self.host, timeout)

    def connect_to_proxy_of(self, node: str, timeout: float = WAIT_SECONDS) -> Client:
        """Connects to the proxy that is embedded in a node."""
        return Client(self.first_port + 4 * (self.nodes.index(node) + 1) + 2, self.host, timeout)

    def peer_port(self, node: str) -> int:
        return self.first_port + 4 * (self.nodes.index(node) + 1) + 1

    def ask(self, node: str, question: str) -> Any:
        """The JSON with which a node answers `RINGFORT question`."""
        reply = self.connect(node).call("RINGFORT", question)
        if not reply.startswith(b"$"):
            raise ConnectionError(f"{node} answers {reply!r}")
        return json.loads(reply.split(b"\r\n", 1)[1])

    def wait_until_formed(self) -> None:
        """Waits until the proxy reaches all partitions of a new, empty cluster."""
        self.wait_until("the cluster serves", lambda: self.connect("proxy").call("DBSIZE") == b":0\r\n")

    def wait_until(self, what: str, condition: Callable[[], bool], seconds: float = WAIT_SECONDS) -> None:
        deadline = time.monotonic() + seconds
        while not self.ended() and time.monotonic() < deadline:
            try:
                if condition():
                    return
            except OSError:
                pass
            time.sleep(0.1)
        raise SystemExit(f"waited in vain until {what}: {', '.join(self.ended()) or 'timed out'}; see {self.folder}")
