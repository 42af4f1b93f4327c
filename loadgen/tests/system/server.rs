//! A minimal mock Redis server that is correct, or has one selectable bug.

use ringfort_loadgen::linear::{self, Op};
use ringfort_ordered::OrderedMap;
use ringfort_ring::slot::{SLOTS, slot_of};
use std::collections::VecDeque;
use std::io::{BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

/// How the server misbehaves. Most faults affect only every 100th operation (see `ONE_OF` and `ORDERED_ONE_OF`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    None,
    /// Acknowledges a SET without doing it.
    LosesSet,
    /// Acknowledges an APPEND without doing it.
    LosesAppend,
    /// Answers an INCR correctly, but keeps the old value.
    LosesIncr,
    /// Applies an APPEND twice and answers as if once.
    AppendsTwice,
    /// Applies an INCR twice.
    IncrementsTwice,
    /// Acknowledges an SADD without doing it.
    LosesSadd,
    /// Applies an HINCRBY twice.
    IncrementsFieldTwice,
    /// Acknowledges an RPUSH without doing it.
    LosesPush,
    /// Applies an RPUSH twice.
    PushesTwice,
    /// Puts the job of an RPUSH at the front.
    PushesAhead,
    /// Applies an LPOP twice.
    PopsTwice,
    /// Acknowledges a ZADD without doing it.
    LosesZadd,
    /// Applies a ZINCRBY twice.
    IncrementsScoreTwice,
    /// Sorts a sorted set by name instead of by score.
    RanksByName,
    /// Does not support collections. This is not a bug.
    LacksElements,
    /// Does not support lists and sorted sets. This is not a bug.
    LacksOrdered,
    /// Does not confirm the write by which the checker probes for sets. This is not a bug.
    TimesOutAtProbe,
    /// Answers every command with NOAUTH. This is not a bug.
    WantsPassword,
    /// Puts markup and control characters into its version and into its errors, which answer all other commands.
    SendsControls,
    /// Lets every compare-and-set succeed, whatever the key holds.
    ComparesNothing,
    /// Answers a read with the value from before the key's last write.
    StaleReads,
    /// Executes a write, but replies with an error that means "not executed".
    ExecutesRefusedWrites,
    /// Closes the connection instead of replying to a write, which it may have executed. This is not a bug.
    CutsConnections,
    /// Rejects writes without executing them. This is not a bug.
    Refuses,
}

/// A fault affects one operation in this many.
const ONE_OF: u64 = 100;
/// A fault on lists or sorted sets affects one operation in this many, because their writes are a small share of all.
const ORDERED_ONE_OF: u64 = 5;

#[derive(Debug, Default)]
pub(crate) struct Data {
    pub(crate) values: OrderedMap<Vec<u8>, Vec<u8>>,
    /// Hashes, and sets as hashes with empty values. Each HSET also appends a byte to the key in `values`, as a
    /// counter.
    elements: OrderedMap<Vec<u8>, OrderedMap<Vec<u8>, Vec<u8>>>,
    lists: OrderedMap<Vec<u8>, VecDeque<Vec<u8>>>,
    /// Sorted sets.
    scores: OrderedMap<Vec<u8>, OrderedMap<Vec<u8>, u64>>,
    /// Each key's value before its last write.
    before: OrderedMap<Vec<u8>, Option<Vec<u8>>>,
    /// Number of writes so far. With [`Fault::StaleReads`], GETs count too.
    pub(crate) count: u64,
}

/// The server's response to a command: a reply, or closing the connection.
pub(crate) enum Answer {
    Reply(Vec<u8>),
    Cut,
}

/// Starts a server on a free port, and returns its address. Its threads end with the test's process.
pub(crate) fn serve(fault: Fault) -> String {
    serve_data(Arc::default(), fault)
}

/// Starts a server like [`serve`], on data that the test can inspect.
pub(crate) fn serve_data(data: Arc<Mutex<Data>>, fault: Fault) -> String {
    serve_with(move |(), args| execute(&data, args, fault))
}

