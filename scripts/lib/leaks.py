"""Tells whether the memory, open files and disk use of a process level off.

Use rises and falls with failures, snapshots and backups, while a leak raises the level to which it falls back. So the *level* of
a period is the lower quartile of its samples, and two periods with the same work must have nearly the same. A restart would hide
a leak, so the samples are those of one process id.

A connection counts for the process that has opened it, and for the other one only once the opener has left. Clients and proxies
choose their nodes by chance and after failures, so their number at one node varies by more than a leak may.
A socket that is closed during a cut keeps dropping packets, so its other end can stay open, and counts, for some minutes.
"""

import contextlib
import os
import re
import threading
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from lib.servers import resident_bytes

MIB = 1 << 20
# The states of a socket in /proc/net/tcp.
ESTABLISHED, LISTEN = "01", "0A"
# By how much a level may rise. A log grows and shrinks by segments of 64 MiB, so it would hide a leak of other files.
RISE_MAX = {"memory MiB": 8, "open files": 3, "log MiB": 256, "other disk MiB": 4}
# By the name of a process, and a key of its samples.
Levels = dict[tuple[str, str], float]


def socket_kinds(pid: int) -> dict[str, str | None]:
    """The kind of each TCP socket, by its name in /proc/PID/fd. It is None for a connection that counts for its opener."""
    rows = [line.split() for line in Path(f"/proc/{pid}/net/tcp").read_text().splitlines()[1:]]
    listeners = {row[1] for row in rows if row[3] == LISTEN}
    established = {(row[1], row[2]) for row in rows if row[3] == ESTABLISHED}

    def kind(own: str, other: str) -> str | None:
        if own not in listeners:
            return f"to port {int(other[-4:], 16)}"
        return None if {(own, other), (other, own)} <= established else f"on port {int(own[-4:], 16)}"

    return {f"socket:[{row[9]}]": kind(row[1], row[2]) for row in rows}


def sample(pid: int, folder: Path) -> dict[str, float]:
    """The use for each key of RISE_MAX, and the number of open files of each kind."""
    use = defaultdict(float, dict.fromkeys(RISE_MAX, 0.0))
    use["memory MiB"] = resident_bytes([pid]) / MIB
    files = [Path(parent, name) for parent, _, names in os.walk(folder) for name in names]
    sockets = socket_kinds(pid)
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            target = descriptor.readlink()
            if (kind := sockets.get(target.name, re.sub(r"\d+", "N", target.name))) is not None:
                use["open files"] += 1
                use[f"open files: {kind}"] += 1
            if target.name.endswith(" (deleted)"):
                files.append(descriptor)
    for file in files:
        with contextlib.suppress(FileNotFoundError):
            is_log = file.suffix == ".seg" or file.name.startswith("backlog-")
            use["log MiB" if is_log else "other disk MiB"] += file.stat().st_blocks * 512 / MIB
            # A node keeps each segment of its log open once.
            use["open files"] -= file.suffix == ".seg"
    return use


@contextlib.contextmanager
def measured(pids: dict[str, int], parent: Path) -> Iterator[Levels]:
    """Samples each process and the folder of its name every second. The levels are filled in when the block ends."""
    samples: list[Levels] = []
    levels: Levels = {}
    is_over = threading.Event()

    def work() -> None:
        while not is_over.wait(1):
            samples.append({(name, what): value for name, pid in pids.items() for what, value in sample(pid, parent / name).items()})

    thread = threading.Thread(target=work)
    thread.start()
    try:
        yield levels
        if not thread.is_alive():
            raise SystemExit("a measured process has ended")
    finally:
        is_over.set()
        thread.join()
    for key in set().union(*samples):
        levels[key] = sorted(one.get(key, 0) for one in samples)[len(samples) // 4]


def find_leaks(periods: list[Levels]) -> list[str]:
    """Names the levels of the last period that are too far above every earlier one.

    Prints all levels that have a limit, and the kinds of open files whose level has changed.
    """
    if not all(periods):
        raise SystemExit("a period has no samples")
    leaks = []
    for name, what in sorted(set().union(*periods)):
        levels = [period.get((name, what), 0) for period in periods]
        row = f"  {name:6}{what:30}{''.join(f'{level:8.1f}' for level in levels)}"
        if what in RISE_MAX and any(levels):
            print(f"{row}   may rise by {RISE_MAX[what]}")
            if levels[-1] > max(levels[:-1]) + RISE_MAX[what]:
                leaks.append(f"{what} of {name}")
        elif len(set(levels)) > 1:
            print(row)
    return leaks
