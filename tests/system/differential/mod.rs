//! Differential tests: sends random commands to a cluster and to a real `redis-server`, and requires byte-for-byte
//! equal replies, except for what [`EXPLAINED`] lists. The cluster is tested through its proxy, directly on its
//! nodes, and with untagged keys, both in an unsharded database and in distributed transactions.
//!
//! Several RESP2 and RESP3 connections send pipelines concurrently, each on its own keys. Transactions and
//! keyspace-wide commands run between the pipelines.
//!
//! `SEED=n` replays a run, apart from its timing, and `COMMANDS=n` sets its length. `scripts/checks/differential` runs the
//! release build. If `redis-server` is not in the path, the tests are skipped with a message.

mod caches;
mod channels;
mod connection;
mod functions;
mod global;
mod imports;
mod link;
mod one_slot;
mod replicas;
mod scripts;
mod series;
mod transactions;
mod unsharded;
mod untagged;
mod users;
mod waits;

use crate::support::client::Client;
use crate::support::cluster::{Cluster, Options, START};
use crate::support::redis::Redis;
use crate::support::wait::{contains, eventually};
use link::{Counted, Disturbed, Link};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resp::{Scope, commands};
use ringfort_testing::generator;
use transactions::Others;

/// Default number of commands in a long run; `COMMANDS` overrides it.
const COMMANDS_LEN: u64 = 30_000;
/// Number of concurrent connections.
const LINKS: u64 = 4;
/// Maximum number of rounds that a leader change may disturb, as happens on a busy machine. They are not compared.
const DISTURBED_MAX: u32 = 20;

/// The deliberate differences from redis-server 7.0.15, and how the comparison handles each. A command that is never
/// sent must stand alone in the first column, where the coverage check looks for it.
const EXPLAINED: &[(&str, &str)] = &[
    (
        "command getkeysandflags",
        "Redis looks at the options of SET; here are the flags of any SET. Sent for GET",
    ),
    (
        "delifeq",
        "Valkey's; redis-server 7.0.15 has no such command. Checked against its documentation by the store's tests",
    ),
    ("set IFEQ and the like, delex, digest, msetex", "sent only to Redis 8.4 or newer"),
    ("increx, xackdel, xdelex, xnack, options of Redis 8", "sent only to Redis 8.8 or newer"),
    ("ttl pttl expiretime pexpiretime", "two clocks: the time left may differ by a few seconds"),
    ("expiretime", "beyond the last half second of 64-bit milliseconds Redis overflows"),
    (
        "lcs of long strings",
        "the 32 MiB set for Redis's values limit its table too; ours has Redis's default",
    ),
    ("memory usage", "another size: compared by whether there is one"),
    ("object encoding, refcount", "Redis remembers how a value came about: compared right after a SET"),
    ("object encoding of a short string", "Redis 8 counts the key towards `embstr`: the value is lengthened"),
    ("object refcount of a small integer", "Redis 7.4 shares its object, Redis 8 does not"),
    ("object refcount in a transaction", "Redis counts the queued SET as a reference. Not sent"),
    ("hello and config set in a transaction", "refused while queueing. Not sent"),
    ("move, copy, swapdb, select", "refused across the border of an unsharded database. Not sent across it"),
    ("copy with DB 01", "a node refuses the other database, Redis Cluster the leading zero"),
    (
        "copy to another database on a node",
        "since 7.2 Redis Cluster calls the index out of range, at its option",
    ),
    ("auth with a wrong password", "since 7.2 Redis drops the error behind unsent replies. Not sent to it"),
    ("command docs", "7.2 has other summaries, and a display text for arguments: compared by their number"),
    ("config of notify-keyspace-events", "Redis 8 has more classes of events, and `A` stands for more"),
    ("object freq, idletime, help", "depend on time, policy and version. Not sent"),
    ("pfcount of one key", "Redis writes the count into the value. Sent for a copy"),
    ("geo distances", "another library's sines: the last decimal may differ. No two members are equally far"),
    ("xinfo, xpending", "two clocks; no radix tree; 7.2 has active times, and other entries-read and lag"),
    ("xsetid", "7.2 refuses an ID below a deleted one, 7.0.15 does not: sent for new streams"),
    (
        "xreadgroup, xclaim, xautoclaim",
        "7.2 makes a consumer that gets nothing, 7.0.15 does not: it is made before",
    ),
    ("xadd and xtrim with ~", "Redis trims by its nodes: sent where short entries were only appended"),
    ("lrem and lpos with -2^63", "7.2 refuses it, 7.0.15 does not. Not sent"),
    (
        "dbsize, cluster countkeysinslot",
        "Redis counts expired keys until it meets them: every key is read before",
    ),
    (
        "scan, keys, randomkey, cluster getkeysinslot",
        "no order: compared as sets; a random key must be one of the keys",
    ),
    (
        "evalsha before the script's eval in one transaction",
        "may find the script if that spans slots. Not sent",
    ),
    (
        "mset and msetnx with half a pair",
        "refused before the slots are looked at, Redis Cluster looks at these first",
    ),
    ("mget over slots and others", "on a node CROSSSLOT, as Redis Cluster answers; a proxy splits them"),
    ("hello, client id, info, command count", "name another server. Only their errors are compared"),
    ("setrange beyond the largest value", "undoes a whole transaction or script here. Not sent"),
    (
        "blpop on two keys that one transaction fills",
        "since 7.2 Redis serves the first one named. Named in that order",
    ),
    (
        "command getkeys with too few arguments",
        "7.4 has another arity than 7.0 and our release, and so another text",
    ),
    ("unknown command without arguments", "Redis 8 has a shorter error text than 7.4"),
    ("sort of numbers", "Redis 8 reads an empty text, a leading space and 1e-320 unlike 7.4. Not sent to it"),
    (
        "hscan, sscan, zscan",
        "7.4 refuses an empty or negative cursor, 7.0.15 one behind a space; we refuse both",
    ),
    ("unknown command", "bytes that are not UTF-8 are shown as U+FFFD: names and arguments sent are ASCII"),
];

