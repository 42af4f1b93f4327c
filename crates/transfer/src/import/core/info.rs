//! What a Redis or Valkey server says about itself in INFO.

use anyhow::Context as _;
use ringfort_client::terminal::escape;
use ringfort_ordered::OrderedMap;
use ringfort_resp::commands;

/// Commands that Ringfort may lack, and that a primary sends as DEL.
pub(crate) const DELETIONS: [&str; 3] = ["delex", "delifeq", "migrate"];

/// The fields of a reply to INFO.
#[derive(Debug, Clone)]
pub struct Info(pub OrderedMap<String, String>);

impl Info {
    /// Parses a reply. A heading becomes a field without a value.
    pub fn parse(text: &str) -> Self {
        let fields = text.lines().map(|line| line.split_once(':').unwrap_or((line, "")));
        Self(fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    /// The value of a field.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// The value of a field, if that is a number.
    pub fn number(&self, name: &str) -> Option<u64> {
        self.get(name)?.parse().ok()
    }

    /// If the server is `ringfort feed`, the id of its cluster.
    pub(crate) fn feed_of(&self) -> Option<&str> {
        self.get("ringfort_feed").and_then(|_| self.get("ringfort_cluster_id"))
    }

    /// Whether the server follows no other one.
    pub fn is_primary(&self) -> bool {
        self.get("master_host").is_none()
    }

    /// The address of a replica's primary.
    pub(crate) fn primary_address(&self) -> Option<String> {
        Some(address(self.get("master_host")?, self.get("master_port").unwrap_or_default()))
    }

    /// The addresses of the connected replicas. Those without a port, such as an import, can take no writes.
    pub fn replicas(&self) -> Vec<String> {
        let of_replica =
            |line| Some(address(part(line, "ip")?, part(line, "port").filter(|port| *port != "0")?));
        self.with_prefix("slave").filter_map(|(_, line)| of_replica(line)).collect()
    }

    /// Whether the server's data comes from the stream with this replication id.
    pub(crate) fn has_history(&self, id: &str) -> bool {
        ["master_replid", "master_replid2"].iter().any(|name| self.get(name) == Some(id))
    }

    /// The number of keys in `database`, or in all.
    pub fn keys(&self, database: Option<u64>) -> u64 {
        let lines = self
            .with_prefix("db")
            .filter(|(number, _)| database.is_none() || number.parse::<u64>().ok() == database);
        lines.map(|(_, line)| count(line, "keys")).fold(0, u64::saturating_add)
    }

    /// Each command, with how often it has succeeded.
    pub fn calls(&self) -> impl Iterator<Item = (&str, u64)> {
        let successes = |line| count(line, "calls").saturating_sub(count(line, "failed_calls"));
        self.with_prefix("cmdstat_").map(move |(name, line)| (name, successes(line)))
    }

    /// How many write commands have succeeded, which expiries and evictions are not. `None` if the server does not show that.
    pub(crate) fn write_calls(&self) -> Option<u64> {
        let is_write = |name: &str| {
            let (name, subcommand) = name.split_once('|').unwrap_or((name, ""));
            let spec = commands::lookup(name.as_bytes())
                .map(|spec| spec.subcommand(subcommand.as_bytes()).unwrap_or(spec));
            // A blocking command is also counted when it times out, as it does on a paused server.
            spec.map_or_else(
                || DELETIONS.contains(&name),
                |spec| !spec.is_blocking && spec.categories().any(|it| it == "write"),
            )
        };
        let calls = self.calls().filter(|(name, _)| is_write(name)).map(|(_, calls)| calls);
        (self.get("# Commandstats").is_some() || self.calls().next().is_some())
            .then(|| calls.fold(0, u64::wrapping_add))
    }

    fn with_prefix(&self, prefix: &'static str) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, &value[..])))
    }

    /// Of the section `replication`, the length of the stream so far.
    ///
    /// # Errors
    /// The server is a replica, whose writes cannot be paused, or does not show its offset.
    pub(crate) fn primary_offset(&self) -> anyhow::Result<u64> {
        if let Some(primary) = self.primary_address() {
            anyhow::bail!("it is a replica of {primary}: import that primary instead");
        }
        self.number("master_repl_offset")
            .context("it does not show its offset in INFO replication: use --scan")
    }
}

/// Looks up a part of a field such as `keys=5,expires=0`.
fn part<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split(',').find_map(|part| part.strip_prefix(name)?.strip_prefix('='))
}

fn count(line: &str, name: &str) -> u64 {
    part(line, name).and_then(|count| count.parse().ok()).unwrap_or(0)
}

/// Forms `HOST:PORT`, fit for printing.
fn address(host: &str, port: &str) -> String {
    escape(&if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
}
