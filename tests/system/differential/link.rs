//! One test connection, which sends each command to both Ringfort and Redis and compares the replies.

use super::generator::{Comparison, Generator, UNSHARDED, VERSION, Words, shown};
use super::{Target, connection};
use crate::support::client::{Client, encode, moved_to};
use crate::support::cluster::Cluster;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resp::Command;
use ringfort_resp::commands::{self, CommandSpec};
use ringfort_resp::reply::array_elements;
use ringfort_testing::slot_of;
use std::net::SocketAddr;

/// Number of hash tags, and so of slots, that one connection uses.
const TAGS: u64 = 4;
/// Number of earlier commands on the same keys that a failure message shows.
const CONTEXT: usize = 20;
/// Maximum number of commands remembered for failure messages.
const HISTORY_MAX: usize = 4000;
/// Tolerance for remaining TTLs in seconds. It is generous because the machine may be busy.
const TTL_SLACK_S: i64 = 20;
/// Maximum number of attempts for a command that keeps getting MOVED.
const MOVES_MAX: usize = 1000;

/// The cluster had no leader or changed it, so this reply cannot be compared.
#[derive(Debug)]
pub(crate) struct Disturbed(pub(crate) String);

/// Replies in the order of the commands.
type Replies = Vec<Vec<u8>>;

/// Statistics of one compared pipeline.
#[derive(Default)]
pub(crate) struct Counted {
    pub(crate) replies: u64,
    pub(crate) errors: u64,
    pub(crate) names: OrderedSet<&'static str>,
    /// The name of each command that [spans slots](spans_slots).
    pub(crate) spanning: Vec<&'static str>,
}

impl Counted {
    /// Counts a command, and Redis's reply to it.
    pub(crate) fn add(&mut self, words: &Words, reply: &[u8]) {
        let name = commands::lookup(&words[0]).map(|spec| spec.name);
        self.replies += 1;
        self.errors += u64::from(reply.starts_with(b"-"));
        self.names.extend(name);
        self.spanning.extend(name.filter(|_| spans_slots(words)));
    }
}

pub(crate) struct Link {
    pub(crate) generator: Generator,
    pub(crate) target: Target,
    number: u64,
    seed: u64,
    pub(crate) protocol: &'static str,
    reference: Client,
    ours: Ours,
    comparison: Comparison,
    /// The commands of an open transaction.
    queued: Vec<Words>,
    history: Vec<Words>,
}

impl Link {
    pub(crate) fn new(target: Target, seed: u64, number: u64, cluster: &Cluster, redis: SocketAddr) -> Self {
        let is_unsharded = target == Target::Unsharded;
        let prefix = |tag| match target {
            Target::Proxy | Target::Nodes => format!("{{{number}.{tag}}}"),
            // All connections share one slot, for which their commands must wait.
            Target::Untagged if tag == 0 => format!("{{shared}}{number}:"),
            Target::Unsharded | Target::Untagged => format!("{number}.{tag}:"),
        };
        let tags = (0..TAGS).map(prefix).collect();
        let addresses: Vec<_> = match target {
            Target::Proxy | Target::Unsharded | Target::Untagged => vec![cluster.proxy_address],
            Target::Nodes => cluster.addresses.iter().map(|a| a.client).collect(),
        };
        let mut ours = Ours::connect(addresses);
        let mut reference = Client::connect(redis);
        let protocol = if number.is_multiple_of(2) { "2" } else { "3" };
        for client in ours.clients.iter_mut().chain([&mut reference]) {
            client.value(&format!("HELLO {protocol}"));
            if is_unsharded {
                assert_eq!(ask(client, &select_unsharded()), b"+OK\r\n");
            }
        }
        let generator = Generator::among_others(seed ^ number << 56, tags);
        let generator = if is_unsharded { generator.unsharded() } else { generator };
        let comparison = Comparison::default();
        Self {
            generator,
            target,
            number,
            seed,
            protocol,
            reference,
            ours,
            comparison,
            queued: Vec::new(),
            history: Vec::new(),
        }
    }

    pub(crate) fn tags(&self) -> Vec<String> {
        self.generator.tags().to_vec()
    }

    /// Sends a random pipeline to both servers and compares the replies.
    pub(crate) fn pipeline(&mut self) -> Result<Counted, Disturbed> {
        let len = self.generator.one_of(&[1, 1, 3, 10, 30, 100]);
        let mut all = Vec::new();
        while all.len() < len {
            all.extend(match self.generator.random(24) {
                0 => vec![self.generator.database_command()],
                1 | 2 => connection::step(&mut self.generator, self.target, self.protocol),
                _ => self.generator.step(),
            });
        }
        self.compare(&all, None)
    }

