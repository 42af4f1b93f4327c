//! The limits and additions of feature level 7, and that level 6 stays without them.

use ringfort_lua::{Answered, Engine, Exceeded, Host, Limits, Pool, Sha, Step};
use ringfort_resp::Rules;

use crate::{INPUT, LEVELS, LIMITS, eval, finish, map::Map, newest, start, text};

#[test]
fn limits_are_at_least_those_of_redis() {
    // Each program works with `n` at most. The numbers are those of feature level 6, of level 7, and of Redis 8.8.
    let cases = [
        ("local t = {} for i = 1, n do t[i] = 1 end unpack(t)", [7990, 7999], 7999),
        ("unpack({}, 1, n)", [7990, 7997], 7997),
        ("string.byte(('x'):rep(n), 1, -1)", [7990, 7997], 7997),
        ("struct.unpack(('b'):rep(n), ('x'):rep(n))", [7990, 7998], 7997),
        ("cmsgpack.unpack(('x'):rep(n))", [7990, 7999], 7999),
        ("local function f(n) if n > 0 then f(n - 1) end end f(n)", [16_382, 19_998], 19_997),
        ("string.format('%' .. ('-'):rep(n) .. '5d', 1)", [1, 5], 5),
        ("string.find('x', ('()'):rep(n))", [32, 32], 32),
        ("cjson.decode(('['):rep(n) .. (']'):rep(n))", [1000, 1000], 1000),
    ];
    for (program, most, in_redis) in cases {
        assert!(most[1] >= in_redis);
        for (level, most) in LEVELS.into_iter().zip(most) {
            let mut engine = Engine::new(Rules::at(level));
            let works = [most, most + 1]
                .map(|n| !eval(&mut engine, &format!("local n = {n} {program}"), LIMITS).starts_with('-'));
            assert_eq!((works, engine.exceeded()), ([true, false], None), "{program} at level {level}");
        }
    }
}

#[test]
fn no_pcall_catches_a_limit_that_redis_lacks() {
    let cases = [
        ("while true do end", Exceeded::Units, "its budget"),
        ("local t = {} for i = 1, 9 do t[i] = ('x'):rep(2^20) end", Exceeded::Memory, "its memory"),
        ("struct.size(('x'):rep(3e6))", Exceeded::Operation, "one operation"),
        ("string.rep('x', 2^25 + 1)", Exceeded::String, "32 MiB"),
        ("string.match('', ('x'):rep(2^16 + 1))", Exceeded::Pattern, "64 KiB"),
        ("loadstring((' '):rep(2^20 + 1))", Exceeded::Source, "1 MiB"),
        (
            "local t = {('x'):rep(2^20)} for i = 2, 49 do t[i] = t[1] end redis.pcall(unpack(t))",
            Exceeded::Command,
            "48 MiB",
        ),
        ("local t = {} for i = 1, 30 do t = {t} end return t", Exceeded::Reply, "too deep"),
        ("return {ok = ('x'):rep(2^16 + 1)}", Exceeded::Reply, "64 KiB"),
    ];
    let mut engine = newest();
    for (program, limit, words) in cases {
        let source = format!("return select(2, pcall(function() {program} end))");
        let reply = eval(&mut engine, &source, Limits { units: 1_000_000, bytes: 4 << 20 });
        assert!(reply.starts_with("-ERR ") && reply.contains(words), "{program}: {reply}");
        assert_eq!(engine.exceeded(), Some(limit), "{program}");
    }
    eval(&mut engine, "error('script exceeded its budget')", LIMITS);
    assert_eq!(engine.exceeded(), None);
}

#[test]
fn a_truncated_error_says_so() {
    let mut engine = newest();
    assert!(
        eval(&mut engine, "error(('x'):rep(1e5))", LIMITS)
            .ends_with("x (truncated) script: SHA, on @user_script:1.\r\n")
    );
    assert!(
        eval(&mut engine, "return redis.error_reply(('x'):rep(1e5))", LIMITS).ends_with("x (truncated)\r\n")
    );
}

struct Deferring;

impl Host for Deferring {
    fn call(&mut self, _: &[&[u8]], _: bool, _: &mut Vec<u8>) -> Answered {
        Answered::Later
    }
}

