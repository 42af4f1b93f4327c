//! Scripts that exceed a limit must end with an error and use little native stack.

use ringfort_lua::{Engine, Input, Limits, Step};
use ringfort_resp::reply::frame_len;
use ringfort_resp::{Rules, level};

use crate::{INPUT, LEVELS, LIMITS, eval, map::Map, newest, start, target};

fn reply(source: &str) -> String {
    eval(&mut Engine::new(Rules::at(level::SCRIPTS)), source, Limits { units: 1_000_000, bytes: 8 << 20 })
}

/// Defines `key(i)`: numbers that collide in a table, because the hash is the sum of a number's two 32-bit halves.
const COLLIDING: &str = "local function key(i) return 1 + i * 2^-20 + (9000 - i) * 2^-52 end local t = {}";

/// Runs `preparation`, then `work` in slices of 100 units. Returns the units that each step of `work` used.
fn steps(preparation: &str, work: &str) -> Vec<u64> {
    struct DeferringHost;
    impl ringfort_lua::Host for DeferringHost {
        fn call(&mut self, _: &[&[u8]], _: bool, _: &mut Vec<u8>) -> ringfort_lua::Answered {
            ringfort_lua::Answered::Later
        }
    }
    let (mut engine, mut out, mut steps) = (newest(), Vec::new(), Vec::new());
    start(&mut engine, &format!("{preparation} redis.call('ping') {work}"), LIMITS);
    assert_eq!(engine.step(&mut DeferringHost, u32::MAX, &mut out), Step::Waiting, "{preparation}");
    engine.answer(b":1\r\n");
    while out.is_empty() {
        let before = engine.units_used();
        if engine.step(&mut DeferringHost, 100, &mut out) == Step::Waiting {
            engine.answer(format!("*9000\r\n{}", "+OK\r\n".repeat(9000)).as_bytes());
        }
        steps.push(engine.units_used() - before);
    }
    assert_ne!(out[0], b'-', "{work}: {}", out.escape_ascii());
    steps
}

#[test]
fn all_work_takes_units() {
    let long = "local a, b, t = ('x'):rep(1e5), ('x'):rep(1e5), {}";
    let chain = format!("{COLLIDING} for i = 1, 500 do t[key(i)] = 1 end");
    let emptied = "local t = {} for i = 1, 2e4 do t[i] = 1 end for i = 1, 2e4 do t[i] = nil end";
    let cases = [
        (long, "return a == b"),
        (long, "return a < b"),
        (long, "return t[a]"),
        (long, "t[a] = 1"),
        (long, "a = 'y' .. a"),
        (long, "a:reverse()"),
        (long, "a:match('y.')"),
        (long, "a:find('^%bxy')"),
        (long, "loadstring(a)"),
        (long, "redis.sha1hex(a)"),
        (long, "struct.size(a)"),
        (long, "pcall(struct.unpack, 's', a)"),
        (long, "pcall(cjson.encode, {a, pcall})"),
        (long, "pcall(function() return 'y' .. a .. t end)"),
        (long, "string.format('%.1s', a)"),
        (long, "return a"),
        (&chain, "for i = 1, 10 do local _ = t[key(501)] end"),
        (emptied, "next(t)"),
        (emptied, "for _ in pairs(t) do end"),
        (emptied, "cmsgpack.pack(t)"),
        (emptied, "table.maxn(t)"),
        (emptied, "unpack(t, 1, 7000)"),
    ];
    for (preparation, work) in cases {
        assert!(steps(preparation, work).iter().sum::<u64>() > 1000, "{work}");
    }
}

#[test]
fn long_work_is_done_in_slices() {
    let shared = "local t = {1} for i = 1, 11 do t = {t, t} end local json, packed = cjson.encode(t), cmsgpack.pack(t)";
    let long = "local a, b, n = ('x'):rep(2e4), ('x'):rep(2e4), 0";
    let cases = [
        (shared, "return t"),
        (shared, "cjson.encode(t)"),
        (shared, "cjson.decode(json)"),
        (shared, "cmsgpack.pack(t)"),
        (shared, "cmsgpack.unpack(packed)"),
        ("local t = {} for i = 1, 500 do t[i] = i / 7 end", "table.concat(t)"),
        (long, "a:find('%d')"),
        (long, "a:gsub('', '')"),
        (long, "redis.call('many')"),
        (long, &"n = a == b ".repeat(12)),
        (long, &"n = a:upper() ".repeat(12)),
        (long, &"n = n + 1 ".repeat(16_000)),
        (long, &"if not n then n = 1 end ".repeat(16_000)),
        ("local t = {} for i = 1, 5000 do t[i] = i * 7919 % 5000 end", "table.sort(t)"),
        ("local t = {} for i = 1, 5000 do t[i] = {} end", "collectgarbage()"),
        ("local t = {} for i = 1, 5000 do t[i] = {} end", "t = nil collectgarbage()"),
        ("local t = {} for i = 1, 60 do t[i] = ('x'):rep(1e5):sub(6e4) end", "collectgarbage()"),
    ];
    for (preparation, work) in cases {
        let steps = steps(preparation, work);
        let all: u64 = steps.iter().sum();
        assert!(steps.iter().all(|step| step * 4 < all), "{work:.40}");
    }
}

