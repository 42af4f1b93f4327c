#![no_main]

// `cargo test -p ringfort-rdb --test rdb fuzz::` runs this target without a fuzzer.
#[expect(dead_code, reason = "the other targets use the rest")]
#[path = "../src/input.rs"]
mod input;
#[path = "../src/rdb.rs"]
mod rdb;

libfuzzer_sys::fuzz_target!(|data: &[u8]| rdb::run(data));
