//! Simulated clients and their workload. They speak RESP, keep several operations in flight, and record each outcome.

use crate::check::sequence::Token;
use crate::history::{
    Answer, COUNTERS, FIELD_COUNTERS, FIELDS, Key, LISTS, MIXED, Outcome, REGISTERS, Request, Word,
};
use crate::options::has_memory_limit;
use crate::transaction::TransactionState;
use ringfort_loadgen::linear::Op;
use ringfort_ordered::OrderedMap;
use ringfort_resp::reply::{self, Value};
use ringfort_testing::Rng;
use std::collections::VecDeque;

/// An operation in flight.
#[derive(Debug, Clone)]
pub(crate) struct Pending {
    pub(crate) ask: Request,
    pub(crate) invoke: u64,
}

/// Where a client connects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Via {
    /// A proxy.
    Proxy(usize),
    /// The nodes' own ports.
    Nodes,
}

/// One client.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) via: Via,
    /// The client's connection to its proxy, while that is open.
    pub(crate) id: Option<ringfort_proxy::ClientId>,
    /// Operations in flight, oldest first. Replies arrive in this order.
    pub(crate) pending: VecDeque<Pending>,
    /// Received bytes that do not form a complete reply yet.
    pub(crate) input: Vec<u8>,
    /// The replies so far to the oldest operation, which may have several commands.
    pub(crate) replies: Vec<Value>,
    pub(crate) transactions: TransactionState,
    /// The highest database that the current connection has selected.
    pub(crate) selected: u8,
    /// Whether the client sends READONLY and only reads.
    pub(crate) is_readonly: bool,
    /// The client's connection to each node, as indexes into the world's connections.
    pub(crate) conns: Vec<usize>,
    /// The node to which the pending operation was sent.
    pub(crate) node: usize,
    /// The presumed leader of each partition.
    pub(crate) guess: Vec<usize>,
    /// Identifies the current connection in list tokens. It changes on every reconnect.
    pub(crate) connection: u32,
    /// Number of tokens sent on the current connection.
    pub(crate) tokens: u32,
    /// The last token sent to each list on the current connection.
    pub(crate) last_tokens: OrderedMap<Key, Token>,
    /// Raised by each request and reply, so that a timeout event can tell whether it is stale.
    pub(crate) asked: u64,
}

impl Client {
    pub(crate) fn new(via: Via) -> Self {
        Self {
            via,
            id: None,
            pending: VecDeque::new(),
            input: Vec::new(),
            replies: Vec::new(),
            transactions: TransactionState::default(),
            selected: 0,
            is_readonly: false,
            conns: Vec::new(),
            node: 0,
            guess: Vec::new(),
            connection: 0,
            tokens: 0,
            last_tokens: OrderedMap::new(),
            asked: 0,
        }
    }

    /// Takes the next complete reply from the input.
    pub(crate) fn next_reply(&mut self) -> Result<Option<Value>, String> {
        match reply::parse(&self.input) {
            Ok(Some((value, used))) => {
                self.input.drain(..used);
                Ok(Some(value))
            }
            Ok(None) => Ok(None),
            Err(e) => Err(format!("a client got no RESP: {e}")),
        }
    }
}

/// Generates the clients' operations, and tracks the values and keys already used.
#[derive(Debug, Default)]
pub(crate) struct Workload {
    values: u64,
    ephemerals: u64,
    ephemeral_fields: u64,
    /// Whether a quarter of the operations go to mixed keys.
    is_mixed: bool,
    /// Whether a third of the operations go to hashes and sets.
    has_collections: bool,
    /// Whether sets must stay small, because partitions have little memory.
    is_small: bool,
    /// The last value drawn for each mixed key, which a compare-and-set uses as its expected value.
    hints: [u64; MIXED as usize],
}

/// Number of sets among the [`Key::Churn`] keys.
const CHURNS: u64 = 3;
/// A sorted set and a list that are built from the churn sets.
const BOARD: Key = Key::Churn(CHURNS);
const QUEUE: Key = Key::Churn(CHURNS + 1);
/// Two streams, each with the ID argument for XADD. The second one's IDs are predictable.
const STREAMS: [(Key, &str); 2] = [(Key::Churn(CHURNS + 2), "*"), (Key::Churn(CHURNS + 3), "1-*")];
/// A bitmap, a HyperLogLog and a geo set.
const BITS: Key = Key::Churn(CHURNS + 4);
const VISITORS: Key = Key::Churn(CHURNS + 5);
const PLACES: Key = Key::Churn(CHURNS + 6);
/// A JSON document and a Bloom filter.
const DOCUMENT: Key = Key::Churn(CHURNS + 7);
const FILTER: Key = Key::Churn(CHURNS + 8);
/// Number of distinct members of the churn sets, without and with a memory limit.
const MEMBERS: u64 = 60;
const SMALL_MEMBERS: u64 = 10;

