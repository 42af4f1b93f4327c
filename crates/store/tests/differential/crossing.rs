//! Crosses every option of every command on keys with every encoding of its type.
//!
//! The options come from the command table, so a new command or option is covered at once, or fails for lack of sample
//! values. Each case builds its keys, runs one command, and reads the keys back. The replies and the keys must be
//!
//! - the same in all encodings of one content, which needs no reference, and
//! - the same in `redis-server`, if that knows the command, its options and the encoding.
//!
//! Where a command has too many combinations of options for the gate, every pair of them is tried. `CROSSING=all` tries
//! far more, and every pair of encodings for two keys. `CROSSED=hscan,set` restricts the run to some commands.

mod exceptions;
mod fixtures;
mod ours;
mod pairs;
mod replies;
mod samples;
mod variants;

use std::{collections::BTreeMap, sync::LazyLock};

use fixtures::{Fixture, Kind, PAST_MS};
use ours::{Ours, is_write};
use replies::{Entries, has_word, is_equal, is_scan, properties, texts, whole_scan};
use ringfort_resp::{CommandSpec, Protocol, commands};
use variants::Docs;

use super::{
    Reference,
    generator::{VERSION, Words, is_of_a_module, shown, wall_clock_ms},
};

/// The keys that hold fixtures, and one that is absent. The patterns of SORT reach the second through the element `1`.
/// Their tag has slot 0, where SCAN starts.
const KEYS: [&str; 3] = ["{06S}a", "{06S}b1", "{06S}d"];
/// Number of differences that are shown for one command.
const SHOWN_MAX: usize = 3;

static IS_EXHAUSTIVE: LazyLock<bool> =
    LazyLock::new(|| std::env::var("CROSSING").is_ok_and(|it| it == "all"));

#[test]
fn every_option_works_in_every_encoding() {
    cross(Protocol::Resp2);
}

#[test]
fn every_option_works_in_every_encoding_in_resp3() {
    cross(Protocol::Resp3);
}

/// Splits a line into words, and replaces the placeholders of fixtures and samples.
fn words(line: &str) -> Words {
    let word = |word: &str| match word {
        "A" => KEYS[0].into(),
        "B" => KEYS[1].into(),
        "D" => KEYS[2].into(),
        "''" => Vec::new(),
        "ZERO" => vec![0],
        // Too long for a compact hash, set or sorted set.
        "LONG" => b"long".repeat(25),
        // Too long for a compact list, and for a string that is stored in its record.
        "HUGE" => b"huge".repeat(2100),
        // The reply of DIGEST for `two`.
        "DIGESTED" => format!("{:016x}", twox_hash::XxHash3_64::oneshot(b"two")).into(),
        "PAYLOAD" => ringfort_rdb::dump(
            &ringfort_rdb::Value::String(b"restored".to_vec()),
            ringfort_rdb::Dialect::Redis,
        ),
        _ if word.starts_with("B*") => word.replacen('B', KEYS[1].trim_end_matches('1'), 1).into(),
        _ => word.strip_prefix("F-").map_or_else(|| word.into(), |seq| format!("9000000000000-{seq}").into()),
    };
    line.split(' ').filter(|word| !word.is_empty()).map(word).collect()
}

#[expect(clippy::print_stdout, reason = "the counts show how much the reference knew")]
fn cross(protocol: Protocol) {
    let mut run = Run::start(protocol);
    let keys = run.prepare();
    let only = std::env::var("CROSSED").ok();
    // Documents and filters have one encoding each, and the reference lacks them.
    let rows = commands::rows().filter(|spec| !is_of_a_module(spec.name));
    for spec in rows.filter(|spec| spec.has_keys() || matches!(spec.name, "scan" | "keys")) {
        if only.as_ref().is_none_or(|only| only.split(',').any(|name| name == spec.name)) {
            run.command(spec, &keys);
        }
    }
    run.ours.store.check_invariants();
    println!("{} cases in {protocol:?}, {} of them compared with redis-server", run.cases, run.compared);
    let report = run.differences.iter().map(|(name, all)| {
        format!("== {name}: {} differences\n{}\n", all.len(), all[..all.len().min(SHOWN_MAX)].join("\n"))
    });
    assert!(run.differences.is_empty(), "\n{}", report.collect::<String>());
}

/// A fixture, with what [`Run::prepare`] has found out about it.
struct Key {
    fixture: Fixture,
    entries: Entries,
    /// Whether the reference can build the fixture.
    is_known: bool,
}

/// One command with its keys, and what the store made of it.
struct Case {
    /// The commands that build the keys. Empty if the previous case has left them as they were.
    setup: Vec<Words>,
    /// The command and the reads of the keys after it, with the properties of their replies.
    steps: Vec<(Words, Vec<u8>)>,
}

