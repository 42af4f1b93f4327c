//! Settings of the whole cluster under Redis's names: the one table of CONFIG GET and CONFIG SET.
//!
//! A setting that can be changed is stored in [`ClusterMap::settings`](crate::ClusterMap), in the form that CONFIG GET
//! shows, and has its default if it is missing there. The fixed settings exist for tools that query them, and each has
//! a reason why it cannot change.

mod events;
mod options;
mod output_limit;
pub(crate) mod report;
mod table;

use crate::ClusterMap;
pub use events::EventLetters;
pub use options::{Meaning, TCP_KEEPALIVE, is_secret, meaning, nearest_value};
pub use output_limit::OutputLimit;
pub use report::{SettingsReport, is_read_by_replicas};
use ringfort_ordered::OrderedMap;
pub use table::ALL;

/// Limit of the distinct data of the cluster, bytes; 0 = none.
pub const MAXMEMORY: &str = "maxmemory";
/// The value of [`MAXMEMORY`] that makes it follow the nodes. CONFIG GET shows the resulting bytes.
pub const AUTO: &str = "auto";
/// The eviction policy.
pub const MAXMEMORY_POLICY: &str = "maxmemory-policy";
/// Number of keys that eviction samples for each victim.
pub const MAXMEMORY_SAMPLES: &str = "maxmemory-samples";
/// How slowly the access counter of OBJECT FREQ grows.
pub const LFU_LOG_FACTOR: &str = "lfu-log-factor";
/// Minutes after which the LFU access counter is decremented.
pub const LFU_DECAY_TIME: &str = "lfu-decay-time";
/// The error rate of a new Bloom filter.
pub const BF_ERROR_RATE: &str = "bf-error-rate";
/// How much larger each further layer of a new Bloom filter is.
pub const BF_EXPANSION_FACTOR: &str = "bf-expansion-factor";
/// The capacity of a new Bloom filter.
pub const BF_INITIAL_SIZE: &str = "bf-initial-size";
/// Maximum number of fields of a compact hash.
pub const HASH_MAX_LISTPACK_ENTRIES: &str = "hash-max-listpack-entries";
/// Longest field or value of a compact hash, bytes.
pub const HASH_MAX_LISTPACK_VALUE: &str = "hash-max-listpack-value";
/// Maximum number of members of a compact set of integers.
pub const SET_MAX_INTSET_ENTRIES: &str = "set-max-intset-entries";
/// Maximum number of members of any other compact set.
pub const SET_MAX_LISTPACK_ENTRIES: &str = "set-max-listpack-entries";
/// Longest member of a compact set, bytes.
pub const SET_MAX_LISTPACK_VALUE: &str = "set-max-listpack-value";
/// Maximum number of members of a compact sorted set.
pub const ZSET_MAX_LISTPACK_ENTRIES: &str = "zset-max-listpack-entries";
/// Longest member of a compact sorted set, bytes.
pub const ZSET_MAX_LISTPACK_VALUE: &str = "zset-max-listpack-value";
/// How stale a follower may be and still answer READONLY clients at once, in ms. With 0, it checks with the leader for
/// each read.
pub const REPLICA_MAX_STALENESS_MS: &str = "replica-max-staleness-ms";
/// Milliseconds of a script after which its partition answers BUSY; 0 = never.
pub const BUSY_REPLY_THRESHOLD: &str = "busy-reply-threshold";
/// Bytes that one run of a script may allocate altogether.
pub const SCRIPT_BYTES: &str = "script-bytes";
/// Work that one run of a script may do.
pub const SCRIPT_UNITS: &str = "script-units";
/// Which keyspace events are published: [`EventLetters`].
pub const NOTIFY_KEYSPACE_EVENTS: &str = "notify-keyspace-events";
/// Which pipelined commands of a connection take effect in order: those on one `key`, or all of the `connection`.
pub const PIPELINE_ORDER: &str = "pipeline-order";
/// The name under which CONFIG GET on a cluster port shows the cluster's [`PIPELINE_ORDER`], beside the port's own.
pub const PROXY_PIPELINE_ORDER: &str = "proxy-pipeline-order";
/// Who must have a SET in the log before it is answered: a `majority` of the replicas, or only the `leader`.
pub const ACKNOWLEDGE: &str = "acknowledge";
/// Whether MSET, MGET, DEL and the other commands that a proxy can split are transactions if they span several slots.
pub const ATOMIC_MULTIKEY: &str = "atomic-multikey";
/// How far a subscriber or monitor may fall behind: [`OutputLimit`].
pub const CLIENT_OUTPUT_BUFFER_LIMIT: &str = "client-output-buffer-limit";
/// Password of the user `default`; empty = none.
pub const REQUIREPASS: &str = "requirepass";
/// Whether only loopback clients are served while there is no password. Unless it is set, the config file decides.
pub const PROTECTED_MODE: &str = "protected-mode";
/// Seconds after which an idle client is disconnected; 0 = never.
pub const TIMEOUT: &str = "timeout";
/// Maximum number of client connections of one cluster port or proxy.
pub const MAXCLIENTS: &str = "maxclients";
/// The names of masters that the nodes' Sentinel ports know besides the cluster's name, with blanks between them.
pub const SENTINEL_NAMES: &str = "sentinel-names";
/// Commands that take at least this many µs enter the slow log; 0 = all, negative = none.
pub const SLOWLOG_LOG_SLOWER_THAN: &str = "slowlog-log-slower-than";
/// Entries that the slow log keeps.
pub const SLOWLOG_MAX_LEN: &str = "slowlog-max-len";
/// Whether latencies are counted for each command.
pub const LATENCY_TRACKING: &str = "latency-tracking";
/// Percentiles that INFO latencystats shows.
pub const LATENCY_TRACKING_INFO_PERCENTILES: &str = "latency-tracking-info-percentiles";

