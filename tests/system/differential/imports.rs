//! Imports a `redis-server`, and then a Redis Cluster, while it executes random commands and one of our nodes is killed. After
//! the cut-over both must hold the same data.
//!
//! `SEED=n` and `COMMANDS=n` work as in the other tests. `scripts/release-check newer-servers` runs this with the release build
//! and with Redis 8.8 and Valkey 9.1.

use super::generator::{Generator, UNSHARDED, Words};
use super::link::words;
use super::{number, transactions};
use crate::support::client::{Client, encode};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::contents::contents;
use crate::support::process::Process;
use crate::support::redis::Redis;
use crate::support::wait::{contains, equals, eventually};
use ringfort_ordered::OrderedMap;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

/// Default number of commands of each import.
const COMMANDS_LEN: u64 = 2000;
/// How often the writer waits for the import within its commands, so that a slow machine catches up too.
const WAITS: u64 = 20;
/// The fields of a stream that a Redis replica keeps equal. A primary does not send every change of the others.
const STREAM_FIELDS: &str = "length last-generated-id max-deleted-entry-id entries-added entries groups name last-delivered-id pel-count";
const LONG: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    /// One server, whose commands span slots and databases.
    Standalone,
    /// Database 0 of one server goes into an unsharded database.
    Unsharded,
    /// Three primaries.
    Cluster,
}

#[test]
fn a_live_import_ends_equal() {
    let mut cluster = None;
    for (node, kind) in [Kind::Standalone, Kind::Unsharded, Kind::Cluster].into_iter().enumerate() {
        let Some(source) = start_source(kind) else { return };
        let cluster = cluster.get_or_insert_with(|| Cluster::start(Options::default()));
        import(kind, source, cluster, node);
        cluster.start_node(node);
        cluster.wait_until_all_serve();
        eventually("an empty cluster", START, || equals(cluster.client().call("FLUSHALL"), "+OK\r\n"));
    }
}

fn start_source(kind: Kind) -> Option<Vec<Redis>> {
    let is_cluster = if kind == Kind::Cluster { "yes" } else { "no" };
    let flags =
        ["--repl-diskless-sync-delay", "0", "--enable-debug-command", "yes", "--cluster-enabled", is_cluster];
    let start = |_| Redis::start(&flags);
    let servers: Vec<Redis> =
        (0..if kind == Kind::Cluster { 3 } else { 1 }).map(start).collect::<Option<_>>()?;
    if kind == Kind::Cluster {
        let mut clients: Vec<Client> = servers.iter().map(|server| Client::connect(server.address)).collect();
        let bus = clients[0].call("CONFIG GET cluster-port").lines().last().expect("a port").to_owned();
        for (client, slots) in clients.iter_mut().zip(["0 5000", "5001 11000", "11001 16383"]) {
            assert_eq!(client.call(&format!("CLUSTER ADDSLOTSRANGE {slots}")), "+OK\r\n");
            client.call(&format!("CLUSTER MEET 127.0.0.1 {} {bus}", servers[0].address.port()));
        }
        for client in &mut clients {
            eventually("a Redis Cluster", START, || {
                contains(client.call("CLUSTER INFO"), "cluster_state:ok")
            });
            // Every primary gets these keys, and only their owner executes the APPEND. The other copies must not count.
            assert_eq!(client.call("DEBUG POPULATE 9 misplaced"), "+OK\r\n");
            (0..9).for_each(|n| drop(client.call(&format!("APPEND misplaced:{n} owned"))));
        }
    }
    Some(servers)
}

/// Imports `source` while it is written, kills `node` meanwhile, cuts over, and compares.
#[expect(clippy::print_stdout, reason = "a failing run is replayed by what it prints")]
fn import(kind: Kind, source: Vec<Redis>, cluster: &mut Cluster, node: usize) {
    let (seed, len) = (
        number("SEED").unwrap_or(20_261_005),
        number("COMMANDS").unwrap_or_else(|| ringfort_testing::repetitions(COMMANDS_LEN)),
    );
    let addresses: Vec<SocketAddr> = source.iter().map(|server| server.address).collect();
    let (sent, is_over) = (&AtomicU64::new(0), &AtomicBool::new(false));
    std::thread::scope(|scope| {
        // The writer ends when the servers do, also if this thread panics.
        let source = source;
        let writer = scope.spawn(|| write(kind, (seed, len), &addresses, sent, is_over));
        let wait_for_more = |more: u64| {
            let until = sent.load(SeqCst) + more;
            eventually("commands", LONG, || {
                assert!(!writer.is_finished(), "the writer has failed");
                Some(sent.load(SeqCst))
                    .filter(|sent| *sent < until)
                    .map_or(Ok(()), |sent| Err(sent.to_string()))
            });
        };
        wait_for_more(len / 4);
        let mapping = if kind == Kind::Unsharded { format!("0:{UNSHARDED}") } else { "0:0".to_owned() };
        let import =
            tool(cluster, kind, &["import", &format!("redis://{}", addresses[0]), "--database", &mapping]);
        import.wait_until_it_says("following the source");
        wait_for_more(len / 4);
        if kind == Kind::Cluster {
            // The keys of the other primaries must stay.
            assert_eq!(Client::connect(addresses[0]).call("FLUSHALL"), "+OK\r\n");
        }
        cluster.kill(node);
        wait_for_more(len / 2);
        let mut promote = tool(cluster, kind, &["promote"]);
        assert!(promote.exit_status(LONG).success(), "SEED={seed}: {}{}", import.output(), promote.output());
        is_over.store(true, SeqCst);
        let keys = compare(kind, &addresses, cluster, seed);
        let output = import.output();
        let pause = output.lines().find_map(|line| line.split_once("the cut-over ")).expect("a pause").1;
        println!(
            "SEED={seed} {kind:?}: {} commands, {keys} equal keys; the cut-over {pause}",
            sent.load(SeqCst)
        );
        drop(source);
    });
}

