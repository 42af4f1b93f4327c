//! Generates `docs/reference/commands.md` from the command table, and fails if the committed page differs.
//!
//! `UPDATE_DOCS=1 cargo test -p ringfort-resp --test resp docs` rewrites the page.

use core::fmt::Write as _;
use ringfort_resp::commands::{find, refusal, syntax, write_command_docs};
use ringfort_resp::{CommandSpec, Protocol, ReplyWriter};
use std::collections::BTreeMap;

/// Supported commands that differ from Redis, each with a note on the difference and its reason.
const PARTLY: &[(&str, &str)] = &[
    ("acl|deluser", "as ACL SETUSER"),
    ("acl|load", "always refused, because there is no ACL file; `ringfort users FILE` applies one"),
    ("acl|log", "only commands sent to the same port"),
    ("acl|save", "does nothing, because the cluster stores its users itself; a single server refuses it"),
    (
        "acl|setuser",
        "changes the [users](../operate/users.md) of the whole cluster; not inside MULTI, because they belong to no partition",
    ),
    ("asking", "does nothing, because slots do not migrate one by one"),
    ("bitfield", "writes only bits below 2^28, the largest value"),
    (
        "client|kill",
        "on a proxy, [the clients of all proxies](../operate/monitor.md#clients), and not inside MULTI, because it waits for them; on a cluster port, only its own",
    ),
    (
        "client|list",
        "on a proxy, [the clients of all proxies](../operate/monitor.md#clients) that answer; on a cluster port or inside MULTI, only connections of the same port; argv-mem and oll are 0, because there are no such buffers",
    ),
    (
        "client|no-evict",
        "only sets the flag in CLIENT LIST, because the bound on memory holds for every client",
    ),
    (
        "client|no-touch",
        "writes still count as a use of the key, because checking the flag would slow every write",
    ),
    (
        "client|pause",
        "[the clients of all ports](../operate/monitor.md#clients), and not inside MULTI, because it waits for them; CLIENT UNPAUSE is never paused, so that a pause can always be ended",
    ),
    (
        "client|tracking",
        "REDIRECT within the same port; not inside MULTI, because a partition executes the transaction; see [client-side caches](../use/pubsub.md#client-side-caches)",
    ),
    ("client|unblock", "only connections of the same port"),
    ("cluster|count-failure-reports", "always 0, because each partition detects failures through Raft"),
    ("cluster|links", "direction, node and events only, because there is no cluster bus; a proxy has none"),
    ("cluster|myshardid", "the id of the leading node, because each partition has its own set of nodes"),
    (
        "cluster|nodes",
        "a node that leads any partition is a master of those slots, because roles belong to partitions; a proxy shows itself as the only node",
    ),
    ("cluster|replicas", "lists only nodes that lead no partition, because roles belong to partitions"),
    (
        "cluster|shards",
        "replication-offset is 0, because a node has no single replication stream; a partition without a known leader has health `fail`",
    ),
    ("cluster|slaves", "as CLUSTER REPLICAS"),
    (
        "cluster|slots",
        "a node that leads any partition is listed as a replica only after READONLY, because roles belong to partitions; a proxy shows itself as the only node",
    ),
    (
        "hotkeys|start",
        "only commands sent to the same port; CPU counts the time from decoding to reply; see [hot keys](../operate/monitor.md#hot-keys)",
    ),
    (
        "config|get",
        "Ringfort's [settings](configuration.md#settings-of-the-cluster) under Redis's names, because most of Redis's tune parts that Ringfort does not have",
    ),
    ("config|rewrite", "always refused, because the cluster stores its settings itself"),
    (
        "config|set",
        "changes the [settings](configuration.md#settings-of-the-cluster) of the whole cluster, because all replicas must follow the same ones",
    ),
    ("copy", "another database through a proxy only"),
    ("dump", "uncompressed, up to the largest reply; see [DUMP and RESTORE](#dump-and-restore)"),
    (
        "eval",
        "work and memory are limited, because every replica runs the script; see [scripts](../use/scripts.md)",
    ),
    ("eval_ro", "as EVAL"),
    ("evalsha", "as EVAL"),
    ("evalsha_ro", "as EVAL"),
    (
        "exec",
        "refuses [a few commands](../use/transactions.md#differences-from-redis), because they concern the whole cluster or change how replies are sent",
    ),
    (
        "fcall",
        "as EVAL; a write to a library's variables is an error, because they are not replicated; see [functions](../use/scripts.md#functions)",
    ),
    ("fcall_ro", "as FCALL"),
    ("function|kill", "as SCRIPT KILL"),
    (
        "function|load",
        "up to 1 MiB each and 4 MiB in all, because every node keeps them; not inside MULTI, because they belong to no partition",
    ),
    ("georadius", "without STORE or STOREDIST counted as GEORADIUS_RO, because it is then a read"),
    (
        "georadiusbymember",
        "without STORE or STOREDIST counted as GEORADIUSBYMEMBER_RO, because it is then a read",
    ),
    (
        "geosearchstore",
        "the last digits of a stored distance may differ from Redis's, because replicas must not depend on their C library's sine",
    ),
    (
        "hrandfield",
        "a negative count is limited to -1048576, because the elements are drawn before the reply is written",
    ),
    (
        "info",
        "describes only the port that answers, because each has its own counters; a proxy shows the whole cluster's keys, [memory and hits](metrics.md#info)",
    ),
    (
        "keys",
        "a proxy searches the whole cluster; a node searches only the partitions that it leads, because it is a master of Redis Cluster; patterns as for SCAN",
    ),
    (
        "lastsave",
        "the last `ringfort backup` or 0, because only [a single server](../operate/one-machine.md#save-and-bgsave) has SAVE and BGSAVE",
    ),
    ("latency|doctor", "there is no latency monitor; the reply names alternatives"),
    ("latency|graph", "there is no latency monitor"),
    (
        "latency|histogram",
        "only commands sent to the same port; buckets are powers of two in µs, timed from decoding to reply",
    ),
    ("latency|history", "always empty: there is no latency monitor"),
    ("latency|latest", "always empty: there is no latency monitor"),
    ("latency|reset", "always 0: there is no latency monitor"),
    ("lcs", "up to 8 MiB in both strings together, because the last pass over them cannot pause"),
    ("lolwut", "prints Ringfort's own art, because Redis's is not ours to copy"),
    (
        "memory|doctor",
        "reports only nodes that have used up their memory budget, because Redis's other findings concern its allocator and buffers",
    ),
    (
        "memory|stats",
        "has the fields that Ringfort can measure; data counts in [logical bytes](configuration.md#memory), because `maxmemory` counts those, and at a proxy for the whole cluster",
    ),
    (
        "memory|usage",
        "the [logical bytes](configuration.md#memory) of key, value and expiry, because `maxmemory` counts those; they are exact, so SAMPLES has no effect",
    ),
    (
        "monitor",
        "shows only commands sent to the same port; of the commands of one script or transaction the first MiB, because they travel with the reply",
    ),
    ("move", "through a proxy only"),
    (
        "object|encoding",
        "follows from the value as it is now, because a key stores no history: a string is not `raw` after APPEND, a list may return to `listpack` sooner, and SORT leaves a sorted set as it is",
    ),
    ("pfcount", "computes the count each time, because caching it in the value would make a read a write"),
    (
        "publish",
        "counts the subscribers of the whole cluster, also on a cluster port, because one node's count says nothing about delivery",
    ),
    (
        "randomkey",
        "a node picks among the partitions that it leads, because it has no others; a proxy picks among all",
    ),
    (
        "readonly",
        "followers answer reads only within a [bounded staleness](../use/weaker-modes.md#reads-of-followers), so that no answer is arbitrarily old; a proxy ignores it",
    ),
    (
        "restore",
        "payloads up to the largest value, of Redis up to 8.8 and Valkey up to 9.1; see [DUMP and RESTORE](#dump-and-restore)",
    ),
    ("role", "a master, unless Sentinel lists it as a replica, because roles belong to partitions"),
    (
        "scan",
        "a proxy scans the whole cluster, and a node the partitions that it leads; a pattern has at most 1,024 bytes, so that matching one key is quick",
    ),
    ("script|debug", "only NO, because a paused script would stop its partition"),
    (
        "script|kill",
        "kills read-only scripts and those over several slots; a writing script of one slot stops only at its budget, because all replicas run it",
    ),
    (
        "script|load",
        "up to 1 MiB each; beyond 8 MiB the least recently used are evicted, because every replica keeps them; inside MULTI it loads when it is queued, so DISCARD does not undo it",
    ),
    (
        "select",
        "databases 0 to 31, of which 16 to 31 are [unsharded](../use/databases.md); other than 0 through a proxy only",
    ),
    ("setbit", "writes only bits below 2^28, the largest value"),
    (
        "slowlog|get",
        "only commands sent to the same port; timed from decoding to reply, but the commands of a pipeline divide their time; each worker adds at most 100 entries per second, so that a stall does not slow it further",
    ),
    ("sort", "as SORT_RO, and counted as SORT_RO without STORE"),
    (
        "sort_ro",
        "on a cluster port, patterns of BY and GET need the key's hash tag before their `*`; ALPHA compares bytes, because replicas may have different locales",
    ),
    (
        "srandmember",
        "a negative count is limited to -1048576, because the elements are drawn before the reply is written",
    ),
    ("swapdb", "through a proxy only"),
    (
        "wait",
        "returns at once for up to half of the replicas, because a majority has every write; for more, or under `acknowledge leader`, it [waits](../use/weaker-modes.md#wait)",
    ),
    (
        "waitaof",
        "counts followers only under `durability = \"fsync\"`, because they do not report their syncs; a proxy [waits for the leaders](../use/weaker-modes.md#waitaof)",
    ),
    (
        "watch",
        "on a cluster port, keys of the transaction's partition; it [holds for 5 minutes](../use/transactions.md#watch), because the replicas keep its state",
    ),
    ("xadd", "an entry of up to 40 MiB, so that it fits in the largest reply; trims as XTRIM"),
    ("xautoclaim", "stops at 44 MiB, below the largest reply; its cursor leads to the rest"),
    (
        "xinfo|stream",
        "the two `radix-tree` fields are derived from the stream's size, because there is no radix tree",
    ),
    ("xread", "a reply ends at 44 MiB, below the largest reply, as if COUNT were smaller"),
    (
        "xreadgroup",
        "a reply ends as that of XREAD; the names of group and consumer, times the number of streams, are limited to 64 MiB, because each stream copies them",
    ),
    (
        "xtrim",
        "`~` removes blocks of 100 entries, or as many as fill 4 KiB on average, because the real blocks differ between replicas",
    ),
    (
        "zrandmember",
        "a negative count is limited to -1048576, because the elements are drawn before the reply is written",
    ),
];

