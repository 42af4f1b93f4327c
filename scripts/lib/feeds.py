"""A cluster with `ringfort feed` and a replica, for the steps that check the feed."""

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from lib.paths import build_release
from lib.processes import NODES, Cluster, find_free_ports
from lib.resp import Client

# The last node joins only if a step adds it.
ALL_NODES = (*NODES, "n4")


def info(client: Client) -> dict[str, str]:
    lines = client.value("INFO").decode().splitlines()
    return dict(line.split(":", 1) for line in lines if ":" in line)


class Site(Cluster):
    """The feed and the replica are in `processes` too, so that their end fails any wait."""

    def __init__(self, folder: Path, all_nodes: Sequence[str] = ALL_NODES) -> None:
        first_port = find_free_ports(all_nodes)
        super().__init__(build_release() / "ringfort", folder, "127.0.0.1", first_port)
        # The proxy uses only two of its four ports.
        self.feed_port, self.replica_port = first_port + 2, first_port + 3

    def spawn(self, name: str, command: list[str], ready: bytes) -> None:
        """Starts a process, and waits until it logs `ready`."""
        path = self.folder / f"{name}.log"
        with path.open("ab") as log:
            start = log.tell()
            # SIGXFSZ stays ignored, so that a limit on the size of files acts like a full disk.
            self.processes[name] = subprocess.Popen(command, stdout=log, stderr=log, cwd=self.folder, restore_signals=False)
        self.wait_until(f"{name} listens", lambda: ready in path.read_bytes()[start:])

    def start_feed(self, *flags: str) -> None:
        target = os.environ.get("TARGET", "redis-7.0")
        place = ["--config", str(self.config), "--dir", "feed", "--listen", f"{self.host}:{self.feed_port}"]
        self.spawn("feed", [str(self.binary), "feed", "--for", target, *place, *flags], b"serving the cluster")

    def start_replica(self, *flags: str) -> None:
        place = ["--bind", self.host, "--port", str(self.replica_port), "--replicaof", self.host, str(self.feed_port)]
        options = ["--save", "", "--propagation-error-behavior", "panic"]
        self.spawn("replica", ["redis-server", *place, *options, *flags], b"Ready to accept")

    def feed(self) -> Client:
        return Client(self.feed_port)

    def replica(self) -> Client:
        return Client(self.replica_port)

    def tool(self, *words: str) -> str:
        return subprocess.check_output([self.binary, *words], cwd=self.folder, text=True, timeout=300)

    def catch_up(self) -> None:
        """Waits until the replica has a new write of every partition."""
        keys, mark = [f"mark:{n}" for n in range(500)], os.urandom(8).hex()

        def write() -> bool:
            # Under `atomic-multikey` an MSET would hold every partition, and disturb the other clients.
            client = self.connect("proxy")
            client.send(*(["SET", key, mark] for key in keys))
            return {client.reply() for _ in keys} == {b"+OK\r\n"}

        self.wait_until("the cluster takes writes", write)
        self.wait_until("the replica has caught up", lambda: self.replica().call("MGET", *keys).count(mark.encode()) == len(keys))


@contextlib.contextmanager
def running(cluster_section: str, workers: int = 1) -> Iterator[Site]:
    """Starts the nodes and the proxy. The folder stays after a failure."""
    site = Site(Path(tempfile.mkdtemp(prefix="ringfort-feed-")))
    try:
        site.write_config(cluster_section)
        for name in *site.nodes, "proxy":
            site.start(name, workers=workers)
        site.wait_until_formed()
        yield site
    finally:
        for name in {"feed", "replica"} & set(site.processes):
            site.kill(name)
        site.stop(signal.SIGKILL)
    shutil.rmtree(site.folder)
