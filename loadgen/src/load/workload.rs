//! Workloads: chooses the command and the key of each operation, and encodes it.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use super::keys::{Chooser, Records};
use super::template::{ELEMENT_DIGITS, Template};
use super::ycsb::{self, Ycsb};
use crate::encode;
use crate::rng::Rng;

pub use super::keys::Distribution;
pub use super::template::ELEMENTS_MAX;

/// Maximum number of keys. Their numbers have twelve digits, so that all names have the same length.
pub const KEYS_MAX: u64 = 1_000_000_000_000;
/// Maximum number of commands drawn to find one for a given node. For a node with 1 % of the keys, all of them miss
/// with a probability of about 10^-9.
const DRAWS_MAX: u32 = 2_000;
/// Maximum sum of the weights in a mix.
const WEIGHTS_MAX: u64 = 1_000_000;
/// Default number of elements in a collection: the number of fields in a YCSB record.
pub const ELEMENTS: u32 = 10;

/// A command of a mix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    /// `GET key:N`
    Get,
    /// `SET key:N value`
    Set,
    /// `INCR counter:N`. It has its own keys, because the values of `key:N` are not numbers.
    Incr,
    /// `APPEND append:N value`. It has its own keys, because they keep growing.
    Append,
    /// `MGET key:N ...`
    Mget,
    /// `MSET key:N value ...`
    Mset,
    /// `DEL key:N`
    Del,
    /// `HSET hash:N field:F value`
    Hset,
    /// `HGET hash:N field:F`
    Hget,
    /// `HGETALL hash:N`
    Hgetall,
    /// `SADD set:N M`. The member M starts with its number, and is as long as a value.
    Sadd,
    /// `SREM set:N M`
    Srem,
    /// `SISMEMBER set:N M`
    Sismember,
    /// `SMEMBERS set:N`
    Smembers,
    /// `LPUSH list:N M`
    Lpush,
    /// `LPOP list:N`. It pops what `fill` or LPUSH has added.
    Lpop,
    /// `LRANGE list:N 0 99`
    Lrange,
    /// `ZADD zset:N score M` (a random score each time)
    Zadd,
    /// `ZRANGE zset:N 0 99`
    Zrange,
}

impl Verb {
    /// The `fill --type` that writes what this command reads; `None` if it does not read.
    fn type_read(self) -> Option<&'static str> {
        match self {
            Self::Get | Self::Mget => Some("string"),
            Self::Hget | Self::Hgetall => Some("hash"),
            Self::Sismember | Self::Smembers => Some("set"),
            Self::Lpop | Self::Lrange => Some("list"),
            Self::Zrange => Some("zset"),
            _ => None,
        }
    }

    fn op(self) -> Op {
        match self {
            Self::Mget => Op::MANY_READS,
            _ if self.type_read().is_some() => Op::ONE_READ,
            _ => Op::ONE_COMMAND,
        }
    }
}

const VERBS: [(&str, Verb); 19] = [
    ("get", Verb::Get),
    ("set", Verb::Set),
    ("incr", Verb::Incr),
    ("append", Verb::Append),
    ("mget", Verb::Mget),
    ("mset", Verb::Mset),
    ("del", Verb::Del),
    ("hset", Verb::Hset),
    ("hget", Verb::Hget),
    ("hgetall", Verb::Hgetall),
    ("sadd", Verb::Sadd),
    ("srem", Verb::Srem),
    ("sismember", Verb::Sismember),
    ("smembers", Verb::Smembers),
    ("lpush", Verb::Lpush),
    ("lpop", Verb::Lpop),
    ("lrange", Verb::Lrange),
    ("zadd", Verb::Zadd),
    ("zrange", Verb::Zrange),
];

/// Commands and their weights, such as `get=90,set=10`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mix {
    weights: Vec<(Verb, u64)>,
    elements: u32,
    /// Number of commands between MULTI and EXEC; 0 sends single commands.
    transaction_commands: u16,
    /// Whether a GET that misses is followed by a SET of its key.
    has_write_on_miss: bool,
}

impl Mix {
    /// Creates a mix that contains only `verb`.
    pub fn only(verb: Verb) -> Self {
        Self {
            weights: vec![(verb, 1)],
            elements: ELEMENTS,
            transaction_commands: 0,
            has_write_on_miss: false,
        }
    }