/// Phrases that many notes share, each with its reason. The page gives these reasons once, above the tables.
const SHARED_REASONS: &[(&str, &str)] = &[
    ("through a proxy only", "A cluster port behaves like Redis Cluster, which has only database 0."),
    ("the same port", "Each proxy and each cluster port knows only its own connections."),
    (
        "the largest value",
        "A value has at most 32 MiB. It is copied in one piece, and a larger one could delay heartbeats.",
    ),
    ("the largest reply", "A partition's reply is [limited](limits.md) for the same reason."),
    (
        "no latency monitor",
        "The events that it samples in Redis, such as forks, do not occur. See the [metrics](metrics.md).",
    ),
];

const GROUPS: &[(&str, &str)] = &[
    ("string", "Strings"),
    ("generic", "Keys"),
    ("connection", "Connection"),
    ("server", "Server"),
    ("cluster", "Cluster"),
    ("bitmap", "Bitmaps"),
    ("hash", "Hashes"),
    ("list", "Lists"),
    ("set", "Sets"),
    ("sorted-set", "Sorted sets"),
    ("hyperloglog", "HyperLogLog"),
    ("geo", "Geo"),
    ("stream", "Streams"),
    ("pubsub", "Pub/Sub"),
    ("transactions", "Transactions"),
    ("scripting", "Scripts and functions"),
];

