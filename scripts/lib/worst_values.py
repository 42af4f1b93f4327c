"""Commands on the largest JSON documents and Bloom filters, and with the most costly paths, for scripts/checks/hostile."""

import json
from collections.abc import Iterator

from lib.documents import COMMANDS, document
from lib.resp import Word

# A command, and whether it must succeed. The others may meet a limit.
Case = tuple[list[Word], bool]
PATHS = [
    "$..*", "$..*..*..*..*..*", "$..[?@..[?@..[?@..x]]]", "$[?$[?$[?@.x]]]", "$[?@==$[-1]]", "$[?$[*]<@]", "$[?$==$]", "$[::-1]",
    "$[" + "-1," * 20_000 + "0]", "$[?" + "(" * 30_000 + "@" + ")" * 30_000 + "]", '$[?search(@,"(a{99}){99}b")]', "$[?@=~@]",
]


def worst_cases(key: str) -> Iterator[Case]:
    """`key` needs a hash tag."""
    yield ["JSON.SET", key + "source", "$", document(24_000_000)], True
    for name, *words in COMMANDS:
        yield ["COPY", key + "source", key, "REPLACE"], True
        yield [f"JSON.{name}", key, *words], False
    yield ["DUMP", key + "source"], True
    yield ["JSON.MGET", *[key] * 1000, "$"], False
    yield ["JSON.SET", key, "$", "[" * 30_000_000], False
    for text in (
        json.dumps(["a" * 33_000_000]), "[" + "0," * 5_000_000 + "0]", json.dumps({str(n): "a" for n in range(999_999)}),
        "[" * 127 + json.dumps("a" * 30_000_000) + "]" * 127,
    ):
        yield ["JSON.SET", key, "$", text], True
        for path in PATHS:
            yield ["JSON.GET", key, path], False
        yield ["JSON.GET", key, "INDENT", " " * 1_000_000], False
        yield ["JSON.SET", key, "$.*", json.dumps("v" * 1_000_000)], False
        yield ["JSON.MERGE", key, "$", text], False
        yield ["JSON.DEL", key, "$..*"], False
    # The largest filter, then the most probes, the most layers and the fastest growth.
    for options in "0.01 24000000", "1e-300 100000", "0.01 1 EXPANSION 1", "0.01 1 EXPANSION 32768":
        yield ["DEL", key, key + "source"], True
        yield ["BF.RESERVE", key, *options.split()], True
        for name in "BF.MADD", "BF.MEXISTS":
            yield [name, key, *range(900)], False
            yield [name, key, *range(1_000_000)], False
        yield ["BF.ADD", key, "i" * 33_000_000], False
        yield ["BF.SCANDUMP", key, 1], True
        yield ["DUMP", key], True