struct Run {
    ours: Ours,
    redis: Option<Reference>,
    /// Whether the reference has hash fields that expire.
    has_field_expiry: bool,
    cases: usize,
    compared: usize,
    differences: BTreeMap<&'static str, Vec<String>>,
}

impl Run {
    fn start(protocol: Protocol) -> Self {
        let (ours, redis) = (Ours::new(protocol), Reference::start(protocol));
        let mut run = Self {
            ours,
            redis,
            has_field_expiry: false,
            cases: 0,
            compared: 0,
            differences: BTreeMap::new(),
        };
        run.has_field_expiry = run.docs_of_reference("hpexpiretime").is_some();
        run
    }

    fn docs_of_reference(&mut self, name: &str) -> Option<Docs> {
        Docs::parse(&self.redis.as_mut()?.call(&words(&format!("COMMAND DOCS {name}"))))
    }

    /// Builds the templates, and checks that each fixture has the encoding that it claims, on both sides.
    fn prepare(&mut self) -> Vec<Key> {
        self.ours.now_ms = wall_clock_ms();
        let prepare = |fixture: Fixture| {
            fixture.template.iter().for_each(|words| drop(self.ours.apply(words)));
            let setup = [fixture.template.clone(), self.build(&[&fixture])].concat();
            let (ask, claimed) = (words("OBJECT ENCODING A"), fixture.encoding.split(',').next());
            let mut encodings = vec![self.ours.run(&ask)];
            let is_known = self.redis.as_mut().is_some_and(|redis| {
                let is_known = setup.iter().filter(|words| redis.call(words)[0] == b'-').count() == 0;
                // Redis has `listpack` for lists and sets since 7.2.
                encodings.extend((is_known && *VERSION >= (7, 2)).then(|| redis.call(&ask)));
                is_known
            });
            assert!(is_known || !self.has_field_expiry, "{fixture:?} cannot be built");
            for encoding in encodings.iter().filter(|_| !matches!(claimed, Some("*" | "none"))) {
                let found = texts(encoding).remove(0);
                if Some(found.as_str()) != claimed {
                    let text = format!("{} ({}) is {found}", fixture.content, fixture.encoding);
                    self.differences.entry("fixtures").or_default().push(text);
                }
            }
            let (read, width) = match fixture.kind {
                Kind::Hash => ("HGETALL A", 2),
                Kind::SortedSet | Kind::Geo => ("ZRANGE A 0 -1 WITHSCORES", 2),
                _ => ("SMEMBERS A", 1),
            };
            let all = texts(&self.ours.run(&words(read)));
            let entries = all.chunks(width).map(|it| (it[0].clone(), it[width - 1].clone())).collect();
            Key { fixture, entries, is_known }
        };
        fixtures::all().into_iter().map(prepare).collect()
    }

    /// Builds fixtures in the store, and returns the commands with which the reference does the same.
    fn build(&mut self, fixtures: &[&Fixture]) -> Vec<Words> {
        let (now_ms, mut setup) = (self.ours.now_ms, vec![words("DEL A B D")]);
        self.ours.apply(&setup[0]);
        for (fixture, key) in fixtures.iter().zip(KEYS) {
            let recipe = fixture.recipe(key.as_bytes());
            self.ours.now_ms = if fixture.has_expired { PAST_MS - 1 } else { now_ms };
            for words in &recipe {
                assert_ne!(self.ours.apply(words)[0], b'-', "{}", shown(words));
            }
            setup.extend(recipe);
        }
        self.ours.now_ms = now_ms;
        setup
    }

    /// A stream holds the times of its deliveries, so a copy of an old template would differ from a stream that is built now.
    fn rebuild_stream_templates(&mut self, keys: &[Key]) {
        let streams = keys.iter().map(|key| &key.fixture).filter(|fixture| fixture.kind == Kind::Stream);
        for words in streams.flat_map(|fixture| &fixture.template) {
            self.ours.apply(words);
            if let Some(redis) = &mut self.redis {
                redis.call(words);
            }
        }
    }

