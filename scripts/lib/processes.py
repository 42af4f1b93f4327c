"""The cluster that the Python checks run: nodes and a proxy as separate processes on loopback ports."""

import contextlib
import json
import os
import random
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Self

from lib.paths import bin_folder, use_temporary_secrets
from lib.resp import Client

NODES = ("n1", "n2", "n3")
HOST = "127.0.0.1"
WAIT_SECONDS = 60
LONG_WAIT_SECONDS = 120
TOOL_SECONDS_MAX = 300
# The proxy has the first four ports of a cluster, and each node the next four. The proxy leaves two to a feed and its replica.
PORTS_PER_PROCESS = 4
PROXY_PORTS = {"client": 0, "metrics": 1, "feed": 2, "replica": 3}
# A node has either a port for metrics or one for Sentinel.
NODE_PORTS = {"client": 0, "peer": 1, "proxy": 2, "metrics": 3, "sentinel": 3}


class Cluster:
    """Nothing restarts a process that ends. The end of a `with` block kills all processes.

    `keys` are those of `[cluster]`, and None leaves one out. Unless they say otherwise, writes are buffered, and the leaders
    of 32 partitions are spread, so that figures do not depend on the disk or on a version's default.
    Nodes are named n1, n2 and so on, and there are ports for `spare_nodes` more.
    Without `folder`, the cluster gets a temporary one, which stays after a failure. If `is_large`, the nodes' data never stays.
    """

    def __init__(
        self, keys: Mapping[str, object], nodes: Sequence[str] = NODES, *, spare_nodes: int = 0, is_large: bool = False,
        binary: Path | None = None, folder: Path | None = None, host: str = HOST, first_port: int = 0,
    ) -> None:
        self.keys = {"durability": "buffered", "leaders": os.environ.get("LEADERS", ""), "partitions": 32, **keys}
        self.nodes = nodes
        self.node_ports = ["client", "peer", "proxy", "metrics"]
        self.host = host
        self.first_port = first_port or find_free_ports(1 + len(nodes) + spare_nodes)
        self.binary = binary or bin_folder() / "ringfort"
        self.is_large = is_large
        self.is_temporary = folder is None
        self.folder = folder or Path(tempfile.mkdtemp(prefix=f"ringfort-{keys['name']}-"))
        self.folder.mkdir(exist_ok=True)
        self.config = self.folder / "cluster.toml"
        # The end of one of these processes fails any wait, while tools may end.
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.tools: list[Process] = []
        use_temporary_secrets()
        self.write_config()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, failure: type[BaseException] | None, *_: object) -> None:
        for tool in self.tools:
            tool.kill()
        for name in reversed(list(self.processes)):
            self.kill(name)
        if self.is_large:
            for data in self.folder.glob("n[0-9]*/"):
                shutil.rmtree(data)
        if self.is_temporary and failure:
            print(f"the logs are in {self.folder}", flush=True)
        elif self.is_temporary:
            shutil.rmtree(self.folder)

    def write_config(self, **changed_keys: object) -> None:
        self.keys |= changed_keys
        tables: list[tuple[str, Mapping[str, object]]] = [("[cluster]", self.keys)]
        tables += [("[proxy]", {"listen": self.address("proxy"), "metrics": self.address("proxy", "metrics")})]
        tables += [("[[node]]", {"id": node} | {kind: self.address(node, kind) for kind in self.node_ports}) for node in self.nodes]
        with self.config.open("w") as file:
            for head, table in tables:
                lines = (f"{key} = {json.dumps(value)}" for key, value in table.items() if value is not None)
                print(head, *lines, sep="\n", file=file)

    def port(self, name: str, kind: str = "client") -> int:
        return self.first_port + (PROXY_PORTS[kind] if name == "proxy" else PORTS_PER_PROCESS * int(name[1:]) + NODE_PORTS[kind])

    def address(self, name: str, kind: str = "client") -> str:
        return f"{self.host}:{self.port(name, kind)}"

    # Processes

    def start_all(self, prefix: Sequence[str] = (), workers: int = 1) -> None:
        for name in *self.nodes, "proxy":
            self.start(name, prefix, workers)
        self.wait_until_serving()

    def start(self, name: str, prefix: Sequence[str] = (), workers: int = 1, flags: Sequence[str] = ()) -> None:
        """Starts a node or the proxy, through the command `prefix`, and waits until it listens."""
        role = ["proxy"] if name == "proxy" else ["node", "--id", name, "--data-dir", str(self.folder / name)]
        command = [*prefix, str(self.binary), *role, "--config", str(self.config), "--workers", str(workers), *flags]
        with open(self.folder / f"{name}.log", "ab") as log:
            self.processes[name] = subprocess.Popen(command, stdout=log, stderr=log)
        self.wait_until(f"{name} listens", lambda: bool(self.connect(name).call("PING")))

    def spawn(self, name: str, command: list[str], ready: bytes) -> None:
        """Starts any other server in the cluster's folder, and waits until it logs `ready`."""
        path = self.folder / f"{name}.log"
        with path.open("ab") as log:
            start = log.tell()
            # SIGXFSZ stays ignored, so that a limit on the size of files acts like a full disk.
            self.processes[name] = subprocess.Popen(command, stdout=log, stderr=log, cwd=self.folder, restore_signals=False)
        self.wait_until(f"{name} listens", lambda: ready in path.read_bytes()[start:])

    def stop(self, how: signal.Signals) -> None:
        """Ends the proxy, and then all nodes at once."""
        for names in ["proxy"], self.nodes:
            processes = [self.processes.pop(name) for name in names if name in self.processes]
            for process in processes:
                process.send_signal(how)
            for process in processes:
                process.wait(WAIT_SECONDS)

    def terminate(self, name: str) -> None:
        """Stops a process in order, and demands that it succeeds."""
        self.processes[name].terminate()
        demand(self.processes[name].wait(TOOL_SECONDS_MAX) == 0, f"{name} has ended with an error")
        del self.processes[name]

    def kill(self, name: str) -> None:
        process = self.processes.pop(name)
        process.kill()
        process.wait(WAIT_SECONDS)

    def ended(self) -> list[str]:
        """A sentence for each process that has ended."""
        codes = {name: process.poll() for name, process in self.processes.items()}
        return [f"{name} has ended with code {code}" for name, code in codes.items() if code is not None]

    def log(self, name: str) -> str:
        return (self.folder / f"{name}.log").read_text(errors="replace")

    # Subcommands of `ringfort`

    def command(self, *words: object) -> list[str]:
        """The command line of a subcommand for this cluster."""
        return [str(self.binary), *map(str, words), "--config", str(self.config)]

    def try_run(self, *words: object, seconds: float = TOOL_SECONDS_MAX) -> subprocess.CompletedProcess[str]:
        return subprocess.run(self.command(*words), capture_output=True, text=True, check=False, timeout=seconds)

    def run(self, *words: object, seconds: float = TOOL_SECONDS_MAX) -> None:
        done = self.try_run(*words, seconds=seconds)
        demand(done.returncode == 0, f"ringfort {words[0]} has failed:\n{done.stdout}{done.stderr}")

    def begin(self, *words: object, has_config: bool = True) -> "Process":
        """Starts a subcommand in the background."""
        command = self.command(*words) if has_config else [self.binary, *words]
        self.tools.append(Process(self.folder / f"{words[0]}-{len(self.tools)}.log", *command))
        return self.tools[-1]

    # Questions

    def connect(self, name: str, timeout: float = WAIT_SECONDS) -> Client:
        return Client(self.port(name), self.host, timeout)

    def connect_to_proxy_of(self, node: str, timeout: float = WAIT_SECONDS) -> Client:
        """Connects to the proxy that is embedded in a node."""
        return Client(self.port(node, "proxy"), self.host, timeout)

    def client(self, database: int = 0) -> Client:
        """Connects to a database through the proxy."""
        return selected(self.connect("proxy"), database)

    def ask(self, node: str, question: str) -> Any:
        """The JSON with which a node answers `RINGFORT question`."""
        reply = self.connect(node).call("RINGFORT", question)
        if not reply.startswith(b"$"):
            raise ConnectionError(f"{node} answers {reply!r}")
        return json.loads(reply.split(b"\r\n", 1)[1])

    def replicas(self, node: str, question: str = "NODE") -> list[Any]:
        """What a node says about each of its replicas of partitions."""
        return [group for group in self.ask(node, question)["groups"] if group.get("partition") is not None]

    def terms(self) -> Counter[int]:
        """The highest term of each partition on any node."""
        terms: Counter[int] = Counter()
        for node in self.nodes:
            terms |= Counter({replica["partition"]: replica["term"] for replica in self.replicas(node)})
        return terms

    def metric(self, node: str, name: str) -> int:
        """The sum of a node's series of one metric."""
        with urllib.request.urlopen(f"http://{self.address(node, 'metrics')}/metrics", timeout=10) as reply:
            return sum(map(int, re.findall(rf"^ringfort_{name}(?:{{.*}})? (\d+)$", reply.read().decode(), re.MULTILINE)))

    def status(self) -> Any:
        """The output of `ringfort status --json`, which is empty while no node answers."""
        return json.loads(self.try_run("status", "--json").stdout or "{}")

    def is_serving(self) -> bool:
        """Whether the proxy reaches all partitions."""
        return self.connect("proxy").call("DBSIZE").startswith(b":")

    def is_healthy(self) -> bool:
        return self.try_run("status", "--exit-code").returncode == 0

    def has_preferred_leaders(self) -> bool:
        """Whether no more handovers are due."""
        partitions = self.status().get("partitions")
        return bool(partitions) and all(partition["leader"] == partition["preferred"] for partition in partitions)

    # Waits

    def wait_until_serving(self) -> None:
        self.wait_until("the cluster serves", self.is_serving)

    def wait_until_healthy(self) -> None:
        self.wait_until("the cluster is healthy", self.is_healthy)

    def wait_until(self, what: str, condition: Callable[[], bool], seconds: float = WAIT_SECONDS) -> None:
        def is_met() -> bool:
            demand(not self.ended(), f"waited in vain until {what}: {', '.join(self.ended())}")
            return condition()

        wait_until(what, is_met, seconds)