const HEAD: &str = "\
# Commands

Ringfort matches the commands and replies of Redis 7.4, the version that HELLO and INFO report.
It adds [some of later versions](#beyond-redis-74), such as DELEX and MSETEX of Redis 8.4.

This page lists every command and subcommand of Redis 7.4, and COMMAND DOCS gives their syntax.
Those listed as supported behave as in Redis, within the [limits](limits.md).

A cluster port behaves like Redis Cluster: it answers CROSSSLOT if a command's keys are in several slots, and MOVED if another node leads them.
A proxy accepts any keys, with [a few exceptions](../use/transactions.md#what-is-still-crossslot).
In [databases 16 to 31](../use/databases.md) all keys share one slot, so the notes about slots and partitions do not apply there, except to FLUSHALL.

Many notes share a reason:

| a note says | because |
| --- | --- |
";

const TAIL: &str = "
SET also takes IFEQ, IFNE, IFDEQ and IFDNE, as DELEX does.
Further options are KEEPREF, DELREF and ACKED in XADD and XTRIM, XREADGROUP CLAIM, `AGGREGATE COUNT`, and BITOP DIFF, DIFF1, ANDOR and ONE.
CLAIM applies to every stream that is read with `>`, and MAXLEN with ACKED may remove more acknowledged entries than in Redis.

## DUMP and RESTORE

Valkey and Redis 5.0 or newer can restore what DUMP writes, with these exceptions:

- A hash with expiring fields needs Redis 7.4, and Valkey does not read it.
- A JSON document needs a JSON module, and a Bloom filter needs RedisBloom.
- A stream needs Redis 7.0, 7.2 if it has consumers, and 8.8 if XNACK has released entries.
- Redis 8.8 and Valkey 9.1 encode a stream's element of exactly 16,378 or 2,097,146 bytes differently, so use `ringfort backup --for` there.

RESTORE takes a payload that unpacks to at most 512 MiB.
It refuses arrays, Valkey's Bloom filters and the values of modules other than JSON and Bloom filters, and drops a stream's idempotent producers.
";

fn redis_commands() -> BTreeMap<&'static str, Vec<&'static str>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for line in include_str!("../data/redis_commands.txt").lines().filter(|line| !line.starts_with('#')) {
        let (name, group) = line.split_once(' ').expect("name and group");
        groups.entry(group).or_default().push(name);
    }
    groups
}

fn reason<'a>(list: &[(&str, &'a str)], name: &str) -> Option<&'a str> {
    list.iter().find(|(listed, _)| *listed == name).map(|(_, reason)| *reason)
}