    /// Sets the number of distinct elements per collection, clamped to `1..=ELEMENTS_MAX`.
    #[must_use]
    pub fn with_elements(self, elements: u32) -> Self {
        Self { elements: elements.clamp(1, ELEMENTS_MAX), ..self }
    }

    /// Makes each operation a transaction of `commands` commands; 0 sends single commands.
    #[must_use]
    pub(crate) fn in_transactions_of(self, commands: u16) -> Self {
        Self { transaction_commands: commands, ..self }
    }

    #[must_use]
    pub(crate) fn with_write_on_miss(self, has_write_on_miss: bool) -> Self {
        Self { has_write_on_miss, ..self }
    }

    pub(crate) fn has_write_on_miss(&self) -> bool {
        self.has_write_on_miss
    }

    /// Whether the mix should write after a miss, but has a read for which it cannot.
    pub(super) fn has_unwritten_misses(&self) -> bool {
        self.has_write_on_miss
            && self.weights.iter().any(|&(verb, _)| verb != Verb::Get && verb.type_read().is_some())
    }

    /// The number of distinct elements per collection.
    pub(crate) fn elements(&self) -> u32 {
        self.elements
    }

    /// The types that the mix reads, as `fill --type` names them.
    pub(crate) fn types_read(&self) -> BTreeSet<&'static str> {
        self.weights
            .iter()
            .filter(|(_, weight)| *weight > 0)
            .filter_map(|(verb, _)| verb.type_read())
            .collect()
    }
}

impl FromStr for Mix {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parts = Vec::new();
        for part in text.split(',') {
            let (name, weight) = part.split_once('=').unwrap_or((part, "1"));
            let Some((_, verb)) = VERBS.iter().find(|(known, _)| *known == name) else {
                return Err(format!(
                    "unknown command {name:?}: use {}",
                    VERBS.map(|(name, _)| name).join(", ")
                ));
            };
            let weight =
                weight.parse().map_err(|_| format!("{weight:?} is not a weight: use get=90,set=10"))?;
            parts.push((*verb, weight));
        }
        let sum = parts.iter().fold(0_u64, |sum, (_, weight)| sum.saturating_add(*weight));
        if sum == 0 || sum > WEIGHTS_MAX {
            return Err(format!("the weights' sum must be from 1 to {WEIGHTS_MAX}"));
        }
        Ok(Self { weights: parts, elements: ELEMENTS, transaction_commands: 0, has_write_on_miss: false })
    }
}

impl fmt::Display for Mix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, (verb, weight)) in self.weights.iter().enumerate() {
            let name = VERBS.iter().find(|(_, known)| known == verb).map_or("", |(name, _)| name);
            write!(f, "{}{name}={weight}", if n > 0 { "," } else { "" })?;
        }
        if self.has_write_on_miss {
            f.write_str(" with a write on miss")?;
        }
        if self.transaction_commands > 0 {
            write!(f, " in transactions of {}", self.transaction_commands)?;
        }
        Ok(())
    }
}

/// What a client sends.
#[derive(Debug, Clone)]
pub struct Workload {
    /// The commands to send.
    pub commands: Commands,
    /// How keys are chosen. `None` selects the default for `commands`.
    pub distribution: Option<Distribution>,
    /// Number of keys, `1..=KEYS_MAX`.
    pub keys: u64,
    /// Length of values in bytes; for YCSB, of each field.
    pub value_bytes: usize,
    /// Keys in one MGET or MSET.
    pub multi_keys: usize,
    /// The random seed. The same seed gives the same commands.
    pub seed: u64,
}

/// Which commands a client sends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Commands {
    /// Single commands, by weight.
    Mix(Mix),
    /// A workload of YCSB.
    Ycsb(Ycsb),
}

impl Commands {
    /// Whether the workload can run directly against cluster nodes: each operation must involve only one node.
    pub fn suits_a_cluster(&self) -> bool {
        match self {
            Self::Mix(mix) if mix.transaction_commands > 0 => false,
            Self::Mix(mix) => !mix.weights.iter().any(|(verb, _)| matches!(verb, Verb::Mget | Verb::Mset)),
            Self::Ycsb(ycsb) => !ycsb.letter.has_inserts(),
        }
    }
}

impl fmt::Display for Commands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mix(mix) => mix.fmt(f),
            Self::Ycsb(ycsb) => ycsb.fmt(f),
        }
    }
}

