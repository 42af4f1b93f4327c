"""Runs a command within a time limit, and leaves none of its processes behind.

A signal to the process group would miss servers that have made a group of their own. So the caller becomes a subreaper:
Linux makes it the parent of each orphan among its descendants, and it kills its children until none is left.
"""

import contextlib
import ctypes
import os
import signal
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

# From linux/prctl.h.
PR_SET_CHILD_SUBREAPER = 36
# The time that an interrupted command gets to stop its clusters and remove their folders.
CLEAN_UP_SECONDS = 30
POLL_SECONDS = 0.05


def run_to_end(command: Sequence[str], variables: Mapping[str, str], log: Path, limit_seconds: float) -> int | None:
    """Returns the exit code, or None if the time was over. The caller must have no other child process."""
    if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1)) != 0:
        raise OSError(ctypes.get_errno(), "cannot become a subreaper")
    with log.open("w") as output:
        process = subprocess.Popen(command, env=variables, stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True)
    try:
        return wait(process, limit_seconds)
    finally:
        try:
            if process.returncode is None:
                os.killpg(process.pid, signal.SIGINT)
                wait(process, CLEAN_UP_SECONDS)
        finally:
            kill_descendants()


def wait(process: subprocess.Popen[bytes], seconds: float) -> int | None:
    """Also reaps the orphans that end meanwhile, because a script would take a zombie for a running process."""
    deadline = time.monotonic() + seconds
    while process.returncode is None and time.monotonic() < deadline:
        pid, status = os.waitpid(-1, os.WNOHANG)
        if pid == process.pid:
            process.returncode = os.waitstatus_to_exitcode(status)
        elif pid == 0:
            time.sleep(POLL_SECONDS)
    return process.returncode


def kill_descendants() -> None:
    while pids := list(children()):
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        for pid in pids:
            os.waitpid(pid, 0)


def children() -> Iterator[int]:
    for pid in filter(str.isdigit, os.listdir("/proc")):
        # A process may end while the folder is read.
        with contextlib.suppress(OSError):
            if f"\nPPid:\t{os.getpid()}\n" in Path("/proc", pid, "status").read_text(errors="replace"):
                yield int(pid)
