//! Compares the engine with output recorded from `lua5.1` and replies recorded from `redis-server`.

use std::{fs, path::Path};

use ringfort_lua::{Engine, Input, Limits, Sha};
use ringfort_resp::{Rules, level};

use crate::{INPUT, LEVELS, LIMITS, finish, map::Map, newest, target};

/// Reads a file from `tests/golden`.
fn golden(name: &str) -> Vec<u8> {
    fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name)).expect("a golden file")
}

/// Runs a golden program in slices of `slice` units, and returns what it printed.
fn printed(mut engine: Engine, name: &str, slice: u32) -> String {
    let (printed, done) = engine.run_open(&golden(&format!("lua/{name}.lua")), &format!("{name}.lua"), slice);
    assert_eq!(done, Ok(()), "{name}");
    String::from_utf8_lossy(&printed).into_owned()
}

#[test]
fn programs_print_what_lua_prints_wherever_they_stop() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/lua");
    let mut count = 0;
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_none_or(|extension| extension != "lua") {
            continue;
        }
        let name = path.file_stem().unwrap().to_string_lossy().into_owned();
        // Ignore the sign of NaN. In `lua5.1` it depends on the processor, while ours is fixed.
        let expected = String::from_utf8_lossy(&golden(&format!("lua/{name}.out"))).replace("-nan", "nan");
        let mut collecting = Engine::open(Rules::NEWEST);
        collecting.collect_always();
        for (engine, slice) in [
            (Engine::open(Rules::at(level::SCRIPTS)), 0),
            (Engine::open(Rules::NEWEST), u32::MAX),
            (collecting, 17),
        ] {
            let printed = printed(engine, &name, slice).replace("-nan", "nan");
            let differs = printed.lines().zip(expected.lines()).find(|(own, real)| own != real);
            assert_eq!(differs, None, "{name} in slices of {slice}");
            assert_eq!(printed.len(), expected.len(), "{name} in slices of {slice}");
        }
        count += 1;
    }
    assert!(count >= 10);
}

fn reply(engine: &mut Engine, map: &mut Map, source: &str, is_resp3: bool) -> String {
    match engine.compile(source.as_bytes(), "SHA") {
        Ok(script) => {
            engine.start(&script, &Input { is_resp3, ..INPUT }, LIMITS);
            escaped(&finish(engine, map))
        }
        Err(error) => escaped(&[b"-", &error[..], b"\r\n"].concat()),
    }
}

/// Returns the recorded scripts, each with the reply of Redis.
fn scripts() -> Vec<(String, String)> {
    recorded("redis.txt")
}

fn recorded(name: &str) -> Vec<(String, String)> {
    let text = String::from_utf8(golden(name)).expect("text");
    let lines: Vec<_> = text.lines().collect();
    lines.chunks(2).map(|pair| (pair[0].to_owned(), pair[1].trim_start().to_owned())).collect()
}

fn escaped(reply: &[u8]) -> String {
    let escape = |byte: &u8| match byte {
        b' '..=b'~' if *byte != b'\\' => char::from(*byte).to_string(),
        byte => format!("\\x{byte:02x}"),
    };
    reply.iter().map(escape).collect()
}

#[test]
fn scripts_reply_what_redis_replies() {
    for (i, mut engine) in engines().into_iter().enumerate() {
        let mut map = Map::default();
        for (source, expected) in scripts() {
            // A new table may get the serial number of one that was collected, as it may get its address in Redis.
            if i == 2 && source.contains("tostring({}) == tostring({})") {
                continue;
            }
            // Redis 7.4 has changed this text.
            let expected = if i > 0 { expected.replace("debug level", "log level") } else { expected };
            assert_eq!(reply(&mut engine, &mut map, &source, false), expected, "{source}");
        }
    }
}

/// Returns an engine of feature level 6, one of the newest level, and one that collects garbage at every chance.
fn engines() -> [Engine; 3] {
    let mut collecting = newest();
    collecting.collect_always();
    [Engine::new(Rules::at(level::SCRIPTS)), newest(), collecting]
}

/// `level_7.txt` has the replies of Redis 8.8 to scripts that answer differently from feature level 7 on.
#[test]
fn scripts_of_level_7_reply_what_redis_replies() {
    let [_, engines @ ..] = engines();
    for mut engine in engines {
        for (source, expected) in recorded("level_7.txt") {
            assert_eq!(reply(&mut engine, &mut Map::default(), &source, false), expected, "{source}");
        }
    }
}