/// Distance between values of mixed keys, so that a few INCRs never turn one into another.
const MIXED_STEP: u64 = 1_000;

impl Workload {
    /// Creates a seed's workload. Two seeds in five have mixed keys.
    pub(crate) fn of(seed: u64) -> Self {
        let (is_mixed, has_collections) = (matches!(seed % 5, 0 | 2), has_collections(seed));
        Self { is_mixed, has_collections, is_small: has_memory_limit(seed), ..Self::default() }
    }

    /// Returns the hash fields to read at the end of a run.
    pub(crate) fn fields(&self) -> impl Iterator<Item = Key> + use<> {
        let (fields, tallies) = if self.has_collections { (FIELDS, FIELD_COUNTERS) } else { (0, 0) };
        (0..fields).map(Key::Field).chain((0..tallies).map(Key::FieldCounter))
    }

    fn draw_stream(rng: &mut Rng) -> Request {
        let ((key, id), n) = (STREAMS[rng.below(2) as usize], rng.below(12));
        let (head, tail) = match rng.below(20) {
            0..7 => ("XADD", format!("MAXLEN ~ 9 {id} field {}", "v".repeat(1 + n as usize * 90))),
            7..10 => ("XGROUP CREATE", "group 0 MKSTREAM".to_owned()),
            10..13 => ("XREADGROUP GROUP group first COUNT 3 STREAMS", ">".to_owned()),
            13 => ("XREADGROUP GROUP group second STREAMS", "0".to_owned()),
            14 | 15 => ("XAUTOCLAIM", format!("group second {} -", n * 50)),
            16 => ("XACK", format!("group 1-{n} 1-{}", n + 1)),
            17 => ("XDEL", format!("1-{n}")),
            18 => ("XRANGE", "- +".to_owned()),
            _ => ("XGROUP DELCONSUMER", "group second".to_owned()),
        };
        churn_line(head, key, &tail)
    }

