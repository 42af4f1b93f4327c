"""Tells whether the memory, open files and disk use of a process level off.

Use rises and falls with failures, snapshots and backups, while a leak raises the level to which it falls back. So the *level* of
a period is the lower quartile of its samples, and two periods with the same work must have nearly the same. A restart would hide
a leak, so the samples are those of one process id.

A connection counts for the process that has opened it, and for the other one only once the opener has left. Clients and proxies
choose their nodes by chance and after failures, so their number at one node varies by more than a leak may.
"""

import contextlib
import os
import threading
from collections.abc import Iterator
from pathlib import Path

from lib.servers import resident_bytes

MIB = 1 << 20
# The states of a socket in /proc/net/tcp.
ESTABLISHED, LISTEN = "01", "0A"
# By how much a level may rise. A log grows and shrinks by segments of 64 MiB, so it would hide a leak of other files.
RISE_MAX = {"memory MiB": 8, "open files": 3, "log MiB": 256, "other disk MiB": 4}
# By the name of a process, and a key of RISE_MAX.
Levels = dict[tuple[str, str], float]


def accepted_connections(pid: int) -> set[str]:
    """The TCP connections that somebody has opened to a listener, and still keeps open. They are named as in /proc/PID/fd."""
    rows = [line.split() for line in Path(f"/proc/{pid}/net/tcp").read_text().splitlines()[1:]]
    listeners = {row[1] for row in rows if row[3] == LISTEN}
    inodes = {(row[1], row[2]): row[9] for row in rows if row[3] == ESTABLISHED}
    return {f"socket:[{inode}]" for (own, other), inode in inodes.items() if own in listeners and (other, own) in inodes}


def sample(pid: int, folder: Path) -> dict[str, float]:
    use = dict.fromkeys(RISE_MAX, 0.0)
    use["memory MiB"] = resident_bytes([pid]) / MIB
    files = [Path(parent, name) for parent, _, names in os.walk(folder) for name in names]
    accepted = accepted_connections(pid)
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            target = descriptor.readlink()
            use["open files"] += target.name not in accepted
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
    samples: dict[tuple[str, str], list[float]] = {}
    levels: Levels = {}
    is_over = threading.Event()

    def work() -> None:
        while not is_over.wait(1):
            for name, pid in pids.items():
                for what, value in sample(pid, parent / name).items():
                    samples.setdefault((name, what), []).append(value)

    thread = threading.Thread(target=work)
    thread.start()
    try:
        yield levels
        if not thread.is_alive():
            raise SystemExit("a measured process has ended")
    finally:
        is_over.set()
        thread.join()
    levels.update({key: sorted(values)[len(values) // 4] for key, values in samples.items()})


def find_leaks(periods: list[Levels]) -> list[str]:
    """Prints all levels, and names those of the last period that are too far above every earlier one."""
    leaks = []
    for name, what in periods[0]:
        levels = [period[name, what] for period in periods]
        if any(levels):
            print(f"  {name:6}{what:15}{''.join(f'{level:8.1f}' for level in levels)}   may rise by {RISE_MAX[what]}")
        if levels[-1] > max(levels[:-1]) + RISE_MAX[what]:
            leaks.append(f"{what} of {name}")
    return leaks
