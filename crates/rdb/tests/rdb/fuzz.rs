//! Runs the fuzz target `rdb` without a fuzzer, on its seeds, its corpus and thousands of mutated copies of them.
//!
//! `FUZZ_INPUTS=n` sets the number of copies, and `FUZZ_SEED=n` selects different ones. The seeds are payloads and
//! files that real servers wrote.

#[expect(dead_code, unreachable_pub, reason = "other targets use the rest, from a crate of its own")]
#[path = "../../../../tests/fuzz/src/input.rs"]
mod input;
#[expect(unreachable_pub, reason = "the fuzzer uses it from another crate")]
#[path = "../../../../tests/fuzz/src/rdb.rs"]
mod rdb;

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
};

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a number"))
}

#[test]
fn the_target_holds() {
    let fuzz = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fuzz");
    let mut files: Vec<_> = ["seeds", "corpus"]
        .iter()
        .filter_map(|kind| std::fs::read_dir(fuzz.join(kind).join("rdb")).ok())
        .flatten()
        .map(|file| file.expect("the folder is readable").path())
        .collect();
    files.sort();
    let inputs: Vec<Vec<u8>> =
        files.iter().map(|file| std::fs::read(file).expect("the file is readable")).collect();
    let run = |what: &str, input: &[u8]| {
        let result = catch_unwind(AssertUnwindSafe(|| rdb::run(input)));
        assert!(result.is_ok(), "the target fails on {what}: {}", input.escape_ascii());
    };
    inputs.iter().zip(&files).for_each(|(input, file)| run(&file.display().to_string(), input));
    let mut mutator = ringfort_testing::Mutator::new(number("FUZZ_SEED").unwrap_or(1));
    for n in 0..number("FUZZ_INPUTS").unwrap_or(10_000) {
        run(&format!("changed input {n}"), &mutator.one(&inputs));
    }
}
