"""Makes keys of every type, and reads them in a form that is equal on Ringfort, Redis and Valkey."""

import io
import itertools
import random
from collections.abc import Iterator
from typing import Any

from lib.resp import Client, Word

FAR_MS = 4_000_000_000_000
READS: dict[bytes, list[Word]] = {
    b"string": ["GET"],
    b"list": ["LRANGE", 0, -1],
    b"set": ["SMEMBERS"],
    b"hash": ["HGETALL"],
    b"zset": ["ZRANGE", 0, -1, "WITHSCORES"],
    b"stream": ["XRANGE", "-", "+"],
    b"ReJSON-RL": ["JSON.GET"],
    b"MBbloom--": ["DUMP"],
}
# Each key's type, expiry and content, by database and name.
Content = dict[tuple[int, bytes], Any]


def parsed(reply: bytes) -> Any:
    def value(stream: io.BytesIO) -> Any:
        line = stream.readline()
        kind, text = line[:1], line[1:-2]
        if kind in b"$*" and text == b"-1":
            return None
        if kind == b"*":
            return [value(stream) for _ in range(int(text))]
        return stream.read(int(text) + 2)[:-2] if kind == b"$" else text

    return value(io.BytesIO(reply))


def ask(client: Client, *words: Word) -> Any:
    return parsed(client.call_all([words])[0])


def resting_keys(count: int, rng: random.Random) -> Iterator[list[Word]]:
    """The commands that make keys which nobody writes later. One in fifty is a collection beyond the compact encodings."""
    for n in range(count):
        key, size = b"rest:%d:\xff\0" % n, 600 if n % 350 < 7 else rng.randint(1, 5)
        texts = [rng.choice([b"%d" % (i * 70_001 - 300), b"%d:" % i + rng.randbytes(rng.randint(0, 80))]) for i in range(size)]
        kind = n % 7
        if kind == 0:
            yield ["SET", key, texts[0]]
        elif kind == 1:
            yield ["RPUSH", key, *texts]
        elif kind == 2:
            yield ["SADD", key, *texts]
        elif kind == 3:
            yield ["SADD", key, *range(size)]
        elif kind == 4:
            yield ["HSET", key, *itertools.chain.from_iterable(zip(texts, reversed(texts), strict=True))]
        elif kind == 5:
            yield ["ZADD", key, *(word for text in texts for word in (b"%.2f" % (rng.randint(-99, 99) / 4), text))]
        else:
            for i, text in enumerate(texts, 1):
                yield ["XADD", key, f"{i}-1", "field", text]
            yield ["XGROUP", "CREATE", key, "group", 0]
            yield ["XREADGROUP", "GROUP", "group", "reader", "COUNT", 2, "STREAMS", key, ">"]
            yield ["XGROUP", "CREATECONSUMER", key, "group", "idle"]
            yield ["XDEL", key, "2-1"]
        if n % 3 == 0:
            yield ["PEXPIREAT", key, FAR_MS + n]


def read_stream(client: Client, key: bytes) -> Any:
    """What a stream has beside its entries, without idle times and the details of its encoding."""

    def fields(words: list[Any], *names: bytes) -> list[Any]:
        return [words[words.index(name) + 1] for name in names]

    info = fields(ask(client, "XINFO", "STREAM", key), b"last-generated-id", b"max-deleted-entry-id", b"entries-added")
    groups = [fields(group, b"name", b"last-delivered-id", b"entries-read") for group in ask(client, "XINFO", "GROUPS", key)]
    for group in groups:
        group += [fields(consumer, b"name", b"pending") for consumer in ask(client, "XINFO", "CONSUMERS", key, group[0])]
        group += [(entry, owner, count) for entry, owner, _, count in ask(client, "XPENDING", key, group[0], "-", "+", 100)]
    return info, groups


def read_key(client: Client, key: bytes, kind: bytes, value: Any) -> Any:
    if kind == b"set":
        return sorted(value)
    if kind == b"hash":
        pairs = sorted(zip(value[::2], value[1::2], strict=True))
        is_timed = key.startswith(b"rest:timed")
        return pairs, is_timed and ask(client, "HPEXPIRETIME", key, "FIELDS", len(pairs), *(field for field, _ in pairs))
    return (value, read_stream(client, key)) if kind == b"stream" else value


def read_keys(client: Client, pattern: str = "*", but: bytes | None = None) -> Content:
    """Leaves out locks, which no copy has, and keys that expire before their type is read."""
    content: Content = {}
    for database in range(32):
        client.value("SELECT", database)
        keys = [key for key in ask(client, "KEYS", pattern) if key != but]
        types = zip(keys, map(parsed, client.call_all(["TYPE", key] for key in keys)), strict=True)
        kinds = {key: kind for key, kind in types if kind not in (b"lock", b"none")}
        expiries = client.call_all(["PEXPIRETIME", key] for key in kinds)
        values = client.call_all([READS[kind][0], key, *READS[kind][1:]] for key, kind in kinds.items())
        for (key, kind), expiry, value in zip(kinds.items(), expiries, values, strict=True):
            content[database, key] = kind, expiry, read_key(client, key, kind, parsed(value))
    client.value("SELECT", 0)
    return content


def require_equal(what: str, ours: Content, theirs: Content) -> None:
    for name in ours.keys() | theirs.keys():
        if ours.get(name) != theirs.get(name):
            raise SystemExit(f"{what} differ in {name}:\n{str(ours.get(name))[:600]}\n{str(theirs.get(name))[:600]}")
