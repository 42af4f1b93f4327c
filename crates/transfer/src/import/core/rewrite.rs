//! Turns the commands of a replication stream into commands that have the same effect in a following database.
//!
//! A primary sends only writes that have succeeded, apart from BF.ADD, and has already replaced what is random. What is left
//! to do:
//!
//! - Relative expiries, which Redis sends up to version 6.2, become absolute, because an import's commands run at the time 0.
//! - Conditions that have held, and options that Ringfort lacks and that change no key, are dropped.
//! - Commands that treat their keys one by one are divided, so that each part needs only one partition.
//! - MULTI and EXEC become no action. The [reader](super::StreamReader) notes which commands belong together.
//!
//! # Invariants
//! - Whatever the source sends, an [`Action`] changes only keys or functions, and never blocks.

use ringfort_resp::{
    Command, CommandDecoder, CommandSpec, Limits, ProtocolError, Status, commands, parse_i64,
};

/// Most bytes of a key or a name that an error quotes.
const QUOTED_BYTES_MAX: usize = 128;

/// The latest expiry of a hash's field, in the year 4199. Only Valkey takes later ones, which an import moves to this time.
pub(crate) const FIELD_EXPIRY_MS_MAX: u64 = (1 << 46) - 1;

/// Commands that change nothing that Ringfort keeps. PFCOUNT and PFDEBUG change only how a value is stored.
const IGNORED: [&str; 9] =
    ["ping", "replconf", "publish", "spublish", "script", "pfcount", "pfdebug", "xcfgset", "xidmprecord"];

/// The options of SET and its kin that decide the expiry, each with its number of values.
const EXPIRIES: [(&str, usize); 6] =
    [("ex", 1), ("px", 1), ("exat", 1), ("pxat", 1), ("keepttl", 0), ("persist", 0)];
/// Their other options, which decide only whether the command writes, or what it answers.
const CONDITIONS: [(&str, usize); 9] = [
    ("nx", 0),
    ("xx", 0),
    ("fnx", 0),
    ("fxx", 0),
    ("get", 0),
    ("ifeq", 1),
    ("ifne", 1),
    ("ifdeq", 1),
    ("ifdne", 1),
];

type Args = Vec<Vec<u8>>;

/// What the import must do for a command of the source. Databases have the source's numbers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Executes a command on keys.
    Write(Write),
    /// Removes the source's keys from one database, or with `None` from all.
    Flush(Option<u64>),
    /// Swaps two databases.
    Swap(u64, u64),
    /// Executes FUNCTION with these arguments, its name first.
    Function(Args),
    /// The command has no counterpart. Holds its name and its first argument, fit for printing.
    Unsupported(String),
}

/// A command on keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    /// The selected database.
    pub database: u64,
    /// The name and the arguments. The arity is right, and there is at least one key.
    pub args: Args,
    /// The index of the argument that names a second database, in MOVE and COPY.
    pub target_at: Option<usize>,
    /// The command's entry in the command table.
    pub spec: &'static CommandSpec,
}

/// Why a stream cannot be followed any further.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StreamError {
    /// The bytes are no command, or one beyond the reader's limits.
    #[error("a command is malformed or too large ({0})")]
    Protocol(#[from] ProtocolError),
    /// A command names a database by something other than a number.
    #[error("a command names an invalid database")]
    Database,
    /// A key arrives from another primary, whose stream has no order with this one.
    #[error("slots are moving between the primaries of the source")]
    Resharding,
}

/// The incremental reader of one stream.
#[derive(Debug, Default)]
pub struct Rewriter {
    decoder: CommandDecoder,
    buffer: Vec<u8>,
    /// The bytes of `buffer` that are decoded.
    taken: usize,
    decoded_bytes: u64,
    pub(super) database: u64,
    /// Whether the latest MULTI still lacks its EXEC.
    pub(super) is_in_multi: bool,
    /// The time of a feed's latest PING.
    pub(super) source_ms: u64,
}

