"""Clients that move money between accounts and audit its sum, and that outlast the failures of their servers."""

import contextlib
import random
import threading
import time
from collections.abc import Callable

from lib.processes import demand, wait_until
from lib.resp import Client

ACCOUNTS = [f"account:{number}" for number in range(40)]
BALANCE = 1000


def balances(client: Client) -> list[int]:
    """Reads all accounts at one moment."""
    client.send(["MULTI"], ["MGET", *ACCOUNTS], ["EXEC"])
    reply = [client.reply() for _ in range(3)][-1]
    if not reply.startswith(b"*1\r\n*"):
        raise ConnectionError(reply)
    return [int(line) for line in reply.split() if line[:1] not in b"*$"]


class Repeater(threading.Thread):
    """Repeats a step, on a new connection after each failure."""

    def __init__(self, connect: Callable[[], Client], pause: float) -> None:
        super().__init__(daemon=True)
        self.connect, self.pause, self.is_over = connect, pause, False
        self.start()

    def run(self) -> None:
        while not self.is_over:
            with contextlib.suppress(OSError):
                client = self.connect()
                while not self.is_over:
                    self.step(client)
                    time.sleep(self.pause)
            time.sleep(self.pause)

    def step(self, client: Client) -> None:
        raise NotImplementedError

    def end(self) -> None:
        self.is_over = True
        self.join()


class Auditor(Repeater):
    def __init__(self, connect: Callable[[], Client]) -> None:
        self.sums: list[int] = []
        super().__init__(connect, 0.1)

    def step(self, client: Client) -> None:
        self.sums.append(sum(balances(client)))


class Teller(Repeater):
    """Makes numbered transfers, and turns to the other site whenever one answers READONLY."""

    def __init__(self, number: int, sites: list[Callable[[], Client]], pause: float = 0.02) -> None:
        self.key, self.sites, self.sent = f"transfers:{number}", sites, 0
        self.acknowledged: list[int] = []
        self.refused_at = self.refused_seconds = 0.0
        super().__init__(self.connect_to_first_site, pause)

    def connect_to_first_site(self) -> Client:
        return self.sites[0]()

    def step(self, client: Client) -> None:
        (payer, payee), amount = random.SystemRandom().sample(ACCOUNTS, 2), 1 + self.sent % 9
        self.sent += 1
        sent_at = time.monotonic()
        client.send(["MULTI"], ["DECRBY", payer, amount], ["INCRBY", payee, amount], ["RPUSH", self.key, self.sent], ["EXEC"])
        reply = [client.reply() for _ in range(5)][-1]
        if b"READONLY" in reply:
            self.refused_at = self.refused_at or sent_at
            self.sites.reverse()
            raise ConnectionError(reply)
        if reply.startswith(b"*3"):
            self.acknowledged.append(self.sent)
            if self.refused_at and not self.refused_seconds:
                self.refused_seconds = time.monotonic() - self.refused_at

    def check(self, client: Client, count: int) -> None:
        """Demands the first `count` acknowledged transfers, and none twice."""
        done = list(map(int, client.call("LRANGE", self.key, 0, -1).split()[2::2]))
        demand(len(set(done)) == len(done), "a transfer was applied twice")
        demand(set(self.acknowledged[:count]) <= set(done), "an acknowledged transfer is lost")

    def wait_for_more(self, *readers: Callable[[], Client]) -> None:
        count = len(self.acknowledged) + 10
        wait_until("transfers go on", lambda: len(self.acknowledged) >= count)
        last = self.acknowledged[-1]
        wait_until("they reach the readers", lambda: all(reader().call("LPOS", self.key, last)[:1] == b":" for reader in readers))
