"""Commands whose results would depend on the processor if Ringfort left rounding, casts or the sign of a NaN to it."""

import json
import random
from collections.abc import Iterator

from lib.resp import Word

EDGES = ["0", "-0", "0.1", "-2.5", "5e-324", "2147483648", "9223372036854775808", "-1e19", "1.7e308", "inf", "-inf", "nan"]
JSON_OPERATIONS = ["JSON.NUMPOWBY", "JSON.NUMMULTBY", "JSON.NUMINCRBY"]
# The script stores its results, so that the digests also show what the followers have computed.
SCRIPT = """local x, y, results, by_number = tonumber(ARGV[1]), tonumber(ARGV[2]), {}, {}
local function add(f, ...) results[#results + 1] = tostring((select(2, pcall(f, ...)))) end
local numbers = {x, x / y, x % y, x ^ y, x * y + x, -(x - x)}
math.randomseed(x)
for _, f in pairs(math) do numbers[#numbers + 1] = tonumber((select(2, pcall(f, x, y)))) end
for _, z in ipairs(numbers) do
  add(string.format, '%s %.17g %e %d %x %c', z, z, z, z, z, z)
  add(struct.pack, 'dflb', z, z, z, z)
  add(string.sub, 'abcdef', z)
  for _, f in ipairs({bit.tobit, cjson.encode, cmsgpack.pack}) do add(f, z) end
  if z == z then by_number[z], by_number['\\255' .. z] = true, true end
end
add(cjson.encode, by_number)
redis.call('RPUSH', KEYS[1], unpack(results))
return {numbers, results}"""


def valid_commands(prefix: str, seed: int) -> Iterator[list[Word]]:
    """Commands on random numbers, none of which may fail."""
    rng = random.Random(seed)

    def number(limit: float) -> str:
        return repr(rng.uniform(-limit, limit))

    text, fields, scores, places, near, count, document, seen, results = (f"{prefix}{seed}:{n}" for n in range(9))
    yield ["JSON.SET", document, "$", json.dumps([{"é": rng.random() * 10**n} for n in range(-20, 20)])]
    yield ["BF.RESERVE", seen, repr(rng.uniform(1e-6, 0.2)), rng.randint(5, 50)]
    for size in range(10):
        yield ["EVAL", SCRIPT, 1, results, number(10**size), number(3)]
        yield ["INCRBYFLOAT", text, number(100**size)]
        yield ["HINCRBYFLOAT", fields, "field", number(0.1**size)]
        yield ["ZINCRBY", scores, number(100**size), size % 3]
        yield ["GEOADD", places, number(180), number(85), size]
        yield ["GEOSEARCH", places, "FROMMEMBER", 0, "BYBOX", 9000, 9000, "mi", "ASC", "WITHCOORD", "WITHDIST"]
        yield ["GEOSEARCHSTORE", near, places, "FROMMEMBER", size, "BYRADIUS", 15_000, "km", "STOREDIST"]
        yield ["ZUNIONSTORE", scores, 2, scores, near, "WEIGHTS", number(1), number(1)]
        yield ["ZRANGE", scores, 0, -1, "WITHSCORES"]
        yield ["PFADD", count, *(rng.randbytes(9) for _ in range(3 << size))]
        yield ["PFCOUNT", count]
        yield ["BF.MADD", seen, *(rng.randbytes(size + 1) for _ in range(30))]
        for name in JSON_OPERATIONS:
            yield [name, document, f"$[?@.é > {number(9)}].é", repr(rng.uniform(0.5, 1.2))]
    for key in scores, count, document, seen:
        yield ["DUMP", key]


def edge_commands(prefix: str) -> Iterator[list[Word]]:
    """Commands on each pair of `EDGES`, many of which are refused."""
    for x in EDGES:
        for y in EDGES:
            text, scores, document, results = (f"{prefix}{x}:{y}:{n}" for n in range(4))
            yield ["EVAL", SCRIPT, 1, results, x, y]
            yield ["JSON.SET", document, "$", f"[{x}, {x}, {x}]"]
            for index, name in enumerate(JSON_OPERATIONS):
                yield [name, document, f"$[{index}]", y]
            for number in x, y:
                yield ["INCRBYFLOAT", text, number]
                yield ["ZINCRBY", scores, number, "member"]
            yield ["GEOPOS", scores, "member"]
            for aggregate in "SUM", "MIN", "MAX":
                yield ["ZUNION", 2, scores, scores, "WEIGHTS", x, y, "AGGREGATE", aggregate, "WITHSCORES"]