    /// Draws a command on expiring fields, or on a bitmap, a HyperLogLog, a geo set, a document or a filter.
    fn draw_derived(&mut self, rng: &mut Rng) -> Request {
        let n = rng.below(10_000);
        match rng.below(18) {
            0..3 => {
                self.ephemeral_fields += 1;
                Request::SetExpiring(Key::EphemeralField(self.ephemeral_fields), rng.spread(1, 3_000))
            }
            3..8 => Request::Get(Key::EphemeralField(self.ephemeral_fields.saturating_sub(n % 4))),
            8 => churn_line("SETBIT", BITS, &format!("{} {}", n / 2, n % 2)),
            9 => churn_line("PFADD", VISITORS, &format!("a{n} b{n}")),
            10 => Request::Churn("PFCOUNT", VISITORS, Vec::new()),
            // A feed sends only the changed part of a document above 4 KiB.
            11 => churn_line(
                "JSON.SET",
                DOCUMENT,
                &format!(r#"$ {{"a":[1],"b":"{}"}}"#, "v".repeat(n as usize)),
            ),
            12 => churn_line("JSON.MERGE", DOCUMENT, &format!(r#"$ {{"a":[{n},0.{n}],"c{}":[]}}"#, n % 4)),
            13 => churn_line("JSON.DEL", DOCUMENT, &format!("$.a[?@<{n}]")),
            14 => churn_line("JSON.GET", DOCUMENT, "$..*"),
            15 | 16 => churn_line("BF.INSERT", FILTER, &format!("CAPACITY 3 ITEMS {n} {}", n % 9)),
            _ => churn_line("GEOADD", PLACES, &format!("13.{n} 52.{n} place:{}", n % MEMBERS)),
        }
    }

    fn draw_collection(&mut self, rng: &mut Rng) -> Request {
        if !self.is_small && rng.one_in(3) {
            return if rng.one_in(2) { Self::draw_stream(rng) } else { self.draw_derived(rng) };
        }
        let churn = |rng: &mut Rng| Key::Churn(rng.below(CHURNS));
        let key = churn(rng);
        // Mix integers and long strings, to get sets in every encoding.
        let is_small = self.is_small;
        let member = |rng: &mut Rng| {
            let n = rng.below(if is_small { SMALL_MEMBERS } else { MEMBERS });
            let padding = if is_small || n.is_multiple_of(3) { 0 } else { n as usize % 4 * 50 };
            Word::Text(format!("{n}{}", "m".repeat(padding)))
        };
        let members = |rng: &mut Rng, most: u64| (0..rng.range(1, most)).map(|_| member(rng)).collect();
        let text = |text: &str| Word::Text(text.to_owned());
        match rng.below(if is_small { 100 } else { 125 }) {
            0..25 => Request::Get(Key::Field(rng.below(FIELDS))),
            25..45 => Request::Set(Key::Field(rng.below(FIELDS)), self.value()),
            45..55 => Request::Incr(Key::FieldCounter(rng.below(FIELD_COUNTERS))),
            55..60 => Request::Get(Key::FieldCounter(rng.below(FIELD_COUNTERS))),
            60..75 => Request::Churn("SADD", key, members(rng, 12)),
            75..80 => Request::Churn("SREM", key, members(rng, 6)),
            80..88 => Request::Churn("SPOP", key, vec![Word::Text(rng.below(6).to_string())]),
            88..91 => Request::Churn("SUNIONSTORE", key, vec![Word::Key(churn(rng)), Word::Key(churn(rng))]),
            91..94 => Request::Churn("SDIFFSTORE", key, vec![Word::Key(churn(rng)), Word::Key(churn(rng))]),
            94..96 => Request::Churn("SMOVE", key, vec![Word::Key(churn(rng)), member(rng)]),
            96..98 => Request::Churn("EXPIRE", key, vec![Word::Text(rng.range(1, 3).to_string())]),
            98 => Request::Churn("SRANDMEMBER", key, vec![Word::Text("-3".to_owned())]),
            99 => Request::Churn("DEL", key, Vec::new()),
            100..104 => {
                Request::Churn("ZUNIONSTORE", BOARD, vec![text("2"), Word::Key(BOARD), Word::Key(key)])
            }
            104..107 => Request::Churn("ZPOPMAX", BOARD, vec![text("9")]),
            107..111 => Request::Churn("SORT", BOARD, vec![text("ALPHA"), text("STORE"), Word::Key(QUEUE)]),
            111..114 => Request::Churn("LPUSH", QUEUE, members(rng, 12)),
            114..117 => Request::Churn("LREM", QUEUE, vec![text("0"), member(rng)]),
            117..121 => {
                Request::Churn("SORT_RO", QUEUE, vec![text("ALPHA"), text("LIMIT"), text("0"), text("3")])
            }
            // No key matches this pattern, but writes must wait while the command looks them up.
            _ => Request::Churn("SORT_RO", key, vec![text("BY"), Word::Pattern(key)]),
        }
    }

    /// Returns the mixed keys, if the workload has any.
    pub(crate) fn mixed_keys(&self) -> impl Iterator<Item = Key> + use<> {
        (0..if self.is_mixed { MIXED } else { 0 }).map(Key::Mixed)
    }

    fn draw_mixed(&mut self, rng: &mut Rng) -> Request {
        let n = rng.below(MIXED);
        let hint = self.hints[n as usize];
        let text = |value: u64| value.to_string().into_bytes();
        // Mostly expect a value that the key may hold now, or after a few INCRs.
        let expected = text(if rng.one_in(8) { MIXED_STEP } else { hint + rng.below(3) });
        let mut value = || {
            self.values += 1;
            self.hints[n as usize] = self.values * MIXED_STEP;
            text(self.values * MIXED_STEP)
        };
        let op = match rng.below(100) {
            0..26 => Op::Get,
            26..34 => Op::Set(value()),
            34..42 => Op::SetNx(value()),
            42..58 => Op::SetIfEq { expected, value: value() },
            58..64 => Op::GetSet(value()),
            64..68 => Op::GetDel,
            68..74 => Op::Del,
            74..80 => Op::DelIfEq(expected),
            80..95 => Op::Incr,
            // Appending a digit keeps the value a number, and appending a letter does not.
            95..98 => Op::Append(text(rng.below(10))),
            _ => Op::Append(b"x".to_vec()),
        };
        Request::Mixed(Key::Mixed(n), op)
    }

    fn value(&mut self) -> u64 {
        self.values += 1;
        self.values
    }

    /// Draws a client's next operation under a memory limit. Half of them write a new key.
    pub(crate) fn draw_large(&mut self, rng: &mut Rng, client: &mut Client) -> Request {
        if rng.one_in(2) || client.is_readonly {
            return self.draw(rng, client);
        }
        self.ephemerals += 1;
        Request::SetExpiring(Key::Ephemeral(self.ephemerals), rng.range(1_000, 60_000))
    }

    /// Draws a client's next operation.
    pub(crate) fn draw(&mut self, rng: &mut Rng, client: &mut Client) -> Request {
        if self.is_mixed && !client.is_readonly && rng.one_in(4) {
            return self.draw_mixed(rng);
        }
        if self.has_collections && !client.is_readonly && rng.one_in(3) {
            return self.draw_collection(rng);
        }
        let register = |rng: &mut Rng| Key::Register(rng.below(REGISTERS));
        if client.is_readonly {
            return Request::Get(match rng.below(3) {
                0 => register(rng),
                1 => Key::Counter(rng.below(COUNTERS)),
                _ => Key::List(rng.below(LISTS)),
            });
        }
        let is_proxy = client.via != Via::Nodes;
        match rng.below(100) {
            0..24 => Request::Get(register(rng)),
            24..42 => Request::Set(register(rng), self.value()),
            42..56 => Request::Incr(Key::Counter(rng.below(COUNTERS))),
            56..60 => Request::Get(Key::Counter(rng.below(COUNTERS))),
            60..74 => {
                client.tokens += 1;
                let (key, token) = (Key::List(rng.below(LISTS)), (client.connection, client.tokens));
                client.last_tokens.insert(key, token);
                Request::Append(key, token)
            }
            77..80 if is_proxy => {
                let n = rng.below(LISTS);
                let keys = [Key::Register(n % REGISTERS), Key::List(n)];
                Request::MGetOwn(keys, client.last_tokens.get(&keys[1]).copied())
            }
            74..80 => {
                let key = Key::List(rng.below(LISTS));
                Request::GetOwn(key, client.last_tokens.get(&key).copied())
            }
            80..83 => {
                self.ephemerals += 1;
                Request::SetExpiring(Key::Ephemeral(self.ephemerals), rng.range(1, 3_000))
            }
            83..90 => {
                // Read one of the most recent expiring keys.
                let n = self.ephemerals.saturating_sub(rng.below(4)).max(1);
                Request::Get(Key::Ephemeral(n))
            }
            90..95 if is_proxy => {
                let first = rng.below(REGISTERS);
                Request::MGet((0..3).map(|i| Key::Register((first + i) % REGISTERS)).collect())
            }
            95..100 if is_proxy => {
                let first = rng.below(REGISTERS);
                Request::MSet(
                    (0..2).map(|i| (Key::Register((first + i) % REGISTERS), self.value())).collect(),
                )
            }
            _ => Request::Get(register(rng)),
        }
    }

    /// Returns a value that has never been written.
    pub(crate) fn fresh(&mut self) -> u64 {
        self.value()
    }
}

fn churn_line(head: &'static str, key: Key, tail: &str) -> Request {
    Request::Churn(head, key, tail.split(' ').map(|word| Word::Text(word.to_owned())).collect())
}

/// Whether a seed uses hashes, sets and other collections. Two in seven do.
pub(crate) fn has_collections(seed: u64) -> bool {
    matches!(seed % 7, 0 | 5)
}

/// Encodes an operation's commands in RESP.
pub(crate) fn encode(ask: &Request, is_hot: bool) -> Vec<u8> {
    let mut out = Vec::new();
    for args in ask.commands(is_hot) {
        out.extend_from_slice(format!("*{}\r\n", args.len()).as_bytes());
        for arg in args {
            out.extend_from_slice(format!("${}\r\n{arg}\r\n", arg.len()).as_bytes());
        }
    }
    out
}

/// Maps a reply to an outcome. Fails on an error that no client should ever get.
pub(crate) fn classify_reply(reply: &Value) -> Result<Outcome, String> {
    if let Some(error) = reply.as_error() {
        let error = error.strip_prefix(ringfort_resp::NOT_EXECUTED).unwrap_or(error);
        let is_failed = ["CLUSTERDOWN", "MOVED", "ASK", "TRYAGAIN", "LOADING", "MISCONF", "OOM", "EXECABORT"]
            .iter()
            .any(|e| error.starts_with(e));
        return match () {
            () if is_failed => Ok(Outcome::Failed),
            () if error.contains("Nothing was changed") => Ok(Outcome::Failed),
            () if ["NOGROUP", "BUSYGROUP", "ERR The XGROUP"].iter().any(|e| error.starts_with(e)) => {
                Ok(Outcome::Failed)
            }
            // This must never happen: a proxy does not resend a write whose reply it has, and its session executes in
            // order without gaps.
            () if error.contains("no longer kept") => Err(format!(
                "exactly once: a write's reply was forgotten before its client had it: {error:?}"
            )),
            () if error.contains("outcome unknown") => Ok(Outcome::Unknown),
            () if error.starts_with("ERR value is not an integer") => Ok(Outcome::Done(Answer::NotInteger)),
            () => Err(format!("a client got the error {error:?}")),
        };
    }
    let value = |v: &Value| v.as_bytes().map(<[u8]>::to_vec);
    Ok(Outcome::Done(match reply {
        Value::Simple(_) => Answer::Ok,
        Value::Integer(n) => Answer::Integer(*n),
        other => match other.elements() {
            Some(elements) => Answer::Values(elements.iter().map(value).collect()),
            None => Answer::Values(vec![value(other)]),
        },
    }))
}

/// Returns the index of the node that a MOVED or ASK error points to.
pub(crate) fn moved_to(error: &str) -> Option<usize> {
    let port: usize = ringfort_resp::parse_redirect(error)?.1.rsplit(':').next()?.parse().ok()?;
    port.checked_sub(7001)
}