/// In `protocols.txt`, each script is followed by the replies of Redis 7.2 in RESP2 and RESP3.
#[test]
fn replies_are_those_of_redis_in_both_protocols() {
    let (mut engine, mut map) = (Engine::new(Rules::at(level::SCRIPTS)), Map::default());
    let text = crate::text(&golden("protocols.txt"));
    for lines in text.lines().collect::<Vec<_>>().chunks(3) {
        let replies = [false, true].map(|is_resp3| reply(&mut engine, &mut map, lines[0], is_resp3));
        assert_eq!(replies, [lines[1].trim_start(), lines[2].trim_start()], "{}", lines[0]);
    }
}

#[test]
fn every_replica_stops_at_the_same_point_whatever_the_budget() {
    let mut compared = 0;
    for ((source, _), level) in scripts().iter().flat_map(|script| LEVELS.map(|level| (script, level))) {
        let run =
            |units, bytes| target::agreed::<Map>(source.as_bytes(), &INPUT, Limits { units, bytes }, level);
        let Some((_, units, bytes)) = run(20_000, 1 << 20) else { continue };
        for budget in [units / 3, units / 2, units * 3 / 4, units - 1, units] {
            run(budget, 1 << 20);
        }
        run(units, bytes.min(1 << 20) * 3 / 4);
        compared += 1;
    }
    assert!(compared >= 100, "only {compared} scripts have run");
}

/// Replicas that run different releases, or on different processors, must charge the same units and bytes.
#[test]
fn units_and_bytes_change_only_with_a_feature_level() {
    assert_eq!(hash_of_counts(level::SCRIPTS), "871cfef6b6083630fc9cfb5f8720f8c5153f451c");
    assert_eq!(hash_of_counts(level::BOUNDS), "50378fe7fcd5b28121ec80e3f7f6c8f92e08eb25");
}

fn hash_of_counts(level: u16) -> String {
    let (mut engine, mut map, mut counts) = (Engine::new(Rules::at(level)), Map::default(), String::new());
    let mut count = |engine: &Engine| counts += &format!("{} {}\n", engine.units_used(), engine.bytes_used());
    for (source, _) in scripts() {
        reply(&mut engine, &mut map, &source, false);
        count(&engine);
    }
    for name in ["basics", "captures", "errors", "order", "random_0", "random_1", "random_2"] {
        let mut engine = Engine::open(Rules::at(level));
        assert_eq!(engine.run_open(&golden(&format!("lua/{name}.lua")), name, 1000).1, Ok(()));
        count(&engine);
    }
    if level >= level::BOUNDS {
        for body in crate::collector::GARBAGE {
            crate::eval(
                &mut engine,
                &crate::collector::in_loop(body, 300),
                Limits { bytes: 64 << 10, ..LIMITS },
            );
            count(&engine);
        }
    }
    Sha::of(counts.as_bytes()).to_string()
}

#[test]
fn functions_reply_what_redis_replies() {
    engines().into_iter().for_each(check_functions);
}

fn check_functions(mut engine: Engine) {
    let text = String::from_utf8(golden("functions.txt")).expect("text");
    let lines: Vec<_> = text.lines().collect();
    let mut map = Map::default();
    for lines in lines.chunks(3) {
        let (body, loaded, expected) = (lines[0], lines[1].trim_start(), lines[2].trim_start());
        let source = format!("#!lua name=lib\n{body}");
        let library = engine
            .compile_library(source.as_bytes())
            .and_then(|library| engine.functions(&library, LIMITS).map(|_| library));
        let library = match library {
            Ok(library) => library,
            Err(error) => {
                assert_eq!(format!("-{}\\x0d\\x0a", escaped(&error)), loaded, "{body}");
                continue;
            }
        };
        assert_eq!(loaded, "loaded", "{body}");
        let mut reply = Vec::new();
        match engine.start_function(&library, b"f", &INPUT, LIMITS) {
            Ok(()) => reply = finish(&mut engine, &mut map),
            Err(_) => assert_eq!(expected, "", "{body}"),
        }
        assert_eq!(escaped(&reply), expected, "{body}");
    }
}
