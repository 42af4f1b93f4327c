//! Powers and logarithms at the feature levels that round them differently. `ringfort-resp` tests the last bits.

use ringfort_lua::{Engine, Pool, Sha};
use ringfort_resp::{Rules, rounding};

use crate::{INPUT, LIMITS, finish, map::Map, text};

const LEVELS: [u16; 3] = [9, 10, 11];

#[test]
fn each_level_has_its_rounding_whichever_engine_compiled_the_script() {
    let powers = [
        "10^N",
        "(function(x) return x^N end)(10)",
        "('10')^'N'",
        "math.pow(10, N)",
        "loadstring('return 10^N')()",
    ];
    for power in powers {
        check(&format!("{power} == 1eN").replace('N', "-5"), [false, true, true]);
        check(&format!("{power} == 1eN").replace('N', "23"), [true, false, true]);
    }
    check("math.exp(1) == 2.718281828459045", [false, true, true]);
    check("math.log(3) == 1.0986122886681098", [false, true, true]);
}

/// Checks at which of [`LEVELS`] a condition holds.
fn check(condition: &str, expected: [bool; 3]) {
    for compiler in LEVELS {
        let (mut pool, source) = (Pool::default(), format!("return {condition}"));
        pool.give_back(Box::new(Engine::new(Rules::at(compiler))));
        let script = pool.script(&Sha::of(source.as_bytes()), source.as_bytes()).expect("it compiles");
        for (level, expected) in LEVELS.into_iter().zip(expected) {
            rounding::forget_foreign_results();
            let mut engine = Engine::new(Rules::at(level));
            engine.start(&script, &INPUT, LIMITS);
            let holds = text(&finish(&mut engine, &mut Map::default())) == ":1\r\n";
            assert!(holds == expected || rounding::has_foreign_result(), "{condition} at level {level}");
        }
    }
}

#[test]
fn only_powers_that_may_be_rounded_show_a_need_for_the_c_library() {
    let engine = Engine::new(Rules::NEWEST);
    let may_need = |source: &str| engine.compile(source.as_bytes(), "").unwrap().may_need_c_library();
    let rounded = ["return 10^-5", "return 2^ARGV[1]", "return math.exp(1)", "redis.call('json.numpowby')"];
    assert_eq!(rounded.map(may_need), [true; 4]);
    let others =
        ["return 2^53 + 10^6", "return ('a'):match('^[^:]')", "return math.log(3)", "redis.call('expire')"];
    assert_eq!(others.map(may_need), [false; 4]);
}