class Process:
    """A program whose output goes to a file."""

    def __init__(self, log: Path, *command: object) -> None:
        self.log = log
        with log.open("w") as output:
            self.child = subprocess.Popen(list(map(str, command)), stdin=subprocess.DEVNULL, stdout=output, stderr=output)

    def output(self) -> str:
        return self.log.read_text(errors="replace")

    def expect(self, text: str, count: int = 1) -> None:
        wait_until(f"{self.log.stem} says '{text}'", lambda: self.child.poll() is not None or self.output().count(text) >= count)
        if self.output().count(text) < count:
            raise SystemExit(f"{self.log.stem} has ended without '{text}':\n{self.output()}")

    def kill(self) -> None:
        self.child.kill()
        self.child.wait()


def demand(condition: object, failure: str) -> None:
    if not condition:
        raise SystemExit(failure)


def wait_until(what: str, condition: Callable[[], object], seconds: float = LONG_WAIT_SECONDS) -> None:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if condition():
                return
        time.sleep(0.05)
    raise SystemExit(f"waited in vain until {what}")


def selected(client: Client, database: int) -> Client:
    if (reply := client.call("SELECT", database)) != b"+OK\r\n":
        raise ConnectionError(reply)
    return client


def find_free_ports(processes: int = 1) -> int:
    """The first of enough free ports in a row, below the range from which the system takes ports for connections."""
    count = PORTS_PER_PROCESS * processes
    # Checks that run at the same time may have given the shared generator equal seeds.
    for first in random.SystemRandom().sample(range(10_000, 30_000), 50):
        with contextlib.suppress(OSError):
            for port in range(first, first + count):
                socket.create_server((HOST, port)).close()
            return first
    raise SystemExit(f"no {count} free ports in a row")