/// Which endpoints of the cluster are compared with Redis.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Target {
    /// The proxy, compared with standalone Redis.
    Proxy,
    /// The nodes' client ports, compared with a single-node Redis Cluster.
    Nodes,
    /// Database 16 through the proxy, compared with standalone Redis.
    Unsharded,
    /// Commands, transactions and scripts over any keys through the proxy, compared with standalone Redis.
    Untagged,
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

#[expect(clippy::print_stdout, reason = "a failing run is replayed by what it prints")]
fn compare(target: Target, seed: u64, partitions: u16) {
    let more: &[&str] = if target == Target::Nodes { &["--cluster-enabled", "yes"] } else { &[] };
    let Some(redis) = Redis::start(more) else { return };
    let address = redis.address;
    let mut run = Run::start(
        target,
        number("SEED").unwrap_or(seed),
        redis,
        Options { partitions, ..Options::default() },
    );
    if matches!(target, Target::Proxy | Target::Nodes) {
        waits::compare(target, &run.cluster, address);
        channels::compare(target, &run.cluster, address);
        caches::compare(target, &run.cluster, address);
    }
    let commands_len = number("COMMANDS").unwrap_or(match target {
        Target::Proxy | Target::Nodes => COMMANDS_LEN,
        Target::Unsharded => COMMANDS_LEN / 3,
        Target::Untagged => COMMANDS_LEN / 4,
    });
    println!("SEED={} COMMANDS={commands_len} {target:?}", run.seed);
    let commands_min = number("COMMANDS").unwrap_or_else(|| ringfort_testing::repetitions(commands_len));
    let needs_all = matches!(target, Target::Proxy | Target::Nodes);
    // A short run goes on until it has sent every command.
    while run.compared < commands_min
        || (needs_all && run.compared < commands_len && run.unsent_command().is_some())
    {
        let round = if target == Target::Untagged { run.untagged_round() } else { run.round() };
        if let Err(Disturbed(reply)) = round {
            println!("disturbed: {reply}");
            run.settle();
        }
    }
    let Run { compared, errors, disturbed, .. } = run;
    println!("{compared} replies compared, {errors} of them errors; {disturbed} rounds disturbed");
    assert!((compared / 100..compared / 2).contains(&errors), "{errors} errors of {compared}: a poor mix");
    match target {
        Target::Untagged => {
            println!(
                "{} commands over several slots: {:?}",
                run.spanning.values().sum::<u64>(),
                run.spanning
            );
            run.assert_writes_ran_as_tried();
            if commands_len >= COMMANDS_LEN {
                run.assert_all_commands_spanned_slots();
            }
        }
        Target::Unsharded if commands_len < COMMANDS_LEN => {}
        _ => assert_eq!(run.unsent_command(), None, "a command was never sent"),
    }
    run.cluster.stop_all();
}