/// Longest value of one setting, bytes.
const VALUE_BYTES_MAX: usize = 512;

/// What values a setting takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Bytes, with an optional unit (`b`, `k` `m` `g` by 1000, `kb` `mb` `gb` by 1024); kept as plain bytes.
    Memory,
    /// A whole number.
    Integer {
        /// The minimum, inclusive.
        min: i64,
        /// The maximum, inclusive.
        max: i64,
    },
    /// `yes` or `no`.
    Bool,
    /// One of these words.
    Enum(&'static [&'static str]),
    /// Numbers from 0 to 100 with blanks between them.
    Percentiles,
    /// Any UTF-8 text.
    Text,
}

/// One setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Setting {
    /// The name in Redis, in lower case.
    pub name: &'static str,
    /// The name under which the value is stored. It differs from `name` for an older alias.
    pub kept_as: &'static str,
    /// The type of its values.
    pub kind: Kind,
    /// The default value, which for a fixed setting is the only one. [`Setting::value`] knows the exceptions.
    pub default: &'static str,
    /// Why it cannot be changed; `None` when it can.
    pub fixed: Option<&'static str>,
    /// What it does, one line; empty for a fixed one.
    pub doc: &'static str,
}

/// Finds a setting by name, ignoring case.
pub fn find(name: &[u8]) -> Option<&'static Setting> {
    ALL.iter().find(|s| name.eq_ignore_ascii_case(s.name.as_bytes()))
}

impl Setting {
    /// Validates a value and returns it in the form in which it is stored.
    ///
    /// # Errors
    /// The value is invalid. The text is what Redis appends to `CONFIG SET failed`.
    pub fn parse(&self, value: &[u8]) -> Result<String, String> {
        if value.len() > VALUE_BYTES_MAX {
            return Err(format!("argument must be at most {VALUE_BYTES_MAX} bytes"));
        }
        let text = core::str::from_utf8(value).map_err(|_| "argument must be UTF-8 text".to_owned())?;
        if let Some(nearest) = nearest_value(self, text) {
            return Err(format!("'{text}' needs a newer Redis; the nearest value here is '{nearest}'"));
        }
        match self.kind {
            Kind::Memory if self.name == MAXMEMORY && text.eq_ignore_ascii_case(AUTO) => Ok(AUTO.to_owned()),
            Kind::Memory => match memory(text) {
                Some(bytes) => Ok(bytes.to_string()),
                None => Err("argument must be a memory value".to_owned()),
            },
            Kind::Integer { min, max } => match integer(text) {
                None => Err("argument couldn't be parsed into an integer".to_owned()),
                Some(n) if (min..=max).contains(&n) => Ok(n.to_string()),
                Some(_) => Err(format!("argument must be between {min} and {max} inclusive")),
            },
            Kind::Bool => {
                word(&["yes", "no"], text).ok_or_else(|| "argument must be 'yes' or 'no'".to_owned())
            }
            Kind::Enum(words) => word(words, text)
                .ok_or_else(|| format!("argument(s) must be one of the following: {}", words.join(", "))),
            Kind::Percentiles => percentiles(self.name, text),
            Kind::Text if self.name == NOTIFY_KEYSPACE_EVENTS => Ok(EventLetters::parse(text)?.text()),
            Kind::Text if self.name == CLIENT_OUTPUT_BUFFER_LIMIT => Ok(output_limit::parse(text)?),
            Kind::Text if self.name == BF_ERROR_RATE => match text.parse::<f64>() {
                Ok(rate) if rate > 0.0 && rate < 1.0 => Ok(text.to_owned()),
                _ => Err("argument must be a number above 0 and below 1".to_owned()),
            },
            Kind::Text => Ok(text.to_owned()),
        }
    }

