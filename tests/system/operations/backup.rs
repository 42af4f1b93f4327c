//! `ringfort backup` under transactions and failures. Its files are read by our own reader, and by `redis-server`.

pub(crate) mod folder;
mod undo;

use crate::operations::metrics;
use crate::support::client::{Client, encode};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::process::Process;
use crate::support::tool::{ringfort, stdout_of, subcommand};
use crate::support::wait::{equals, eventually};
use ringfort_ordered::OrderedMap;
use ringfort_rdb::{FileError, FileLimits, FileReader, Record, Value};
use ringfort_testing::redis::Redis;
use std::io::Read as _;
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};

const ACCOUNTS: u32 = 24;

/// The keys of a file, by database and name, and its libraries.
#[derive(Default)]
pub(crate) struct Content {
    keys: OrderedMap<(u64, String), (Value, Option<u64>)>,
    libraries: Vec<Vec<u8>>,
}

impl Content {
    fn of(file: &[u8]) -> Self {
        let mut reader =
            FileReader::new(FileLimits { record_bytes_max: 1 << 30, expanded_bytes_max: 1 << 30 });
        let mut content = Self::default();
        reader.push(file);
        loop {
            let (key, value) = match reader.next_record().transpose().expect("a whole file") {
                Ok(Record::Key(key)) => (key.key, (key.value, key.expires_ms)),
                // `Value` has no variant for a document or a filter, so its payload stands for it.
                Err(FileError::Key { key, .. }) => {
                    let module = reader.take_module_key().expect("an intact value");
                    (key, (Value::String(module.payload), module.expires_ms))
                }
                Ok(Record::Function(code)) => {
                    content.libraries.push(code);
                    continue;
                }
                Ok(Record::Aux(..)) => continue,
                Ok(Record::End) => return content,
                Err(error) => panic!("a damaged file: {error}"),
            };
            let name = (reader.database(), key.escape_ascii().to_string());
            assert!(content.keys.insert(name, value).is_none(), "a key twice");
        }
    }

    pub(crate) fn number(&self, key: &str) -> i64 {
        match self.keys.get(&(0, key.to_owned())) {
            Some((Value::String(text), _)) => String::from_utf8_lossy(text).parse().expect("a number"),
            _ => 0,
        }
    }
}

/// Runs a backup with `flags`, and returns what it has printed.
fn back_up(cluster: &Cluster, file: &Path, flags: &[&str]) -> String {
    stdout_of(cluster.tool("backup").arg(file).args(flags))
}

/// Moves money between accounts in different partitions until `is_over`, and counts the acknowledged transfers.
fn transfer(cluster: &Cluster, seed: u32, transfers: &AtomicU32, is_over: &AtomicBool) {
    let mut client = cluster.client();
    for n in (seed..).step_by(7).take_while(|_| !is_over.load(Relaxed)) {
        let (from, to) = (n % ACCOUNTS, n / 5 % ACCOUNTS);
        let reply =
            client.exec(&format!("DECRBY account:{from} 3;INCRBY account:{to} 3;INCR transfers:{seed}"));
        transfers.fetch_add(reply.starts_with('*').into(), Relaxed);
    }
}

/// Ends the transfers also when the test panics, which would otherwise wait for them forever.
struct EndOnDrop<'a>(&'a AtomicBool);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

#[test]
fn a_bank_keeps_its_sum_under_transactions_and_a_kill() {
    let mut cluster = Cluster::start(Options { workers: 2, ..Options::default() });
    let mut client = cluster.client();
    // Partition 0 is more than a pipe holds, so that the backup stands still after its cut. Overwriting the key makes the
    // log long enough for a snapshot.
    let (large, value) = (cluster.key_in(0, "large"), vec![b'v'; 1 << 20]);
    for _ in 0..4 {
        client.send(&encode(&[b"SET", large.as_bytes(), &value])).expect("sent");
        assert_eq!(client.reply(), "+OK\r\n");
    }
    let victim = cluster.leader_of(&cluster.key_in(9, "any"));
    cluster.use_real_timers();
    let victim_id =
        rustix::process::Pid::from_raw(cluster.node(victim).id().cast_signed()).expect("a process id");
    let (transfers, is_over) = (&AtomicU32::new(0), &AtomicBool::new(false));
    let (before, file, warnings) = std::thread::scope(|scope| {
        let (_end, cluster) = (EndOnDrop(is_over), &cluster);
        for seed in 0..3 {
            scope.spawn(move || transfer(cluster, seed, transfers, is_over));
        }
        let before = eventually("transfers", START, || {
            Some(transfers.load(Relaxed)).filter(|count| *count >= 50).ok_or_else(|| "too few".to_owned())
        });
        let mut command = subcommand(["backup", "-", "--at", &cluster.addresses[victim].client.to_string()]);
        let mut backup = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it runs");
        let mut file = vec![0; 1000];
        backup.stdout.as_mut().expect("a pipe").read_exact(&mut file).expect("the start of the file");
        rustix::process::kill_process(victim_id, rustix::process::Signal::KILL).expect("the node runs");
        eventually("a write after the kill", START, || {
            equals(client.call(&format!("SET {} 1", cluster.key_in(15, "late"))), "+OK\r\n")
        });
        is_over.store(true, Relaxed);
        let output = backup.wait_with_output().expect("it ends");
        let warnings = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{warnings}");
        (before, [file, output.stdout].concat(), warnings)
    });
    assert!(warnings.contains("wrote "), "{warnings}");
    let content = Content::of(&file);
    assert_eq!((0..ACCOUNTS).map(|n| content.number(&format!("account:{n}"))).sum::<i64>(), 0);
    assert!((0..3).map(|seed| content.number(&format!("transfers:{seed}"))).sum::<i64>() >= before.into());
    assert_eq!(content.number(&cluster.key_in(15, "late")), 0, "a write after the cut");
    assert!(content.keys[&(0, large)] == (Value::String(value), None));

    eventually("the time of the backup", START, || {
        let (_, text) = metrics::ask(cluster.addresses[(victim + 1) % 3].metrics, "GET /metrics")?;
        let seconds =
            text.lines().find_map(|line| line.strip_prefix("ringfort_last_backup_timestamp_seconds "));
        seconds.filter(|seconds| *seconds != "0").map(drop).ok_or_else(|| format!("{seconds:?}"))
    });
}