struct Run {
    target: Target,
    seed: u64,
    cluster: Cluster,
    links: Vec<Link>,
    compared: u64,
    errors: u64,
    disturbed: u32,
    names: OrderedSet<&'static str>,
    /// How often each command had keys in several slots that it needs at once.
    spanning: OrderedMap<&'static str, u64>,
    _redis: Redis,
}

impl Run {
    fn start(target: Target, seed: u64, redis: Redis, options: Options) -> Self {
        let cluster = Cluster::start(Options { workers: 2, ..options });
        cluster.wait_for_preferred_leaders();
        if target == Target::Nodes {
            let mut client = Client::connect(redis.address);
            assert_eq!(client.call("CLUSTER ADDSLOTSRANGE 0 16383"), "+OK\r\n");
            eventually("a Redis Cluster", START, || {
                contains(client.call("CLUSTER INFO"), "cluster_state:ok")
            });
        }
        let links = (0..LINKS).map(|n| Link::new(target, seed, n, &cluster, redis.address)).collect();
        let (names, spanning) = Default::default();
        Self {
            target,
            seed,
            cluster,
            links,
            compared: 0,
            errors: 0,
            disturbed: 0,
            names,
            spanning,
            _redis: redis,
        }
    }

    /// Runs one pipeline on every connection concurrently, followed by transactions, scripts and a keyspace-wide
    /// command.
    fn round(&mut self) -> Result<(), Disturbed> {
        let counts: Vec<_> = std::thread::scope(|scope| {
            let threads: Vec<_> = self.links.iter_mut().map(|link| scope.spawn(|| link.pipeline())).collect();
            threads.into_iter().map(|t| t.join().unwrap_or_else(|e| std::panic::resume_unwind(e))).collect()
        });
        for counted in counts {
            self.count(counted?);
        }
        // Rotate, so that every connection, and so each protocol, gets to run the following parts.
        self.links.rotate_left(1);
        if let [.., link, other] = &mut self.links[..] {
            transactions::compare(link, other, self.target, Others::Idle)?
                .into_iter()
                .for_each(|counted| self.count(counted));
        }
        scripts::compare(&mut self.links[0], Others::Idle)?
            .into_iter()
            .for_each(|counted| self.count(counted));
        let (link, others) = self.links.split_first_mut().expect("there are connections");
        let tags: Vec<_> = others.iter().flat_map(|link| link.tags()).chain(link.tags()).collect();
        let name = global::compare(link, self.target, &tags)?;
        self.names.extend(name);
        self.compared += u64::from(name.is_some());
        if self.target == Target::Unsharded {
            unsharded::compare(&mut self.links[0], &tags)?
                .into_iter()
                .for_each(|counted| self.count(counted));
        }
        Ok(())
    }