    /// The value that is in force: the one in `map`, or else the default.
    pub fn value<'a>(&'a self, map: Option<&'a ClusterMap>) -> &'a str {
        if let Some(value) = map.and_then(|map| map.settings.get(self.kept_as)) {
            return value;
        }
        // The defaults in the table are released and stay as they are, but these do not describe a cluster.
        match self.name {
            "appendonly" => "yes",
            "appendfsync" if map.is_some_and(|map| map.fsync) => "always",
            CLIENT_OUTPUT_BUFFER_LIMIT => output_limit::IN_FORCE,
            crate::feed::BACKLOG_SIZE => "268435456",
            _ => self.default,
        }
    }
}

impl ClusterMap {
    /// The value of a setting of [`ALL`]: what was set, else the default. Empty for an unknown name.
    pub fn setting(&self, name: &str) -> &str {
        let setting = find(name.as_bytes());
        debug_assert!(setting.is_some(), "there is no setting '{name}'");
        setting.map_or("", |s| s.value(Some(self)))
    }

    /// The value of a setting of [`Kind::Integer`] or [`Kind::Memory`]; its default when the map holds no such number.
    pub fn setting_integer(&self, name: &str) -> i64 {
        let default = || find(name.as_bytes()).and_then(|s| s.default.parse().ok()).unwrap_or(0);
        self.setting(name).parse().unwrap_or_else(|_| default())
    }

    /// Whether a setting of [`Kind::Bool`] is `yes`.
    pub fn setting_is_on(&self, name: &str) -> bool {
        self.setting(name) == "yes"
    }
}

/// Parses the name and value pairs of CONFIG SET.
///
/// Returns the settings to change. A harmless option, and a fixed setting that is given its own value, are accepted and
/// left out.
///
/// # Errors
/// The text of the error reply. No setting may be changed then.
pub fn parse_pairs(args: &[&[u8]]) -> Result<OrderedMap<String, String>, String> {
    parse_changes(args, |setting| setting.default.to_owned())
}

/// Like [`parse_pairs`], but a fixed setting also accepts the value that `shown` returns for it.
///
/// A fixed setting's default stays accepted even where it is not the true value, because programs send `appendonly no` as
/// they start.
///
/// # Errors
/// The text of the error reply. No setting may be changed then.
pub fn parse_changes(
    args: &[&[u8]],
    shown: impl Fn(&Setting) -> String,
) -> Result<OrderedMap<String, String>, String> {
    let (pairs, rest) = args.as_chunks::<2>();
    if !rest.is_empty() {
        return Err("ERR syntax error".to_owned());
    }
    let mut found: Vec<(&Setting, &[u8])> = Vec::new();
    for [name, value] in pairs {
        let Some(meaning) = meaning(name) else {
            return Err(format!(
                "ERR Unknown option or number of arguments for CONFIG SET - '{}'",
                String::from_utf8_lossy(name)
            ));
        };
        let is_unchanged =
            |setting: &Setting| is_same(setting.default, value) || is_same(&shown(setting), value);
        if let Meaning::Fixed(why) | Meaning::Refused { cure: why, .. } = meaning
            && !find(name).is_some_and(is_unchanged)
        {
            return Err(failed(name, &format!("can't set immutable config: {why}")));
        }
        let Some(setting) = find(name) else { continue };
        if found.iter().any(|(other, _)| other.name == setting.name) {
            return Err(failed(name, "duplicate parameter"));
        }
        found.push((setting, value));
    }
    let mut values = OrderedMap::new();
    for (setting, value) in found.into_iter().filter(|(s, _)| s.fixed.is_none()) {
        let value = setting.parse(value).map_err(|why| failed(setting.name.as_bytes(), &why))?;
        // A value that names only fixed classes must leave the limits of subscribers as they are.
        if setting.name != CLIENT_OUTPUT_BUFFER_LIMIT || !value.is_empty() {
            values.insert(setting.kept_as.to_owned(), value);
        }
    }
    Ok(values)
}

/// The reply to a CONFIG SET that is refused because of the option `name`.
pub fn failed(name: &[u8], why: &str) -> String {
    let name = String::from_utf8_lossy(name);
    format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}")
}

