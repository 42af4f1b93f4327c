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
        if missing := [tool for tool in ("unshare", "ip", "tc") if not shutil.which(tool)]:
            raise SystemExit(f"a slow link needs {', '.join(missing)}")
        os.execvpe("unshare", ["unshare", "-rn", sys.executable, *sys.argv], {**os.environ, INSIDE: str(os.getpid())})
    run("ip link set lo up")


@contextlib.contextmanager
def limited_ports(ports: Collection[int], mbit: int) -> Iterator[None]:
    """Limits what each port receives. Call `enter_namespace` first."""
    run("tc qdisc add dev lo root handle 1: htb")
    for number, port in enumerate(ports, 1):
        run(f"tc class add dev lo parent 1: classid 1:{number} htb rate {mbit}mbit burst 256k quantum 65536")
        run(f"tc filter add dev lo parent 1: protocol ip u32 match ip dport {port} 0xffff flowid 1:{number}")
    yield
    run("tc qdisc delete dev lo root")