/// Starts a cluster of two nodes that share `data`: the first serves the lower half of the slots, the second the upper one.
pub(crate) fn serve_cluster(data: &Arc<Mutex<Data>>) -> [String; 2] {
    let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a free port"));
    let addresses = listeners.each_ref().map(|listener| listener.local_addr().expect("bound").to_string());
    for (own, listener) in listeners.into_iter().enumerate() {
        let (data, addresses) = (Arc::clone(data), addresses.clone());
        accept(listener, move |(), args| {
            route(args, own, &addresses).unwrap_or_else(|| execute(&data, args, Fault::None))
        });
    }
    addresses
}

/// Starts a node of a cluster in which `leader` serves all slots.
pub(crate) fn serve_follower(leader: &str) -> String {
    let leaders = [leader; 2].map(str::to_owned);
    serve_with(move |(), args| route(args, leaders.len(), &leaders).expect("no slot is its own"))
}

/// Returns the reply of node `own` to `CLUSTER SLOTS`, or a `MOVED` for another node's key. `None` for its own keys.
fn route(args: &[Vec<u8>], own: usize, addresses: &[String; 2]) -> Option<Answer> {
    if args[0] == b"CLUSTER" {
        let ranges = addresses.iter().zip([(0, SLOTS / 2 - 1), (SLOTS / 2, SLOTS - 1)]);
        let ranges = ranges.map(|(address, (first, last))| {
            let (host, port) = address.rsplit_once(':').expect("host:port");
            format!("*3\r\n:{first}\r\n:{last}\r\n*2\r\n${}\r\n{host}\r\n:{port}\r\n", host.len())
        });
        return Some(Answer::Reply(format!("*2\r\n{}", ranges.collect::<String>()).into_bytes()));
    }
    let slot = slot_of(args.get(1)?);
    let of = usize::from(slot.0 / (SLOTS / 2));
    (of != own).then(|| Answer::Reply(format!("-MOVED {} {}\r\n", slot.0, addresses[of]).into_bytes()))
}

fn execute(data: &Mutex<Data>, args: &[Vec<u8>], fault: Fault) -> Answer {
    data.lock().expect("no thread panicked").execute(args, fault)
}

/// Starts a server that replies by `answer`, and returns its address. Each connection has a session `S` of its own.
pub(crate) fn serve_with<S: Default>(
    answer: impl Fn(&mut S, &[Vec<u8>]) -> Answer + Clone + Send + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    accept(listener, answer);
    address
}

fn accept<S: Default>(
    listener: TcpListener,
    answer: impl Fn(&mut S, &[Vec<u8>]) -> Answer + Clone + Send + 'static,
) {
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let answer = answer.clone();
            std::thread::spawn(move || serve_connection(stream, answer));
        }
    });
}

fn serve_connection<S: Default>(stream: TcpStream, answer: impl Fn(&mut S, &[Vec<u8>]) -> Answer) {
    let mut session = S::default();
    stream.set_nodelay(true).expect("a socket takes options");
    let mut writer = stream.try_clone().expect("a socket can be cloned");
    let mut reader = BufReader::new(stream);
    while let Some(args) = read_command(&mut reader) {
        match answer(&mut session, &args) {
            Answer::Reply(bytes) if writer.write_all(&bytes).is_ok() => {}
            _ => return,
        }
    }
}

fn read_command(reader: &mut impl std::io::BufRead) -> Option<Vec<Vec<u8>>> {
    let count = read_number(reader)?;
    let read_bulk = |_| {
        let mut bytes = vec![0; read_number(reader)? + 2];
        reader.read_exact(&mut bytes).ok()?;
        bytes.truncate(bytes.len() - 2);
        Some(bytes)
    };
    (0..count).map(read_bulk).collect()
}

fn read_number(reader: &mut impl std::io::BufRead) -> Option<usize> {
    let mut line = String::new();
    reader.read_line(&mut line).ok()?;
    line.get(1..)?.trim_end().parse().ok()
}

