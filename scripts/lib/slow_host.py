"""Slows down the CPU, the disk or the network of a node from outside, so that it works with the binary of any version."""

import contextlib
import ctypes
import mmap
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from lib.processes import Cluster
from lib.slow_link import run


class Disk(ctypes.Structure):
    """The end of a stall, the extra time of each sync and of each synced byte, and how many calls have been delayed."""

    _fields_ = tuple((name, ctypes.c_int64) for name in ("stalled_until_ns", "sync_ns", "byte_ns", "delays"))


class SlowHost:
    """The machine of one node. The faults of its network need `enter_namespace` of slow_link.py."""

    def __init__(self, cluster: Cluster, node: str) -> None:
        self.cluster, self.node = cluster, node
        self.source = f"127.0.1.{node[1:]}"
        library, disk = cluster.folder / "slow_host.so", cluster.folder / f"{node}.disk"
        if not library.exists():
            subprocess.run(["cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_suffix(".c")], check=True)
        disk.write_bytes(bytes(Disk()))
        with disk.open("r+b") as file:
            self.disk = Disk.from_buffer(mmap.mmap(file.fileno(), 0))
        self.prefix = ["env", f"LD_PRELOAD={library}", f"SLOW_HOST_DISK={disk}", f"SLOW_HOST_SOURCE={self.source}"]

    def start(self) -> None:
        self.cluster.start(self.node, self.prefix)

    def pause(self, seconds: float) -> None:
        process = self.cluster.processes[self.node]
        process.send_signal(signal.SIGSTOP)
        time.sleep(seconds)
        process.send_signal(signal.SIGCONT)

    def stall_disk(self, seconds: float) -> None:
        self.disk.stalled_until_ns = time.monotonic_ns() + int(seconds * 1e9)

    @contextlib.contextmanager
    def losing_packets(self, percent: int) -> Iterator[None]:
        """Drops packets of the node's links, in both directions. That happens on arrival, or the sender would notice it."""
        port = self.cluster.port(self.node, "peer")
        run("nft add table ip loss")
        run("nft add chain ip loss arrival { type filter hook input priority filter ; }")
        for match in f"ip saddr {self.source}", f"ip daddr {self.source}", f"tcp sport {port}", f"tcp dport {port}":
            run(f"nft add rule ip loss arrival {match} numgen random mod 100 lt {percent} drop")
        yield
        run("nft delete table ip loss")