impl Write {
    /// Iterates over the command's keys.
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.spec.keys_among(self.args.len(), |i| &self.args[i]).map(|i| &self.args[i][..])
    }

    /// The second database of MOVE or COPY.
    pub fn target(&self) -> Option<u64> {
        database(&self.args[self.target_at?]).ok()
    }

    /// The command's name and first key, fit for printing.
    pub fn describe(&self) -> String {
        describe(&self.args[0], self.keys().next())
    }
}

impl Rewriter {
    /// Creates a reader that refuses commands beyond `limits`. The default has the limits of Ringfort's clients.
    pub fn new(limits: Limits) -> Self {
        Self { decoder: CommandDecoder::new(limits), ..Self::default() }
    }

    /// Appends received bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.drain(..std::mem::take(&mut self.taken));
        self.buffer.extend_from_slice(bytes);
    }

    /// The length of all commands that have been returned, by which they have advanced the replication offset.
    pub fn decoded_bytes(&self) -> u64 {
        self.decoded_bytes
    }

    /// Returns the actions for the next command; `None` if more bytes are needed. Relative expiries count from `now_ms`.
    ///
    /// # Errors
    /// The stream cannot be followed any further.
    pub fn next_command(&mut self, now_ms: u64) -> Result<Option<Vec<Action>>, StreamError> {
        let rest = &self.buffer[self.taken..];
        let Status::Complete { consumed } = self.decoder.decode(rest)? else { return Ok(None) };
        let args: Args = self.decoder.iter(rest).map(<[u8]>::to_vec).collect();
        (self.taken, self.decoded_bytes) = (self.taken + consumed, self.decoded_bytes + consumed as u64);
        self.rewrite(args, now_ms).map(Some)
    }

    fn rewrite(&mut self, mut args: Args, now_ms: u64) -> Result<Vec<Action>, StreamError> {
        let Some(name) = args.first_mut() else { return Ok(Vec::new()) };
        name.make_ascii_lowercase();
        let action = match (&args[0][..], &args[1..]) {
            (b"ping", [time]) => {
                self.source_ms = parse_i64(time).and_then(|ms| ms.try_into().ok()).unwrap_or(self.source_ms);
                return Ok(Vec::new());
            }
            (name, _) if IGNORED.iter().any(|ignored| ignored.as_bytes() == name) => return Ok(Vec::new()),
            (name @ (b"multi" | b"exec"), _) => {
                self.is_in_multi = name == b"multi";
                return Ok(Vec::new());
            }
            (b"select", [number]) => {
                self.database = database(number)?;
                return Ok(Vec::new());
            }
            (b"flushall", _) => Action::Flush(None),
            (b"flushdb", _) => Action::Flush(Some(self.database)),
            (b"swapdb", [one, other]) => Action::Swap(database(one)?, database(other)?),
            (b"restore-asking", _) => return Err(StreamError::Resharding),
            // The cluster may already have the library, and the import may have to send the command again.
            (b"function", [load, .., code]) if is(load, "load") => {
                Action::Function(words(&[b"function", b"load", b"replace", code]))
            }
            (b"function", [change, ..])
                if ["delete", "flush", "restore"].iter().any(|word| is(change, word)) =>
            {
                Action::Function(args)
            }
            _ => return divide(args).into_iter().map(|args| self.write(simplify(args, now_ms))).collect(),
        };
        Ok(vec![action])
    }

    fn write(&self, args: Args) -> Result<Action, StreamError> {
        let spec = commands::lookup(&args[0])
            .and_then(|spec| spec.validate(args[1..].iter().map(|arg| &arg[..])).ok());
        let is_plain_write = |spec: &&CommandSpec| {
            spec.is_write
                && !spec.is_blocking
                && !spec.command.is_script()
                && !spec.name.starts_with("lock.")
                && spec.keys_among(args.len(), |i| &args[i]).next().is_some()
        };
        let Some(spec) = spec.filter(is_plain_write) else {
            return Ok(Action::Unsupported(describe(&args[0], args.get(1).map(|key| &key[..]))));
        };
        let target_at = match spec.command {
            Command::Move => Some(2),
            Command::Copy => (4..args.len()).rfind(|i| is(&args[i - 1], "db")),
            _ => None,
        };
        target_at.map(|at| database(&args[at])).transpose()?;
        Ok(Action::Write(Write { database: self.database, args, target_at, spec }))
    }
}

