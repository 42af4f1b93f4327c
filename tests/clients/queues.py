"""What the job queues share. Their scripts take MODE PORT PROTOCOL PID-TO-KILL, and print one line for each step.

Each queue gets only a URL, and its own command line runs the workers, which import the script again.
Jobs record their runs in a file, so the count does not depend on the server under test.
"""

import os
import signal
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from steps import step, until, writes_while_killing

# Workers have other arguments, so they inherit the URL.
if "QUEUE_URL" not in os.environ:
    os.environ["QUEUE_URL"] = f"redis://127.0.0.1:{sys.argv[2]}/{16 if sys.argv[1] == 'db16' else 0}"
URL = os.environ["QUEUE_URL"]
# The number of calls that `writes_while_killing` makes.
WRITES = 900


def double(n: int) -> int:
    """The work of a job."""
    with open(os.environ["QUEUE_RUNS"], "a") as runs:
        runs.write(f"{n}\n")
    return 2 * n


def check_queue(worker: list[str], enqueue: Callable[[int], Callable[[], object]], every: int = 1) -> None:
    """Runs the steps beside `python -m WORKER`. `enqueue` adds a job for `double`, and returns a function that polls its result.

    A queue with slow workers gets a job for only one in `every` writes.
    """

    def result() -> None:
        """Also shows that the worker is running before the node dies."""
        assert until("a result", enqueue(-1)) == -2
        runs.write_text("")

    def failover() -> None:
        jobs, polls = range(1, WRITES + 1, every), {}

        def write(i: int) -> None:
            if i + 1 in jobs:
                polls[i + 1] = enqueue(i + 1)

        errors = writes_while_killing(int(sys.argv[4]), write)
        for n, poll in polls.items():
            assert until(f"the result of job {n}", poll) == 2 * n
        counts = Counter(map(int, runs.read_text().split()))
        assert sorted(counts) == list(jobs)
        # Only a job that was enqueued again after an error may run twice.
        assert counts.total() <= len(jobs) + errors

    with tempfile.TemporaryDirectory() as folder:
        runs = Path(folder) / "runs"
        environment = os.environ | {"QUEUE_RUNS": str(runs)}
        # The worker must also end if this script is killed for taking too long.
        command = ["timeout", "--signal=KILL", "130", sys.executable, "-m", *worker]
        process = subprocess.Popen(command, cwd=Path(__file__).parent, env=environment, stdout=sys.stderr, start_new_session=True)
        try:
            step(result)
            step(failover)
        finally:
            # The group includes the processes that the worker has forked.
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()
