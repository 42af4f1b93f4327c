"""huey's queues, in databases 0 and 1 of a proxy: MODE PORT PROTOCOL PID-TO-KILL. One line for each step.

Its worker polls (`blocking=False`). Its scheduler, which runs delayed tasks, needs Lua and is left out."""
import sys

from huey import RedisHuey
from huey.exceptions import TaskLockedException
from steps import step, writes_while_killing

PORT, PROTOCOL, VICTIM = int(sys.argv[2]), int(sys.argv[3]), int(sys.argv[4])


def double(n: int) -> int:
    return 2 * n


class App:
    def __init__(self, name: str, database: int) -> None:
        self.huey = RedisHuey(name, blocking=False, host="127.0.0.1", port=PORT, db=database, protocol=PROTOCOL)
        self.double = self.huey.task()(double)

    def work(self) -> None:
        while task := self.huey.dequeue():
            self.huey.execute(task)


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


def failover() -> None:
    def round_trip(i: int) -> None:
        app = apps[i % len(apps)]
        result = app.double(i)
        app.work()
        assert result.get() == 2 * i

    writes_while_killing(VICTIM, round_trip)


for check in (results, chains_and_revocations, locks, failover):
    step(check)