impl Data {
    pub(crate) fn execute(&mut self, args: &[Vec<u8>], fault: Fault) -> Answer {
        if fault == Fault::WantsPassword {
            return Answer::Reply(b"-NOAUTH Authentication required.\r\n".to_vec());
        }
        if fault == Fault::SendsControls {
            let text = "<b>\x1b[2J\u{9b}\u{202e}";
            let (version, error) = (format!("redis_version:{text}\r\n"), format!("-ERR {text}\r\n"));
            return Answer::Reply(if args[0] == b"INFO" {
                bulk(version.as_bytes())
            } else {
                error.into_bytes()
            });
        }
        if args[0] == b"CLIENT" {
            return Answer::Reply(b"-ERR unknown subcommand\r\n".to_vec());
        }
        if args[0] == b"DBSIZE" {
            return Answer::Reply(format!(":{}\r\n", self.values.len()).into_bytes());
        }
        let key = &args[1];
        if args[0] == b"GET" {
            return Answer::Reply(self.get(key, fault));
        }
        let is_on_elements = |name: &[u8]| {
            [&b"SADD"[..], b"SREM", b"SMEMBERS", b"HSET", b"HDEL", b"HINCRBY", b"HGETALL"].contains(&name)
        };
        let is_on_list = [&b"RPUSH"[..], b"LPOP", b"LRANGE"].contains(&args[0].as_slice());
        let is_on_scores = [&b"ZADD"[..], b"ZREM", b"ZINCRBY", b"ZRANGE"].contains(&args[0].as_slice());
        if fault == Fault::LacksOrdered && (is_on_list || is_on_scores) {
            return Answer::Reply(b"-ERR unknown command\r\n".to_vec());
        }
        if fault == Fault::TimesOutAtProbe && args[0] == b"SREM" && args[2] == b"none" {
            return Answer::Reply(b"-ERR outcome unknown\r\n".to_vec());
        }
        if fault == Fault::LacksElements && (is_on_elements(&args[0]) || is_on_list || is_on_scores) {
            let text =
                format!("-ERR unknown command '{}', with args beginning with: \r\n", args[0].escape_ascii());
            return Answer::Reply(text.into_bytes());
        }
        if args[0] == b"DEL" {
            let exists = self.values.remove(key).is_some() | self.elements.remove(key).is_some();
            let exists = u8::from(exists);
            return Answer::Reply(format!(":{exists}\r\n").into_bytes());
        }
        if let Some(reply) = self.execute_on_records(args) {
            return Answer::Reply(reply);
        }
        self.count += 1;
        let is_hit = self.count.is_multiple_of(ONE_OF);
        if is_on_elements(&args[0]) {
            return self.write_elements(args, fault, is_hit);
        }
        if is_on_list || is_on_scores {
            if is_hit && fault == Fault::Refuses {
                return Answer::Reply(b"-TRYAGAIN later\r\n".to_vec());
            }
            let is_wrong = self.count.is_multiple_of(ORDERED_ONE_OF);
            let now = if is_wrong { fault } else { Fault::None };
            let reply = if is_on_list {
                execute_on_list(self.lists.entry(key.clone()).or_default(), args, now)
            } else {
                execute_on_scores(self.scores.entry(key.clone()).or_default(), args, now)
            };
            return if is_hit && fault == Fault::CutsConnections {
                Answer::Cut
            } else {
                Answer::Reply(reply)
            };
        }
        let old = self.values.get(key).cloned();
        let arg = |i: usize| args[i].clone();
        let op = match (args[0].as_slice(), args.len()) {
            (b"SET", 3) => Op::Set(arg(2)),
            (b"SET", 5) => Op::SetIfEq { expected: arg(4), value: arg(2) },
            (b"SETNX", _) => Op::SetNx(arg(2)),
            (b"GETSET", _) => Op::GetSet(arg(2)),
            (b"GETDEL", _) => Op::GetDel,
            (b"DELIFEQ", _) => Op::DelIfEq(arg(2)),
            (b"APPEND", _) => Op::Append(arg(2)),
            (b"INCR", _) => Op::Incr,
            _ => return Answer::Reply(b"-ERR unknown command\r\n".to_vec()),
        };
        let (mut new, answer) = op.apply(&old);
        let mut reply = match answer {
            linear::Answer::Ok => "+OK\r\n".to_owned(),
            linear::Answer::Integer(n) => format!(":{n}\r\n"),
            linear::Answer::Value(None) => "$-1\r\n".to_owned(),
            linear::Answer::Value(Some(v)) => format!("${}\r\n{}\r\n", v.len(), v.escape_ascii()),
            linear::Answer::NotInteger => "-ERR value is not an integer or out of range\r\n".to_owned(),
        };
        match (fault, args[0].as_slice()) {
            (Fault::LosesSet, b"SET") | (Fault::LosesAppend, b"APPEND") | (Fault::LosesIncr, b"INCR")
                if is_hit =>
            {
                return Answer::Reply(reply.into_bytes());
            }
            (Fault::AppendsTwice, b"APPEND") if is_hit => new = Op::Append(arg(2)).apply(&new).0,
            (Fault::IncrementsTwice, b"INCR") if is_hit => new = Op::Incr.apply(&new).0,
            (Fault::ComparesNothing, b"SET") if args.len() == 5 => {
                new = Some(arg(2));
                reply = "+OK\r\n".to_owned();
            }
            (Fault::Refuses, _) if is_hit => return Answer::Reply(b"-TRYAGAIN later\r\n".to_vec()),
            (Fault::CutsConnections, _) if is_hit && self.count.is_multiple_of(2 * ONE_OF) => {
                return Answer::Cut;
            }
            _ => {}
        }
        self.before.insert(key.clone(), old);
        match new {
            Some(new) => self.values.insert(key.clone(), new),
            None => self.values.remove(key),
        };
        match fault {
            Fault::ExecutesRefusedWrites if is_hit => Answer::Reply(b"-READONLY no\r\n".to_vec()),
            Fault::CutsConnections if is_hit => Answer::Cut,
            _ => Answer::Reply(reply.into_bytes()),
        }
    }

