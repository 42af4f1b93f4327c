//! Generates `docs/commands.md` from the command table, and fails if the committed page differs.
//!
//! `UPDATE_DOCS=1 cargo test -p ringfort-resp --test docs` rewrites the page.

use core::fmt::Write as _;
use ringfort_resp::commands::{find, refusal, syntax, write_command_docs};
use ringfort_resp::{CommandSpec, Protocol, ReplyWriter};
use std::collections::BTreeMap;

/// Supported commands that differ from Redis 7.2, each with a note on the difference.
const PARTLY: &[(&str, &str)] = &[
    ("acl|users", "always `default`, the one user"),
    ("acl|whoami", "always `default`, the one user"),
    ("asking", "does nothing: slots do not migrate one by one"),
    ("auth", "there is one user, `default`, and `requirepass` sets its password"),
    ("bitfield", "offsets below 2^28"),
    ("bitfield_ro", "offsets below 2^28"),
    ("bitop", "keys of one slot"),
    ("blmove", "keys of one slot; see [blocking commands](blocking.md)"),
    ("brpoplpush", "keys of one slot; see [blocking commands](blocking.md)"),
    ("client|kill", "only connections of the same process; has MAXAGE of Redis 7.4"),
    ("client|list", "only connections of the same process; argv-mem, multi-mem and oll are 0"),
    ("client|no-evict", "only sets the flag in CLIENT LIST, because clients are never evicted"),
    ("client|no-touch", "writes still count as a use of the key"),
    ("client|pause", "only clients of the same process; CLIENT UNPAUSE is never paused"),
    ("client|tracking", "not inside MULTI; REDIRECT within one process; see [caching.md](caching.md)"),
    ("client|unblock", "only connections of the same process"),
    ("cluster|count-failure-reports", "always 0: each partition detects failures through Raft"),
    ("cluster|links", "direction, node and events only; a proxy has none"),
    ("cluster|myshardid", "the id of the leading node, because each partition has its own set of nodes"),
    (
        "cluster|nodes",
        "a node that leads any partition is a master of those slots; a proxy shows itself as the only node",
    ),
    ("cluster|replicas", "lists only nodes that lead no partition"),
    ("cluster|shards", "replication-offset is 0; a partition without a known leader has health `fail`"),
    ("cluster|slaves", "as CLUSTER REPLICAS"),
    (
        "cluster|slots",
        "a node that leads any partition is listed as a replica only after READONLY; a proxy shows itself as the only node",
    ),
    ("command|list", "there are no modules to filter by"),
    ("config|get", "Ringfort's [settings](configuration.md#settings-of-the-cluster), under Redis's names"),
    ("config|rewrite", "always refused: the cluster stores its settings itself"),
    ("config|set", "changes the [settings](configuration.md#settings-of-the-cluster) of the whole cluster"),
    ("copy", "keys of one slot; another database through a proxy only"),
    ("dbsize", "the sum over all partitions; not atomic"),
    ("del", "not atomic across partitions"),
    (
        "dump",
        "uncompressed, up to 48 MiB; Valkey and Redis 5.0 or newer can restore it; a stream needs Redis 7.0, or 7.2 if it has consumers",
    ),
    ("eval", "keys of one slot; work and memory are limited; see [scripts](scripts.md)"),
    ("eval_ro", "as EVAL"),
    ("evalsha", "as EVAL"),
    ("evalsha_ro", "as EVAL"),
    (
        "fcall",
        "as EVAL; a library's variables keep nothing between calls; see [functions](scripts.md#functions)",
    ),
    ("fcall_ro", "as FCALL"),
    ("function|kill", "as SCRIPT KILL"),
    ("function|load", "up to 1 MiB each and 4 MiB in all; not inside MULTI"),
    ("exec", "all keys of the transaction must be in one slot"),
    ("flushall", "not atomic across partitions"),
    ("flushdb", "as FLUSHALL"),
    ("georadius", "keys of one slot; without STORE or STOREDIST counted as GEORADIUS_RO"),
    ("georadiusbymember", "keys of one slot; without STORE or STOREDIST counted as GEORADIUSBYMEMBER_RO"),
    ("geosearchstore", "keys of one slot; the last digits of a stored distance may differ from Redis's"),
    ("getbit", "offsets below 2^28"),
    ("hrandfield", "a negative count is limited to -1048576"),
    ("hscan", "also takes NOVALUES, as in Redis 7.4"),
    (
        "info",
        "describes one process, but a proxy shows the whole cluster's keys, [memory and hits](metrics.md#info)",
    ),
    ("lastsave", "the current time, because every acknowledged write is already in the log"),
    (
        "keys",
        "a proxy searches the whole cluster, partition by partition; a node searches the partitions that it leads",
    ),
    ("latency|doctor", "there is no latency monitor; the reply names alternatives"),
    ("latency|graph", "there is no latency monitor"),
    (
        "latency|histogram",
        "covers one process; buckets are powers of two in µs, timed from decoding to reply",
    ),
    ("latency|history", "always empty: there is no latency monitor"),
    ("latency|latest", "always empty: there is no latency monitor"),
    ("latency|reset", "always 0: there is no latency monitor"),
    ("lcs", "keys of one slot"),
    ("lmove", "keys of one slot"),
    ("lmpop", "keys of one slot"),
    ("lolwut", "prints different art"),
    (
        "memory|usage",
        "the [logical bytes](configuration.md#memory) of key, value and expiry; SAMPLES has no effect",
    ),
    ("mget", "not atomic across partitions; on a node's port, keys of one slot"),
    ("monitor", "shows only commands sent to the same process"),
    ("move", "through a proxy only"),
    ("mset", "not atomic across partitions; on a node's port, keys of one slot"),
    ("msetnx", "keys of one slot"),
    (
        "object|encoding",
        "a string reports the encoding that SET would give it, even after APPEND; a shrinking list may return to `listpack` sooner",
    ),
    ("pfadd", "`hll-sparse-max-bytes` is always 3000"),
    ("pfcount", "keys of one slot; computes the count each time, where Redis caches it in the value"),
    ("pfmerge", "keys of one slot"),
    ("randomkey", "picks a random partition that has keys; a node picks among those that it leads"),
    (
        "readonly",
        "followers answer reads with [bounded staleness](guarantees.md#reads-of-followers); a proxy still reads from leaders",
    ),
    ("rename", "keys of one slot"),
    ("renamenx", "keys of one slot"),
    ("restore", "payloads of up to 32 MiB (listpacks 2 MiB), of Redis up to 8 and Valkey up to 9"),
    ("role", "always a master without replicas: roles belong to partitions, see `ringfort status`"),
    ("rpoplpush", "keys of one slot"),
    ("scan", "a proxy scans the whole cluster; a node scans the partitions that it leads"),
    ("sdiff", "keys of one slot"),
    ("sdiffstore", "keys of one slot"),
    ("script|debug", "only NO: there is no debugger"),
    ("script|kill", "kills only read-only scripts; others stop when their budget runs out"),
    ("script|load", "up to 1 MiB each and 8 MiB in all; not inside MULTI"),
    (
        "select",
        "databases 0 to 31 through a proxy, of which 16 to 31 are [unsharded](databases.md); a node's port has database 0 only",
    ),
    ("setbit", "offsets below 2^28"),
    ("sinter", "keys of one slot"),
    ("sintercard", "keys of one slot"),
    ("sinterstore", "keys of one slot"),
    (
        "slowlog|get",
        "covers one process; timed from decoding to reply; each worker adds at most 100 entries per second",
    ),
    ("smove", "keys of one slot"),
    ("sort", "as SORT_RO, and counted as SORT_RO without STORE; keys of one slot"),
    ("sort_ro", "patterns of BY and GET need the hash tag of the key before their `*`; ALPHA compares bytes"),
    ("srandmember", "a negative count is limited to -1048576"),
    ("sunion", "keys of one slot"),
    ("sunionstore", "keys of one slot"),
    ("swapdb", "through a proxy only; not atomic across partitions"),
    ("unlink", "not atomic across partitions"),
    (
        "wait",
        "returns at once for up to half of the replicas; for more it [waits for all partitions](blocking.md#wait)",
    ),
    (
        "waitaof",
        "answers at once, with half of the replicas; counts disks under `durability = \"fsync\"` only",
    ),
    ("watch", "keys of the transaction's partition; it [holds for 5 minutes](transactions.md#watch)"),
    (
        "xadd",
        "an entry of up to 40 MiB; `*` takes the partition's time; trims as XTRIM; `maxmemory` counts the field names of each entry",
    ),
    ("xautoclaim", "claims only as many entries as fit in a reply of 44 MiB"),
    ("xclaim", "claims only as many entries as fit in a reply of 44 MiB"),
    (
        "xinfo|stream",
        "there is no radix tree, so the two `radix-tree` fields are derived from the stream's size",
    ),
    (
        "xread",
        "no `+` as ID (Redis 7.4); [not atomic](blocking.md#differences-from-redis) across slots; a reply ends at 44 MiB, as if COUNT were smaller",
    ),
    (
        "xreadgroup",
        "as XREAD; the length of the group and consumer names, times the number of streams, is limited to 64 MiB",
    ),
    ("xtrim", "`~` removes whole blocks: 100 entries, or as many as fill 4 KiB on average"),
    ("zdiff", "keys of one slot"),
    ("zdiffstore", "keys of one slot"),
    ("zinter", "keys of one slot"),
    ("zintercard", "keys of one slot"),
    ("zinterstore", "keys of one slot"),
    ("zmpop", "keys of one slot"),
    ("zrandmember", "a negative count is limited to -1048576"),
    ("zrangestore", "keys of one slot"),
    ("zunion", "keys of one slot"),
    ("zunionstore", "keys of one slot"),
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

Ringfort matches the commands and replies of Redis 7.2, and adds [some of later versions](#beyond-redis-72), such as the expiring hash fields of Redis 7.4.
HELLO and INFO report version 7.4.0, because redis-py enables its cache only from that version on.

This page lists every command and subcommand of Redis 7.2.
A test generates it from the command table (`resp/tests/docs.rs`), which also answers COMMAND DOCS.

| support | meaning |
| --- | --- |
| yes | The command behaves as in Redis, for values up to 32 MiB and keys up to 65,535 bytes. |
| partly | The note says what differs. |
| no | The note says why, or what to use instead. |

A node's port behaves like Redis Cluster: it answers CROSSSLOT if a command's keys are in several slots, and MOVED if another node leads them.
A proxy accepts DEL, EXISTS, MGET, MSET, TOUCH and UNLINK with any keys.
In [databases 16 to 31](databases.md) all keys share one slot, so the notes about slots and partitions do not apply there, except to FLUSHALL.

A command that stores or removes a million members (SUNIONSTORE, SPOP, LREM) takes about a second.
Its own partition waits meanwhile, and the others keep serving.

";

const FIELDS: &str = "
### Fields that expire

- A hash with an expiring field takes a few hundred [bytes more](configuration.md#memory), and its fields have no order.
- OBJECT ENCODING reports `listpackex` while the hash is small and has an expiring field, and `hashtable` otherwise.
- An expired field is absent at once, also for HLEN.
  Its memory is freed and the event `hexpired` is sent later: each second, a partition removes up to 160,000 fields from up to 2,560 hashes.
- Until the field is removed, a read of that hash may take as long as a write.
- DUMP writes the format of Redis 7.4, which Valkey does not read.
  RESTORE reads both formats, and caps expiry times at the year 4199.
";

fn redis_commands() -> BTreeMap<&'static str, Vec<&'static str>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for line in include_str!("data/redis_commands.txt").lines().filter(|line| !line.starts_with('#')) {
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

/// Returns the table row of one Redis command: its name or syntax, whether it is supported, and a note.
fn line(name: &str) -> String {
    let container = name.split('|').next().expect("a name");
    let Some(spec) = find(name.as_bytes()) else {
        let shown = name.replace('|', " ").to_ascii_uppercase();
        let why = refusal(name).or_else(|| refusal(container));
        let why = why.unwrap_or_else(|| panic!("{name} is neither supported nor refused with a reason"));
        return format!("| `{shown}` | no | {why} |\n");
    };
    let shown = syntax(spec).replace('|', "\\|");
    match reason(PARTLY, name) {
        Some(note) => format!("| `{shown}` | partly | {note} |\n"),
        None => format!("| `{shown}` | yes | |\n"),
    }
}

fn page() -> String {
    let redis = redis_commands();
    let mut page = HEAD.to_owned();
    for (group, title) in GROUPS {
        write!(page, "## {title}\n\n| command | support | note |\n| --- | --- | --- |\n")
            .expect("a String takes every write");
        // Omit a container such as CLIENT, because each of its subcommands has a row.
        let names = redis[group].iter();
        let is_container = |name: &str| {
            redis[group].iter().any(|n| n.strip_prefix(name).is_some_and(|r| r.starts_with('|')))
        };
        page.extend(names.filter(|name| !is_container(name)).map(|name| line(name)));
        page.push('\n');
    }
    page.push_str("## Beyond Redis 7.2\n\n| command | from |\n| --- | --- |\n");
    let rows = ringfort_resp::commands::all().iter();
    for spec in rows.flat_map(|spec| {
        if spec.subcommands.is_empty() { core::slice::from_ref(spec) } else { spec.subcommands }
    }) {
        if !redis.values().flatten().any(|name| *name == spec.name) {
            let from = match spec.name {
                "delifeq" => "Valkey 9".to_owned(),
                "client|order" => "[Ringfort](databases.md#the-order-of-a-pipeline)".to_owned(),
                name if name.starts_with("ringfort") => "Ringfort".to_owned(),
                _ => format!("Redis {}", first_version(spec)),
            };
            writeln!(page, "| `{}` | {from} |", syntax(spec).replace('|', "\\|"))
                .expect("a String takes every write");
        }
    }
    page + FIELDS
}

#[test]
fn the_page_is_what_the_table_says() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/commands.md");
    let page = page();
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(path, &page).unwrap();
    }
    let there = std::fs::read_to_string(path).unwrap_or_default();
    assert!(
        there == page,
        "docs/commands.md is stale: UPDATE_DOCS=1 cargo test -p ringfort-resp --test docs"
    );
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
