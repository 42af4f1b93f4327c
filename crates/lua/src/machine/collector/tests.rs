//! The steps on which the collector's determinism and safety rest. `tests/script/collector.rs` has the broad tests.

use ringfort_resp::{Rules, level};

use crate::{Answered, Engine, Host, Input, Limits, Step};

struct NoCommands;

impl Host for NoCommands {
    fn call(&mut self, _: &[&[u8]], _: bool, _: &mut Vec<u8>) -> Answered {
        unreachable!("the scripts send no commands")
    }
}

/// Runs a script with 8 KiB of memory. Returns its reply, units and bytes.
fn run(engine: &mut Engine, source: &str, slice: u32) -> (String, u64, usize) {
    let script = engine.compile(source.as_bytes(), "SHA").expect("valid Lua");
    let input = Input { keys: &[], arguments: &[], seed: 0, is_resp3: false };
    engine.start(&script, &input, Limits { units: 1_000_000, bytes: 8 << 10 });
    let mut reply = Vec::new();
    while engine.step(&mut NoCommands, slice, &mut reply) != Step::Done {}
    (String::from_utf8_lossy(&reply).into_owned(), engine.units_used(), engine.bytes_used())
}

fn fresh() -> Engine {
    Engine::new(Rules::at(level::BOUNDS))
}

#[test]
fn a_collection_starts_at_the_same_point_in_any_slices() {
    let source = "for i = 1, 99 do assert(#cjson.decode('[[1], [2], [3], [4], [5]]') == 5) end return 1";
    let whole = run(&mut fresh(), source, u32::MAX);
    assert_eq!(whole.0, ":1\r\n");
    assert_eq!(run(&mut fresh(), source, 0), whole);
}

#[test]
fn registers_of_an_earlier_run_are_not_marked() {
    let mut aged = fresh();
    run(&mut aged, "local a, b, c, d, e, f, g, h = {}, {}, {}, {}, {}, {}, {}, {}", u32::MAX);
    let source = "local a for i = 1, 99 do a = {} end local b, c, d, e, f, g, h, i = 1 return tostring({})";
    assert_eq!(run(&mut aged, source, u32::MAX), run(&mut fresh(), source, u32::MAX));
}

#[test]
fn a_substring_does_not_keep_its_string_alive() {
    let source = "local t = {} for i = 1, 20 do t[i] = (i .. ('x'):rep(999)):sub(1, 20) end return t[7]";
    assert_eq!(run(&mut fresh(), source, u32::MAX).0, format!("$20\r\n7{}\r\n", "x".repeat(19)));
}

#[test]
fn garbage_counts_below_level_7() {
    let source = "for i = 1, 999 do local t = {} end return 1";
    assert_eq!(run(&mut fresh(), source, u32::MAX).0, ":1\r\n");
    assert!(
        run(&mut Engine::new(Rules::at(level::SCRIPTS)), source, u32::MAX)
            .0
            .starts_with("-ERR script exceeded its memory")
    );
}