#[test]
fn one_partition_is_backed_up_at_one_moment() {
    let cluster = Cluster::start(Options { partitions: 1, ..Options::default() });
    let (transfers, is_over) = (&AtomicU32::new(0), &AtomicBool::new(false));
    let path = cluster.folder.0.join("dump.rdb");
    assert_eq!(cluster.client().call("SETRANGE large 9999999 x"), ":10000000\r\n");
    std::thread::scope(|scope| {
        let (_end, cluster) = (EndOnDrop(is_over), &cluster);
        scope.spawn(move || transfer(cluster, 0, transfers, is_over));
        let mut seen = 0;
        for _ in 0..2 {
            seen = eventually("transfers", START, || {
                Some(transfers.load(Relaxed))
                    .filter(|count| *count >= seen + 20)
                    .ok_or_else(|| "too few".to_owned())
            });
            back_up(cluster, &path, &[]);
            let content = Content::of(&std::fs::read(&path).expect("the file"));
            assert_eq!((0..ACCOUNTS).map(|n| content.number(&format!("account:{n}"))).sum::<i64>(), 0);
            assert!(
                content.number("transfers:0") >= seen.into()
                    && content.keys.contains_key(&(0, "large".to_owned()))
            );
            std::fs::remove_file(&path).expect("it was written");
        }
    });
}

/// Commands that make a key of every kind, each with a command that shows it.
const KEYS: &[(&str, &str)] = &[
    ("SET text hello PXAT 4000000000000", "PEXPIRETIME text"),
    ("SET number -70000", "GET number"),
    ("RPUSH list a 1 b", "LRANGE list 0 -1"),
    ("SADD set 3 1 2", "SORT set"),
    ("HSET hash field value", "HGETALL hash"),
    ("ZADD zset 1.5 a -inf b", "ZRANGE zset 0 -1 WITHSCORES"),
    ("PFADD hll a b c", "PFCOUNT hll"),
    ("XADD stream 1-1 a b", "XLEN stream"),
    ("XADD stream 2-1 c d", "XRANGE stream - +"),
    ("XGROUP CREATE stream group 0", "XLEN stream"),
    ("XREADGROUP GROUP group reader COUNT 1 STREAMS stream >", "XPENDING stream group"),
    ("SELECT 31", "SELECT 31"),
    ("SET text other", "GET text"),
];