    /// Runs transactions, pipelines and scripts on two pairs of connections concurrently, so that they wait for each other's
    /// slots. Then one pair runs alone, and may also see and change whole databases.
    fn untagged_round(&mut self) -> Result<(), Disturbed> {
        let target = self.target;
        let run = |pair: &mut [Link], others| -> Result<Vec<Counted>, Disturbed> {
            let [link, other] = pair else { unreachable!("the number of connections is even") };
            let mut counted = transactions::compare(link, other, target, others)?;
            counted.push(link.pipeline()?);
            counted.push(series::compare(link)?);
            counted.extend(untagged::compare(link, others)?);
            Ok(counted)
        };
        let mut counts: Vec<_> = std::thread::scope(|scope| {
            let pairs = self.links.chunks_mut(2);
            let threads: Vec<_> = pairs.map(|pair| scope.spawn(move || run(pair, Others::Busy))).collect();
            threads.into_iter().map(|t| t.join().unwrap_or_else(|e| std::panic::resume_unwind(e))).collect()
        });
        self.links.rotate_left(1);
        if counts.iter().all(Result::is_ok) {
            counts.push(run(&mut self.links[..2], Others::Idle));
        }
        if counts.iter().all(Result::is_ok) {
            let tags: Vec<_> = self.links.iter().flat_map(Link::tags).collect();
            counts.push(untagged::compare_whole_database(&mut self.links[0], &tags));
        }
        for counted in counts {
            counted?.into_iter().for_each(|counted| self.count(counted));
        }
        Ok(())
    }

    /// A client gets the replies of a transaction's `Try`. If its `Run` differs, only the nodes can tell.
    fn assert_writes_ran_as_tried(&mut self) {
        self.cluster.wait_until_digests_are_equal();
        for n in 0..self.cluster.options.nodes {
            let output = self.cluster.node(n).output();
            assert!(!output.contains("ERROR"), "SEED={}: {output}", self.seed);
        }
    }

    fn count(&mut self, counted: Counted) {
        self.compared += counted.replies;
        self.errors += counted.errors;
        self.names.extend(counted.names);
        counted.spanning.into_iter().for_each(|name| *self.spanning.entry(name).or_default() += 1);
    }

    /// Recovers from a leader change. A write may have reached only one server, so both are emptied.
    fn settle(&mut self) {
        self.disturbed += 1;
        assert!(self.disturbed <= DISTURBED_MAX, "the cluster does not come to rest");
        self.cluster.wait_until_serving();
        self.links.iter_mut().for_each(Link::forget);
        eventually("an empty cluster", START, || global::flush(&mut self.links[0]).map_err(|Disturbed(r)| r));
    }

    /// Checks coverage of the commands that need several keys at once.
    fn assert_all_commands_spanned_slots(&self) {
        for spec in
            commands::all().iter().filter(|spec| spec.scope == Scope::Slot && !spec.command.is_script())
        {
            let has_several =
                |word: &str| (5..12).any(|argc| spec.keys_among(argc, |_| word.as_bytes()).count() > 1);
            let is_expected = ["2", "store", "streams"].into_iter().any(has_several)
                && !matches!(spec.name, "msetex" | "json.mset");
            assert!(
                !is_expected || self.spanning.contains_key(spec.name),
                "{} never spanned slots",
                spec.name
            );
        }
    }

    /// Returns a command that has not been sent. A new command needs a row in the generator, or an entry in `EXPLAINED`.
    fn unsent_command(&self) -> Option<&'static str> {
        let specs = commands::all().iter().filter(|spec| spec.scope != Scope::Connection);
        specs.map(|spec| spec.name).find(|&name| {
            let is_explained =
                EXPLAINED.iter().any(|(names, _)| *names == name) || !generator::fields::is_of_this_run(name);
            !is_explained && !self.names.contains(name)
        })
    }
}

#[test]
fn the_proxy_answers_as_redis_does() {
    compare(Target::Proxy, 20_261_001, 16);
}

#[test]
fn the_nodes_answer_as_redis_cluster_does() {
    compare(Target::Nodes, 20_261_002, 16);
}

#[test]
fn an_unsharded_database_answers_as_one_redis_does() {
    compare(Target::Unsharded, 20_261_003, 16);
}

#[test]
fn untagged_keys_answer_as_in_one_redis() {
    compare(Target::Untagged, 20_261_004, 16);
}

#[test]
fn untagged_keys_of_one_partition_answer_as_in_one_redis() {
    compare(Target::Untagged, 20_261_005, 1);
}