/// Divides a command into one for each key, if that has the same effect.
fn divide(args: Args) -> Vec<Args> {
    let set_all = |pairs: &[Vec<u8>], options: &[Vec<u8>]| {
        pairs.chunks(2).map(|pair| [&[b"set".to_vec()], pair, options].concat()).collect()
    };
    match (&args[0][..], &args[1..]) {
        (b"mset" | b"msetnx", pairs @ [_, _, ..]) => set_all(pairs, &[]),
        (b"msetex", [count, rest @ ..]) => {
            let len = parse_i64(count).and_then(|count| usize::try_from(count).ok()?.checked_mul(2));
            let parts = len.and_then(|len| rest.split_at_checked(len));
            match parts.map(|(pairs, options)| (pairs, last_expiry(options))) {
                // Each key gets a copy of the expiry, so that must be short.
                Some((pairs, (expiry, []))) if expiry.iter().all(|word| word.len() <= 32) => {
                    set_all(pairs, expiry)
                }
                _ => vec![args],
            }
        }
        (b"del" | b"unlink", keys @ [_, _, ..]) => keys.iter().map(|key| words(&[b"del", key])).collect(),
        (b"smove", [from, to, member]) => {
            vec![words(&[b"srem", from, member]), words(&[b"sadd", to, member])]
        }
        _ => vec![args],
    }
}

/// Passes over the [`EXPIRIES`] and [`CONDITIONS`] at the start of `words`. Returns the last expiry with its value, and
/// the words after the options.
///
/// A primary passes repeated expiries on. Only the last one counts, and the others may have any word as their value.
fn last_expiry(mut words: &[Vec<u8>]) -> (&[Vec<u8>], &[Vec<u8>]) {
    let mut expiry = &words[..0];
    loop {
        let split_first = |options: &[(&str, usize)]| {
            let first = words.first()?;
            words.split_at_checked(1 + options.iter().find(|(name, _)| is(first, name))?.1)
        };
        match (split_first(&EXPIRIES), split_first(&CONDITIONS)) {
            (Some((option, rest)), _) => (expiry, words) = (option, rest),
            (_, Some((_, rest))) => words = rest,
            _ => return (expiry, words),
        }
    }
}

/// Makes expiries absolute, and drops conditions and options.
fn simplify(mut args: Args, now_ms: u64) -> Args {
    let rename = |args: &mut Args, name: &str, unit_ms| {
        (args[0], args[2]) = (name.into(), absolute(&args[2], unit_ms, now_ms));
    };
    match (&args[0].clone()[..], args.len()) {
        (b"expire", 3..) => rename(&mut args, "pexpireat", 1000),
        (b"pexpire", 3..) => rename(&mut args, "pexpireat", 1),
        (b"hexpire", 3..) => rename(&mut args, "hpexpireat", 1000),
        (b"hpexpire", 3..) => rename(&mut args, "hpexpireat", 1),
        (name @ (b"setex" | b"psetex"), 4) => {
            rename(&mut args, "set", if name == b"setex" { 1000 } else { 1 });
            args.swap(2, 3);
            args.insert(3, b"pxat".to_vec());
        }
        (b"setnx", 3) => args[0] = b"set".to_vec(),
        (b"set", 4..) => keep_last_expiry(&mut args, 3, now_ms),
        (b"getex" | b"hgetex" | b"hsetex", 3..) => keep_last_expiry(&mut args, 2, now_ms),
        (b"restore", 4..) => {
            if args[2] != b"0" && !args[4..].iter().any(|option| is(option, "absttl")) {
                args[2] = absolute(&args[2], 1, now_ms);
            }
            declare_known_version(&mut args[3]);
            args.extend(words(&[b"absttl", b"replace"]));
        }
        (b"xadd" | b"xtrim", 3..) => drop_stream_options(&mut args),
        (b"xdelex", 5..) => {
            if let Some(ids) = plain_ids(&args[2..]) {
                args = [&words(&[b"xdel", &args[1]]), ids].concat();
            }
        }
        _ => {}
    }
    limit_field_expiry(&mut args);
    args
}

