"""huey's queues, in databases 0 and 1 of a proxy: MODE PORT PROTOCOL PID-TO-KILL. One line for each step."""
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

from huey import RedisHuey
from huey.exceptions import TaskLockedException
from steps import step, until, writes_while_killing

PORT, PROTOCOL, VICTIM = int(sys.argv[2]), int(sys.argv[3]), int(sys.argv[4])


def double(n: int) -> int:
    return 2 * n


class App:
    def __init__(self, name: str, database: int) -> None:
        self.huey = RedisHuey(name, host="127.0.0.1", port=PORT, db=database, protocol=PROTOCOL)
        self.double = self.huey.task()(double)

    def work(self) -> None:
        while self.huey.pending_count():
            self.work_off(1)

    def work_off(self, count: int) -> None:
        """Waits for each task, as huey's worker does."""
        for _ in range(count):
            self.huey.execute(until("a task", self.huey.dequeue))


# So many that the victim leads some of their keys.
apps = [App(f"app{n}", database) for n in range(10) for database in (0, 1)]


def results() -> None:
    """A result is read and removed in one transaction."""
    first, second = apps[0].double(1), apps[1].double(2)
    apps[0].work()
    assert [first.get(), second.get(), apps[0].huey.result_count()] == [2, None, 0]
    apps[1].work()
    assert second.get() == 4


def chains_and_revocations() -> None:
    for app in apps[:2]:
        chain, revoked = app.huey.enqueue(app.double.s(1).then(app.double)), app.double(5)
        revoked.revoke()
        app.work()
        assert chain.get() == [2, 4] and revoked.get() is None


def locks() -> None:
    with apps[0].huey.lock_task("lock"), apps[1].huey.lock_task("lock"):
        try:
            with apps[1].huey.lock_task("lock"):
                raise AssertionError("locked twice")
        except TaskLockedException:
            pass


def delays() -> None:
    """The schedule is read by a script."""
    for app in apps[:2]:
        result = app.double.schedule((4,), delay=600)
        app.work()
        due = result.task.eta + timedelta(seconds=1)
        assert app.huey.read_schedule() == [] and result.get() is None
        [task] = app.huey.read_schedule(due)
        app.huey.execute(task, due)
        assert result.get() == 8 and app.huey.scheduled_count() == 0


def failover() -> None:
    results = []
    with ThreadPoolExecutor(len(apps)) as pool:
        workers = pool.map(lambda app: app.work_off(900 // len(apps)), apps)
        writes_while_killing(VICTIM, lambda i: results.append(apps[i % len(apps)].double(i)))
        list(workers)
    assert [result.get() for result in results] == [2 * i for i in range(900)]
    assert not any(app.huey.pending_count() for app in apps)


for check in (results, chains_and_revocations, locks, delays, failover):
    step(check)
