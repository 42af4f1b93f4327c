//! Compares transactions, with errors at every stage and a second connection that writes to watched keys. Their keys are
//! in one slot, except for [`Target::Untagged`].

use super::Target;
use super::generator::{Generator, Words};
use super::link::{Counted, Disturbed, Link, slots, spans_slots, words};
use ringfort_testing::slot_of;

/// Commands sent before MULTI. In all lists, `@` stands for one of a few keys and `#` for a database.
const BEFORE: &[&str] = &[
    "WATCH @",
    "WATCH @",
    "WATCH @",
    "WATCH @ @",
    "WATCH @ @ @",
    "WATCH",
    "UNWATCH",
    "UNWATCH x",
    "EXEC",
    "EXEC x",
    "DISCARD",
    "MULTI x",
    "GET @",
    "SET @ 1",
    "SELECT #",
    "NOSUCH",
    "RESET",
];

/// Writes that may change their key, leave it unchanged, or hit the wrong type.
const WRITES: &[&str] = &[
    "SET @ 1",
    "SET @ 1 NX",
    "INCR @",
    "DEL @",
    "SADD @ a",
    "SREM @ b",
    "EXPIRE @ 100000",
    "PERSIST @",
    "RENAME @ @",
    "MSET @ 1 @ 2",
    "MOVE @ #",
    "COPY @ @ DB # REPLACE",
    "SELECT #",
];

/// Database-wide writes for the second connection. Only for a proxy: a node would apply them to just some of the keys.
const WHOLE_DATABASES: &[&str] = &["FLUSHDB", "SWAPDB # #"];

const READS: &[&str] = &["GET @", "MGET @ @", "EXISTS @ @", "SMEMBERS @", "TYPE @", "SELECT #"];

/// Scripts for a distributed transaction, which logs their commands instead of them.
const SCRIPTS: &[&str] = &[
    "EVAL return(redis.pcall('incr',KEYS[1])) 1 @",
    "EVAL return{redis.call('del',KEYS[1]),redis.call('sadd',KEYS[1],'a'),redis.call('smembers',KEYS[1])} 1 @",
    "EVAL redis.call('set',KEYS[1],'a','ex',100000)return(redis.pcall('incr',KEYS[1])) 1 @",
    "EVAL redis.call('set',KEYS[1],7)error('halfway') 1 @",
    "EVAL redis.call('select',ARGV[1])return(redis.pcall('append',KEYS[1],'1')) 1 @ #",
    "EVAL redis.setresp(3)return(redis.pcall('get',KEYS[1])) 1 @",
    "EVAL return(ARGV) 0 a b",
    "EVALSHA 0000000000000000000000000000000000000000 1 @",
];

/// Scripts with declared and undeclared keys in several slots.
const SCRIPTS_OVER_SLOTS: &[&str] = &[
    "EVAL return{redis.pcall('incr',KEYS[1]),redis.pcall('incr',KEYS[2]),redis.call('mget',KEYS[1],KEYS[2])} 2 @ @",
    "EVAL redis.call('set',KEYS[1],5)return(redis.call('rename',KEYS[1],ARGV[1])) 1 @ @",
    "EVAL redis.call('set',ARGV[1],ARGV[2])return(redis.pcall('get',redis.call('get',ARGV[1]))) 0 @ @",
    "EVAL redis.call('set',KEYS[1],7)redis.call('del',ARGV[1])error('halfway') 1 @ @",
    "EVAL redis.call('set',ARGV[1],8)redis.call('sadd',ARGV[2],'a')redis.call('sunionstore',ARGV[3],ARGV[2],ARGV[1]) 0 @ @ @",
    "EVAL redis.call('select',ARGV[1])return{redis.pcall('copy',KEYS[1],ARGV[2],'db',ARGV[3]),redis.call('type',ARGV[2])} 1 @ # @ #",
    "EVAL redis.setresp(3)return{redis.pcall('sinter',KEYS[1],ARGV[1]),redis.pcall('get',ARGV[1])} 1 @ @",
    "EVAL_RO return{redis.call('exists',ARGV[1],ARGV[2]),redis.pcall('del',ARGV[1])} 0 @ @",
];

/// Scripts that hold all slots, which takes long. `@*` matches some keys of one connection.
const SCRIPTS_WITH_KEYS: &[&str] = &[
    "EVAL redis.call('set',KEYS[1],1)local\tk=redis.call('keys',ARGV[1])table.sort(k)return(k) 1 @ @*",
    "EVAL for\t_,k\tin\tipairs(redis.call('keys',ARGV[1]))do\tredis.call('del',k)end\treturn(redis.call('keys',ARGV[1])) 0 @*",
];

