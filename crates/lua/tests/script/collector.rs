//! Garbage must not count as memory, and collecting it must change no result.

use ringfort_lua::{Engine, Exceeded, Limits};
use ringfort_resp::{Rules, level};

use crate::{INPUT, LIMITS, eval, finish, map::Map, newest, target};

/// Statements that leave garbage of every kind. They may use the counter `i` and the table `kept`.
pub(crate) const GARBAGE: [&str; 24] = [
    "local t = {i, {i}, x = i}",
    "local a, b = {}, {} a.b, b.a = b, a",
    "local f = function() return i end",
    "local n = 0 local function f() n = n + i return f end f()",
    "local s = 'a string that is too long to be inline ' .. i",
    "local s = ('x'):rep(2000) .. i",
    "kept.s = (kept.s or ('x'):rep(600)):sub(101) .. ('y'):rep(100)",
    "kept[i % 50] = (i .. ('x'):rep(3000)):sub(1, 20)",
    "local s = ('y'):rep(200) .. i if i % 100 == 0 then kept[i] = s:sub(180) end",
    "local key = ('k'):rep(3000) .. i kept[i % 50], kept[key] = 1, true kept[key] = nil",
    "local key = {('k'):rep(3000)} kept[i % 50], kept[key] = 1, true kept[key] = nil",
    "setmetatable(kept, {__mode = 'v'})[i % 200] = {('x'):rep(1000)}",
    "setmetatable(kept, {__mode = 'k'})[{}] = ('x'):rep(100)",
    "coroutine.create(function() end)",
    "coroutine.wrap(function(t) coroutine.yield(t) end)({})",
    "for word in ('one two three four five ' .. i):gmatch('%a+') do end",
    "pcall(error, {}) pcall(error, 'a message that is not short')",
    "pcall(string.gsub, ('x'):rep(500) .. 'y', 'y', error)",
    "assert(loadstring('return function() return \"a constant of some length\", ' .. i .. ' end')()())",
    "redis.call('SET', 'k', ('v'):rep(100)) redis.call('MGET', 'k', 'k') redis.pcall('GET')",
    "cjson.decode(cjson.encode({id = i, text = ('x'):rep(600)}))",
    "cmsgpack.unpack(cmsgpack.pack({i, ('x'):rep(100)})) if i % 8 == 0 then cjson.new().encode(i) end",
    "local function f(...) return arg end f(i, i)",
    "for j = 1, 8 do kept[i * 8 + j] = j end for j = 1, 8 do kept[i * 8 + j] = nil end local t = {}",
];

pub(crate) fn in_loop(body: &str, count: usize) -> String {
    format!("local kept = {{}} for i = 1, {count} do {body} end return 1")
}

fn with_bytes(bytes: usize) -> Limits {
    Limits { bytes, ..LIMITS }
}

/// Runs a script, and returns its reply and the most memory that the process allocated for it at one time.
fn measured(source: &str, limits: Limits) -> (String, usize) {
    let (mut engine, mut reply) = (newest(), String::new());
    let taken = allocation_counter::measure(|| reply = eval(&mut engine, source, limits)).bytes_max;
    (reply, taken as usize)
}

/// Checks that the second engine, which collects at every chance, gives the reply of the first.
pub(crate) fn check_collecting_always(engines: &mut [Engine; 2], source: &str, limits: Limits) {
    let [usual, collecting] =
        engines.each_mut().map(|engine| (eval(engine, source, limits), engine.exceeded()));
    assert_ne!(collecting.1, Some(Exceeded::Panic), "{source}");
    // A collection changes the serial numbers of new objects, and the units of a few operations.
    if usual.1.is_none()
        && collecting.1.is_none()
        && !usual.0.contains(": 0x")
        && !source.contains("tostring({")
        && !source.contains("collectgarbage")
    {
        assert_eq!(collecting, usual, "{source}");
    }
}

#[test]
fn no_kind_of_garbage_piles_up() {
    const BYTES: usize = 64 << 10;
    for body in GARBAGE {
        let source = in_loop(body, 4500);
        let (reply, taken) = measured(&source, with_bytes(BYTES));
        assert_eq!(reply, ":1\r\n", "{body}");
        assert!(taken < 4 * BYTES, "{body}: {taken} bytes");
        // Below feature level 7 the same garbage ends the run.
        assert!(
            eval(&mut Engine::new(Rules::at(level::SCRIPTS)), &source, with_bytes(BYTES))
                .contains("its memory"),
            "{body}"
        );
    }
}

#[test]
fn garbage_is_collected_inside_callbacks() {
    let callers = [
        "pcall(f)",
        "xpcall(error, f)",
        "('a long subject for gsub'):rep(2):gsub('long', f)",
        "table.sort({3, 1, 2, 4}, f)",
        "table.foreach({1}, f)",
        "coroutine.wrap(function() coroutine.wrap(f)() end)()",
        "tostring(setmetatable({}, {__tostring = f}))",
        "local _ = 'a' .. 'b' .. setmetatable({}, {__concat = function() f() return 'c' end})",
        "local _ = setmetatable({}, {__index = f}).x",
        "load(f)",
        "for _ in f do end",
    ];
    for caller in callers {
        let source = format!(
            "local n = 0 local function f() for i = 1, 100 do local t = {{('x'):rep(1000)}} end n = 1 end {caller} return n"
        );
        let outcome = target::agreed::<Map>(source.as_bytes(), &INPUT, with_bytes(32 << 10), level::NEWEST);
        assert_eq!(outcome.map(|(reply, ..)| reply), Some(b":1\r\n".to_vec()), "{caller}");
    }
}