/// Gives the payload of a newer server the newest known version of its dialect, so that only an unknown type is refused, as in
/// a file. The source has verified the checksum.
fn declare_known_version(payload: &mut Vec<u8>) {
    const REDIS: u16 = 14;
    const VALKEY: u16 = 80;
    let Some((value, &[low, high, ..])) = payload.split_last_chunk::<10>() else { return };
    let (len, version) = (value.len(), u16::from_le_bytes([low, high]));
    if ringfort_rdb::Dialect::of_version(version).is_none() {
        payload.truncate(len);
        ringfort_rdb::write::seal(if version < VALKEY { REDIS } else { VALKEY }, payload);
    }
}

/// Lowers the time of a simplified command on hash fields to [`FIELD_EXPIRY_MS_MAX`].
fn limit_field_expiry(args: &mut Args) {
    let at = match (&args[0][..], &args[1..]) {
        (b"hpexpireat", [_, _, ..]) => 2,
        (b"hsetex" | b"hgetex", [_, option, _, ..]) if is(option, "pxat") => 3,
        _ => return,
    };
    if parse_i64(&args[at]).is_some_and(|at_ms| at_ms > FIELD_EXPIRY_MS_MAX as i64) {
        args[at] = FIELD_EXPIRY_MS_MAX.to_string().into_bytes();
    }
}

/// Removes the options of XADD and XTRIM that change nothing here. The first word that is no option ends the search,
/// because the fields of an entry may have any name.
fn drop_stream_options(args: &mut Args) {
    let (mut kept, mut rest) = (Vec::new(), &args[2..]);
    loop {
        let is_first =
            |names: &[&str]| rest.first().is_some_and(|word| names.iter().any(|name| is(word, name)));
        let (len, is_kept) = match rest {
            [_, how, ..] if is_first(&["maxlen", "minid"]) => {
                (if is(how, "=") || is(how, "~") { 3 } else { 2 }, true)
            }
            _ if is_first(&["nomkstream", "delref", "acked"]) => (1, true),
            _ if is_first(&["keepref"]) => (1, false),
            // The primary has replaced `~` by the exact result, but has left the LIMIT that belongs to it.
            _ if is_first(&["limit", "idmpauto"]) => (2, false),
            _ if is_first(&["idmp"]) => (3, false),
            _ => break,
        };
        let Some(option) = rest.split_off(..len) else { break };
        if is_kept {
            kept.extend_from_slice(option);
        }
    }
    let end = args.len() - rest.len();
    args.splice(2..end, kept);
}

/// Returns the ids among the arguments after the key of XDELEX, if it has no other option than KEEPREF.
fn plain_ids(words: &[Vec<u8>]) -> Option<&[Vec<u8>]> {
    let start = words.iter().position(|word| !is(word, "keepref"))?;
    let [name, count, rest @ ..] = &words[start..] else { return None };
    let (ids, after) = rest.split_at_checked(parse_i64(count)?.try_into().ok()?)?;
    (is(name, "ids") && after.iter().all(|word| is(word, "keepref"))).then_some(ids)
}

/// Replaces the options from index `at` on by the [last expiry](last_expiry), with PXAT in the place of EX or PX.
fn keep_last_expiry(args: &mut Args, at: usize, now_ms: u64) {
    let (expiry, rest) = last_expiry(&args[at..]);
    let kept = match expiry {
        [name, time] if is(name, "ex") => vec![b"pxat".to_vec(), absolute(time, 1000, now_ms)],
        [name, time] if is(name, "px") => vec![b"pxat".to_vec(), absolute(time, 1, now_ms)],
        _ => expiry.to_vec(),
    };
    let end = args.len() - rest.len();
    args.splice(at..end, kept);
}