/// Flushes and swaps for a transaction, some of them in scripts.
const FLUSHES: &[&str] = &[
    "FLUSHDB",
    "FLUSHDB NOW",
    "FLUSHALL ASYNC",
    "SWAPDB # #",
    "SWAPDB # #",
    "SWAPDB # x",
    "EVAL redis.call('set',KEYS[1],1)redis.call('swapdb',ARGV[1],ARGV[2])return(redis.call('type',KEYS[1])) 1 @ # #",
    "EVAL redis.call('set',KEYS[1],1)redis.call('flushdb')redis.call('incr',ARGV[1])error('halfway') 1 @ @",
    "EVAL_RO return(redis.pcall('flushall')) 0",
];

/// Connection commands, and errors that do not abort the transaction.
const HARMLESS: &[&str] = &[
    "PING",
    "PING a b",
    "ECHO x",
    "CLIENT SETNAME inside",
    "CLIENT GETNAME",
    "COMMAND GETKEYS get k",
    "CONFIG GET nosuch",
    "SELECT #",
    "SELECT 32",
    "SELECT x",
    "MULTI",
    "WATCH @",
    "UNWATCH",
    "HSET @ a 1 b",
    "MSET @ 1 @",
    "SET @ 1 NOSUCH",
];

/// Errors that make EXEC abort the transaction.
const FATAL: &[&str] = &[
    "NOSUCH @",
    "GET",
    "SET @",
    "ECHO",
    "CLIENT NOSUCH",
    "OBJECT ENCODING",
    "MULTI x",
    "DISCARD x",
    "WATCH",
];

/// Ways to end a transaction other than a valid EXEC.
const ENDS: &[&str] = &["DISCARD", "DISCARD", "EXEC x", "RESET"];

/// What the remaining connections do meanwhile.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Others {
    Idle,
    /// The other clients use keys of their own, so no whole database may change.
    Busy,
}

/// Runs a few random transactions on `link` while `other` interferes, and compares all replies.
pub(crate) fn compare(
    link: &mut Link,
    other: &mut Link,
    target: Target,
    others: Others,
) -> Result<Vec<Counted>, Disturbed> {
    let tag = link.generator.random(link.tags().len() as u64) as usize;
    let tag = link.tags().swap_remove(tag);
    let endpoint = link.endpoint_of(&tag)?;
    link.reset();
    let mut counted = Vec::new();
    for _ in 0..3 {
        let mut script = Script {
            protocol: link.protocol,
            generator: &mut link.generator,
            target,
            tag: &tag,
            all: Vec::new(),
        };
        let mut interference = script.interference(others);
        let mut first = script.transaction();
        if link.generator.random(4) != 0 {
            interference.insert(0, words("SELECT 0"));
        }
        // Split the transaction at a random point, and let the other connection write in between.
        let second = first.split_off(link.generator.random(first.len() as u64) as usize);
        counted.push(link.compare(&first, Some(endpoint))?);
        counted.push(other.compare(&interference, None)?);
        counted.push(link.compare(&second, Some(endpoint))?);
    }
    link.reset();
    Ok(counted)
}

/// Builds a few [scripts over slots](SCRIPTS_OVER_SLOTS) outside a transaction, each followed by a read.
pub(crate) fn scripts_over_slots(link: &mut Link) -> Vec<Words> {
    let tag = link.generator.random(link.tags().len() as u64) as usize;
    let (tag, protocol, target) = (&link.tags().swap_remove(tag), link.protocol, link.target);
    let mut script = Script { generator: &mut link.generator, protocol, target, tag, all: Vec::new() };
    let last = if script.generator.random(10) == 0 { SCRIPTS_WITH_KEYS } else { SCRIPTS_OVER_SLOTS };
    for lines in [WRITES, SCRIPTS_OVER_SLOTS, READS, last, READS] {
        script.line(lines);
    }
    script.all
}

/// Builds a transaction with [flushes and swaps](FLUSHES) between its writes and reads, and one more behind it.
pub(crate) fn flushes(link: &mut Link) -> Vec<Words> {
    let (protocol, target) = (link.protocol, link.target);
    let mut script = Script { generator: &mut link.generator, protocol, target, tag: "", all: Vec::new() };
    let round = [WRITES, WRITES, FLUSHES, READS, WRITES];
    for lines in [&[&["MULTI"][..]][..], &round, &round, &[&["EXEC"]], &round, &[&["SELECT 0"]]].concat() {
        script.line(lines);
    }
    script.all
}

/// Builds commands on the keys of one hash tag, or for [`Target::Untagged`] on any keys of its generator.
struct Script<'a> {
    generator: &'a mut Generator,
    protocol: &'static str,
    target: Target,
    tag: &'a str,
    all: Vec<Words>,
}

