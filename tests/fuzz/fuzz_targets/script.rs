#![no_main]

// `cargo test -p ringfort-lua` runs this target without a fuzzer.
#[path = "../src/script.rs"]
mod script;

libfuzzer_sys::fuzz_target!(|data: &[u8]| script::run(data));