    fn write_elements(&mut self, args: &[Vec<u8>], fault: Fault, is_hit: bool) -> Answer {
        if args[0] == b"HSET" {
            self.values.entry(args[1].clone()).or_default().push(b'w');
        }
        let elements = self.elements.entry(args[1].clone()).or_default();
        match (fault, args[0].as_slice()) {
            (Fault::Refuses, _) if is_hit => return Answer::Reply(b"-TRYAGAIN later\r\n".to_vec()),
            // Few commands are SADDs, and a second SADD of the member hides the loss, so this fault must strike more often.
            (Fault::LosesSadd, b"SADD") if self.count.is_multiple_of(ONE_OF / 10) => {
                let is_new = !elements.contains_key(&args[2]);
                return Answer::Reply(format!(":{}\r\n", u8::from(is_new)).into_bytes());
            }
            _ => {}
        }
        let reply = write(elements, args);
        match (fault, args[0].as_slice()) {
            (Fault::IncrementsFieldTwice, b"HINCRBY") if is_hit => {
                write(elements, args);
            }
            (Fault::ExecutesRefusedWrites, _) if is_hit => {
                return Answer::Reply(b"-READONLY no\r\n".to_vec());
            }
            (Fault::CutsConnections, _) if is_hit => return Answer::Cut,
            _ => {}
        }
        Answer::Reply(format!(":{reply}\r\n").into_bytes())
    }

    /// Executes the extra commands that YCSB needs, and reads of hashes and sets. Returns `None` for other commands.
    fn execute_on_records(&mut self, args: &[Vec<u8>]) -> Option<Vec<u8>> {
        let number = |arg: &[u8]| std::str::from_utf8(arg).ok()?.parse::<usize>().ok();
        Some(match args[0].as_slice() {
            b"MGET" => array(args[1..].iter().map(|key| self.get(key, Fault::None)).collect()),
            b"SETRANGE" => {
                let (value, at) = (self.values.get_mut(&args[1])?, number(&args[2])?);
                value[at..at + args[3].len()].copy_from_slice(&args[3]);
                format!(":{}\r\n", value.len()).into_bytes()
            }
            b"SISMEMBER" => {
                let is_there =
                    self.elements.get(&args[1]).is_some_and(|members| members.contains_key(&args[2]));
                format!(":{}\r\n", u8::from(is_there)).into_bytes()
            }
            b"HGET" => {
                let value = self.elements.get(&args[1]).and_then(|fields| fields.get(&args[2]));
                value.map_or_else(|| b"$-1\r\n".to_vec(), |value| bulk(value))
            }
            b"SMEMBERS" => array(
                self.elements.get(&args[1]).into_iter().flatten().map(|(member, _)| bulk(member)).collect(),
            ),
            b"HGETALL" => {
                let pairs = self.elements.get(&args[1]).into_iter().flatten();
                array(pairs.flat_map(|(field, value)| [bulk(field), bulk(value)]).collect())
            }
            b"ZRANGEBYSCORE" => {
                let first = [b"user:", args[2].as_slice()].concat();
                array(self.values.range(first..).take(number(&args[6])?).map(|(key, _)| bulk(key)).collect())
            }
            _ => return None,
        })
    }

