//! What each option of Redis and Valkey means here. Flags, `redis.conf`, CONFIG SET and `[settings]` all ask [`meaning`].
//!
//! An unknown name is refused everywhere, as in Redis, because it may be a misspelt `requirepass`.

use super::{EventLetters, MAXMEMORY_POLICY, NOTIFY_KEYSPACE_EVENTS, Setting, find};
use Meaning::{Fixed, Harmless, Obeyed, Refused};

/// Seconds of silence after which a new client's connection is probed; 0 = never.
pub const TCP_KEEPALIVE: &str = "tcp-keepalive";

/// What becomes of an option.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Meaning {
    /// It is a setting that can change.
    Obeyed(&'static Setting),
    /// It tunes what Ringfort lacks, so any value is accepted and dropped.
    Harmless,
    /// It cannot change, for this reason. A single server obeys some of these at its start, and starts despite the others.
    Fixed(&'static str),
    /// Without it the server would be more open, or another kind of server. So it also stops a single server's start.
    Refused {
        /// The value that asks for nothing, if there is one.
        neutral: Option<&'static str>,
        /// What to do instead.
        cure: &'static str,
    },
}

const fn refused(neutral: Option<&'static str>, cure: &'static str) -> Meaning {
    Refused { neutral, cure }
}

const TLS: &str = "TLS needs a cluster, with [tls] in its config file";

/// The options that are not obeyed. A name that ends with `*` is a prefix. The first row that matches counts, and a fixed
/// [`Setting`] without a row has its own reason.
const OPTIONS: &[(&str, Meaning)] = &[
    ("acl-pubsub-default", refused(Some("resetchannels"), "give the users the rule allchannels")),
    ("cluster-enabled", refused(Some("no"), "leave it out: every port answers CLUSTER")),
    ("import-mode", refused(Some("no"), "use `ringfort import`, under which no key expires early")),
    ("loadmodule", refused(None, "Ringfort loads no modules; JSON and Bloom filters are built in")),
    ("rdma-port", refused(Some("0"), "use port")),
    (
        "rename-command",
        refused(
            None,
            "deny the command by a rule such as -flushall, or on a single server rename it to \"\"",
        ),
    ),
    ("replicaof slaveof", refused(Some("no one"), "use `ringfort import` to follow another server")),
    ("sentinel", refused(None, "the nodes of `ringfort up` have Sentinel ports")),
    ("tls-port", refused(Some("0"), TLS)),
    ("unixsocketgroup", refused(Some(""), "put the socket into a folder with that group and the setgid bit")),
    ("tls-*", Fixed(TLS)),
    ("syslog-* log-format", Fixed("the log goes to stderr, as text or json")),
    (
        "cluster-announce-* replica-announce* slave-announce-*",
        Fixed("a cluster's config file has the addresses"),
    ),
    ("replica-priority slave-priority", Fixed("see 'leaders' in a cluster's config file")),
    ("repl-backlog-s* replica-max*", Fixed("its name is misspelt")),
    (
        "include pidfile shutdown-on-* supervised unixsocketperm user",
        Fixed("only a single server takes it, at its start"),
    ),
    (
        "active-* aof-* array-* cluster-* commandlog-* crash-* io-threads-* lazyfree-* list-max-* max-new-* oom-* rdb-* \
         rdma-* repl-* replica-* shutdown-* slave-* slot-migration-* slowlog-entry-* stream-* vset-* \
         acllog-max-len activedefrag activerehashing always-show-logo aof_rewrite_cpulist auto-aof-rewrite-min-size \
         auto-aof-rewrite-percentage availability-zone bgsave-cpulist bgsave_cpulist bind-source-addr bio-cpulist \
         bio_cpulist disable-thp dual-channel-replication-enabled dynamic-hz enable-protected-configs \
         extended-redis-compatibility hash-seed hide-user-data-from-log hll-sparse-max-bytes hz ignore-warnings \
         jemalloc-bg-thread key-memory-histograms latency-monitor-threshold list-compress-depth log-timestamp-format \
         lookahead lua-replicate-commands masterauth masteruser maxmemory-eviction-tenacity mptcp no-appendfsync-on-rewrite \
         prefetch-batch-max-size primaryauth primaryuser proc-title-template propagation-error-behavior rdbchecksum \
         rdbcompression sanitize-dump-payload server-cpulist server_cpulist set-proc-title socket-mark-id \
         stop-writes-on-bgsave-error tcp-backlog tracking-table-max-keys",
        Harmless,
    ),
];

/// Looks an option up, ignoring case. `None` if no server has it.
pub fn meaning(name: &[u8]) -> Option<Meaning> {
    let setting = find(name);
    if let Some(setting) = setting.filter(|setting| setting.fixed.is_none()) {
        return Some(Obeyed(setting));
    }
    let name = str::from_utf8(name).ok()?.to_ascii_lowercase();
    let matches =
        |known: &str| known.strip_suffix('*').map_or(known == name, |prefix| name.starts_with(prefix));
    let row = OPTIONS.iter().find(|(names, _)| names.split(' ').any(matches));
    row.map(|(_, meaning)| *meaning).or_else(|| setting?.fixed.map(Fixed))
}

/// Whether the value of this option must not be shown. Redis hides the same ones.
pub fn is_secret(name: &[u8]) -> bool {
    const SECRET: &str = "requirepass masterauth masteruser primaryauth primaryuser tls-key-file-pass tls-client-key-file-pass";
    SECRET.split(' ').any(|secret| name.eq_ignore_ascii_case(secret.as_bytes()))
}

/// For a value that only a newer Redis has, returns the nearest one that Ringfort has.
pub fn nearest_value(setting: &Setting, value: &str) -> Option<String> {
    match (setting.name, value.to_ascii_lowercase().strip_suffix("-lrm")) {
        (MAXMEMORY_POLICY, Some(keys @ ("allkeys" | "volatile"))) => Some(format!("{keys}-lru")),
        (NOTIFY_KEYSPACE_EVENTS, _) => {
            let older = value.replace(['o', 'c', 'a', 'S', 'T', 'I', 'V'], "");
            (older != value && EventLetters::parse(&older).is_ok()).then_some(older)
        }
        _ => None,
    }
}