    /// Sends a pipeline to both servers and compares the replies. If `endpoint` is given, the whole pipeline goes to that
    /// endpoint; otherwise commands are routed by slot.
    pub(crate) fn compare(&mut self, all: &[Words], endpoint: Option<usize>) -> Result<Counted, Disturbed> {
        let all = &match self.target {
            Target::Unsharded => stay_unsharded(all),
            Target::Nodes if *VERSION >= (7, 2) => all.iter().map(end_at_other_database).collect(),
            _ => all.to_vec(),
        };
        let (ours, theirs) = self.run(all, endpoint)?;
        Ok(self.compare_replies(all, &ours, &theirs))
    }

    /// Like [`Self::compare`], but never waits for the reply of a script or an EXEC before it sends more.
    pub(crate) fn compare_at_once(&mut self, all: &[Words]) -> Result<Counted, Disturbed> {
        let (ours, theirs) = self.run_waiting(all, Some(0), false)?;
        Ok(self.compare_replies(all, &ours, &theirs))
    }

    /// Compares the replies of both servers to the commands `all`.
    pub(crate) fn compare_replies<R: AsRef<[u8]>>(
        &mut self,
        all: &[Words],
        ours: &[R],
        theirs: &[R],
    ) -> Counted {
        let mut counted = Counted::default();
        for ((words, a), b) in all.iter().zip(ours).zip(theirs) {
            let (a, b) = (a.as_ref(), b.as_ref());
            self.compare_reply(words, a, b);
            counted.add(words, b);
            self.history.push(words.clone());
        }
        if HISTORY_MAX < self.history.len() {
            self.history.drain(..HISTORY_MAX / 2);
        }
        counted
    }

    pub(crate) fn compare_reply(&mut self, words: &Words, ours: &[u8], theirs: &[u8]) {
        let is = |name: &str| words[0].eq_ignore_ascii_case(name.as_bytes());
        if theirs == b"+QUEUED\r\n" {
            self.queued.push(words.clone());
            self.assert_equal(words, ours == theirs, ours, theirs);
        } else if is("exec")
            && let [Some(ours), Some(theirs)] = [ours, theirs].map(array_elements)
            && !ours.is_empty()
            && ours.len() == theirs.len()
        {
            for ((words, a), b) in core::mem::take(&mut self.queued).iter().zip(ours).zip(theirs) {
                self.compare_reply(words, a, b);
            }
        } else {
            if is("multi") && theirs == b"+OK\r\n" {
                self.queued.clear();
            }
            let is_same = self.comparison.is_equal(words, ours, theirs, TTL_SLACK_S)
                || is_explained(words, ours, theirs)
                || connection::is_incomparable(words, theirs);
            self.assert_equal(words, is_same, ours, theirs);
        }
    }

    /// Returns the index of the endpoint that serves `key`.
    pub(crate) fn endpoint_of(&mut self, key: &str) -> Result<usize, Disturbed> {
        self.run(&[words(&format!("EXISTS {key}"))], None)?;
        Ok(self.ours.leaders.get(&slot_of(key.as_bytes()).0).copied().unwrap_or(0))
    }

    /// Resets the connections to all endpoints and to Redis, so that they are in the same state.
    pub(crate) fn reset(&mut self) {
        self.everywhere(&words("RESET"));
        self.everywhere(&words(&format!("HELLO {}", self.protocol)));
        if self.target == Target::Unsharded {
            self.everywhere(&select_unsharded());
        }
    }

    /// Sends a pipeline to both servers, and returns Ringfort's replies and Redis's.
    pub(crate) fn run(
        &mut self,
        all: &[Words],
        endpoint: Option<usize>,
    ) -> Result<(Replies, Replies), Disturbed> {
        self.run_waiting(all, endpoint, self.target == Target::Untagged)
    }

    fn run_waiting(
        &mut self,
        all: &[Words],
        endpoint: Option<usize>,
        awaits_scripts: bool,
    ) -> Result<(Replies, Replies), Disturbed> {
        let refs: Vec<&Words> = all.iter().collect();
        send(&mut self.reference, &refs);
        // A script that leaves its slot unexpectedly answers TRYAGAIN if commands were sent behind it.
        let may_cross_slots = |words: &Words| {
            let command = commands::lookup(&words[0]).map(|spec| spec.command);
            command.is_some_and(|command| command.is_script() || command == Command::Exec)
        };
        let mut ours = Replies::new();
        for part in all.split_inclusive(|words| awaits_scripts && may_cross_slots(words)) {
            match endpoint.map(|endpoint| &mut self.ours.clients[endpoint]) {
                None => ours.extend(self.ours.run(part)),
                Some(client) => {
                    send(client, &part.iter().collect::<Vec<_>>());
                    ours.extend(part.iter().map(|words| reply(client, words)));
                }
            }
        }
        let theirs = all.iter().map(|words| reply(&mut self.reference, words)).collect();
        let is_disturbed = |reply: &&Vec<u8>| {
            let starts = [&b"-ERR outcome unknown"[..], b"-CLUSTERDOWN", b"-TRYAGAIN", b"-MOVED"];
            starts.iter().any(|start| reply.starts_with(start))
        };
        match ours.iter().find(is_disturbed) {
            Some(reply) => Err(Disturbed(reply.escape_ascii().to_string())),
            None => Ok((ours, theirs)),
        }
    }

