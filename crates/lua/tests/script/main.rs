//! Tests of the engine through its public interface.

mod collector;
mod frozen;
mod golden;
mod interface;
mod library;
mod limits;
mod map;
mod mutations;
mod panics;
mod powers;
#[path = "../../../../tests/fuzz/src/script.rs"]
mod target;

use ringfort_lua::{Engine, Host, Input, Limits, Step};
use ringfort_resp::{Rules, level};

const LIMITS: Limits = Limits { units: 50_000_000, bytes: 256 << 20 };
const INPUT: Input<'_> = Input { keys: &[b"k1"], arguments: &[b"a1", b"a2"], seed: 0, is_resp3: false };

/// The feature levels at which the engine has different rules.
const LEVELS: [u16; 2] = [level::SCRIPTS, level::BOUNDS];

fn newest() -> Engine {
    Engine::new(Rules::NEWEST)
}

/// Steps a run to its end and returns its reply.
fn finish(engine: &mut Engine, host: &mut dyn Host) -> Vec<u8> {
    let mut reply = Vec::new();
    while engine.step(host, 1000, &mut reply) != Step::Done {
        assert!(reply.is_empty());
    }
    reply
}

fn start(engine: &mut Engine, source: &str, limits: Limits) {
    let script = engine.compile(source.as_bytes(), "SHA").map_err(|error| text(&error)).expect("valid Lua");
    engine.start(&script, &INPUT, limits);
}

fn eval(engine: &mut Engine, source: &str, limits: Limits) -> String {
    start(engine, source, limits);
    text(&finish(engine, &mut map::Map::default()))
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
