"""Limits the rate of loopback connections, in a network namespace of this script's own."""

import contextlib
import os
import shutil
import subprocess
import sys
from collections.abc import Collection, Iterator

INSIDE = "RINGFORT_IN_NAMESPACE"


def run(command: str) -> str:
    return subprocess.run(command.split(), check=True, stdout=subprocess.PIPE, text=True).stdout


def enter_namespace() -> None:
    """Starts the script again in a new network namespace, and returns there. Call it before anything else is done."""
    # The process keeps its id, so a value that was inherited from elsewhere never matches.
    if os.environ.get(INSIDE) != str(os.getpid()):
        if missing := [tool for tool in ("unshare", "ip", "tc", "ss") if not shutil.which(tool)]:
            raise SystemExit(f"a slow link needs {', '.join(missing)}")
        os.execvpe("unshare", ["unshare", "-rn", sys.executable, *sys.argv], {**os.environ, INSIDE: str(os.getpid())})
    run("ip link set lo up")


@contextlib.contextmanager
def limited_ports(ports: Collection[int], mbit: int) -> Iterator[None]:
    """Limits what each port receives. Call `enter_namespace` first."""
    run("tc qdisc add dev lo root handle 1: htb")
    for number, port in enumerate(ports, 1):
        add_class(number, mbit)
        run(f"tc filter add dev lo parent 1: protocol ip u32 match ip dport {port} 0xffff flowid 1:{number}")
    yield
    run("tc qdisc delete dev lo root")


def add_class(number: int, mbit: int) -> None:
    run(f"tc class add dev lo parent 1: classid 1:{number} htb rate {mbit}mbit burst 256k quantum 65536")


class SlowLink:
    """Limits what one process receives from some ports. Create it before anything else is done."""

    def __init__(self, mbit: int) -> None:
        enter_namespace()
        run("tc qdisc add dev lo root handle 1: htb")
        add_class(1, mbit)
        self.connections: set[tuple[int, int]] = set()

    def add_connections(self, pid: int, ports: Collection[int]) -> None:
        """Slows down the present connections of a process to `ports`. Call it repeatedly, because the process may reconnect."""
        for line in run("ss -Htnp state established").splitlines():
            local, remote = (int(address.rsplit(":", 1)[1]) for address in line.split()[2:4])
            if f"pid={pid}," in line and remote in ports and (local, remote) not in self.connections:
                self.connections.add((local, remote))
                match = f"match ip sport {remote} 0xffff match ip dport {local} 0xffff"
                run(f"tc filter add dev lo parent 1: protocol ip u32 {match} flowid 1:1")