#[test]
fn work_that_cannot_pause_is_bounded() {
    let sources = [
        &format!("{COLLIDING} for i = 1, 8000 do t[key(i)] = 1 end"),
        " loadstring((' '):rep(2e6))",
        "struct.size(('x'):rep(3e6))",
        "string.find('', ('x'):rep(6e6), 1, true)",
        &format!("local function f(...) return f({} ...) end f()", "1, ".repeat(200)),
        "local t, key = {}, ('x'):rep(2e6) setmetatable(t, {__index = t}) return t[key]",
    ];
    for source in sources {
        let reply = eval(
            &mut Engine::new(Rules::at(level::SCRIPTS)),
            &format!("pcall(function() {source} end) return 1"),
            LIMITS,
        );
        assert!(reply.starts_with("-ERR script exceeded its budget for one operation"), "{source}: {reply}");
    }
    let error =
        Engine::new(Rules::at(level::SCRIPTS)).compile(&vec![b' '; (1 << 20) + 1], "SHA").unwrap_err();
    assert!(error.ends_with(b"longer than 1 MiB"));
    let scopes = format!("local {}a return function() ", "a, ".repeat(190)).repeat(20);
    let error = Engine::new(Rules::at(level::SCRIPTS))
        .compile((scopes + &"b() ".repeat(9000)).as_bytes(), "SHA")
        .unwrap_err();
    assert!(error.ends_with(b"too many variables in scope"));
}

#[test]
fn library_functions_that_call_each_other_need_no_stack() {
    let run = || {
        let eval = |source| eval(&mut Engine::new(Rules::at(level::SCRIPTS)), source, LIMITS);
        assert_eq!(
            eval("local t = {} for i = 1, 3000 do t[i] = pcall end return (pcall(unpack(t)))"),
            ":1\r\n"
        );
        assert!(
            eval("return tostring(setmetatable({}, {__tostring = tostring}))").contains("stack overflow")
        );
    };
    std::thread::Builder::new().stack_size(256 << 10).spawn(run).unwrap().join().unwrap();
}

#[test]
fn loops_resume_from_any_key() {
    assert_eq!(reply("for k in next, {[('x'):rep(20)] = 1}, ('x'):rep(20) do end return 1"), ":1\r\n");
    assert_eq!(reply("for k in ipairs({}), {}, 1e300 do end return 1"), ":1\r\n");
}

#[test]
fn every_reply_passes_the_decoder() {
    let nested = |depth| reply(&format!("local t = 1 for i = 1, {depth} do t = {{t}} end return t"));
    let within_others = format!("*1\r\n*1\r\n{}", nested(30));
    assert!(within_others.ends_with(":1\r\n"));
    assert_eq!(frame_len(within_others.as_bytes()), Ok(Some(within_others.len())));
    assert_eq!(nested(31), "-ERR reply nested too deep\r\n");
    assert!(
        reply("local t = ('x'):rep(1e6) for i = 1, 29 do t = {t, t} end return t")
            .contains("longer than 48 MiB")
    );
    let odd = [
        "return {ok = long}",
        "return {err = long}",
        "error(long)",
        "return {big_number = long}",
        "return {big_number = 'x'}",
        "return {verbatim_string = {format = '', string = ''}}",
        "loadstring('error()', long)()",
    ];
    for source in odd {
        let source = format!("local long = ('1'):rep(1e5) {source}");
        for level in LEVELS {
            assert!(
                target::agreed::<Map>(source.as_bytes(), &Input { is_resp3: true, ..INPUT }, LIMITS, level)
                    .is_some()
            );
        }
    }
}