#[test]
fn the_host_learns_whether_a_reply_is_used() {
    let cases = [
        ("redis.call('PING')", false),
        ("redis.pcall('PING') return 1", false),
        ("pcall(redis.call, 'PING')", false),
        ("local ok = pcall(redis.call, 'PING') return ok", false),
        ("xpcall(function() return redis.call('PING') end, tostring)", false),
        ("local function f(...) return redis.call(...) end f('PING')", false),
        ("local function f() return 1, redis.call('PING') end local one = f()", false),
        ("local function f() return 1, redis.call('PING') end local one, n = f()", true),
        ("local function f(...) return redis.call(...) end return f('PING')", true),
        ("local ok, n = pcall(redis.call, 'PING')", true),
        ("local n = redis.call('PING')", true),
        ("if redis.call('PING') then end", true),
        ("local t = {redis.call('PING')}", true),
        ("tostring(redis.call('PING'))", true),
        ("return redis.call('PING')", true),
        ("return pcall(redis.call, 'PING')", true),
        ("local n = coroutine.wrap(function() return redis.call('PING') end)()", true),
        ("('PING'):gsub('.+', redis.call)", true),
    ];
    for ((source, is_used), units) in cases.into_iter().flat_map(|case| [(case, 1), (case, 1000)]) {
        let (mut engine, mut out) = (newest(), Vec::new());
        start(&mut engine, source, LIMITS);
        let stop = (0..1000)
            .map(|_| engine.step(&mut Deferring, units, &mut out))
            .find(|step| *step != Step::Paused);
        assert_eq!((stop, engine.is_reply_used()), (Some(Step::Waiting), is_used), "{source}");
    }
}

#[test]
fn the_host_can_end_a_run_past_any_pcall() {
    let end = |units, end: &dyn Fn(&mut Engine)| {
        let (mut engine, mut out) = (newest(), Vec::new());
        start(&mut engine, "pcall(redis.call, 'PING')\nreturn 1", Limits { units: 1000, ..LIMITS });
        assert_eq!(engine.step(&mut Deferring, 1000, &mut out), Step::Waiting);
        engine.charge(units);
        end(&mut engine);
        (text(&finish(&mut engine, &mut Deferring)), engine.exceeded())
    };
    let abort = |engine: &mut Engine| engine.abort(b"OOM full");
    assert_eq!(end(0, &abort), ("-OOM full script: SHA, on @user_script:1.\r\n".into(), None));
    assert_eq!(end(2000, &abort).1, Some(Exceeded::Units));
    assert_eq!(end(2000, &|engine| engine.answer(b"-ERR wrong\r\n")), end(2000, &abort));
}

#[test]
fn a_script_runs_by_the_level_of_its_engine_whichever_compiled_it() {
    let source = b"return {KEYS[1], ARGV[2], 'a constant that is not inline', (pcall(function() return os.clock, server.call end))}";
    for compiler in LEVELS {
        let mut pool = Pool::default();
        pool.give_back(Box::new(Engine::new(Rules::at(compiler))));
        let script = pool.script(&Sha::of(source), source).unwrap();
        for (level, last) in LEVELS.into_iter().zip(["$-1", ":1"]) {
            let mut engine = pool.take(Rules::at(level));
            engine.start(&script, &INPUT, LIMITS);
            let expected =
                format!("*4\r\n$2\r\nk1\r\n$2\r\na2\r\n$29\r\na constant that is not inline\r\n{last}\r\n");
            assert_eq!(text(&finish(&mut engine, &mut Map::default())), expected);
            pool.give_back(engine);
        }
    }
}

#[test]
fn code_does_not_depend_on_the_level_of_the_engine_that_compiled_it() {
    for name in ["os", "server", "_G.os", "_G._G.server.call", "cjson.decode_array_with_array_mt"] {
        let source = format!("return type({name})");
        let [old, new] = LEVELS.map(|level| Engine::new(Rules::at(level)).compile(source.as_bytes(), "SHA"));
        assert!(format!("{old:?}") == format!("{new:?}"), "{name}");
    }
}

#[test]
fn a_sort_that_fails_at_once_pays_for_examining_its_items() {
    let units = |sorts| {
        let source = format!(
            "local t = {{}} for i = 1, 4000 do t[i] = i end t[4000] = 'x' for i = 1, {sorts} do pcall(table.sort, t) end"
        );
        let mut engine = newest();
        eval(&mut engine, &source, LIMITS);
        engine.units_used()
    };
    assert!(units(1) - units(0) >= 1000, "{} units", units(1) - units(0));
}
