//! `docs/commands.md` is written from the table of commands: this fails when the file is not what the table says.
//!
//! `UPDATE_DOCS=1 cargo test -p ringfort-resp --test docs` writes it anew.

use core::fmt::Write as _;
use ringfort_resp::commands::{find, refusal, syntax};
use std::collections::BTreeMap;

/// Commands that are there, but not quite as in Redis.
const PARTLY: &[(&str, &str)] = &[
    ("acl|users", "always `default`, the one user"),
    ("acl|whoami", "always `default`, the one user"),
    ("asking", "does nothing: slots do not migrate one by one"),
    ("auth", "one user, `default`, with the password of the setting `requirepass`"),
    ("bitfield", "offsets below 2^28"),
    ("bitfield_ro", "offsets below 2^28"),
    ("bitop", "keys of one slot"),
    ("blmove", "keys of one slot; see [blocking commands](blocking.md)"),
    ("brpoplpush", "keys of one slot; see [blocking commands](blocking.md)"),
    ("client|kill", "the connections of the process that is asked; MAXAGE as in Redis 7.4"),
    ("client|list", "the connections of the process that is asked; argv-mem, multi-mem and oll are 0"),
    ("client|no-evict", "shown by CLIENT LIST; no client is evicted anyway"),
    ("client|no-touch", "a write counts as a use all the same"),
    ("client|pause", "the clients of the process that is asked; CLIENT UNPAUSE is never held up"),
    ("client|tracking", "not inside MULTI; REDIRECT within one process; see [caching.md](caching.md)"),
    ("client|unblock", "the connections of the process that is asked"),
    ("cluster|count-failure-reports", "always 0: the voters of each partition find out by themselves"),
    ("cluster|links", "direction, node and events only; a proxy has none"),
    (
        "cluster|myshardid",
        "the id of the node that leads; the nodes of a shard differ from partition to partition",
    ),
    ("cluster|nodes", "a node that leads any partition is a master with the slots that it leads"),
    ("cluster|replicas", "the nodes that lead nothing themselves"),
    ("cluster|shards", "replication-offset is 0; a partition without a known leader has health `fail`"),
    ("cluster|slaves", "as CLUSTER REPLICAS"),
    ("cluster|slots", "nodes that lead anything are named as replicas only after READONLY"),
    ("command|list", "there are no modules to filter by"),
    ("config|get", "the settings that Ringfort has, under Redis's names; see configuration.md"),
    ("config|rewrite", "always refused: what CONFIG SET changes belongs to the cluster, not to a file"),
    ("config|set", "for the whole cluster; see configuration.md"),
    ("copy", "keys of one slot; another database through a proxy only"),
    ("dbsize", "the sum over the partitions, asked at about the same time"),
    ("del", "over several partitions not one step"),
    (
        "dump",
        "not compressed, up to 48 MiB; Redis since 5.0 and Valkey restore it; a stream needs Redis 7.0, with consumers 7.2",
    ),
    ("eval", "keys of one slot, and a budget; see [scripts](scripts.md)"),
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
    ("exec", "the keys of all its commands lie in one slot"),
    ("flushall", "partition by partition, not one step"),
    ("flushdb", "as FLUSHALL"),
    ("georadius", "keys of one slot; without STORE or STOREDIST counted as GEORADIUS_RO"),
    ("georadiusbymember", "keys of one slot; without STORE or STOREDIST counted as GEORADIUSBYMEMBER_RO"),
    ("geosearchstore", "keys of one slot; the last digits of a stored distance may differ from Redis's"),
    ("getbit", "offsets below 2^28"),
    ("hrandfield", "a negative count down to -1048576"),
    (
        "info",
        "of the process that is asked; a proxy shows the cluster's keys, [memory and hits](metrics.md#info)",
    ),
    ("lastsave", "the present time: nothing that was answered waits to be saved"),
    (
        "keys",
        "through a proxy over the whole cluster, partition by partition; on a node over the partitions that it leads",
    ),
    ("latency|doctor", "says where to look instead: no events are watched"),
    ("latency|graph", "no events are watched"),
    ("latency|histogram", "of the process that is asked; up to powers of two of µs, from decoding to answer"),
    ("latency|history", "always empty: no events are watched"),
    ("latency|latest", "always empty: no events are watched"),
    ("latency|reset", "always 0: no events are watched"),
    ("lcs", "keys of one slot"),
    ("lmove", "keys of one slot"),
    ("lmpop", "keys of one slot"),
    ("lolwut", "art of its own"),
    ("memory|usage", "the bytes that Ringfort counts for key, value and expiry; SAMPLES has no effect"),
    ("mget", "over several partitions not one step; through a node keys of one slot"),
    ("monitor", "the commands of the process that is asked"),
    ("move", "through a proxy only"),
    ("mset", "over several partitions not one step; through a node keys of one slot"),
    ("msetnx", "keys of one slot"),
    (
        "object|encoding",
        "of a string as after a SET: APPEND and the like leave no trace; a list that has shrunk may be `listpack` again sooner",
    ),
    ("pfadd", "`hll-sparse-max-bytes` is always 3000"),
    (
        "pfcount",
        "keys of one slot; a read that counts anew each time, where Redis keeps the count in the value",
    ),
    ("pfmerge", "keys of one slot"),
    ("randomkey", "of a random partition that has keys; on a node of those that it leads"),
    (
        "readonly",
        "a follower answers within `replica-max-staleness-ms` (guarantees.md); a proxy asks leaders all the same",
    ),
    ("rename", "keys of one slot"),
    ("renamenx", "keys of one slot"),
    ("restore", "payloads of up to 32 MiB (listpacks 2 MiB), of Redis up to 8 and Valkey up to 9"),
    ("role", "always a master without replicas: roles belong to partitions, see `ringfort status`"),
    ("rpoplpush", "keys of one slot"),
    ("scan", "through a proxy over the whole cluster; on a node over the partitions that it leads"),
    ("sdiff", "keys of one slot"),
    ("sdiffstore", "keys of one slot"),
    ("script|debug", "only NO: there is no debugger"),
    ("script|kill", "read-only scripts; the others end at their budget"),
    ("script|load", "up to 1 MiB each and 8 MiB in all; not inside MULTI"),
    ("select", "databases 0 to 15 through a proxy; a node's port has database 0 only"),
    ("setbit", "offsets below 2^28"),
    ("sinter", "keys of one slot"),
    ("sintercard", "keys of one slot"),
    ("sinterstore", "keys of one slot"),
    (
        "slowlog|get",
        "of the process that is asked; times from decoding to answer, at most 100 entries a second and worker",
    ),
    ("smove", "keys of one slot"),
    ("sort", "as SORT_RO, and counted as that without STORE; keys of one slot"),
    ("sort_ro", "patterns of BY and GET need the hash tag of the key before their `*`; ALPHA compares bytes"),
    ("srandmember", "a negative count down to -1048576"),
    ("sunion", "keys of one slot"),
    ("sunionstore", "keys of one slot"),
    ("swapdb", "through a proxy only; partition by partition, not one step"),
    ("unlink", "over several partitions not one step"),
    ("wait", "at once for up to half of the replicas; for more it [asks all partitions](blocking.md#wait)"),
    (
        "waitaof",
        "answers at once, with half of the replicas; counts disks under `durability = \"fsync\"` only",
    ),
    ("watch", "keys of the transaction's partition; now and then EXEC answers nil though none has changed"),
    (
        "xadd",
        "an entry of up to 40 MiB; `*` takes the partition's time; trims as XTRIM; `maxmemory` counts the field names of each entry",
    ),
    ("xautoclaim", "claims no more than fits a reply of 44 MiB"),
    ("xclaim", "claims no more than fits a reply of 44 MiB"),
    ("xinfo|stream", "there is no radix tree: its two numbers follow from the size of the stream"),
    (
        "xread",
        "no `+` as ID (Redis 7.4); over several slots [not one step](blocking.md#differences-from-redis); a reply ends at 44 MiB, as with a smaller COUNT",
    ),
    ("xreadgroup", "as XREAD; the names of group and consumer, times the streams, take at most 64 MiB"),
    ("xtrim", "`~` removes multiples of 100 entries, or of as many as make 4 KiB on average"),
    ("zdiff", "keys of one slot"),
    ("zdiffstore", "keys of one slot"),
    ("zinter", "keys of one slot"),
    ("zintercard", "keys of one slot"),
    ("zinterstore", "keys of one slot"),
    ("zmpop", "keys of one slot"),
    ("zrandmember", "a negative count down to -1048576"),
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

Every command and subcommand of Redis 7.2, and what Ringfort has beyond.
This page is written from the table of commands by a test (`resp/tests/docs.rs`); COMMAND DOCS tells the same to clients.

Where nothing else is said, a command behaves as in Redis, for values up to 32 MiB and keys up to 65,535 bytes.
\"Partly\" says what differs, \"no\" what to do instead.
A node's port is Redis Cluster: a command whose keys lie in several slots answers CROSSSLOT, one for another node MOVED.
A proxy takes DEL, EXISTS, MGET, MSET, TOUCH and UNLINK over any keys.
One command that stores or takes out a million members (SUNIONSTORE, SPOP, LREM) takes about a second. Its own partition waits meanwhile; the others go on.

";

const FIELDS: &str = "
### Fields that expire

- A hash with such a field takes a few hundred [bytes more](configuration.md#memory), and its fields have no order.
- OBJECT ENCODING says `listpackex` while it is small and has an expiry, and `hashtable` otherwise.
- An expired field is absent at once, also for HLEN. Its memory and the event `hexpired` follow: a partition removes up to 160,000 fields, of up to 2,560 hashes, per second.
- Until then a read of that hash may take as long as a write.
- DUMP writes the format of Redis 7.4, which Valkey does not read. RESTORE reads both, and cuts expiries to the year 4199.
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

/// One row: name or syntax, whether it is there, what is to be said.
fn line(name: &str) -> String {
    let container = name.split('|').next().expect("a name");
    let Some(spec) = find(name.as_bytes()) else {
        let shown = name.replace('|', " ").to_ascii_uppercase();
        let why = refusal(name).or_else(|| refusal(container));
        let why = why.unwrap_or_else(|| panic!("{name} is neither there nor refused with a reason"));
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
        write!(page, "## {title}\n\n| command | here | |\n| --- | --- | --- |\n")
            .expect("a String takes every write");
        // The rows of subcommands stand for their container.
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
                "delifeq" => "Valkey 9",
                name if name.starts_with("ringfort") => "Ringfort",
                _ => "Redis 8",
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
fn what_is_said_is_said_of_something() {
    let redis = redis_commands();
    for (name, _) in PARTLY {
        assert!(find(name.as_bytes()).is_some(), "{name} is not there, so not partly");
    }
    for group in redis.keys() {
        assert!(GROUPS.iter().any(|(known, ..)| known == group), "group {group}");
    }
}
