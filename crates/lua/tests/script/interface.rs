//! Tests of the API that a host relies on: the pool, killing and charging a run, logging, shebangs and libraries.

use ringfort_lua::{Answered, Engine, Flags, Host, LogLevel, Pool, Script, Sha, Step, library_name};
use ringfort_resp::Rules;

use crate::{INPUT, LIMITS, eval, finish, map::Map, start, text};

#[test]
fn suspended_runs_share_a_script_and_nothing_else() {
    let source = b"local n = 0 for i = 1, 100 do n = n + redis.call('incr', 'k') end return n";
    let mut pool = Pool::default();
    let script: Script = pool.script(&Sha::of(source), source).unwrap();
    let mut runs = [(); 3].map(|()| (pool.take(Rules::at(ringfort_resp::level::SCRIPTS)), Map::default()));
    for (engine, map) in &mut runs {
        engine.start(&script, &INPUT, LIMITS);
        assert_eq!(engine.step(map, 500, &mut Vec::new()), Step::Paused);
    }
    for (mut engine, mut map) in runs {
        assert_eq!(std::thread::spawn(move || finish(&mut engine, &mut map)).join().unwrap(), b":5050\r\n");
    }
}

#[test]
fn the_pool_is_bounded_and_keeps_what_is_used() {
    let (mut pool, used) = (Pool::default(), Sha([255; 20]));
    pool.script(&used, b"return 1").unwrap();
    let large = format!("local a = 1 return {{{}}}", "-a,".repeat(10_000));
    for i in 0..80 {
        pool.script(&Sha([i; 20]), large.as_bytes()).unwrap();
        assert!(pool.script(&used, b"not compiled again").is_ok());
        assert!(pool.compiled_bytes() <= 16 << 20);
    }
    assert!(pool.script(&Sha([0; 20]), b"compiled again").is_err());
    assert!(pool.library(&used, b"return 1").is_err());
}

#[test]
fn memory_is_freed_after_a_large_run() {
    let source = "local t = {} for i = 1, 4e4 do t[i] = {function() i = i + 1 end, i .. 'some text to keep'} end \
    local function f(n) if n > 0 then pcall(f, n - 1) end end f(5000) \
    loadstring(('a = 1 '):rep(3e4)) string.find('', ('.'):rep(6e4)) return 'x' .. ('x'):rep(2e6)";
    let mut pool = Pool::default();
    let memory = allocation_counter::measure(|| {
        let mut engine = pool.take(Rules::at(ringfort_resp::level::SCRIPTS));
        assert!(eval(&mut engine, source, LIMITS).starts_with("$2000001"));
        pool.give_back(engine);
    });
    assert!(memory.bytes_max > 10 << 20);
    assert!(memory.bytes_current < 512 << 10, "{memory:?}");
}

#[test]
fn a_run_can_be_killed_or_charged() {
    let (mut engine, mut out) = (Engine::new(Rules::at(ringfort_resp::level::SCRIPTS)), Vec::new());
    start(&mut engine, "coroutine.wrap(function()\nwhile true do pcall(pcall, type, 1) end end)()", LIMITS);
    assert_eq!(engine.step(&mut Map::default(), 1000, &mut out), Step::Paused);
    engine.kill("ERR killed", &mut out);
    assert_eq!(text(&out), "-ERR killed script: SHA, on @user_script:2.\r\n");
    assert_eq!(eval(&mut engine, "return coroutine.running() or 1", LIMITS), ":1\r\n");

    struct Costly;
    impl Host for Costly {
        fn call(&mut self, command: &[&[u8]], _: bool, reply: &mut Vec<u8>) -> Answered {
            Map::default().call(command, false, reply)
        }
        fn take_units(&mut self) -> u32 {
            u32::MAX
        }
    }
    start(&mut engine, "return redis.call('ping')", LIMITS);
    assert!(finish(&mut engine, &mut Costly).starts_with(b"-ERR script exceeded its budget script"));
}

#[test]
fn the_host_gets_messages_and_decides_on_permissions() {
    struct Log(Vec<(LogLevel, String)>);
    impl Host for Log {
        fn call(&mut self, _: &[&[u8]], _: bool, _: &mut Vec<u8>) -> Answered {
            unreachable!("no command is sent")
        }
        fn log(&mut self, level: LogLevel, message: &[u8]) {
            self.0.push((level, text(message)));
        }
    }
    let (mut engine, mut log) = (Engine::new(Rules::at(ringfort_resp::level::SCRIPTS)), Log(Vec::new()));
    start(&mut engine, "redis.log(redis.LOG_WARNING, 'a', 1) redis.log(0, ('x'):rep(5000), 'y')", LIMITS);
    finish(&mut engine, &mut log);
    assert_eq!(log.0, [(LogLevel::Warning, "a 1".into()), (LogLevel::Debug, "x".repeat(1024))]);
    assert_eq!(eval(&mut engine, "return redis.acl_check_cmd('flushall') == false", LIMITS), ":1\r\n");
}

#[test]
fn shebangs_give_flags_and_names() {
    let flags = |source: &str| {
        Engine::new(Rules::at(ringfort_resp::level::SCRIPTS))
            .compile(source.as_bytes(), "SHA")
            .map(|script| script.flags())
            .map_err(|error| text(&error))
    };
    assert_eq!(flags("return 1"), Ok(None));
    assert_eq!(flags("#!lua flags=\n"), Ok(Some(Flags::default())));
    let both = flags("#!lua flags=allow-oom,no-writes\r\nreturn 1").unwrap().unwrap();
    assert!(both.has(Flags::NO_WRITES) && !both.has(Flags::NO_CLUSTER));
    assert!(both.names().eq(["no-writes", "allow-oom"]));
    assert_eq!(flags("#!lua").unwrap_err(), "ERR Invalid script shebang");
    assert_eq!(flags("#!js\n").unwrap_err(), "ERR Unexpected engine in script shebang: #!js");
    assert_eq!(flags("#!lua a=b\n").unwrap_err(), "ERR Unknown lua shebang option: a=b");
    assert_eq!(flags("#!lua flags=x\n").unwrap_err(), "ERR Unexpected flag in script shebang: x");
    assert_eq!(library_name(b"#!LUA name=\"lib\"\n"), Ok(&b"lib"[..]));
    assert_eq!(library_name(b"#!js name=a\n"), Err("ERR Engine 'js' not found".into()));
    assert_eq!(library_name(b"#!lua\n"), Err("ERR Library name was not given".into()));
    assert_eq!(Sha::from_hex(b"E0E1F9FABFC9D4800C877A703B823AC0578FF8DB"), Some(Sha::of(b"return 1")));
}

#[test]
fn libraries_register_from_any_function_but_only_while_they_load() {
    let source = b"#!lua name=lib\nlocal register = redis.register_function \
    local function add(name, f) redis.register_function(name, f) end \
    add('late', function() register('g', add) end)";
    let mut engine = Engine::new(Rules::at(ringfort_resp::level::SCRIPTS));
    let library = engine.compile_library(source).unwrap();
    engine.start_function(&library, b"LATE", &INPUT, LIMITS).unwrap();
    assert!(text(&finish(&mut engine, &mut Map::default())).contains("only be called on FUNCTION LOAD"));
    let endless = engine.compile_library(b"#!lua name=lib\nwhile true do end").unwrap();
    assert!(engine.functions(&endless, LIMITS).unwrap_err().ends_with(b"FUNCTION LOAD timeout"));
}
