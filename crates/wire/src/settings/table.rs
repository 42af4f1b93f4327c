//! The table of all settings that CONFIG GET shows.
//!
//! A test compares each description with its row in `docs/reference/configuration.md`, so change both together.

use super::{Kind, Setting};

const POLICIES: &[&str] = &[
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    "noeviction",
];

/// The kind of a setting that counts the elements of a collection.
const ENTRIES: Kind = Kind::Integer { min: 0, max: i64::MAX };

// Reasons why a setting is fixed. CONFIG SET includes them in its error.
const FILE: &str = "it is set by the config file or the command line";
const LIMIT: &str = "it is one of Ringfort's fixed limits";
const LOG: &str = "Ringfort keeps data in its replicated log; see 'durability' in the config file";
const IMPORT: &str = "use `ringfort import` to follow another server";
const BACKUP: &str = "Ringfort writes no RDB file by itself; `ringfort backup FILE` writes one";
const NO_PART: &str = "Ringfort has no such feature";
const RAFT: &str = "Ringfort replicates with Raft, which needs no such setting";
const LISTS: &str = "a list is a tree of uncompressed leaves, whose size is the same on every replica";
const STREAMS: &str = "it decides what `~` trims, which must be the same on every replica";

/// A setting that CONFIG SET can change.
const fn own(name: &'static str, kind: Kind, default: &'static str, doc: &'static str) -> Setting {
    Setting { name, kept_as: name, kind, default, fixed: None, doc }
}

/// The older `ziplist` name of the `listpack` setting `kept_as`.
const fn older(name: &'static str, kept_as: &'static str, kind: Kind, default: &'static str) -> Setting {
    Setting { kept_as, ..own(name, kind, default, "Older name of the matching `listpack` setting.") }
}

const BUSY_REPLY: Setting = own(
    "busy-reply-threshold",
    Kind::Integer { min: 0, max: i64::MAX },
    "5000",
    "A partition answers BUSY once a script has run for this many ms. 0 = never.",
);

/// A Redis setting that CONFIG GET shows but CONFIG SET cannot change, for the reason `why`.
const fn fixed(name: &'static str, default: &'static str, why: &'static str) -> Setting {
    Setting { fixed: Some(why), ..own(name, Kind::Text, default, "") }
}