/// Returns the version that introduced a command, as COMMAND DOCS reports it, without the patch number.
fn first_version(spec: &CommandSpec) -> String {
    let mut docs = Vec::new();
    write_command_docs(spec, &mut ReplyWriter::new(&mut docs, Protocol::Resp2));
    let docs = String::from_utf8(docs).expect("COMMAND DOCS is text");
    // The field's name is followed by the length of its value, then by the value.
    let version = docs.lines().skip_while(|line| *line != "since").nth(2).expect("a field `since`");
    version.rsplit_once('.').expect("a patch number").0.to_owned()
}

/// Returns how far a Redis command is supported and why, or `None` if it behaves as in Redis.
fn difference(name: &str) -> Option<String> {
    if find(name.as_bytes()).is_none() {
        let container = name.split('|').next().expect("a name");
        let why = refusal(name).or_else(|| refusal(container));
        let why = why.unwrap_or_else(|| panic!("{name} is neither supported nor refused with a reason"));
        let single =
            if ["bgsave", "save", "shutdown"].contains(&name) { "; a single server has it" } else { "" };
        return Some(format!("no | {why}{single}"));
    }
    let note = reason(PARTLY, name)?;
    let support = if note.starts_with("always refused") { "no" } else { "partly" };
    Some(format!("{support} | {note}"))
}