    fn get(&mut self, key: &Vec<u8>, fault: Fault) -> Vec<u8> {
        let value = if fault == Fault::StaleReads {
            self.count += 1;
            // A stale final read is repeated, and the second read is correct, so nothing counts as lost.
            match self.before.get(key) {
                Some(before) if self.count.is_multiple_of(ONE_OF) => before.as_ref(),
                _ => self.values.get(key),
            }
        } else {
            self.values.get(key)
        };
        match value {
            None => b"$-1\r\n".to_vec(),
            Some(value) => [format!("${}\r\n", value.len()).as_bytes(), value, b"\r\n"].concat(),
        }
    }
}

/// Executes a write on a hash or set, and returns its integer reply.
fn write(elements: &mut OrderedMap<Vec<u8>, Vec<u8>>, args: &[Vec<u8>]) -> i64 {
    let mut add =
        |name: &Vec<u8>, value: &[u8]| i64::from(elements.insert(name.clone(), value.to_vec()).is_none());
    match args[0].as_slice() {
        b"SADD" => args[2..].iter().map(|member| add(member, b"")).sum(),
        b"HSET" => args[2..].chunks(2).map(|pair| add(&pair[0], &pair[1])).sum(),
        b"HINCRBY" => {
            let value = elements.entry(args[2].clone()).or_insert_with(|| b"0".to_vec());
            let n = std::str::from_utf8(value).expect("digits").parse::<i64>().expect("a number") + 1;
            *value = n.to_string().into_bytes();
            n
        }
        _ => i64::from(elements.remove(&args[2]).is_some()),
    }
}

fn execute_on_list(list: &mut VecDeque<Vec<u8>>, args: &[Vec<u8>], fault: Fault) -> Vec<u8> {
    let longer = integer(list.len() + 1);
    match (args[0].as_slice(), fault) {
        (b"LRANGE", _) => return array(list.iter().map(|job| bulk(job)).collect()),
        (b"LPOP", _) => {
            if fault == Fault::PopsTwice {
                list.pop_front();
            }
            return list.pop_front().map_or_else(|| b"$-1\r\n".to_vec(), |job| bulk(&job));
        }
        (_, Fault::LosesPush) => {}
        (_, Fault::PushesTwice) => list.extend([args[2].clone(), args[2].clone()]),
        (_, Fault::PushesAhead) => list.push_front(args[2].clone()),
        _ => list.push_back(args[2].clone()),
    }
    longer
}

fn execute_on_scores(scores: &mut OrderedMap<Vec<u8>, u64>, args: &[Vec<u8>], fault: Fault) -> Vec<u8> {
    match args[0].as_slice() {
        b"ZADD" if fault == Fault::LosesZadd => integer(usize::from(!scores.contains_key(&args[3]))),
        b"ZADD" => {
            let score = std::str::from_utf8(&args[2]).expect("digits").parse().expect("a number");
            integer(usize::from(scores.insert(args[3].clone(), score).is_none()))
        }
        b"ZREM" => integer(usize::from(scores.remove(&args[2]).is_some())),
        b"ZINCRBY" => {
            let score = scores.entry(args[3].clone()).or_default();
            *score += if fault == Fault::IncrementsScoreTwice { 2 } else { 1 };
            bulk(score.to_string().as_bytes())
        }
        _ => {
            let mut ranks: Vec<_> = scores.iter().collect();
            if fault != Fault::RanksByName {
                ranks.sort_by_key(|&(_, score)| score);
            }
            array(
                ranks
                    .iter()
                    .flat_map(|(member, score)| [bulk(member), bulk(score.to_string().as_bytes())])
                    .collect(),
            )
        }
    }
}

fn integer(n: usize) -> Vec<u8> {
    format!(":{n}\r\n").into_bytes()
}

pub(crate) fn bulk(bytes: &[u8]) -> Vec<u8> {
    [format!("${}\r\n", bytes.len()).as_bytes(), bytes, b"\r\n"].concat()
}

pub(crate) fn array(elements: Vec<Vec<u8>>) -> Vec<u8> {
    [format!("*{}\r\n", elements.len()).into_bytes(), elements.concat()].concat()
}
