"""Random Lua 5.1 programs that end, and whose output does not depend on addresses or on the C library."""

import random
import re

HEAD = """
collectgarbage('stop') -- A key that comes back after a collection gets another place.
local function plain(v)
  local kind = type(v)
  return (kind == 'table' or kind == 'function') and kind or tostring(v)
end
local function show(v)
  if type(v) ~= 'table' then return plain(v) end
  local parts = {}
  for k, x in pairs(v) do parts[#parts + 1] = plain(k) .. '=' .. plain(x) end
  return '{' .. table.concat(parts, ' ') .. '}'
end
local function out(...)
  local parts = {}
  for i = 1, select('#', ...) do parts[i] = show((select(i, ...))) end
  print((table.concat(parts, ' '):gsub('%c', '?')))
end
local function real(n) return n == n and n ~= 0 and n or 0 end
local function copy(t) local c = {} for k, v in pairs(t) do c[k] = v end return c end
local meta = {
  __index = function(_, k) return k end, __add = function() return 7 end, __concat = function() return 'joined' end,
  __call = function(_, ...) return ... end, __lt = function(a, b) return #a < #b end, __eq = function() return true end,
}
"""

# `@x` stands for an expression of kind x, `$x` for a variable of that kind, and `@B` for a block.
# `!x` is `@x` where its truth may be tested. There it is no constant zero, which Lua 5.1 would leave out when it
# chooses the sign of a function's zeros, and we would not.
LEAVES = {
    "n": ["$n", "$n", "0", "1", "2", "3", "(-1)", "0.5", "255", "(-2.5)", "1e15", "0x10"],
    "i": ["1", "2", "3", "5", "(-1)", "(-3)", "0"],
    "s": ["$s", "$s", "''", "'a'", "'10'", "'a1b2 c3'", "'key = (x(y)) and a longer text'", " [[%d]] "],
    "b": ["true", "false", "$b"],
    "t": ["$t", "$t", "{}"],
    "a": ["nil", "@n", "@s", "@b", "@t"],
    # Of longer keys lua5.1 hashes only some bytes; Redis hashes all, and so do we.
    "k": ["@i", "(@s):sub(1, 31)", "0.5", "true"],
    "p": ["'%a+'", "'(%w)(%d?)'", "'^.-%s'", "'%b()'", "'()[^a-e]*'", "'%f[%w].'", "'(.).*%1'", "''", "'[%d ]$'"],
}
BRANCHES = {
    "n": [
        "(@n + @n * @n)", "(@n - @n - @n)", "(@n / @n)", "(@n % @n)", "(@i ^ 2)", "(- @n)", "#@s", "#@t", "math.floor(@n)",
        "math.max(@n, @n)", "math.fmod(@n, @n)", "(@b and !n or !n)", "(tonumber(@s) or !n)", "select('#', @a, ...)",
        "('10' + @n)", "table.maxn(@t)", "(setmetatable({}, meta) + @a)",
    ],
    "s": [
        "(@s .. real(@n) .. @s):sub(1, 60)", "(@s):sub(@i, @i)", "(@s):upper()", "(@s):reverse()", "type(!a or nil)",
        "(@s):rep(@i):sub(-40)", "(@s):gsub(@p, '<%0>', 3):sub(1, 60)", "(@s):gsub(@p, string.len):sub(1, 60)",
        "('%5.2f %g %-4.9s %03d'):format(real(@n), real(@n), @s, @i)", "(@s .. setmetatable({}, meta))",
    ],
    "b": [
        "(@n < @n)", "(@n >= @n)", "(@s <= @s)", "(@a == @a)", "(@a ~= @a)", "(not !a)", "(@b and @b or @b)",
        "(@b or not @b and @b)", "(setmetatable(copy(@t), meta) <= setmetatable({1}, meta))",
    ],
    "t": ["{@a, @a, @a}", "{x = @a, [@k] = @a, @a}", "{@n, ...}", "{(@s):find(@p)}", "{(@s):byte(@i, @i)}"],
    "a": [
        "@n", "@s", "@b", "@t", "$t[@k]", "$t.x", "(!a and !a)", "(!a or !a)", "...", "(@s):match(@p)", "unpack(@t, 1, 3)",
        "(function(...) return @a, ... end)(@a)", "setmetatable({}, meta)(@a)", "setmetatable({}, meta)[@k]",
    ],
}
SIMPLE = [
    "out(@a, @a)", "out(@n, @s, @b, @t)", "$n = @n", "$s = @s", "$b = @b", "$t = @t", "local $n, $s = @n, @s",
    "n1, n2 = n2, @n", "$t[@k] = @a", "t1.x, t2[@i] = @a", "table.insert($t, (@a))", "table.insert($t, @i, (@a))",
    "out(table.remove($t, @i))", "out(pcall(function(v) return v + 1, v.x.y end, @a))",
    "out(pcall(function(v) return #v, v() end, @a))", "do local l = {@s, @s, @s} table.sort(l) out(l) end",
]
COMPOUND = [
    "if @b then @B elseif !a then @B else @B end", "for $n = @i, 3 do @B if @b then break end end",
    "for i = 2, 1, -0.5 do later[#later + 1] = function() i = i + 1 $n = i return i, $s end @B end",
    "for k, v in pairs(copy(@t)) do out(k, v) end", "for _, v in ipairs({@n, (@a)}) do out(v) @B end",
    "for a, b in (@s):gmatch(@p) do out(a, b) end", "do local w = 0 while w < 2 and @b do w = w + 1 @B end end",
    "do local w = 0 repeat w = w + 1 @B until w > 1 or @b end", "out(pcall(function(...) @B error(@s, 1) end, @a))",
    "do local function f($n, ...) @B return @a, @a end out(f(@n, @a), f(@n)) end",
    "do local c = coroutine.wrap(function(...) @B out(coroutine.yield(@a)) @B return @a end) out(c(@a)) out(c(@a)) end",
]
PART = """out(pcall(function(...)
local n1, n2, s1, s2, b1, b2, t1, t2, later = 1, 2.5, 'ab', 'x y', true, false, {}, {1, 2, 3}, {}
@B @B for _, f in ipairs(later) do out(f()) end return n1, n2, s1, s2, t1, t2 end, 1, 'two'))
"""


def may_fold_to_zero(text: str) -> bool:
    is_constant = re.fullmatch(r"([-+*/%^(). ]|\d[xe]?)+", text) is not None
    return text == "0" or is_constant and text not in LEAVES["n"]


def expand(form: str, depth: int, rng: random.Random) -> str:
    def fill(hole: re.Match[str]) -> str:
        sign, kind = hole[0]
        if sign == "$":
            return kind + rng.choice("12")
        if kind == "B":
            forms = rng.choices(SIMPLE + COMPOUND if depth > 1 else SIMPLE, k=rng.randint(1, 4))
            return "\n" + "".join(expand(one, depth - 1, rng) + ";\n" for one in forms)
        is_branch = kind in BRANCHES and depth > -1 and rng.random() < 0.5
        text = expand(rng.choice((BRANCHES if is_branch else LEAVES)[kind]), depth - 1, rng)
        return f"tonumber({text})" if sign == "!" and may_fold_to_zero(text) else text

    return re.sub(r"[@$!][a-zB]", fill, form)


def program(seed: int) -> bytes:
    rng = random.Random(seed)
    return (HEAD + expand(PART * 15, 4, rng)).encode()