/// Returns the section of one group: a list of the commands that behave as in Redis, and a row for each difference.
fn section(title: &str, names: &[&str]) -> String {
    // Omit a container such as CLIENT, because each of its subcommands is listed.
    let is_container =
        |name: &str| names.iter().any(|n| n.strip_prefix(name).is_some_and(|rest| rest.starts_with('|')));
    let mut supported = Vec::new();
    let mut differences: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for name in names.iter().filter(|name| !is_container(name)) {
        let shown = format!("`{}`", name.replace('|', " ").to_ascii_uppercase());
        match difference(name) {
            Some(cells) => differences.entry(cells).or_default().push(shown),
            None => supported.push(shown),
        }
    }
    let list = format!("## {title}\n\nSupported: {}.\n\n", supported.join(", "));
    if differences.is_empty() {
        return list;
    }
    let mut rows: Vec<String> =
        differences.iter().map(|(cells, names)| format!("| {} | {cells} |\n", names.join(", "))).collect();
    rows.sort_by_key(|row| row.replace('`', " "));
    format!("{list}| command | support | note |\n| --- | --- | --- |\n{}\n", rows.concat())
}

fn page() -> String {
    let redis = redis_commands();
    let mut page = HEAD.to_owned();
    page.extend(SHARED_REASONS.iter().map(|(phrase, why)| format!("| {phrase} | {why} |\n")));
    page.push('\n');
    page.extend(GROUPS.iter().map(|(group, title)| section(title, &redis[group])));
    page.push_str("## Beyond Redis 7.4\n\n| command | from | note |\n| --- | --- | --- |\n");
    let rows = ringfort_resp::commands::all().iter();
    for spec in rows.flat_map(|spec| {
        if spec.subcommands.is_empty() { core::slice::from_ref(spec) } else { spec.subcommands }
    }) {
        if !redis.values().flatten().any(|name| *name == spec.name) {
            let from = match spec.name {
                "client|capa" => "Valkey 8".to_owned(),
                "delifeq" => "Valkey 9".to_owned(),
                "client|acknowledge" => {
                    "[Ringfort](../use/weaker-modes.md#acknowledgement-by-the-leader)".to_owned()
                }
                "client|order" => "[Ringfort](../use/weaker-modes.md#the-weaker-order)".to_owned(),
                _ if spec.command.is_of_module() => "[Redis 8.0](../use/json.md)".to_owned(),
                name if name.starts_with("lock.") => "[Ringfort](../use/locks.md)".to_owned(),
                name if name.starts_with("ringfort") => "Ringfort".to_owned(),
                _ => format!("Redis {}", first_version(spec)),
            };
            let note = reason(PARTLY, spec.name).map_or_else(String::new, |note| format!("{note} "));
            writeln!(page, "| `{}` | {from} | {note}|", syntax(spec).replace('|', "\\|"))
                .expect("a String takes every write");
        }
    }
    page + TAIL
}

#[test]
fn the_page_is_what_the_table_says() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/commands.md");
    let page = page();
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(path, &page).unwrap();
    }
    let there = std::fs::read_to_string(path).unwrap_or_default();
    assert!(
        there == page,
        "docs/reference/commands.md is stale: UPDATE_DOCS=1 cargo test -p ringfort-resp --test resp docs"
    );
}

#[test]
fn every_difference_has_its_reason() {
    for (name, note) in PARTLY {
        let is_shared = SHARED_REASONS.iter().any(|(phrase, _)| note.contains(phrase));
        let is_given = note.contains("because") || note.contains("so that");
        assert!(is_shared || is_given || note.starts_with("as "), "the note of {name} gives no reason");
    }
}

#[test]
fn every_note_and_group_exists() {
    let redis = redis_commands();
    for (name, _) in PARTLY {
        assert!(find(name.as_bytes()).is_some(), "{name} has a note but is not in the command table");
    }
    for group in redis.keys() {
        assert!(GROUPS.iter().any(|(known, ..)| known == group), "group {group}");
    }
}