/// The end of a time to live, as text. What is no number stays as it is, for the cluster to refuse.
fn absolute(number: &[u8], unit_ms: i64, now_ms: u64) -> Vec<u8> {
    let at_ms =
        parse_i64(number).map(|number| number.saturating_mul(unit_ms).saturating_add_unsigned(now_ms));
    at_ms.map_or_else(|| number.to_vec(), |at_ms| at_ms.to_string().into_bytes())
}

fn database(number: &[u8]) -> Result<u64, StreamError> {
    parse_i64(number).and_then(|number| number.try_into().ok()).ok_or(StreamError::Database)
}

/// Whether `word` is the option `name`. As in Redis, an option ends at its first zero byte.
fn is(word: &[u8], name: &str) -> bool {
    word.split_at_checked(name.len()).is_some_and(|(start, rest)| {
        rest.first().is_none_or(|byte| *byte == 0) && start.eq_ignore_ascii_case(name.as_bytes())
    })
}

fn words(words: &[&[u8]]) -> Args {
    words.iter().map(|word| word.to_vec()).collect()
}

pub(super) fn describe(name: &[u8], key: Option<&[u8]>) -> String {
    let quoted = |bytes: &[u8]| bytes[..bytes.len().min(QUOTED_BYTES_MAX)].escape_ascii().to_string();
    let name = quoted(&name.to_ascii_uppercase());
    key.map_or_else(|| name.clone(), |key| format!("{name} '{}'", quoted(key)))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// The actions for inline commands, at the time 1,000,000.
    pub(in crate::import::core) fn actions(lines: &str) -> Result<Vec<Action>, StreamError> {
        let (mut rewriter, mut all) = (Rewriter::default(), Vec::new());
        rewriter.push(format!("{lines}\n").as_bytes());
        while let Some(actions) = rewriter.next_command(1_000_000)? {
            all.extend(actions);
        }
        assert_eq!(rewriter.decoded_bytes(), lines.len() as u64 + 1);
        Ok(all)
    }

    fn shown(action: &Action) -> String {
        match action {
            Action::Write(Write { args, .. }) | Action::Function(args) => {
                String::from_utf8(args.join(&b' ')).unwrap()
            }
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn the_payload_of_a_newer_server_is_restored() {
        for version in [11, 15, 81] {
            let mut payload = b"\x00\x01v".to_vec();
            ringfort_rdb::write::seal(version, &mut payload);
            declare_known_version(&mut payload);
            assert!(ringfort_rdb::payload::restore_extended(&payload, 100).is_ok(), "{version}");
        }
    }

    #[test]
    fn commands_are_rewritten() {
        let table = r#"
            MULTI ->
            PUBLISH channel message ->
            SET nx get NX GET EX 5 -> set nx get pxat 1005000
            SET k v IFNE px KEEPTTL -> set k v KEEPTTL
            SET k v PXAT nx PXAT 7 -> set k v PXAT 7
            SET k v "EX\x00" 5 "NX\x00x" -> set k v pxat 1005000
            SET k v NX UNKNOWN -> set k v UNKNOWN
            SETEX k 5 v -> set k v pxat 1005000
            PEXPIRE k 5 GT -> pexpireat k 1000005 GT
            HSETEX k FNX PX 5 FIELDS 1 ex 7 -> hsetex k pxat 1000005 FIELDS 1 ex 7
            HSETEX k FIELDS 1 ex 7 -> hsetex k FIELDS 1 ex 7
            HSETEX k ex 100 PXAT 7 FIELDS 1 ex 7 -> hsetex k PXAT 7 FIELDS 1 ex 7
            HSETEX k ex fields PXAT 7 FIELDS 1 a 1 -> hsetex k PXAT 7 FIELDS 1 a 1
            HSETEX k keepttl keepttl FIELDS 1 a 1 -> hsetex k keepttl FIELDS 1 a 1
            HPEXPIREAT k 70368744177664 GT FIELDS 1 a -> hpexpireat k 70368744177663 GT FIELDS 1 a
            HSETEX k PXAT 9223372036854775807 FIELDS 1 a 1 -> hsetex k PXAT 70368744177663 FIELDS 1 a 1
            RESTORE k 5 payload -> restore k 1000005 payload absttl replace
            RESTORE k 5 payload ABSTTL -> restore k 5 payload ABSTTL absttl replace
            MSETNX a 1 b 2 -> set a 1; set b 2
            MSETEX 2 a 1 b 2 NX PXAT 7 -> set a 1 PXAT 7; set b 2 PXAT 7
            MSETEX 1 a 1 ex 100 xx PXAT 7 xx -> set a 1 PXAT 7
            MSETEX 1 a 1 keepttl keepttl xx -> set a 1 keepttl
            UNLINK a b -> del a; del b
            SMOVE a b member -> srem a member; sadd b member
            XADD k KEEPREF IDMP 1 2 MAXLEN = 7 LIMIT 9 1-1 limit keepref -> xadd k MAXLEN = 7 1-1 limit keepref
            XADD maxlen 1-1 limit 5 -> xadd maxlen 1-1 limit 5
            XADD k +5-1 a 1 limit 5 -> xadd k +5-1 a 1 limit 5
            XADD k NOMKSTREAM MINID 3 KEEPREF 5-1 idmp 1 a 2 -> xadd k NOMKSTREAM MINID 3 5-1 idmp 1 a 2
            XTRIM k MINID = 5-0 LIMIT 100 -> xtrim k MINID = 5-0
            XDELEX k KEEPREF IDS 2 1-1 2-2 -> xdel k 1-1 2-2
            XDELEX k IDS 1 1-1 KEEPREF -> xdel k 1-1
            XGROUP CREATE k g 0 -> xgroup CREATE k g 0
            FUNCTION LOAD code -> function load replace code
            FLUSHDB ASYNC -> Flush(Some(0))
            XDELEX k ACKED IDS 1 1-1 -> xdelex k ACKED IDS 1 1-1
            XDELEX k IDS 1 1-1 DELREF -> xdelex k IDS 1 1-1 DELREF
            XDELEX k KEEPREF KEEPREF KEEPREF -> xdelex k KEEPREF KEEPREF KEEPREF
            TS.ADD k 1 1 -> Unsupported("TS.ADD 'k'")
            EVAL code 1 k -> Unsupported("EVAL 'code'")
            BLPOP k 0 -> Unsupported("BLPOP 'k'")
            CONFIG SET requirepass x -> Unsupported("CONFIG 'SET'")"#;
        for (sent, expected) in table.trim().lines().map(|line| line.split_once("->").unwrap()) {
            let rewritten: Vec<String> = actions(sent).unwrap().iter().map(shown).collect();
            assert_eq!(rewritten.join("; "), expected.trim(), "{sent}");
        }
    }

    #[test]
    fn no_order_of_options_panics() {
        let names =
            "set getex hsetex hpexpireat msetex setex expire restore copy move xadd xtrim xdelex smove mset";
        let words: Vec<_> =
            "1 -1 = ex nx ifeq keepttl fields db absttl maxlen limit idmp keepref ids".split(' ').collect();
        for (name, len) in names.split(' ').flat_map(|name| (0..=3).map(move |len| (name, len))) {
            for number in 0..words.len().pow(len) {
                let chosen: Vec<_> =
                    (0..len).map(|at| words[number / words.len().pow(at) % words.len()]).collect();
                let line = format!("{name} 1 {}", chosen.join(" "));
                assert!(matches!(actions(&line), Ok(_) | Err(StreamError::Database)), "{line}");
            }
        }
    }

    #[test]
    fn writes_know_their_databases() {
        let databases = |action: &Action| match action {
            Action::Write(write) => (write.database, write.target_at),
            other => panic!("{other:?}"),
        };
        let all =
            actions("SET k v\nSELECT 40\nMOVE k 1\nCOPY db db REPLACE DB 2\nCOPY a db REPLACE").unwrap();
        assert_eq!(
            all.iter().map(databases).collect::<Vec<_>>(),
            [(0, None), (40, Some(2)), (40, Some(5)), (40, None)]
        );
        assert_eq!(actions("SELECT -1"), Err(StreamError::Database));
        assert_eq!(actions("RESTORE-ASKING k 0 payload"), Err(StreamError::Resharding));
    }
}
