"""JSON documents of any size, commands on them, and a client that writes documents and a Bloom filter through failures."""

import json
from collections.abc import Callable

from lib.bank import Repeater
from lib.contents import ask
from lib.processes import demand
from lib.resp import Client

# Each command, without its prefix and key, with a path that passes over all of a `document`.
COMMANDS = [line.split() for line in [
    "GET $", "GET $.items[?@.price>50].id", "MGET $..id", "RESP $", "TYPE $..id", "STRLEN $..name", "ARRLEN $..tags", "OBJLEN $.items[*]",
    "OBJKEYS $.items[*]", 'ARRINDEX $..tags "sale"', "SET $.items[0].id 1", "SET $..id 1", "MSET $..id 1", 'MERGE $.items[*] {"id":null}',
    "NUMINCRBY $..id 1", "NUMMULTBY $..price 1.1", "NUMPOWBY $..id 2", "TOGGLE $..sold", 'STRAPPEND $..name "s"', "ARRAPPEND $..tags 1",
    "ARRINSERT $..tags 0 1", "ARRPOP $..tags", "ARRTRIM $..tags 0 0", "CLEAR $..tags", "DEL $..name",
]]


def document(size: int) -> str:
    """A document of about `size` bytes, in records of about 85 bytes."""
    items = [{"id": 100_000 + n, "name": f"article {n:06}", "price": 10.5 + n % 90, "sold": True, "tags": ["new", "sale"]}
             for n in range(size // 85)]
    return json.dumps({"items": items}, separators=(",", ":"))


class DocumentWriter(Repeater):
    """Each transaction appends a number to a large document, counts it in a small one, and adds it to a filter that scales."""

    def __init__(self, connect: Callable[[], Client]) -> None:
        connect().value("JSON.MSET", "orders", "$", json.dumps({"ids": [], "padding": "." * 70_000}), "order-count", "$", 0)
        connect().value("BF.RESERVE", "ordered", "0.001", 4)
        self.sent = 0
        self.acknowledged: list[int] = []
        super().__init__(connect, 0.05)

    def step(self, client: Client) -> None:
        self.sent += 1
        writes = ("JSON.ARRAPPEND", "orders", "$.ids", self.sent), ("JSON.NUMINCRBY", "order-count", "$", 1)
        client.send(["MULTI"], *writes, ["BF.ADD", "ordered", self.sent], ["EXEC"])
        if [client.reply() for _ in range(5)][-1].startswith(b"*3"):
            self.acknowledged.append(self.sent)

    def check(self, client: Client) -> None:
        """Must be called after the writer has ended."""
        ids = json.loads(client.value("JSON.GET", "orders", ".ids"))
        demand(len(self.acknowledged) >= 50, "too few writes to documents to prove anything")
        demand(set(self.acknowledged) <= set(ids), "an acknowledged write to a document is lost")
        demand(len(set(ids)) == len(ids) == int(client.value("JSON.GET", "order-count")), "a transaction was applied twice or in part")
        demand(set(ask(client, "BF.MEXISTS", "ordered", *ids)) == {b"1"}, "the filter has lost an item")