#[test]
fn endless_programs_end() {
    let budget = [
        "while true do end",
        "while true do pcall(error) end",
        "repeat pcall(function() while true do end end) until false",
        "local function f() return f() end f()",
        "return string.find(('a'):rep(3000), ('a?'):rep(3000) .. ('a'):rep(3000))",
        "table.sort({3, 2, 1}, function() while true do end end)",
        "('x'):gsub('x', function() while true do end end)",
        "coroutine.wrap(function() while true do end end)()",
        "for _ in ('x'):rep(100000):gmatch('(.-)(.-)(.-)y') do end",
        "while true do redis.call('PING') end",
    ];
    for source in budget {
        assert_eq!(
            eval(&mut Engine::new(Rules::at(level::SCRIPTS)), source, Limits { units: 50_000, ..LIMITS }),
            "-ERR script exceeded its budget script: SHA, on @user_script:1.\r\n",
            "{source}"
        );
    }
}

#[test]
fn programs_over_the_memory_limit_end() {
    let memory = [
        "local s = ('x'):rep(3e6) return s .. s .. s .. s .. s .. s .. s .. s .. s .. s .. s .. s .. s .. s",
        "return ('x'):rep(1e5):gsub('.+', ('%0'):rep(1e4))",
        "local s = ('x'):rep(1e6) .. 'y' local function f() s:gsub('y', f) end f()",
        "local t = {('x'):rep(7000):byte(1, -1)} local function f() table.sort(t, f) end f()",
        "local function f(...) f(...) end f(unpack({}, 1, 7000))",
        "local s = ('x'):rep(1e6) for i = 1, 15 do s = {s, s} end cmsgpack.pack(s)",
        "return ('x'):rep(1e10)",
        "local s = 'x' while true do s = s .. s end",
        "local t = {} while true do t[#t + 1] = {} end",
        "local function f(n) return coroutine.wrap(f)(n + 1) end return f(1)",
        "return string.format('%99d', 1):rep(1e7)",
        "return table.concat({('x'):rep(1e6), ('y'):rep(1e6)}, ('z'):rep(5e6), 1, 2):rep(9)",
    ];
    for source in memory {
        let mut error = String::new();
        let taken = allocation_counter::measure(|| error = reply(source)).bytes_max;
        assert!(taken < 4 * (8 << 20), "{source}: {taken} bytes");
        assert_eq!(error, "-ERR script exceeded its memory script: SHA, on @user_script:1.\r\n", "{source}");

        let (mut engine, limits) =
            (Engine::new(Rules::at(level::BOUNDS)), Limits { bytes: 4 << 20, ..LIMITS });
        let taken = allocation_counter::measure(|| error = eval(&mut engine, source, limits)).bytes_max;
        assert!(taken < 5 * (4 << 20), "{source}: {taken} bytes");
        // A sort now needs no memory, so that program only overflows the stack.
        assert!(engine.exceeded().is_some() || error.contains("stack overflow"), "{source}: {error}");
    }
}

/// Compiling any source must fit on a worker's stack, even in a debug build. A release build needs a quarter of it.
#[test]
fn deep_programs_need_little_stack() {
    const STACK_BYTES: usize = 2 << 20;
    let compile = || {
        let engine = Engine::new(Rules::at(level::SCRIPTS));
        let nested = [
            ("(", "1", ")"),
            ("{", "", "}"),
            ("f(", "", ")"),
            ("function() return ", "1", " end "),
            ("-", "x", ""),
        ];
        for (open, middle, close) in nested {
            for count in [50, 150, 190, 198, 20_000] {
                let source = format!("return {}{middle}{}", open.repeat(count), close.repeat(count));
                assert!(engine.compile(source.as_bytes(), "SHA").is_ok() || count > 50, "{open}");
            }
        }
        // Each level is a chain of operators of falling precedence, whose first operand is the next level.
        for count in [20, 50, 100, 150, 190] {
            let source =
                format!("return {}x{}", "(".repeat(count), ") * a + a .. a == a and a or a".repeat(count));
            assert!(engine.compile(source.as_bytes(), "SHA").is_ok() || count > 50, "{source}");
        }
        let chains = ["a + ", "a .. ", "a and ", "a or ", "a ^ ", "a == "];
        chains.iter().for_each(|link| {
            drop(engine.compile(format!("return {}a", link.repeat(20_000)).as_bytes(), "SHA"))
        });
    };
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(compile);
    assert!(thread.expect("a thread").join().is_ok());
}
