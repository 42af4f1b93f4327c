//! Randomly mutated scripts must compile or be rejected without a panic, and must behave the same in repeated runs.
//!
//! `MUTATIONS=1000000 SEED=5 cargo test --release -p ringfort-lua mutations` for a long run.

use std::{
    fs,
    path::{Path, PathBuf},
};

use ringfort_lua::Limits;
use ringfort_resp::level;

use crate::{INPUT, collector::check_collecting_always, map::Map, newest, target};

const LIMITS: Limits = Limits { units: 20_000, bytes: 4 << 20 };

/// A xorshift random number generator.
struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 % end.max(1) as u64) as usize
    }
}

/// Splits source roughly into tokens: runs of word characters, and single other characters, including whitespace.
fn tokens(source: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = source;
    while let Some(first) = rest.chars().next() {
        let same = |c: char| (c.is_alphanumeric() || c == '_') == (first.is_alphanumeric() || first == '_');
        let is_word = first.is_alphanumeric() || first == '_';
        let len = if is_word { rest.find(|c| !same(c)).unwrap_or(rest.len()) } else { first.len_utf8() };
        let (token, after) = rest.split_at(len);
        tokens.push(token);
        rest = after;
    }
    tokens
}

/// Returns the statements, functions and scripts of the golden files, as material for mutation.
fn corpus() -> Vec<String> {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden");
    let mut corpus = Vec::new();
    for path in files(&golden.join("lua")) {
        if path.extension().is_some_and(|extension| extension == "lua") {
            let text = String::from_utf8_lossy(&fs::read(path).expect("golden files")).into_owned();
            corpus.extend(text.split("count = 0\n").map(str::to_owned).filter(|part| part.len() < 4000));
            corpus.extend(text.lines().map(str::to_owned));
        }
    }
    let scripts = fs::read_to_string(golden.join("redis.txt")).expect("golden files");
    corpus.extend(scripts.lines().step_by(2).map(str::to_owned));
    corpus
}

const EDGE_CASE_TOKENS: [&str; 40] = [
    "0",
    "-1",
    "1e308",
    "2^53",
    "-2^63",
    "0/0",
    "1/0",
    "nil",
    "...",
    "{}",
    "''",
    "setmetatable",
    "coroutine.wrap",
    "coroutine.yield",
    "pcall",
    "unpack",
    "string.rep",
    "table.sort",
    "string.gsub",
    "'%'",
    "'('",
    "'[a'",
    "'%f'",
    "select",
    "__index",
    "__newindex",
    "__lt",
    "__concat",
    "__call",
    "__eq",
    "next",
    "-2147483648",
    "4294967296",
    "struct.pack",
    "struct.unpack",
    "cmsgpack.unpack",
    "cjson.decode",
    "string.format",
    "'%99.99f'",
    "error",
];

fn mutated(corpus: &[String], random: &mut Random) -> String {
    let source = &corpus[random.below(corpus.len())];
    let mut tokens = tokens(source);
    let other = &corpus[random.below(corpus.len())];
    let others = self::tokens(other);
    for _ in 0..=random.below(4) {
        let (a, b) = (random.below(tokens.len()), random.below(tokens.len()));
        match random.below(7) {
            0 if !tokens.is_empty() => drop(tokens.remove(a)),
            1 if !tokens.is_empty() => tokens.swap(a, b),
            2 if !tokens.is_empty() => tokens.insert(a, tokens[b]),
            3 if !tokens.is_empty() => tokens[a] = EDGE_CASE_TOKENS[random.below(EDGE_CASE_TOKENS.len())],
            4 if !others.is_empty() && !tokens.is_empty() => tokens[a] = others[random.below(others.len())],
            5 if !others.is_empty() => {
                let start = random.below(others.len());
                let end = (start + random.below(12)).min(others.len());
                tokens.splice(a..a, others[start..end].iter().copied());
            }
            _ => tokens.insert(a, EDGE_CASE_TOKENS[random.below(EDGE_CASE_TOKENS.len())]),
        }
    }
    tokens.concat()
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten();
    let mut files: Vec<_> = entries.map(|entry| entry.expect("the folder is readable").path()).collect();
    files.sort();
    files
}

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

#[test]
fn mutated_scripts_run_deterministically() {
    let corpus = corpus();
    let mut random = Random(number("SEED", 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
    let mut ran = 0;
    let mut engines = [newest(), newest()];
    engines[1].collect_always();
    for round in 0..number("MUTATIONS", 5000) {
        let source = mutated(&corpus, &mut random);
        // With little memory, even a short run collects its garbage.
        let (level, bytes) = match round % 3 {
            0 => (level::SCRIPTS, LIMITS.bytes),
            1 => (level::NEWEST, LIMITS.bytes),
            _ => (level::NEWEST, 512 << random.below(4)),
        };
        if target::agreed::<Map>(source.as_bytes(), &INPUT, Limits { bytes, ..LIMITS }, level).is_some() {
            check_collecting_always(&mut engines, &source, Limits { units: 2000, ..LIMITS });
            ran += 1;
        }
    }
    assert!(ran > 100, "most do not even compile: {ran}");
}

#[test]
fn the_fuzz_target_holds() {
    let fuzz = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fuzz");
    let files = ["seeds/script", "corpus/script"].map(|folder| files(&fuzz.join(folder))).concat();
    let inputs: Vec<_> = files.iter().map(|file| fs::read(file).unwrap()).collect();
    inputs.iter().for_each(|input| target::run(input));
    let mut mutator = ringfort_testing::Mutator::new(number("SEED", 1));
    for _ in 0..number("MUTATIONS", 1500) {
        target::run(&mutator.one(&inputs));
    }
}