/// Whether `value` equals a fixed setting's value. This is allowed because tools set the values that they rely on.
fn is_same(default: &str, value: &[u8]) -> bool {
    let bytes = |text: &str| memory(text).filter(|_| !text.is_empty());
    value.eq_ignore_ascii_case(default.as_bytes())
        || core::str::from_utf8(value).is_ok_and(|v| bytes(v).is_some_and(|n| bytes(default) == Some(n)))
}

/// Parses a size with Redis's units. An empty string is 0, as in Redis.
pub fn memory(text: &str) -> Option<u64> {
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let factor = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" => 1000,
        "kb" => 1 << 10,
        "m" => 1_000_000,
        "mb" => 1 << 20,
        "g" => 1_000_000_000,
        "gb" => 1 << 30,
        _ => return None,
    };
    if text.is_empty() {
        return Some(0);
    }
    // The size must fit an `i64`, which `setting_integer` returns.
    number.parse::<u64>().ok()?.checked_mul(factor).filter(|bytes| i64::try_from(*bytes).is_ok())
}

/// A whole number as Redis reads it: digits without leading zeros, perhaps with a minus.
fn integer(text: &str) -> Option<i64> {
    text.parse::<i64>().ok().filter(|n| n.to_string() == text)
}

fn word(words: &[&str], text: &str) -> Option<String> {
    words.iter().find(|w| w.eq_ignore_ascii_case(text)).map(|w| (*w).to_owned())
}