    /// Sends one command to every endpoint and to Redis, and returns their replies.
    pub(crate) fn everywhere(&mut self, words: &Words) -> (Vec<Vec<u8>>, Vec<u8>) {
        let ours = self.ours.clients.iter_mut().map(|client| ask(client, words)).collect();
        (ours, ask(&mut self.reference, words))
    }

    /// Iterates over the connections to Ringfort's endpoints, followed by the one to Redis.
    pub(crate) fn endpoints(&mut self) -> impl Iterator<Item = &mut Client> {
        self.ours.clients.iter_mut().chain([&mut self.reference])
    }

    pub(crate) fn forget(&mut self) {
        self.history.clear();
        self.reset();
    }

    /// Panics unless `is_equal`, showing the seed, both replies and the recent commands on the same keys.
    pub(crate) fn assert_equal(&self, words: &Words, is_equal: bool, ours: &[u8], theirs: &[u8]) {
        if is_equal {
            return;
        }
        let keys: Vec<_> = words[1..].iter().filter(|word| is_key(word)).collect();
        let related = self
            .history
            .iter()
            .rev()
            .filter(|old| keys.is_empty() || old.iter().any(|word| keys.contains(&word)));
        let context: Vec<_> = related.take(CONTEXT).map(shown).collect();
        let context: String = context.iter().rev().map(|line| format!("  {line}\n")).collect();
        panic!(
            "SEED={} {:?} connection {} RESP{}: the last commands on the keys:\n{context}{}\n ours: {}\nredis: {}",
            self.seed,
            self.target,
            self.number,
            self.protocol,
            shown(words),
            ours.escape_ascii(),
            theirs.escape_ascii()
        );
    }
}

/// Whether the replies differ in one of the ways that [`EXPLAINED`](super::EXPLAINED) lists.
fn is_explained(words: &Words, ours: &[u8], theirs: &[u8]) -> bool {
    match words[0].to_ascii_lowercase().as_slice() {
        b"mset" | b"msetnx" => ours.starts_with(b"-ERR wrong number") && theirs.starts_with(b"-CROSSSLOT"),
        b"command" if *VERSION >= (7, 2) => match (words.get(1).map(Vec::as_slice), words.len()) {
            (Some(b"GETKEYS"), 3) => ours.starts_with(b"-ERR wrong number") && theirs.starts_with(b"-ERR"),
            // The first line holds the number of commands that are described.
            (Some(b"DOCS"), _) => ours[..4] == theirs[..4],
            _ => false,
        },
        b"lcs" => theirs.starts_with(b"-ERR Insufficient memory") && !ours.starts_with(b"-"),
        b"copy" => {
            let is_out_of_range = *VERSION >= (7, 2) && theirs == b"-ERR DB index is out of range\r\n";
            ours.starts_with(b"-ERR Copying to another")
                && (is_out_of_range || theirs.starts_with(b"-ERR value is not an integer"))
        }
        _ => is_shorter_in_redis_8(ours, theirs),
    }
}

/// Whether both replies refuse an unknown command that has no arguments, for which Redis 8 has a shorter text than 7.4.
fn is_shorter_in_redis_8(ours: &[u8], theirs: &[u8]) -> bool {
    let start = ours.strip_suffix(b", with args beginning with: \r\n");
    *VERSION >= (8, 0) && start.is_some() && start == theirs.strip_suffix(b"\r\n")
}

fn is_key(word: &[u8]) -> bool {
    word.windows(4).any(|part| part == b"key:")
}

fn select_unsharded() -> Words {
    words(&format!("SELECT {UNSHARDED}"))
}

/// Adapts commands that would leave the unsharded database: a SELECT of another one, and RESET.
fn stay_unsharded(all: &[Words]) -> Vec<Words> {
    let adapt = |command: &Words| match (&command[0].to_ascii_lowercase()[..], &command[1..]) {
        (b"select", [database]) if database == b"0" || database == b"1" => vec![select_unsharded()],
        (b"reset", []) => vec![command.clone(), select_unsharded()],
        _ => vec![command.clone()],
    };
    all.iter().flat_map(adapt).collect()
}