    /// Runs all variants of a command on all of its fixtures.
    fn command(&mut self, spec: &'static CommandSpec, keys: &[Key]) {
        let docs = Docs::of(spec);
        let Some(kinds) = samples::kinds(spec.name, docs.group()) else { return };
        let name = spec.name.replace('|', " ").to_ascii_uppercase();
        let variants = docs.variants(spec.name, if *IS_EXHAUSTIVE { 1000 } else { 50 });
        let commands: Vec<_> = variants.iter().map(|it| words(&format!("{name} {}", it.text))).collect();
        let mut untried = docs.tokens();
        let unknown: Option<Vec<_>> = self
            .docs_of_reference(spec.name)
            .map(|theirs| untried.difference(&theirs.tokens()).cloned().collect());
        // The first encoding of each content, and its results for each variant.
        let mut first = BTreeMap::new();
        self.ours.now_ms = wall_clock_ms();
        if kinds.contains(&Kind::Stream) {
            self.rebuild_stream_templates(keys);
        }
        for (pair, extent) in pairs::of(spec, kinds, keys) {
            let fixtures = pair.map(|key| &key.fixture);
            let (mut is_built, mut for_reference) = (false, Vec::new());
            for (n, command) in extent.select(&variants).map(|n| (n, &commands[n])) {
                if exceptions::is_skipped(command, fixtures) {
                    continue;
                }
                let setup = if is_built { Vec::new() } else { self.build(&fixtures) };
                is_built = !is_write(command) && !fixtures.iter().any(|fixture| fixture.has_expired);
                let steps = self.case(spec, command, pair);
                if steps[0].1[0] != b'-' {
                    untried.retain(|token| !has_word(command, token));
                }
                let contents = fixtures.map(|fixture| fixture.content.as_str());
                let (other, expected) =
                    first.entry((n, contents)).or_insert_with(|| (fixtures, steps.clone()));
                let source = format!("{} / {}", other[0].encoding, other[1].encoding);
                let differing = steps.iter().zip(expected.iter()).find(|((words, ours), (_, theirs))| {
                    !exceptions::shows_encoding(words, fixtures[0]) && !is_equal(words, ours, theirs)
                });
                if let Some((step, (_, theirs))) = differing {
                    self.report(spec, command, fixtures, step, &source, theirs);
                }
                let is_known =
                    unknown.as_ref().is_some_and(|all| !all.iter().any(|it| has_word(command, it)));
                for_reference.push(Case { setup, steps: if is_known { steps } else { Vec::new() } });
            }
            if unknown.is_some() && pair.iter().all(|key| key.is_known) {
                self.compare(spec, pair, &for_reference);
            }
        }
        if !untried.is_empty() {
            self.differences
                .entry(spec.name)
                .or_default()
                .push(format!("no case succeeded with {untried:?}"));
        }
    }

    /// Runs a command in the store, and after a write reads its keys.
    fn case(
        &mut self,
        spec: &'static CommandSpec,
        command: &Words,
        pair: [&Key; 2],
    ) -> Vec<(Words, Vec<u8>)> {
        self.cases += 1;
        let reply = self.ours.run(command);
        if spec.name == "spop" && matches!(reply[0], b'*' | b'~' | b'$') {
            let ask =
                [words("SMISMEMBER A none"), texts(&reply).into_iter().map(Vec::from).collect()].concat();
            assert!(
                !texts(&self.ours.run(&ask)).contains(&"Integer(1)".into()),
                "SPOP removes what it returns"
            );
        }
        // The pages of a scan are joined for the comparison, which hides whether COUNT had an effect.
        let fixture = &pair[0].fixture;
        let is_paged = fixture.is_long() && matches!(fixture.encoding, "hashtable" | "skiplist");
        if is_paged && spec.has_keys() && is_scan(command) && has_word(command, "3") {
            assert_ne!(texts(&reply)[0], "0", "{} ends after COUNT elements", shown(command));
        }
        let mut steps = vec![(command.clone(), reduced(command, reply, pair, |next| self.ours.run(next)))];
        if !is_write(command) {
            let reply = self.ours.apply(command);
            let logged = reduced(command, reply, pair, |next| self.ours.apply(next));
            if spec.command != ringfort_resp::Command::Object && !is_equal(command, &steps[0].1, &logged) {
                self.report(spec, command, pair.map(|key| &key.fixture), &steps[0], "from the log", &logged);
            }
            return steps;
        }
        let keys: Vec<_> = KEYS.into_iter().filter(|key| has_word(command, key)).collect();
        let is_across = spec.name == "move" || has_word(command, "DB");
        for database in 0..=u8::from(is_across) {
            if database == 1 {
                self.step("SELECT 1", &mut steps);
            }
            keys.iter().for_each(|key| self.read_key(spec, key, &mut steps));
            if database == 1 {
                self.step("DEL A B D", &mut steps);
                self.step("SELECT 0", &mut steps);
            }
        }
        steps
    }