fn percentiles(name: &str, text: &str) -> Result<String, String> {
    for number in text.split_ascii_whitespace() {
        let Ok(value) = number.parse::<f64>() else {
            return Err(format!("Invalid {name} parameters"));
        };
        if !(0.0..=100.0).contains(&value) {
            return Err(format!("{name} parameters should sit between [0.0,100.0]"));
        }
    }
    Ok(text.split_ascii_whitespace().collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(line: &str) -> Result<OrderedMap<String, String>, String> {
        parse_pairs(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>())
    }

    fn pairs(pairs: &[(&str, &str)]) -> OrderedMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn the_table_is_sorted_and_its_defaults_are_values() {
        assert!(ALL.is_sorted_by(|a, b| a.name < b.name));
        for setting in ALL {
            assert_eq!(
                setting.parse(setting.default.as_bytes()).as_deref(),
                Ok(setting.default),
                "{}",
                setting.name
            );
            assert_ne!(setting.doc.is_empty(), setting.fixed.is_none(), "{}", setting.name);
        }
    }

    #[test]
    fn the_page_on_configuration_lists_what_can_be_changed() {
        let page = include_str!("../../../docs/reference/configuration.md");
        let section = page.split("## Settings of the cluster").nth(1).unwrap().split("\n## ").next().unwrap();
        let rows: Vec<Vec<&str>> = section
            .lines()
            .filter(|line| line.starts_with("| `"))
            .map(|line| line.split(" | ").map(|cell| cell.trim_matches(['|', ' ', '`'])).collect())
            .collect();
        let (aliases, own): (Vec<&Setting>, Vec<&Setting>) =
            ALL.iter().filter(|s| s.fixed.is_none()).partition(|s| s.doc.starts_with("Older name"));
        for alias in aliases {
            assert!(section.contains(&format!("`{}`", alias.name)), "{}", alias.name);
        }
        assert_eq!(
            rows.iter().map(|r| r[0]).collect::<Vec<_>>(),
            own.iter().map(|s| s.name).collect::<Vec<_>>()
        );
        for (row, setting) in rows.iter().zip(own) {
            assert_eq!(row[3], setting.doc, "{}", setting.name);
            let is_default = row[2] == setting.value(None) || ["the file's", "none"].contains(&row[2]);
            assert!(is_default, "{}: {}", setting.name, row[2]);
        }
    }

    #[test]
    fn values_are_kept_as_config_get_shows_them() {
        assert_eq!(set("MaxMemory 10mB").unwrap(), pairs(&[("maxmemory", "10485760")]));
        assert_eq!(set("maxmemory ").unwrap(), pairs(&[("maxmemory", "0")]));
        assert_eq!(set("maxmemory 1k").unwrap(), pairs(&[("maxmemory", "1000")]));
        assert_eq!(set("maxmemory-policy NoEviction").unwrap(), pairs(&[("maxmemory-policy", "noeviction")]));
        assert_eq!(
            set("latency-tracking YES timeout 5").unwrap(),
            pairs(&[("latency-tracking", "yes"), ("timeout", "5")])
        );
        assert_eq!(set("slowlog-log-slower-than -1").unwrap(), pairs(&[("slowlog-log-slower-than", "-1")]));
        assert_eq!(
            set("latency-tracking-info-percentiles ").unwrap(),
            pairs(&[("latency-tracking-info-percentiles", "")])
        );
    }

    #[test]
    fn an_older_name_is_the_same_setting() {
        let (old, new) = ("hash-max-ziplist-entries", "hash-max-listpack-entries");
        assert_eq!(set(&format!("{old} 7")).unwrap(), pairs(&[(new, "7")]));
        for setting in ALL {
            let kept = find(setting.kept_as.as_bytes()).unwrap();
            assert_eq!((setting.kind, setting.default), (kept.kind, kept.default), "{}", setting.name);
        }
        assert_eq!(set(&format!("{old} 7 {new} 8")).unwrap(), pairs(&[(new, "8")]), "the last one counts");
    }

    #[test]
    fn errors_are_those_of_redis() {
        const FAILED: &str = "ERR CONFIG SET failed (possibly related to argument ";
        for (line, error) in [
            ("maxmemory abc", "'maxmemory') - argument must be a memory value"),
            ("maxmemory -1", "'maxmemory') - argument must be a memory value"),
            ("maxmemory 1gbx", "'maxmemory') - argument must be a memory value"),
            ("maxmemory 1gb MAXMEMORY 2gb", "'MAXMEMORY') - duplicate parameter"),
            (
                "maxmemory-samples 0",
                "'maxmemory-samples') - argument must be between 1 and 2147483647 inclusive",
            ),
            ("maxmemory-samples x", "'maxmemory-samples') - argument couldn't be parsed into an integer"),
            ("timeout 1.5", "'timeout') - argument couldn't be parsed into an integer"),
            ("timeout 010", "'timeout') - argument couldn't be parsed into an integer"),
            ("timeout +1", "'timeout') - argument couldn't be parsed into an integer"),
            ("latency-tracking maybe", "'latency-tracking') - argument must be 'yes' or 'no'"),
            (
                "maxmemory-policy x",
                "'maxmemory-policy') - argument(s) must be one of the following: volatile-lru, volatile-lfu, \
                 volatile-random, volatile-ttl, allkeys-lru, allkeys-lfu, allkeys-random, noeviction",
            ),
            (
                "latency-tracking-info-percentiles 101",
                "'latency-tracking-info-percentiles') - latency-tracking-info-percentiles parameters should sit \
                 between [0.0,100.0]",
            ),
        ] {
            assert_eq!(set(line).unwrap_err(), format!("{FAILED}{error}"), "{line}");
        }
        assert_eq!(set("maxmemory 1 foo").unwrap_err(), "ERR syntax error");
        assert_eq!(
            set("maxmemory 1 foo bar").unwrap_err(),
            "ERR Unknown option or number of arguments for CONFIG SET - 'foo'"
        );
        assert!(
            set("databases 3")
                .unwrap_err()
                .starts_with(&format!("{FAILED}'databases') - can't set immutable config: "))
        );
    }

    #[test]
    fn a_fixed_setting_may_be_set_to_what_it_is() {
        assert_eq!(set("save ").unwrap(), OrderedMap::new());
        assert_eq!(
            set("appendonly NO proto-max-bulk-len 32mb timeout 0").unwrap(),
            pairs(&[("timeout", "0")])
        );
        assert!(set("save 3600").is_err());
    }

    #[test]
    fn an_option_is_obeyed_harmless_or_refused_with_its_cure() {
        let tuning =
            "stop-writes-on-bgsave-error no Lazyfree-Lazy-Eviction yes hz 15 dynamic-hz no tcp-keepalive 9";
        assert_eq!(set(tuning).unwrap(), pairs(&[("tcp-keepalive", "9")]));
        for (line, cure) in [
            ("tls-auth-clients yes", "[tls]"),
            ("acl-pubsub-default allchannels", "the rule allchannels"),
            ("min-replicas-to-write 2", "Raft"),
            ("replica-max-staleness 2", "misspelt"),
            ("maxmemory-policy allkeys-lrm", "'allkeys-lru'"),
            ("notify-keyspace-events KEoc", "'KE'"),
        ] {
            assert!(set(line).unwrap_err().contains(cure), "{line}");
        }
    }

    #[test]
    fn text_is_bounded_and_utf8() {
        let long = vec![b'x'; VALUE_BYTES_MAX + 1];
        assert!(parse_pairs(&[b"requirepass", &long]).is_err());
        assert!(parse_pairs(&[b"requirepass", &long[1..]]).is_ok());
        assert!(parse_pairs(&[b"requirepass", b"\xff"]).is_err());
    }
}