#[test]
fn collections_do_not_depend_on_slices_or_earlier_runs() {
    for body in GARBAGE {
        let source =
            in_loop(body, 100).replace("return 1", "return {tostring({}), gcinfo(), os.clock() * 3e7}");
        let run = |units| {
            target::agreed::<Map>(source.as_bytes(), &INPUT, Limits { units, bytes: 16 << 10 }, level::NEWEST)
        };
        let (_, units, _) = run(LIMITS.units).unwrap();
        run(units * 2 / 3);
    }
}

#[test]
fn documents_are_decoded_one_at_a_time() {
    let source = r#"redis.call('SET', 'k', '{"id":"0123456789abcdef0123456789abcdef","text":"' .. ('y'):rep(20000) .. '"}')
        local ids = {}
        for i = 1, 1000 do
            local text = redis.call('GET', 'k')
            ids[i] = {cjson.decode(text).id, text:sub(8, 39)}
        end
        for i = 1, 1000 do assert(ids[i][1] == ids[i][2]) end
        return ids[500][2]"#;
    let (reply, taken) = measured(source, LIMITS);
    assert_eq!(reply, "$32\r\n0123456789abcdef0123456789abcdef\r\n");
    assert!(taken < 8 << 20, "{taken} bytes");
}

#[test]
fn the_limit_applies_to_what_a_run_keeps() {
    let keeping = |count| {
        let source = format!(
            "local kept = {{}} for i = 1, {count} do kept[i] = ('x'):rep(1e4) end \
             for i = 1, 100 do local s = ('y'):rep(5e4) end return 1"
        );
        let mut engine = newest();
        eval(&mut engine, &source, with_bytes(1_000_000));
        engine.exceeded()
    };
    assert_eq!([keeping(85), keeping(101)], [None, Some(Exceeded::Memory)]);
    // The room for one large object does not depend on the garbage that is left when it is made.
    let source = "for i = 1, 20 do for j = 1, i do local s = ('y'):rep(3e4) end local n = #('x'):rep(6e5) n = {} \
                  collectgarbage() end return 1";
    assert_eq!(eval(&mut newest(), source, with_bytes(1_000_000)), ":1\r\n");
}

#[test]
fn the_memory_of_one_kind_of_object_serves_the_next() {
    let source = "for _, make in ipairs{function() return {} end, function(i) return function() i = 1 end end, \
                  function(i) return ('x'):rep(100) .. i end, function(i) return ('x'):rep(1000) .. i end} do \
                  local kept = {} while gcinfo() < 800 do kept[#kept + 1] = make(#kept) end kept = nil collectgarbage() \
                  assert(gcinfo() < 50) end return 1";
    let (reply, taken) = measured(source, with_bytes(1 << 20));
    assert_eq!(reply, ":1\r\n");
    assert!(taken < 4 << 20, "{taken} bytes");
}

#[test]
fn small_scripts_never_collect() {
    let source = in_loop("local t = {i, i .. ' is a string that is not inline'}", 5000);
    let [old, new] = [Engine::new(Rules::at(level::SCRIPTS)), newest()].map(|mut engine| {
        eval(&mut engine, &source, LIMITS);
        (engine.units_used(), engine.bytes_used())
    });
    assert_eq!(new, old);
}

#[test]
fn a_run_may_end_during_a_collection() {
    let mut engine = newest();
    let source = "local t = {} for i = 1, 200 do t[i] = {('x'):rep(100) .. i} end t = t[200] collectgarbage() return t[1]:sub(-3)";
    let expected = (eval(&mut engine, source, LIMITS), engine.units_used());
    for units in (1..expected.1).step_by(97) {
        eval(&mut engine, source, Limits { units, ..LIMITS });
        assert_eq!(engine.exceeded(), Some(Exceeded::Units));
        assert_eq!((eval(&mut engine, source, LIMITS), engine.units_used()), expected);
    }
}

#[test]
fn a_library_keeps_its_functions_and_variables() {
    let source = "#!lua name=lib\nlocal text = 'a text that is made ' .. 'while loading' \
                  server.register_function('f', function() collectgarbage() return text .. type(os.clock()) end) \
                  for i = 1, 2000 do local t = {text .. i} end";
    let mut engine = newest();
    let library = engine.compile_library(source.as_bytes()).unwrap();
    engine.start_function(&library, b"f", &INPUT, with_bytes(16 << 10)).unwrap();
    assert_eq!(
        finish(&mut engine, &mut Map::default()),
        b"$39\r\na text that is made while loadingnumber\r\n"
    );
}
