//! Reads from processes that were paused with SIGSTOP. A read returns nothing older than the writes that were
//! acknowledged before it was sent. A follower's read returns nothing older than `replica-max-staleness-ms` allows.

use crate::support::client::{Client, moved_to};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::{equals, eventually, now};
use rustix::process::Signal;
use std::io::Write as _;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Interval between a reader's GETs. It does not wait for replies in between.
const PACE: Duration = Duration::from_millis(2);
/// Returns the extra time for which a process stays paused: `PAUSE_S` seconds, or 1.
fn pause_s() -> Duration {
    let seconds = std::env::var("PAUSE_S").ok().and_then(|s| s.parse().ok());
    Duration::from_secs(seconds.unwrap_or(1))
}

/// The acknowledged values of the key, with the time of each acknowledgement.
#[derive(Default)]
struct Acknowledged(Mutex<Vec<(Instant, u64)>>);

impl Acknowledged {
    fn add(&self, value: u64) {
        self.0.lock().expect("nobody panicked").push((now(), value));
    }

    /// Returns the newest value that had been acknowledged by `time`, or 0.
    fn at(&self, time: Instant) -> u64 {
        let all = self.0.lock().expect("nobody panicked");
        let before = all.partition_point(|(when, _)| *when <= time);
        before.checked_sub(1).map_or(0, |last| all[last].1)
    }

    fn newest(&self) -> u64 {
        self.at(now())
    }
}

/// A thread that writes increasing values to the key `k` through the proxy.
struct Writer {
    acknowledged: Arc<Acknowledged>,
    stop: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Writer {
    fn start(proxy: SocketAddr) -> Self {
        let (acknowledged, stop) = (Arc::<Acknowledged>::default(), Arc::<AtomicBool>::default());
        let (log, is_over) = (acknowledged.clone(), stop.clone());
        let thread = thread::spawn(move || {
            let mut client = Client::connect(proxy);
            let mut value = 0;
            while !is_over.load(Ordering::Relaxed) {
                value += 1;
                // A write whose outcome is unknown is not recorded. Later writes have greater values, so it cannot make
                // a read look stale.
                if client.call(&format!("SET k {value}")) == "+OK\r\n" {
                    log.add(value);
                }
            }
        });
        Self { acknowledged, stop, thread }
    }

    fn end(self) {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("the writer ends");
    }
}

/// The number of a reader's GETs that returned a value, and of those that were refused.
#[derive(Debug, Default)]
struct Seen {
    values: u64,
    refusals: u64,
}

/// Sends GETs of the key `k` at a fixed pace without waiting for replies, and checks that no reply is stale.
struct Reader {
    stop: mpsc::Sender<()>,
    sender: JoinHandle<()>,
    receiver: JoinHandle<Seen>,
    /// Number of values received so far.
    values: Arc<AtomicU64>,
}

impl Reader {
    /// With `Some(age)`, the client sends READONLY and accepts values that are up to `age` out of date.
    fn start(name: &'static str, to: SocketAddr, age: Option<Duration>, log: &Arc<Acknowledged>) -> Self {
        let mut client = Client::connect(to);
        if age.is_some() {
            assert_eq!(client.call("READONLY"), "+OK\r\n");
        }
        let mut out = client.sender();
        // The timeout must outlast the server's pause. It also applies to `client`, because both handles share one
        // socket.
        out.set_read_timeout(Some(pause_s() + START)).expect("it is a socket");
        let (stop, stopped) = mpsc::channel();
        let (sent, to_check) = mpsc::channel();
        let log = log.clone();
        let values = Arc::<AtomicU64>::default();
        let count = values.clone();
        let sender = thread::spawn(move || {
            while stopped.recv_timeout(PACE) == Err(mpsc::RecvTimeoutError::Timeout) {
                sent.send(now()).expect("the receiver lives");
                out.write_all(b"GET k\r\n").expect("the socket takes it");
            }
        });
        let receiver = thread::spawn(move || {
            let mut seen = Seen::default();
            for at in to_check {
                let reply = client.reply();
                if let Some(value) = reply.strip_prefix('$') {
                    let value: u64 = value.split("\r\n").nth(1).and_then(|v| v.parse().ok()).unwrap_or(0);
                    let least = log.at(at - age.unwrap_or_default());
                    assert!(least <= value, "{name}: read {value}, although {least} had been acknowledged");
                    seen.values += 1;
                    count.fetch_add(1, Ordering::Relaxed);
                } else {
                    let is_refusal = moved_to(&reply).is_some() || reply.starts_with("-CLUSTERDOWN");
                    assert!(is_refusal, "{name}: {reply}");
                    seen.refusals += 1;
                }
            }
            seen
        });
        Self { stop, sender, receiver, values }
    }

    /// Waits until the reader has received more than 20 further values.
    fn wait_for_values(&self) {
        let first = self.values.load(Ordering::Relaxed);
        eventually("values", START, || match self.values.load(Ordering::Relaxed) - first {
            21.. => Ok(()),
            few => Err(format!("{few}; did its receiver end? {}", self.receiver.is_finished())),
        });
    }