/// Every setting, sorted by name.
pub static ALL: &[Setting] = &[
    own(
        "acknowledge",
        Kind::Enum(&["majority", "leader"]),
        "majority",
        "Who must have a SET before it is answered. With `leader`, a failure can lose acknowledged writes.",
    ),
    fixed("aclfile", "", "the cluster keeps its users itself; `ringfort users FILE` applies an ACL file"),
    fixed("acllog-max-len", "128", LIMIT),
    fixed("activedefrag", "no", NO_PART),
    fixed("activerehashing", "yes", NO_PART),
    fixed("aof-use-rdb-preamble", "yes", LOG),
    fixed("appenddirname", "appendonlydir", LOG),
    fixed("appendfilename", "appendonly.aof", LOG),
    fixed("appendfsync", "everysec", LOG),
    fixed("appendonly", "no", LOG),
    own(
        "atomic-multikey",
        Kind::Bool,
        "yes",
        "Whether MSET, MGET, DEL, KEYS, flushes and the like are atomic over several slots.",
    ),
    fixed("auto-aof-rewrite-min-size", "67108864", LOG),
    fixed("auto-aof-rewrite-percentage", "100", LOG),
    own("bf-error-rate", Kind::Text, "0.01", "The error rate of a new Bloom filter, above 0 and below 1."),
    own(
        "bf-expansion-factor",
        Kind::Integer { min: 0, max: 32_768 },
        "2",
        "The factor by which a new Bloom filter grows. 0 = it does not grow.",
    ),
    own(
        "bf-initial-size",
        Kind::Integer { min: 1, max: 1 << 30 },
        "100",
        "The capacity of a new Bloom filter.",
    ),
    fixed("bind", "", FILE),
    BUSY_REPLY,
    own(
        "client-output-buffer-limit",
        Kind::Text,
        "normal 335544320 0 0 slave 0 0 0 pubsub 67108864 0 0",
        "Disconnect a subscriber or monitor with more unsent bytes than HARD, or than SOFT for SECONDS. 0 = no limit.",
    ),
    fixed("client-query-buffer-limit", "50331648", LIMIT),
    fixed("cluster-allow-reads-when-down", "no", RAFT),
    fixed("cluster-enabled", "yes", "a node's own port speaks Redis Cluster, and a proxy takes any keys"),
    fixed("cluster-node-timeout", "700", RAFT),
    fixed("cluster-require-full-coverage", "no", RAFT),
    fixed("daemonize", "no", NO_PART),
    fixed("databases", "16", "a proxy has databases 0 to 31, a node's own port only 0"),
    fixed("dbfilename", "dump.rdb", BACKUP),
    fixed("dir", "", FILE),
    fixed("enable-debug-command", "no", NO_PART),
    fixed("enable-module-command", "no", NO_PART),
    own(
        "flush-undo-seconds",
        Kind::Integer { min: 0, max: 2_592_000 },
        "3600",
        "Seconds for which a node keeps its files from before the largest flush. 0 = keep none.",
    ),
    own(
        "hash-max-listpack-entries",
        ENTRIES,
        "512",
        "Maximum number of fields of a hash in the compact (`listpack`) encoding.",
    ),
    own(
        "hash-max-listpack-value",
        Kind::Memory,
        "64",
        "Maximum bytes of a field or value of a hash in the compact (`listpack`) encoding.",
    ),
    older("hash-max-ziplist-entries", "hash-max-listpack-entries", ENTRIES, "512"),
    older("hash-max-ziplist-value", "hash-max-listpack-value", Kind::Memory, "64"),
    fixed(
        "hll-sparse-max-bytes",
        "3000",
        "it decides the bytes of a HyperLogLog, which must be the same on every replica",
    ),
    fixed("hz", "10", NO_PART),
    fixed("io-threads", "1", "start the process with --workers N instead"),
    fixed("latency-monitor-threshold", "0", NO_PART),
    own("latency-tracking", Kind::Bool, "yes", "Whether to record the latency of each command."),
    own(
        "latency-tracking-info-percentiles",
        Kind::Percentiles,
        "50 99 99.9",
        "The percentiles that INFO latencystats shows.",
    ),
    fixed("lazyfree-lazy-eviction", "no", NO_PART),
    fixed("lazyfree-lazy-expire", "no", NO_PART),
    fixed("lazyfree-lazy-server-del", "no", NO_PART),
    fixed("lazyfree-lazy-user-del", "no", NO_PART),
    fixed("lazyfree-lazy-user-flush", "no", NO_PART),
    own(
        "leave-slow-nodes",
        Kind::Bool,
        "yes",
        "Whether leaders leave a node that waits for its CPU, disk or network.",
    ),
    own(
        "lfu-decay-time",
        Kind::Integer { min: 0, max: 2_147_483_647 },
        "1",
        "The access counter of OBJECT FREQ drops by one every this many minutes. 0 = never.",
    ),
    own(
        "lfu-log-factor",
        Kind::Integer { min: 0, max: 2_147_483_647 },
        "10",
        "The higher this is, the more slowly the access counter of OBJECT FREQ grows.",
    ),
    fixed("list-compress-depth", "0", LISTS),
    fixed("list-max-listpack-size", "-2", LISTS),
    fixed("list-max-ziplist-size", "-2", LISTS),
    fixed("locale-collate", "C", "replicas compare strings by their bytes, whatever their locale"),
    fixed("logfile", "", "logs go to stderr"),
    fixed("loglevel", "notice", "use `ringfort log-level` instead"),
    Setting { name: "lua-time-limit", doc: "Older name of `busy-reply-threshold`.", ..BUSY_REPLY },
    own(
        "maxclients",
        Kind::Integer { min: 1, max: 4_294_967_295 },
        "10000",
        "Maximum number of client connections of one cluster port or proxy.",
    ),
    own(
        "maxmemory",
        Kind::Memory,
        "0",
        "Maximum bytes of data in the cluster, with replicas counted once. 0 = no limit.",
    ),
    fixed("maxmemory-clients", "1073741824", LIMIT),
    own("maxmemory-policy", Kind::Enum(POLICIES), "noeviction", "The eviction policy."),
    own(
        "maxmemory-samples",
        Kind::Integer { min: 1, max: 2_147_483_647 },
        "5",
        "When all keys are in use, LRU and LFU evict one of 16 times this many. Values above 64 act as 64.",
    ),
    fixed("min-replicas-max-lag", "10", RAFT),
    fixed("min-replicas-to-write", "0", RAFT),
    fixed("min-slaves-max-lag", "10", RAFT),
    fixed("min-slaves-to-write", "0", RAFT),
    own("notify-keyspace-events", Kind::Text, "", "The classes of keyspace events to publish."),
    own(
        "pipeline-order",
        Kind::Enum(&["key", "connection"]),
        "connection",
        "Whether pipelined commands take effect in order for each key, or for the whole connection.",
    ),
    fixed("port", "6379", FILE),
    own(
        "protected-mode",
        Kind::Bool,
        "no",
        "Serve only loopback clients while there is no password. Overrides the config file.",
    ),
    fixed("proto-max-bulk-len", "33554432", LIMIT),
    own("repl-backlog-size", Kind::Memory, "67108864", "Bytes of writes that each node keeps for a feed."),
    fixed("repl-diskless-sync", "yes", RAFT),
    fixed("repl-timeout", "60", RAFT),
    own(
        "replica-max-staleness-ms",
        Kind::Integer { min: 0, max: 3_600_000 },
        "1000",
        "How stale a follower's answer to a READONLY client may be. With 0, every read checks with the leader.",
    ),
    fixed("replica-priority", "100", RAFT),
    fixed("replica-read-only", "yes", RAFT),
    fixed("replica-serve-stale-data", "no", RAFT),
    fixed("replicaof", "", IMPORT),
    own("requirepass", Kind::Text, "", "The password of the user `default`. Empty = no password."),
    fixed("save", "", BACKUP),
    own(
        "script-bytes",
        Kind::Memory,
        "268435456",
        "Bytes that one run of a script, and its undo log, may hold. At most a 16th of the smallest node's memory counts.",
    ),
    own(
        "script-time-limit",
        Kind::Integer { min: 100, max: 300_000 },
        "30000",
        "Milliseconds that a script over several slots may run.",
    ),
    own(
        "script-units",
        Kind::Integer { min: 1000, max: 10_000_000_000 },
        "50000000",
        "Units of work that one script or transaction may use.",
    ),
    own(
        "sentinel-names",
        Kind::Text,
        "mymaster",
        "The names of masters that Sentinel ports answer for, besides the cluster's name.",
    ),
    own(
        "set-max-intset-entries",
        ENTRIES,
        "512",
        "Maximum number of members of a set of integers in the compact (`intset`) encoding.",
    ),
    own(
        "set-max-listpack-entries",
        ENTRIES,
        "128",
        "Maximum number of members of a set in the compact (`listpack`) encoding.",
    ),
    own(
        "set-max-listpack-value",
        Kind::Memory,
        "64",
        "Maximum bytes of a member of a set in the compact (`listpack`) encoding.",
    ),
    fixed("slave-priority", "100", RAFT),
    fixed("slave-read-only", "yes", RAFT),
    fixed("slave-serve-stale-data", "no", RAFT),
    fixed("slaveof", "", IMPORT),
    own(
        "slowlog-log-slower-than",
        Kind::Integer { min: -1, max: i64::MAX },
        "10000",
        "Commands that take at least this many µs enter the slow log. 0 = all, -1 = none.",
    ),
    own(
        "slowlog-max-len",
        Kind::Integer { min: 0, max: i64::MAX },
        "128",
        "Maximum number of entries in the slow log.",
    ),
    fixed("stop-writes-on-bgsave-error", "yes", LOG),
    fixed("stream-node-max-bytes", "4096", STREAMS),
    fixed("stream-node-max-entries", "100", STREAMS),
    fixed("tcp-backlog", "1024", LIMIT),
    own(
        "tcp-keepalive",
        Kind::Integer { min: 0, max: 2_147_483_647 },
        "300",
        "Probe a client that has been silent for this many seconds. It applies to new connections. 0 = never.",
    ),
    own(
        "timeout",
        Kind::Integer { min: 0, max: 2_147_483_647 },
        "0",
        "Disconnect a client that has been idle for this many seconds. 0 = never.",
    ),
    fixed("tls-port", "0", FILE),
    fixed("tracking-table-max-keys", "0", "each worker tracks up to 1048576 keys"),
    fixed("unixsocket", "", FILE),
    own(
        "zset-max-listpack-entries",
        ENTRIES,
        "128",
        "Maximum number of members of a sorted set in the compact (`listpack`) encoding.",
    ),
    own(
        "zset-max-listpack-value",
        Kind::Memory,
        "64",
        "Maximum bytes of a member of a sorted set in the compact (`listpack`) encoding.",
    ),
    older("zset-max-ziplist-entries", "zset-max-listpack-entries", ENTRIES, "128"),
    older("zset-max-ziplist-value", "zset-max-listpack-value", Kind::Memory, "64"),
];