impl Workload {
    /// How keys are chosen.
    pub fn distribution(&self) -> Distribution {
        match (self.distribution, &self.commands) {
            (Some(distribution), _) => distribution,
            (None, Commands::Mix(_)) => Distribution::Uniform,
            (None, Commands::Ycsb(ycsb)) => ycsb.letter.distribution(),
        }
    }
}

/// Describes the replies to expect for an operation whose first commands have been encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Op {
    /// Number of replies before the last one.
    pub(super) more: u32,
    /// What to do when the last reply arrives.
    pub(super) last: Step,
}

/// What a reply means for its operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// The operation is complete.
    Last,
    /// The operation is complete, and its reply is a hit or a miss.
    Read,
    /// The operation is complete, and each element of its reply is a hit or a miss.
    ReadMany,
    /// The next reply belongs to the same operation.
    More,
    /// The operation is complete, and has inserted the record with this number.
    Inserted(u64),
    /// The record with this number has been read, and must now be written ([`Generator::update`]).
    Update(u64),
    /// The key with this number has been read, and must be written if it is missing ([`Generator::update`]).
    ReadOrWrite(u64),
    /// The reply lists the keys of a scan, whose records must now be read ([`Generator::read_all`]).
    ReadAll,
}

impl Op {
    pub(super) const ONE_COMMAND: Self = Self { more: 0, last: Step::Last };
    pub(super) const ONE_READ: Self = Self { more: 0, last: Step::Read };
    pub(super) const MANY_READS: Self = Self { more: 0, last: Step::ReadMany };
}

/// Generates the commands of one client.
#[derive(Debug)]
pub(super) struct Generator {
    rng: Rng,
    chooser: Chooser,
    records: Arc<Records>,
    source: Source,
    /// Number of commands between MULTI and EXEC; 0 sends single commands.
    transaction_commands: u16,
}

#[derive(Debug)]
enum Source {
    Mix {
        /// Each template with its cumulative weight, and the reply to expect.
        templates: Vec<(u64, Template, Op)>,
        weights: u64,
        /// The SET that follows a miss, if one does.
        write_on_miss: Option<Template>,
    },
    Ycsb(Box<ycsb::Source>),
}

impl Generator {
    /// Creates the generator of client number `client` of `clients`; all share `records`.
    pub(super) fn new(workload: &Workload, client: u64, clients: u64, records: &Arc<Records>) -> Self {
        let keys = workload.keys.clamp(1, KEYS_MAX);
        let chooser = Chooser::new(workload.distribution(), keys, (client, clients), records);
        let source = match &workload.commands {
            Commands::Mix(mix) => {
                let mut weights = 0;
                let templates = mix.weights.iter().map(|&(verb, weight)| {
                    weights += weight;
                    (weights, template(verb, workload, mix.elements), verb.op())
                });
                let write_on_miss =
                    mix.has_write_on_miss.then(|| template(Verb::Set, workload, mix.elements));
                Source::Mix { templates: templates.collect(), weights, write_on_miss }
            }
            Commands::Ycsb(ycsb) => Source::Ycsb(Box::new(ycsb::Source::new(*ycsb, workload))),
        };
        let transaction_commands = match &workload.commands {
            Commands::Mix(mix) => mix.transaction_commands,
            Commands::Ycsb(_) => 0,
        };
        Self {
            rng: Rng::new(workload.seed, client),
            chooser,
            records: Arc::clone(records),
            source,
            transaction_commands,
        }
    }

    /// Appends the next operation's commands.
    pub(super) fn next(&mut self, out: &mut Vec<u8>) -> Op {
        if self.transaction_commands == 0 {
            return self.next_plain(out);
        }
        encode::command(out, &[b"MULTI"]);
        for _ in 0..self.transaction_commands {
            self.next_plain(out);
        }
        encode::command(out, &[b"EXEC"]);
        Op { more: 1 + u32::from(self.transaction_commands), last: Step::Last }
    }

