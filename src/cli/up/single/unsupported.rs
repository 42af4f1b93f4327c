//! The directives of Redis and Valkey that a single server does not obey.
//!
//! Only those that are listed as harmless are passed over. An unknown name is refused, as in Redis, because it may be a misspelt
//! `requirepass`.

use anyhow::{bail, ensure};
use ringfort_wire::settings;

use super::directives::Directive;

const NO_REPLICA: &str = "Ringfort is no replica of Redis; `ringfort import` follows one";

/// The directives without which the server would be more open, or another kind of server. Each has the value that asks for
/// nothing, if there is one, and the cure.
const REFUSED: &[(&str, Option<&str>, &str)] = &[
    ("acl-pubsub-default", Some("resetchannels"), "give the users the rule allchannels"),
    ("cluster-enabled", Some("no"), "leave it out: the server answers CLUSTER as one node with all slots"),
    ("loadmodule", None, "Ringfort has no modules"),
    ("rdma-port", Some("0"), "use port"),
    (
        "rename-command",
        None,
        "deny the command by a rule, as in `user default on >PASSWORD ~* &* +@all -flushall`",
    ),
    ("replicaof", Some("no one"), NO_REPLICA),
    ("sentinel", None, "the nodes of `ringfort up` have Sentinel ports"),
    ("slaveof", Some("no one"), NO_REPLICA),
    ("tls-port", Some("0"), "TLS needs `ringfort up` with a config file"),
    ("unixsocketgroup", Some(""), "put the socket into a folder with that group and the setgid bit"),
];

/// Families of directives that tune what Ringfort lacks, or what is refused above.
const HARMLESS_PREFIXES: &str = "active- aof- array- cluster- commandlog- crash- io-threads- lazyfree- list-max- max-new- oom- \
    rdb- rdma- repl- replica- shutdown- slave- slot-migration- slowlog-entry- stream- syslog- tls- vset-";

/// Further such directives, besides the fixed [`settings`].
const HARMLESS: &str = "always-show-logo aof_rewrite_cpulist availability-zone bgsave-cpulist bgsave_cpulist \
    bind-source-addr bio-cpulist bio_cpulist disable-thp dual-channel-replication-enabled dynamic-hz \
    enable-protected-configs extended-redis-compatibility hash-seed hide-user-data-from-log ignore-warnings import-mode \
    jemalloc-bg-thread key-memory-histograms log-format log-timestamp-format lookahead lua-replicate-commands masterauth \
    masteruser maxmemory-eviction-tenacity mptcp no-appendfsync-on-rewrite prefetch-batch-max-size primaryauth primaryuser \
    proc-title-template propagation-error-behavior rdbchecksum rdbcompression sanitize-dump-payload server-cpulist \
    server_cpulist set-proc-title socket-mark-id supervised";

/// Returns whether the directive needs a note, because it has no effect.
///
/// # Errors
/// The directive is unknown, or must not be ignored.
pub(super) fn check(directive: &Directive) -> anyhow::Result<bool> {
    let name = directive.name.as_str();
    if let Some((_, neutral, cure)) = REFUSED.iter().find(|(refused, ..)| *refused == name) {
        let value = directive.values.join(" ");
        ensure!(neutral.is_some_and(|neutral| value.eq_ignore_ascii_case(neutral)), "not supported: {cure}");
        return Ok(false);
    }
    let fixed = settings::find(name.as_bytes());
    let is_harmless = HARMLESS.split(' ').any(|known| known == name)
        || HARMLESS_PREFIXES.split(' ').any(|prefix| name.starts_with(prefix));
    if fixed.is_none() && !is_harmless {
        match settings::ALL.iter().find(|setting| strsim::osa_distance(setting.name, name) <= 2) {
            Some(setting) => bail!("no such option; did you mean {}?", setting.name),
            None => bail!("no such option"),
        }
    }
    // Count the values even here, so that a directive which has slipped onto this line is not lost with it.
    match (name, directive.values.len()) {
        ("oom-score-adj-values", 3) | ("shutdown-on-sigint" | "shutdown-on-sigterm", 2..=3) => Ok(true),
        _ => directive.value().map(|value| fixed.is_none_or(|setting| setting.default != value)),
    }
}