fn tool(cluster: &Cluster, kind: Kind, args: &[&str]) -> Process {
    let mut command = Command::new(Process::binary());
    command.args(args).arg("--config").arg(cluster.config_path()).env("TMPDIR", &cluster.folder.0);
    Process::spawn(&mut command, &cluster.folder.0.join(format!("{}-{kind:?}.log", args[0])))
}

/// Sends random commands to every server, of which only the one with their keys executes them, until one goes away.
fn write(
    kind: Kind,
    (seed, len): (u64, u64),
    servers: &[SocketAddr],
    sent: &AtomicU64,
    is_over: &AtomicBool,
) -> Option<()> {
    let tag = |n| if kind == Kind::Cluster || n == 0 { format!("{{{n}}}") } else { format!("{n}:") };
    let mut generator = Generator::among_others(seed, (0..6).map(tag).collect());
    let mut clients: Vec<Client> = servers.iter().map(|address| Client::connect(*address)).collect();
    while !is_over.load(SeqCst) {
        let mut all: Vec<Words> = match generator.random(40) {
            0 | 1 if kind == Kind::Standalone => vec![generator.database_command()],
            2 | 3 if kind != Kind::Cluster => transactions::step_over_slots(&mut generator, |_| true),
            // A key that expires at the source before the import has applied its renewal.
            4 => vec![
                words("SET {0}renewed 1 PX 2"),
                words("APPEND {0}renewed 1"),
                words("PEXPIRE {0}renewed 900000"),
            ],
            _ => generator.step(),
        };
        all.retain(|words| !may_miss_replicas(words));
        if kind == Kind::Unsharded {
            all.retain(|words| !crosses_databases(words));
        }
        if generator.random(4) == 0 {
            all = [vec![words("MULTI")], all, vec![words("EXEC")]].concat();
        }
        let before = sent.fetch_add(all.len() as u64, SeqCst);
        // The import starts after a quarter of the commands.
        if before > len / 4 && before * WAITS / len != sent.load(SeqCst) * WAITS / len {
            all.push(words("WAIT 1 9000"));
        }
        let encoded = all.iter().map(|words| encode(&words.iter().map(Vec::as_slice).collect::<Vec<_>>()));
        let pipeline: Vec<u8> = encoded.flatten().collect();
        // A server that has been stopped or paused for long fails the connection.
        clients.iter_mut().try_for_each(|client| client.send(&pipeline)).ok()?;
        clients
            .iter_mut()
            .try_for_each(|client| all.iter().try_for_each(|_| client.try_reply().map(drop)))
            .ok()?;
    }
    Some(())
}

/// Redis 8.8 does not replicate an XDELEX that deletes no entry, although DELREF may have removed pending IDs.
fn may_miss_replicas(words: &Words) -> bool {
    words[0].eq_ignore_ascii_case(b"xdelex") && words.iter().any(|word| word.eq_ignore_ascii_case(b"delref"))
}

/// Whether a command may reach another database, which an unsharded one cannot do.
fn crosses_databases(words: &Words) -> bool {
    let is = |word: &[u8], name: &str| word.eq_ignore_ascii_case(name.as_bytes());
    ["move", "select", "swapdb"].iter().any(|name| is(&words[0], name))
        || is(&words[0], "copy") && words.iter().any(|word| is(word, "db"))
}

/// Returns the number of keys, once they are equal. A key may expire between the readings of the two sides.
fn compare(kind: Kind, servers: &[SocketAddr], cluster: &Cluster, seed: u64) -> usize {
    let read = |address: &SocketAddr| {
        contents(&mut Client::connect(*address), STREAM_FIELDS).into_iter().map(comparable)
    };
    let moved = |key: String| match kind {
        Kind::Unsharded => key.replacen('0', &UNSHARDED.to_string(), 1),
        _ => key,
    };
    eventually("equal data", START, || {
        let theirs: OrderedMap<_, _> =
            servers.iter().flat_map(read).map(|(key, value)| (moved(key), value)).collect();
        let ours: OrderedMap<_, _> = read(&cluster.proxy_address).collect();
        match ours.keys().chain(theirs.keys()).find(|key| ours.get(*key) != theirs.get(*key)) {
            None => Ok(ours.len()),
            Some(key) => Err(format!(
                "SEED={seed} {kind:?}: {key} is {:?}, and was {:?}",
                ours.get(key),
                theirs.get(key)
            )),
        }
    })
}

/// Leaves out what may differ in a key: the count that Redis writes into a HyperLogLog when it is read, and the distances that
/// a geo command has stored, whose last digits depend on the library's sine.
fn comparable((key, mut texts): (String, Vec<String>)) -> (String, Vec<String>) {
    texts.retain(|text| !text.starts_with("HYLL"));
    if key.contains("found-key") {
        texts.iter_mut().for_each(|text| text.truncate(text.find(' ').unwrap_or(text.len())));
    }
    (key, texts)
}