    /// Reads all that a client can see of a key.
    fn read_key(&mut self, spec: &CommandSpec, key: &str, steps: &mut Vec<(Words, Vec<u8>)>) {
        let is_generated = steps[0].1 == b"+now\r\n";
        let reads: &[&str] = match &self.step(&format!("TYPE {key}"), steps)[..] {
            b"+none\r\n" => return,
            // With two keys, Redis does not write the count into the value.
            b"+string\r\n" if spec.name.starts_with("pf") => &["PFCOUNT KEY KEY"],
            b"+string\r\n" => &["GET KEY"],
            b"+hash\r\n" => &["HGETALL KEY", "HPEXPIRETIME KEY FIELDS 5 one two 1 none LONG"],
            b"+list\r\n" => &["LRANGE KEY 0 -1"],
            b"+set\r\n" if spec.name == "spop" => &["SCARD KEY"],
            b"+set\r\n" => &["SMEMBERS KEY"],
            b"+zset\r\n" => &["ZRANGE KEY 0 -1 WITHSCORES"],
            _ if is_generated => &["XLEN KEY"],
            _ => &["XINFO STREAM KEY FULL COUNT 8", "XREVRANGE KEY + - COUNT 2"],
        };
        // In Redis, the encoding of a string depends on its history, that of a hash on whether a field once had an
        // expiry, and that of a sorted set on whether SORT has read it.
        let is_settled = matches!(&steps[steps.len() - 1].1[..], b"+set\r\n" | b"+zset\r\n" | b"+list\r\n");
        let encoding =
            (is_settled && spec.name != "sort" && *VERSION >= (7, 2)).then_some(&"OBJECT ENCODING KEY");
        for read in reads.iter().chain(&["PEXPIRETIME KEY"]).chain(encoding) {
            self.step(&read.replace("KEY", key), steps);
        }
    }

    fn step(&mut self, line: &str, steps: &mut Vec<(Words, Vec<u8>)>) -> Vec<u8> {
        let words = words(line);
        let reply = properties(&words, self.ours.run(&words), &Entries::new());
        steps.push((words, reply.clone()));
        reply
    }

    /// Sends cases to the reference in one pipeline, and compares its replies.
    fn compare(&mut self, spec: &'static CommandSpec, pair: [&Key; 2], cases: &[Case]) {
        let Some(mut redis) = self.redis.take() else { return };
        let has_field_expiry = self.has_field_expiry;
        let is_sent = |(words, _): &&(Words, Vec<u8>)| has_field_expiry || words[0] != b"HPEXPIRETIME";
        let mut pipeline = Vec::new();
        for case in cases {
            pipeline.extend_from_slice(&case.setup);
            for (n, (command, _)) in case.steps.iter().filter(is_sent).enumerate() {
                // Inside a transaction nothing blocks, as in the store.
                let is_wrapped = n == 0 && spec.is_blocking;
                pipeline.extend(is_wrapped.then(|| words("MULTI")));
                pipeline.push(command.clone());
                pipeline.extend(is_wrapped.then(|| words("EXEC")));
            }
        }
        redis.send(&pipeline);
        // Receive everything first, because a scan sends further commands.
        let mut replies = pipeline.iter().map(|_| redis.reply()).collect::<Vec<_>>().into_iter();
        let fixtures = pair.map(|key| &key.fixture);
        for case in cases {
            replies.by_ref().take(case.setup.len()).for_each(drop);
            let mut is_settled = false;
            for (n, step) in case.steps.iter().filter(is_sent).enumerate() {
                let is_wrapped = n == 0 && spec.is_blocking;
                let mut reply = replies.nth(if is_wrapped { 2 } else { 0 }).expect("a reply to each command");
                reply.drain(..if is_wrapped { b"*1\r\n".len() } else { 0 });
                let theirs = reduced(&step.0, reply, pair, |next| redis.call(next));
                is_settled |= n == 0 && exceptions::may_differ(&step.0, fixtures);
                self.compared += usize::from(n == 0 && !is_settled);
                if !is_settled && !is_equal(&step.0, &step.1, &theirs) {
                    self.report(spec, &case.steps[0].0, fixtures, step, "redis-server", &theirs);
                    is_settled = true;
                }
            }
        }
        self.redis = Some(redis);
    }

    fn report(
        &mut self,
        spec: &'static CommandSpec,
        command: &Words,
        [a, b]: [&Fixture; 2],
        (read, ours): &(Words, Vec<u8>),
        source: &str,
        theirs: &[u8],
    ) {
        // Show the replies from shortly before their first difference.
        let start = ours.iter().zip(theirs).take_while(|(a, b)| a == b).count().saturating_sub(60);
        let cut =
            |text: &[u8]| text[start..].escape_ascii().to_string().chars().take(1200).collect::<String>();
        let then = if read == command { String::new() } else { format!("then {}", shown(read)) };
        self.differences.entry(spec.name).or_default().push(format!(
            "{:.200}{then}\n  on {} ({}) / {} ({})\n  ours: {}\n  {source}: {}",
            shown(command),
            a.content,
            a.encoding,
            b.content,
            b.encoding,
            cut(ours),
            cut(theirs)
        ));
    }
}

/// Returns the properties of a reply. `call` runs the further calls of a scan.
fn reduced(
    command: &Words,
    reply: Vec<u8>,
    [a, _]: [&Key; 2],
    call: impl FnMut(&Words) -> Vec<u8>,
) -> Vec<u8> {
    if is_scan(command) { whole_scan(command, reply, call) } else { properties(command, reply, &a.entries) }
}