/// Cuts a COPY behind its first DB option that is not 0. Since 7.2, Redis Cluster refuses the command at that option,
/// whereas a node reads all options first.
fn end_at_other_database(words: &Words) -> Words {
    let is_other = |pair: &[Vec<u8>]| {
        pair[0].get(..2).is_some_and(|it| it.eq_ignore_ascii_case(b"db")) && pair[1] != b"0"
    };
    let at = words.windows(2).position(is_other).filter(|_| words[0].eq_ignore_ascii_case(b"copy"));
    words[..at.map_or(words.len(), |at| at + 2)].to_vec()
}

/// The connections to Ringfort's endpoints: either one proxy, or all nodes.
struct Ours {
    clients: Vec<Client>,
    addresses: Vec<SocketAddr>,
    /// The node that leads each slot, learned from MOVED.
    leaders: OrderedMap<u16, usize>,
}

impl Ours {
    fn connect(addresses: Vec<SocketAddr>) -> Self {
        let clients = addresses.iter().map(|address| Client::connect(*address)).collect();
        Self { clients, addresses, leaders: OrderedMap::new() }
    }

    /// Sends a pipeline and follows MOVED, keeping the order of the commands of each slot.
    fn run(&mut self, all: &[Words]) -> Vec<Vec<u8>> {
        let slots: Vec<_> = all.iter().map(slot).collect();
        let mut replies = vec![Vec::new(); all.len()];
        let mut open: Vec<usize> = (0..all.len()).collect();
        for _ in 0..MOVES_MAX {
            let endpoint =
                |i: &usize| slots[*i].and_then(|slot| self.leaders.get(&slot)).copied().unwrap_or(0);
            let endpoints: Vec<usize> = open.iter().map(endpoint).collect();
            for (n, client) in self.clients.iter_mut().enumerate() {
                let own = open.iter().zip(&endpoints).filter(|(_, endpoint)| **endpoint == n);
                let words: Vec<_> = own.map(|(i, _)| &all[*i]).collect();
                send(client, &words);
            }
            for (i, endpoint) in open.iter().zip(endpoints) {
                replies[*i] = reply(&mut self.clients[endpoint], &all[*i]);
            }
            // After READONLY a follower answers reads. They are sent again, behind the redirected writes of their slot.
            let mut moved = OrderedSet::new();
            open.retain(|i| {
                let is_moved = replies[*i].starts_with(b"-MOVED");
                moved.extend(slots[*i].filter(|_| is_moved));
                is_moved || slots[*i].is_some_and(|slot| moved.contains(&slot))
            });
            for i in &open {
                let to = moved_to(&String::from_utf8_lossy(&replies[*i]));
                let node = self.addresses.iter().position(|address| Some(*address) == to);
                if let (Some(slot), Some(node)) = (slots[*i], node) {
                    self.leaders.insert(slot, node);
                }
            }
            if open.is_empty() {
                break;
            }
        }
        replies
    }
}

/// Returns the command's row in the command table, and the slots of its keys.
pub(crate) fn slots(words: &Words) -> Option<(&'static CommandSpec, impl Iterator<Item = u16>)> {
    let spec = commands::lookup(&words[0])?;
    let spec = spec.validate(words[1..].iter().map(|word| &word[..])).ok()?;
    Some((spec, spec.keys_among(words.len(), |i| &words[i]).map(|key| slot_of(&words[key]).0)))
}

/// The slot of a command's first key.
fn slot(words: &Words) -> Option<u16> {
    slots(words)?.1.next()
}

/// Whether the command has keys in several slots, and cannot be split into one command for each.
pub(crate) fn spans_slots(words: &Words) -> bool {
    slots(words).is_some_and(|(spec, mut slots)| {
        let first = slots.next();
        !spec.can_split(words.len(), |n| &words[n]) && slots.any(|slot| Some(slot) != first)
    })
}

pub(crate) fn words(line: &str) -> Words {
    line.split(' ').map(|word| word.as_bytes().to_vec()).collect()
}

fn send(client: &mut Client, all: &[&Words]) {
    let mut bytes = Vec::new();
    for words in all {
        bytes.extend(encode(&words.iter().map(|word| &word[..]).collect::<Vec<_>>()));
    }
    client.send(&bytes).expect("the pipeline is sent");
}

fn reply(client: &mut Client, words: &Words) -> Vec<u8> {
    client.try_reply().unwrap_or_else(|error| panic!("{}: no reply: {error}", shown(words)))
}

pub(crate) fn ask(client: &mut Client, words: &Words) -> Vec<u8> {
    send(client, &[words]);
    reply(client, words)
}