#[test]
fn redis_opens_a_backup_with_every_type() {
    let mut cluster = Cluster::one_node();
    let mut client = cluster.client();
    let library = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";
    client.send(&encode(&[b"FUNCTION", b"LOAD", library.as_bytes()])).expect("sent");
    assert_eq!(client.reply(), "$3\r\nlib\r\n");
    assert!(client.call("LOCK.ACQUIRE lock me 600000").starts_with(':'));
    assert_eq!(
        ["SELECT 20", "SET gone 1", "DEL gone", "SELECT 0"].map(|line| client.call(line))[2],
        ":1\r\n"
    );
    KEYS.iter().for_each(|(write, _)| assert!(!client.call(write).starts_with('-'), "{write}"));
    let show = |client: &mut Client| {
        let reads = ["SELECT 0", "FCALL one 0"].into_iter().chain(KEYS.iter().map(|(_, read)| *read));
        reads.map(|read| client.call(read)).collect::<Vec<_>>()
    };
    let expected = show(&mut client);

    let path = cluster.folder.0.join("dump.rdb");
    let said = back_up(&cluster, &path, &[]);
    for part in ["wrote 9 keys", "Redis 7.0", "--databases 32", "locks are not backed up: 1"] {
        assert!(said.contains(part), "{said}");
    }
    let file = std::fs::read(&path).expect("the file");
    // A server with fewer databases would refuse the opcode that selects the emptied one. A selection is followed by a
    // key's type, an expiry, another selection or the end.
    let selects_emptied = |bytes: &[u8]| matches!(bytes, [254, 20, 0..=24 | 252 | 254 | 255]);
    assert!(!file[..file.len() - 8].windows(3).any(selects_emptied));
    let content = Content::of(&file);
    assert_eq!((content.keys.len(), content.libraries), (9, vec![library.as_bytes().to_vec()]));

    // Redis and Valkey each have their own form for a field that expires.
    assert_eq!(client.call("HSET timed a 1 b 2"), ":2\r\n");
    assert_eq!(client.call("HPEXPIREAT timed 4000000000000 FIELDS 1 b"), "*1\r\n:1\r\n");
    assert_eq!(client.call("RINGFORT BACKUP PROBE 0"), "-ERR this is a proxy; ask a node\r\n");
    cluster.stop_proxy();
    for (server, header) in [("redis", "REDIS0012"), ("valkey", "VALKEY080")] {
        let other = cluster.folder.0.join("timed.rdb");
        back_up(&cluster, &other, &["--for", server]);
        let file = std::fs::read(&other).expect("the file");
        assert!(file.starts_with(header.as_bytes()));
        let Value::Hash(hash) = &Content::of(&file).keys[&(31, "timed".to_owned())].0 else {
            panic!("no hash")
        };
        let expiries: OrderedMap<_, _> = hash.iter().map(|(field, _, expiry)| (field, expiry)).collect();
        assert_eq!(expiries, [(&b"a"[..], None), (b"b", Some(4_000_000_000_000))].into());
    }

    // A failed backup leaves the previous file alone.
    let (address, before) = (cluster.proxy_address, std::fs::read(&path).expect("the file"));
    let failed = ringfort(&["backup", &path.display().to_string(), "--at", &address.to_string()]);
    assert!(!failed.status.success() && std::fs::read(&path).expect("the file") == before);

    let Some(redis) = Redis::start(&["--dir", &cluster.folder.0.display().to_string()]) else { return };
    assert_eq!(show(&mut Client::connect(redis.address)), expected);
}

#[test]
fn streams_get_the_backlens_of_their_server_and_are_named() {
    let cluster = Cluster::one_node();
    let (mut client, path) = (cluster.client(), cluster.folder.0.join("dump.rdb"));
    let text = "x".repeat(16_378);
    for line in
        ["XADD in-value 1-1 f @", "XADD in-field 1-1 @ v", "XADD harmless 1-1 f @x", "RPUSH harmless-list @"]
    {
        assert!(!client.call(&line.replace('@', &text)).starts_with('-'), "{line}");
    }
    let (padded, short) = (b"xx\x00\xff\xff", b"xxx\x7f\xff");
    let expected = client.call("XRANGE in-value - +");
    for (server, end) in [("redis", padded), ("valkey", padded), ("redis-8.8", short), ("valkey-9.1", short)]
    {
        let said = back_up(&cluster, &path, &["--json", "--for", server]);
        assert!(
            said.contains("in-value") && said.contains("in-field") && !said.contains("harmless"),
            "{said}"
        );
        let file = std::fs::read(&path).expect("the file");
        assert_eq!(file.windows(5).filter(|bytes| bytes == end).count(), 2, "{server}");
    }
    assert_eq!(client.call("FLUSHALL"), "+OK\r\n");
    stdout_of(cluster.tool("restore").arg(&path));
    assert_eq!(client.call("XRANGE in-value - +"), expected);
}

#[test]
fn a_backup_names_each_library_that_its_target_would_refuse() {
    let cluster = Cluster::one_node();
    let mut client = cluster.client();
    let file = cluster.folder.0.join("libraries.rdb");
    for (name, line, endings) in [
        ("a", "-- server.register_function", ["and for Valkey", "and for Valkey"]),
        ("b", "server.log(0, 'x')", ["libraries: b", "keeps Redis from opening it"]),
        ("c", "redis.setresp(3)", ["libraries: b, c", "libraries: c"]),
    ] {
        let code = format!("#!lua name={name}\n{line}\nredis.register_function('{name}', function() end)");
        client.send(&encode(&[b"FUNCTION", b"LOAD", code.as_bytes()])).expect("sent");
        assert!(client.reply().starts_with('$'));
        for (server, ending) in ["redis", "valkey"].into_iter().zip(endings) {
            let said = back_up(&cluster, &file, &["--for", server]);
            assert!(said.trim_end().ends_with(ending), "{said}");
        }
    }
}

#[test]
fn a_backup_says_why_it_waits() {
    let mut cluster = Cluster::start(Options { replicas: 1, ..Options::default() });
    cluster.kill(cluster.leader_of("key"));
    let (file, log) = (cluster.folder.0.join("late.rdb"), cluster.folder.0.join("backup.log"));
    let backup = Process::spawn(cluster.tool("backup --json").arg(file), &log);
    backup.wait_until_it_says("last_error");
}
