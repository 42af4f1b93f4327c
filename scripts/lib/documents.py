"""JSON documents of any size, and commands on them."""

import json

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