    fn next_plain(&mut self, out: &mut Vec<u8>) -> Op {
        match &self.source {
            Source::Mix { templates, weights, write_on_miss } => {
                let ticket = if templates.len() > 1 { self.rng.below(*weights) } else { 0 };
                let Some((_, template, op)) = templates.iter().find(|(end, ..)| ticket < *end) else {
                    return Op::ONE_COMMAND;
                };
                if write_on_miss.is_some() && *op == Op::ONE_READ {
                    let key = self.chooser.choose(&mut self.rng);
                    template.write(out, || key);
                    return Op { more: 0, last: Step::ReadOrWrite(key) };
                }
                template.write(out, || self.chooser.choose(&mut self.rng));
                template.choose_element(out, &mut self.rng);
                *op
            }
            Source::Ycsb(source) => source.next(&mut self.rng, &mut self.chooser, &self.records, out),
        }
    }

    /// Appends the next single-key operation whose key satisfies `is_own`. Returns `None` if many draws found none.
    pub(super) fn next_in(&mut self, out: &mut Vec<u8>, is_own: impl Fn(&[u8]) -> bool) -> Option<Op> {
        let start = out.len();
        for _ in 0..DRAWS_MAX {
            let op = self.next(out);
            if is_own(first_key(&out[start..])) {
                return Some(op);
            }
            out.truncate(start);
        }
        None
    }

    /// Appends the commands that create key number `key`. Of a mix, only the first command is used.
    pub(super) fn at(&self, key: u64, out: &mut Vec<u8>) -> Op {
        match &self.source {
            Source::Mix { templates, .. } => {
                if let Some((_, template, _)) = templates.first() {
                    template.write_first(out, key);
                }
                Op::ONE_COMMAND
            }
            Source::Ycsb(source) => source.insert(key, out),
        }
    }

    /// Appends the write of a read-modify-write, or the write that follows a miss.
    pub(super) fn update(&mut self, key: u64, out: &mut Vec<u8>) {
        match &self.source {
            Source::Ycsb(source) => source.update(&mut self.rng, key, out),
            Source::Mix { write_on_miss: Some(set), .. } => set.write(out, || key),
            Source::Mix { .. } => {}
        }
    }

    /// Appends the reads of a scan whose keys are the elements of the reply `keys`; returns their number.
    pub(super) fn read_all(&self, keys: &[u8], out: &mut Vec<u8>) -> u32 {
        match &self.source {
            Source::Ycsb(_) => ycsb::read_all(keys, out),
            Source::Mix { .. } => 0,
        }
    }

    /// Marks an insert as finished, whether or not it succeeded.
    pub(super) fn finish_insert(&self, number: u64) {
        self.records.finish_insert(number);
    }
}

/// Extracts the first argument, which is the key, from an encoded command.
pub(super) fn first_key(command: &[u8]) -> &[u8] {
    let key = command.split(|&byte| byte == b'\n').nth(4).unwrap_or_default();
    key.strip_suffix(b"\r").unwrap_or(key)
}

fn template(verb: Verb, workload: &Workload, elements: u32) -> Template {
    let value = noise(workload, workload.value_bytes);
    let value = value.as_slice();
    let many = workload.multi_keys;
    let on_field = |name, value| Template::of_element((name, "hash:"), elements, (b"field:", b""), value);
    let rest = value.get(ELEMENT_DIGITS..).unwrap_or_default();
    let on_member = |name| Template::of_element((name, "set:"), elements, (b"", rest), None);
    match verb {
        Verb::Get => Template::new("GET", "key:", 1, &[]),
        Verb::Set => Template::new("SET", "key:", 1, &[value]),
        Verb::Incr => Template::new("INCR", "counter:", 1, &[]),
        Verb::Append => Template::new("APPEND", "append:", 1, &[value]),
        Verb::Mget => Template::new("MGET", "key:", many, &[]),
        Verb::Mset => Template::new("MSET", "key:", many, &[value]),
        Verb::Del => Template::new("DEL", "key:", 1, &[]),
        Verb::Hset => on_field("HSET", Some(value)),
        Verb::Hget => on_field("HGET", None),
        Verb::Hgetall => Template::new("HGETALL", "hash:", 1, &[]),
        Verb::Sadd => on_member("SADD"),
        Verb::Srem => on_member("SREM"),
        Verb::Sismember => on_member("SISMEMBER"),
        Verb::Smembers => Template::new("SMEMBERS", "set:", 1, &[]),
        Verb::Lpush => Template::of_element(("LPUSH", "list:"), elements, (b"", rest), None),
        Verb::Lpop => Template::new("LPOP", "list:", 1, &[]),
        Verb::Lrange => Template::new("LRANGE", "list:", 1, &[b"0", b"99"]),
        Verb::Zadd => Template::of_scored(("ZADD", "zset:"), elements, rest),
        Verb::Zrange => Template::new("ZRANGE", "zset:", 1, &[b"0", b"99"]),
    }
}

