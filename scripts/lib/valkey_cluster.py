"""A Valkey Cluster for scripts/bench, with as many copies of each key as Ringfort has."""

import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from lib.resp import Client
from lib.servers import VALKEY, Server, free_ports

COPIES = 3
WAIT_SECONDS = 60


def valkey_cluster(folder: str, nodes: int = 3) -> Server:
    """`nodes` primaries with two replicas each. Every process has `appendonly yes`, and never rewrites its log."""
    server = Server(f"valkey-cluster-{nodes}", folder)
    free = free_ports(2 * COPIES * nodes)
    ports, bus_ports = free[::2], free[1::2]
    server.port, server.cluster, server.is_pinned = ports[0], True, False
    try:
        for port, bus_port in zip(ports, bus_ports, strict=True):
            process = server.start(
                VALKEY, "--port", str(port), "--bind", "127.0.0.1", "--save", "", "--dir", tempfile.mkdtemp(dir=folder),
                "--appendonly", "yes", "--auto-aof-rewrite-percentage", "0", "--repl-diskless-sync", "no",
                "--cluster-enabled", "yes", "--cluster-port", str(bus_port),
            )  # fmt: skip
            server.measured.append(process.pid)
        wait_for_all(ports, lambda client: True)
        create = ["--cluster", "create", *(f"127.0.0.1:{port}" for port in ports), "--cluster-replicas", str(COPIES - 1), "--cluster-yes"]
        subprocess.run([Path(VALKEY).with_name("valkey-cli"), *create], check=True, stdout=subprocess.DEVNULL, timeout=WAIT_SECONDS)
        wait_for_all(ports, is_in_sync)
    except BaseException:
        server.stop()
        raise
    return server


def is_in_sync(client: Client) -> bool:
    replication = client.value("INFO", "replication")
    is_linked = b"master_link_status:up" in replication or replication.count(b"state=online") == COPIES - 1
    return is_linked and b"cluster_state:ok" in client.value("CLUSTER", "INFO")


def wait_for_all(ports: list[int], condition: Callable[[Client], bool]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while time.monotonic() < deadline:
        try:
            if all(condition(Client(port)) for port in ports):
                return
        except ConnectionRefusedError:
            pass
        time.sleep(0.1)
    raise SystemExit(f"the Valkey Cluster was not ready within {WAIT_SECONDS} s")