    fn end(self) -> Seen {
        self.stop.send(()).expect("the sender lives");
        self.sender.join().expect("everything was sent");
        self.receiver.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

fn wait_for_writes(log: &Acknowledged, count: u64) {
    let first = log.newest();
    eventually("writes", START, || match log.newest() - first {
        n if count <= n => Ok(()),
        n => Err(format!("{n} of {count}")),
    });
}

/// Waits for `time`, and then for one more acknowledged write.
fn wait_while_written(log: &Acknowledged, time: Duration) {
    let end = now() + time;
    eventually(
        "the end of the pause",
        START + time,
        || if end <= now() { Ok(()) } else { Err(String::new()) },
    );
    wait_for_writes(log, 1);
}

/// Returns a node that follows the partition of `key`.
fn follower_of(cluster: &Cluster, key: &str) -> usize {
    (cluster.leader_of(key) + 1) % 3
}

#[test]
fn a_leader_that_was_stopped_answers_nothing_stale() {
    let mut cluster = Cluster::start(Options::default());
    let age = Duration::from_secs(1);
    for _ in 0..2 {
        // Otherwise the leadership may return before the first read.
        cluster.wait_for_preferred_leaders();
        let leader = cluster.leader_of("k");
        let follower = follower_of(&cluster, "k");
        let writer = Writer::start(cluster.proxy_address);
        let log = writer.acknowledged.clone();
        wait_for_writes(&log, 20);
        let [old, other] = [leader, follower].map(|n| cluster.addresses[n]);
        let readers = [
            ("the leader", old.client, None),
            ("the leader, READONLY", old.client, Some(age)),
            ("the leader's proxy", old.proxy, None),
            ("a proxy", cluster.proxy_address, None),
            ("a follower, READONLY", other.client, Some(age)),
        ];
        let readers = readers.map(|(name, to, age)| (name, Reader::start(name, to, age, &log)));
        wait_for_writes(&log, 50);
        cluster.node(leader).signal(Signal::STOP);
        // A new leader acknowledges newer values, while reads queue up in the sockets of the old one.
        wait_for_writes(&log, 50);
        wait_while_written(&log, pause_s());
        cluster.node(leader).signal(Signal::CONT);
        wait_for_writes(&log, 50);
        for (name, reader) in readers {
            let seen = reader.end();
            eprintln!("{name}: {seen:?}");
            assert!(seen.values > 0, "{name}: {seen:?}");
        }
        writer.end();
        cluster.wait_until_equal();
    }
}

#[test]
fn a_follower_that_was_stopped_answers_nothing_older_than_the_setting_says() {
    let mut cluster = Cluster::start(Options::default());
    for age_ms in [1000, 100, 0] {
        assert_eq!(
            cluster.client().call(&format!("CONFIG SET replica-max-staleness-ms {age_ms}")),
            "+OK\r\n"
        );
        let follower = follower_of(&cluster, "k");
        eventually("the setting everywhere", START, || {
            let mut client = cluster.node_client(follower);
            let reply = client.call("CONFIG GET replica-max-staleness-ms");
            if reply.ends_with(&format!("\r\n{age_ms}\r\n")) { Ok(()) } else { Err(reply) }
        });
        let writer = Writer::start(cluster.proxy_address);
        let log = writer.acknowledged.clone();
        wait_for_writes(&log, 20);
        let age = Some(Duration::from_millis(age_ms));
        let reader = Reader::start("a follower", cluster.addresses[follower].client, age, &log);
        reader.wait_for_values();
        cluster.node(follower).signal(Signal::STOP);
        wait_while_written(&log, pause_s() + Duration::from_millis(age_ms));
        cluster.node(follower).signal(Signal::CONT);
        reader.wait_for_values();
        let seen = reader.end();
        eprintln!("age {age_ms} ms: {seen:?}");
        writer.end();
    }
}

#[test]
fn a_connection_says_readonly_and_readwrite_as_in_redis_cluster() {
    let cluster = Cluster::start(Options::default());
    assert_eq!(cluster.client().call("SET k v"), "+OK\r\n");
    let leader = cluster.leader_of("k");
    let mut client = cluster.node_client(follower_of(&cluster, "k"));
    assert_eq!(client.call("READONLY"), "+OK\r\n");
    eventually("the value", START, || equals(client.call("GET k"), "$1\r\nv\r\n"));
    assert_eq!(client.call("READWRITE"), "+OK\r\n");
    let moved = format!("-MOVED 7629 {}\r\n", cluster.addresses[leader].client);
    let value = "$1\r\nv\r\n";
    // These are the replies of a replica in a Redis 7 cluster.
    let expected = [
        ("GET k", moved.as_str()),
        ("READONLY", "+OK\r\n"),
        ("GET k", value),
        ("EXISTS k", ":1\r\n"),
        ("TTL k", ":-1\r\n"),
        ("STRLEN k", ":1\r\n"),
        ("MGET {k}a k", "*2\r\n$-1\r\n$1\r\nv\r\n"),
        ("MGET k other", "-CROSSSLOT Keys in request don't hash to the same slot\r\n"),
        ("READWRITE", "+OK\r\n"),
        ("GET k", &moved),
        ("READONLY", "+OK\r\n"),
        ("SET k w", &moved),
        ("INCR k", &moved),
        ("DEL k", &moved),
        ("GETDEL k", &moved),
        ("GETEX k", &moved),
        ("READONLY x", "-ERR wrong number of arguments for 'readonly' command\r\n"),
        ("GET k", value),
        ("RESET", "+RESET\r\n"),
        ("GET k", &moved),
    ];
    let pipeline: String = expected.iter().map(|(line, _)| format!("{line}\r\n")).collect();
    client.sender().write_all(pipeline.as_bytes()).expect("the socket takes it");
    for (line, reply) in expected {
        assert_eq!(client.reply(), reply, "{line}");
    }
}