/// Generates a value of random hexadecimal digits. A server might compress a value of identical bytes.
pub(super) fn noise(workload: &Workload, len: usize) -> Vec<u8> {
    let mut rng = Rng::new(workload.seed, u64::MAX);
    (0..len).map(|_| b"0123456789abcdef"[rng.index(16)]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn workload(mix: &str, distribution: &str) -> Workload {
        Workload {
            commands: Commands::Mix(mix.parse().expect("a mix")),
            distribution: Some(distribution.parse().expect("a distribution")),
            keys: 1000,
            value_bytes: 3,
            multi_keys: 2,
            seed: 1,
        }
    }

    fn generator(workload: &Workload) -> Generator {
        Generator::new(workload, 0, 1, &Arc::new(Records::new(workload.keys)))
    }

    fn text(mix: &str) -> String {
        let mut out = Vec::new();
        generator(&workload(mix, "sequential")).next(&mut out);
        String::from_utf8(out).expect("ASCII")
    }

    #[test]
    fn commands_have_their_bytes() {
        assert_eq!(text("get"), "*2\r\n$3\r\nGET\r\n$16\r\nkey:000000000000\r\n");
        assert_eq!(text("incr"), "*2\r\n$4\r\nINCR\r\n$20\r\ncounter:000000000000\r\n");
        let mset = text("mset");
        assert!(mset.starts_with("*5\r\n$4\r\nMSET\r\n$16\r\nkey:000000000000\r\n$3\r\n"), "{mset}");
        assert!(mset.contains("\r\n$16\r\nkey:000000000001\r\n$3\r\n"), "{mset}");
        let field = "$11\r\nfield:0000";
        let hset = text("hset");
        assert!(
            hset.starts_with(&format!("*4\r\n$4\r\nHSET\r\n$17\r\nhash:000000000000\r\n{field}")),
            "{hset}"
        );
        assert_eq!(hset.len(), text("hget").len() + "$3\r\nabc\r\n".len());
        assert_eq!(text("hgetall"), "*2\r\n$7\r\nHGETALL\r\n$17\r\nhash:000000000000\r\n");
        let sadd = text("sadd");
        assert!(sadd.starts_with("*3\r\n$4\r\nSADD\r\n$16\r\nset:000000000000\r\n$5\r\n0000"), "{sadd}");
    }

    #[test]
    fn elements_are_as_many_and_members_as_long_as_wanted() {
        let workload = Workload { value_bytes: 8, ..workload("sismember", "sequential") };
        let Commands::Mix(mix) = workload.commands.clone() else { panic!("a mix") };
        let workload = Workload { commands: Commands::Mix(mix.with_elements(300)), ..workload };
        let mut generator = generator(&workload);
        let mut seen = BTreeSet::new();
        for _ in 0..10_000 {
            let mut out = Vec::new();
            generator.next(&mut out);
            let text = String::from_utf8(out).expect("ASCII");
            let member = text.split("\r\n").nth(6).expect("a member").to_owned();
            assert_eq!(member.len(), 8);
            seen.insert(member);
        }
        assert_eq!(seen.len(), 300);
        assert!(seen.last().is_some_and(|last| last.starts_with("00299")), "{seen:?}");
    }

    #[test]
    fn a_new_hash_or_set_gets_all_of_its_elements() {
        let first = |mix: &str| {
            let commands = Commands::Mix(mix.parse::<Mix>().expect("a mix").with_elements(2));
            let mut out = Vec::new();
            generator(&Workload { commands, ..workload("get", "sequential") }).at(7, &mut out);
            String::from_utf8(out).expect("ASCII")
        };
        let value = first("set").split("\r\n").nth(6).expect("a value").to_owned();
        let pairs = format!("$11\r\nfield:00000\r\n$3\r\n{value}\r\n$11\r\nfield:00001\r\n$3\r\n{value}\r\n");
        assert_eq!(first("hset"), format!("*6\r\n$4\r\nHSET\r\n$17\r\nhash:000000000007\r\n{pairs}"));
        assert_eq!(
            first("sadd"),
            "*4\r\n$4\r\nSADD\r\n$16\r\nset:000000000007\r\n$5\r\n00000\r\n$5\r\n00001\r\n"
        );
    }

    /// Splits the single command in `out` into its name and arguments.
    fn words(out: &[u8]) -> Vec<&str> {
        assert_eq!(ringfort_resp::reply::frame_len(out), Ok(Some(out.len())));
        std::str::from_utf8(out).expect("ASCII").split("\r\n").skip(2).step_by(2).collect()
    }

    #[test]
    fn lists_and_sorted_sets_have_their_commands() {
        assert_eq!(words(text("lpush").as_bytes())[..2], ["LPUSH", "list:000000000000"]);
        assert_eq!(words(text("lpop").as_bytes()), ["LPOP", "list:000000000000"]);
        assert_eq!(words(text("lrange").as_bytes()), ["LRANGE", "list:000000000000", "0", "99"]);
        assert_eq!(words(text("zrange").as_bytes()), ["ZRANGE", "zset:000000000000", "0", "99"]);
    }

    #[test]
    fn zadd_gives_new_scores_to_the_members_that_fill_wrote() {
        let mut generator = generator(&Workload { value_bytes: 12, ..workload("zadd", "sequential") });
        let mut first = Vec::new();
        generator.at(7, &mut first);
        let filled: std::collections::BTreeMap<_, _> =
            words(&first)[2..].chunks(2).map(|pair| (pair[1], pair[0])).collect();
        assert_eq!(filled.len(), ELEMENTS as usize);
        assert!(!filled.values().is_sorted(), "{filled:?}");
        let mut scores = BTreeSet::new();
        for _ in 0..100 {
            let mut out = Vec::new();
            generator.next(&mut out);
            let ["ZADD", _, score, member] = words(&out)[..] else { panic!("{out:?}") };
            assert!(filled.contains_key(member), "{member}");
            scores.insert(score.parse::<u32>().expect("a score"));
        }
        assert!(scores.len() > 90, "{scores:?}");
    }

    #[test]
    fn a_transaction_is_one_operation() {
        let commands = Commands::Mix(Mix::only(Verb::Get).in_transactions_of(2));
        assert!(!commands.suits_a_cluster());
        let mut generator = generator(&Workload { commands, keys: 2, ..workload("get", "sequential") });
        let [first, second] = [0, 1].map(|n| format!("*2\r\n$3\r\nGET\r\n$16\r\nkey:{n:012}\r\n"));
        let expected = format!("*1\r\n$5\r\nMULTI\r\n{first}{second}*1\r\n$4\r\nEXEC\r\n");
        for _ in 0..2 {
            let mut out = Vec::new();
            assert_eq!(generator.next(&mut out), Op { more: 3, last: Step::Last });
            assert_eq!(out, expected.as_bytes());
        }
    }

    #[test]
    fn commands_for_a_node_have_its_keys_only() {
        let mut generator = generator(&workload("get=1,set=1,incr=1", "uniform"));
        for _ in 0..1_000 {
            let mut out = b"before".to_vec();
            assert!(generator.next_in(&mut out, |key| ringfort_ring::slot_of(key).0 % 3 == 1).is_some());
            let text = String::from_utf8(out).expect("ASCII");
            let key = text.split("\r\n").nth(4).expect("a key");
            assert_eq!(ringfort_ring::slot_of(key.as_bytes()).0 % 3, 1, "{text}");
        }
        let mut out = Vec::new();
        assert!(generator.next_in(&mut out, |_| false).is_none() && out.is_empty());
    }

    #[test]
    fn mixes_are_read_and_kept() {
        let workload = workload("get=90,set=10", "uniform");
        let mut generator = generator(&workload);
        let mut gets = 0;
        for _ in 0..10_000 {
            let mut out = Vec::new();
            generator.next(&mut out);
            gets += u32::from(out.starts_with(b"*2"));
        }
        assert!((8_800..9_200).contains(&gets), "{gets}");
        assert_eq!(workload.commands.to_string(), "get=90,set=10");
        for bad in ["", "get=", "foo=1", "get=0", "get=-1", "get=1,,set=2"] {
            assert!(bad.parse::<Mix>().is_err(), "{bad}");
        }
    }
}