impl Script<'_> {
    fn interference(&mut self, others: Others) -> Vec<Words> {
        for _ in 0..self.generator.random(3) {
            self.line(WRITES);
        }
        if self.target != Target::Nodes && others == Others::Idle && self.generator.random(20) == 0 {
            self.line(WHOLE_DATABASES);
        }
        core::mem::take(&mut self.all)
    }

    fn transaction(mut self) -> Vec<Words> {
        for _ in 0..self.generator.random(4) {
            self.line(BEFORE);
        }
        self.line(&["MULTI"]);
        let is_read = self.generator.random(4) == 0;
        let is_untagged = self.target == Target::Untagged;
        let lens: &[u8] = if is_untagged { &[1, 2, 3, 5, 12, 30] } else { &[0, 1, 1, 2, 3, 5, 12] };
        for _ in 0..self.generator.one_of(lens) {
            // Long transactions need a lower share of fatal errors.
            match self.generator.random(if is_untagged { 80 } else { 30 }) {
                0 => self.line(FATAL),
                1..8 => self.line(HARMLESS),
                8..14 if !is_read => self.line(WRITES),
                36..48 if !is_read => self.all.extend(step_over_slots(self.generator, |_| true)),
                14..26 | 48.. if !is_read => self.step(),
                30..33 if !is_read => self.line(SCRIPTS),
                33..36 if !is_read => self.line(SCRIPTS_OVER_SLOTS),
                _ => self.line(READS),
            }
        }
        let is_executed = self.generator.random(8) != 0;
        self.line(if is_executed { &["EXEC"] } else { ENDS });
        self.line(READS);
        self.all
    }

    /// Adds a random command of any kind.
    fn step(&mut self) {
        self.all.extend(match self.target {
            Target::Untagged => step_with(self.generator, |_| true, |_| true),
            _ => step_of_slot(self.generator, self.tag, |_| true),
        });
    }

    fn line(&mut self, lines: &[&str]) {
        let line = self.generator.one_of(lines);
        let word = |word| match word {
            "@" if self.target == Target::Untagged => {
                let tag = self.generator.random(self.generator.tags().len() as u64) as usize;
                let n = self.generator.random(2);
                format!("{}watched-key:{n}", self.generator.tags()[tag]).into_bytes()
            }
            "@*" => format!("{}watched-key:*", self.tag).into_bytes(),
            "@" => format!("{}watched-key:{}", self.tag, self.generator.random(3)).into_bytes(),
            "#" => self.generator.database().to_string().into_bytes(),
            word => word.into(),
        };
        self.all.push(line.split(' ').map(word).collect());
        if line == "RESET" {
            self.all.push(words(&format!("HELLO {}", self.protocol)));
        }
    }
}

/// Draws steps from the generator until all their commands are wanted and use only keys with `tag`. In an
/// unsharded database, any keys will do.
pub(crate) fn step_of_slot(
    generator: &mut Generator,
    tag: &str,
    is_wanted: fn(&Words) -> bool,
) -> Vec<Words> {
    let slot = slot_of(tag.as_bytes()).0;
    let is_unsharded = generator.is_unsharded();
    step_with(generator, |other| is_unsharded || other == slot, is_wanted)
}

/// Draws steps from the generator until all their commands are wanted, and one such as RENAME spans slots.
pub(crate) fn step_over_slots(generator: &mut Generator, is_wanted: fn(&Words) -> bool) -> Vec<Words> {
    let mut steps = core::iter::repeat_with(|| step_with(generator, |_| true, is_wanted));
    steps.find(|step| step.iter().any(spans_slots)).unwrap_or_default()
}

/// Draws steps from the generator until all their commands are wanted and have keys, whose slots `is_own` accepts.
pub(crate) fn step_with(
    generator: &mut Generator,
    is_own: impl Fn(u16) -> bool + Copy,
    is_wanted: impl Fn(&Words) -> bool,
) -> Vec<Words> {
    let fits = |words: &Words| {
        is_wanted(words)
            && slots(words).is_some_and(|(spec, mut slots)| {
                // Redis 7.0 does not support WITHSCORE.
                let is_newer = matches!(spec.name, "zrank" | "zrevrank") && 3 < words.len();
                // Redis Cluster finds keys after a malformed count such as `1.0`, where Ringfort finds none.
                let has_key = slots.next().is_some_and(is_own);
                has_key && !is_newer && spec.name != "object|refcount" && slots.all(is_own)
            })
    };
    let step = core::iter::repeat_with(|| generator.step()).find(|step| step.iter().all(fits));
    step.unwrap_or_default()
}
