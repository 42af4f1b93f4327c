//! The flags that describe a load, which `fill`, `run` and `compare` share.

use std::path::PathBuf;
use std::time::Duration;

use ringfort_client::{Endpoint, TargetError};

use ringfort_load::mix::{Entry, Mix};
use ringfort_load::workload::{Commands, Distribution, ELEMENTS, ELEMENTS_MAX, Span, Workload};
use ringfort_load::ycsb::{Form, Letter, Ycsb};
use ringfort_load::{LoadError, Options};

/// The file name that stands for standard output.
pub(super) const STDOUT: &str = "-";

/// Flags for where the keys live and how to get there. `replay` has them too.
#[derive(Debug, clap::Args)]
pub(super) struct Access {
    /// Text to put before every key
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(super) key_prefix: String,
    /// The database to use, unless the target's URL names another one than 0
    #[arg(long, aliases = ["db", "dbnum", "select-db"], value_name = "N", default_value_t = 0)]
    database: u8,
    #[command(flatten)]
    pub(super) tls: ringfort_client::tls::Flags,
}

/// Flags for the clients and the keys.
#[derive(Debug, clap::Args)]
pub(super) struct Clients {
    /// Number of clients. Each has one connection, or with --cluster one to every node
    #[arg(long, default_value_t = Options::default().clients)]
    clients: usize,
    /// Number of threads that the clients are spread over
    #[arg(long, default_value_t = Options::default().threads)]
    threads: usize,
    /// Number of commands that a client sends in one batch
    #[arg(long, value_name = "P", default_value_t = Options::default().pipeline)]
    pipeline: usize,
    /// Number of keys, named from key:000000000000 up (YCSB: user:000000000000)
    #[arg(long, value_name = "N", default_value_t = Options::default().workload.keys)]
    keys: u64,
    /// Length in bytes of string values, hash values, other elements (at least 5) and each field of a YCSB record, or a
    /// range such as 100-4000
    #[arg(long, aliases = ["data-size", "data-size-range"], value_name = "B", value_parser = sizes)]
    #[arg(default_value_t = Options::default().workload.value_bytes)]
    value_bytes: Span,
    /// Make written keys expire after this time, or after one from a range such as 30s-5m
    #[arg(long, alias = "expiry-range", value_name = "TIME", value_parser = times_ms)]
    ttl: Option<Span>,
    /// Number of elements in a hash, set, list or sorted set, for --mix and 'fill --type'; YCSB records always have ten
    #[arg(long, value_name = "N", default_value_t = ELEMENTS, value_parser = clap::value_parser!(u32).range(1..=i64::from(ELEMENTS_MAX)))]
    elements: u32,
    /// Random seed; the same seed gives the same commands
    #[arg(long, value_name = "S", default_value_t = Options::default().workload.seed)]
    seed: u64,
    /// How a YCSB record is stored: string, or hash as in YCSB's Redis binding; must match between 'fill' and 'run'
    #[arg(long, value_name = "FORM", default_value = "string", requires = "workload")]
    records: Form,
    /// Do not print a progress line every second
    #[arg(long)]
    quiet: bool,
    #[command(flatten)]
    pub(super) access: Access,
}

/// Flags for the workload and its duration, shared by `run` and `compare`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("open").multiple(true))]
pub(super) struct Load {
    /// How long to measure
    #[arg(long, default_value = "10s", value_parser = super::duration)]
    duration: Duration,
    /// How long to send load before the measurement starts
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = super::duration)]
    warmup: Duration,
    /// Requests per second across all clients; makes the loop open and ignores --pipeline
    #[arg(long, value_name = "OPS", group = "open")]
    rate: Option<f64>,
    /// Find the highest rate whose 99th percentile is at most TIME, such as 2ms. Each trial lasts --duration, and the
    /// first has --rate, or 1000
    #[arg(long, value_name = "TIME", value_parser = time_with_unit, group = "open")]
    max_p99: Option<Duration>,
    /// Number of requests that a client of an open loop sends together
    #[arg(long, value_name = "N", default_value_t = 1, requires = "open")]
    burst: u32,
    /// Treat the target as a cluster node, and send each command to the node that serves its key
    #[arg(long)]
    pub(super) cluster: bool,
    /// Commands and their weights: get, set, incr, append, mget, mset, del, hset, hget, hgetall, sadd, srem, sismember,
    /// smembers, lpush, lpop, lrange, zadd, zrange. Ranges read the first 100 elements. incr uses the keys counter:N,
    /// append uses append:N, and collections use hash:N, set:N, list:N and zset:N [default without --command:
    /// get=90,set=10]
    #[arg(long)]
    mix: Option<Mix>,
    /// Add a command of your own to the mix, quoted as for redis-cli. Several that are joined by ';' are one operation.
    /// Placeholders: __key__ (key:N), __rand_int__ (N), __rand_1st__ (the first N again), __data__, __element__,
    /// __member__, __score__, __ttl__, __ttl_ms__, __prefix__
    #[arg(long, value_name = "TEXT")]
    command: Vec<String>,
    /// The weight of a --command: give one for each, in their order [default: 1]
    #[arg(long, visible_alias = "command-ratio", value_name = "N", requires = "command")]
    weight: Vec<u32>,
    /// Run a YCSB core workload instead, on records written by 'fill' with the same flag: ycsb-a (50 % read, 50 %
    /// update), ycsb-b (95 % read, 5 % update), ycsb-c (read only), ycsb-d (95 % read latest, 5 % insert), ycsb-e (95 %
    /// scan, 5 % insert), ycsb-f (50 % read, 50 % read-modify-write)
    #[arg(long, value_name = "NAME", conflicts_with_all = ["mix", "multi_keys", "command"])]
    workload: Option<Letter>,
    /// Key distribution: uniform, zipf:THETA, scrambled:THETA, latest:THETA, hotspot:KEYS:ACCESSES (fractions) or
    /// sequential [default: uniform; YCSB: scrambled:0.99, ycsb-d latest:0.99]
    #[arg(long, value_name = "DIST")]
    distribution: Option<Distribution>,
    /// Number of keys in one MGET or MSET
    #[arg(long, value_name = "N", default_value_t = Options::default().workload.multi_keys)]
    multi_keys: usize,
    /// Send N commands of the mix between MULTI and EXEC. Such a transaction counts as one operation
    #[arg(long, value_name = "N", conflicts_with = "workload", value_parser = clap::value_parser!(u16).range(1..))]
    transaction: Option<u16>,
    /// Use the server as a cache: SET each key that a GET of --mix has missed. Both count as one operation
    #[arg(long, conflicts_with_all = ["workload", "transaction"])]
    write_on_miss: bool,
    /// Write one row per interval to FILE: CSV if its name ends in .csv, otherwise JSON lines. Without FILE, print CSV
    /// after the summary
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = STDOUT)]
    pub(super) timeline: Option<PathBuf>,
    /// Time covered by one row of the timeline [default: 1s; with --html a hundredth of the duration, 100ms to 1s]
    #[arg(long, value_name = "TIME", value_parser = super::duration)]
    interval: Option<Duration>,
    /// Write a self-contained HTML report with plots to FILE
    #[arg(long, value_name = "FILE")]
    pub(super) html: Option<PathBuf>,
    #[command(flatten)]
    pub(super) clients: Clients,
}

impl Access {
    pub(super) fn endpoints(&self, targets: &[&str]) -> Result<Vec<Endpoint>, TargetError> {
        let mut endpoints = Endpoint::parse_all(targets, &self.tls)?;
        for endpoint in endpoints.iter_mut().filter(|endpoint| endpoint.database == 0) {
            endpoint.database = self.database;
        }
        Ok(endpoints)
    }

    /// The endpoint of a command's only target, which clap has demanded.
    pub(super) fn endpoint(&self, target: Option<&str>) -> Result<Endpoint, TargetError> {
        Ok(self.endpoints(&[target.unwrap_or_default()])?.remove(0))
    }
}

impl Clients {
    /// The options for `mix`, or for the YCSB workload `letter` if there is one.
    pub(super) fn options(&self, mix: Mix, letter: Option<Letter>) -> Options {
        let commands =
            letter.map_or(Commands::Mix(mix), |letter| Commands::Ycsb(Ycsb { letter, form: self.records }));
        let default = Options::default();
        let workload = Workload {
            distribution: commands.default_distribution(),
            commands,
            keys: self.keys,
            key_prefix: self.access.key_prefix.clone(),
            value_bytes: self.value_bytes,
            ttl_ms: self.ttl,
            elements: self.elements,
            seed: self.seed,
            ..default.workload
        };
        Options {
            workload,
            clients: self.clients,
            threads: self.threads,
            pipeline: self.pipeline,
            progress: !self.quiet,
            ..default
        }
    }
}

impl Load {
    pub(super) fn options(&self) -> Result<Options, LoadError> {
        let mut options = self.clients.options(self.mix()?, self.workload);
        options.workload.distribution = self.distribution.unwrap_or(options.workload.distribution);
        options.workload.multi_keys = self.multi_keys;
        let interval = match (self.interval, &self.html) {
            (Some(interval), _) => interval,
            (None, None) => options.interval,
            (None, Some(_)) => (self.duration / 100).clamp(Duration::from_millis(100), options.interval),
        };
        let Self { warmup, duration, rate, burst, max_p99, .. } = *self;
        Ok(Options { warmup, duration, rate, burst, p99_max: max_p99, interval, ..options })
    }

    fn mix(&self) -> Result<Mix, LoadError> {
        if !self.weight.is_empty() && self.weight.len() != self.command.len() {
            return Err(LoadError::Usage("give one --weight for each --command, or none"));
        }
        let mut mix =
            self.mix.clone().or_else(|| self.command.is_empty().then(Mix::usual)).unwrap_or_default();
        let weights = self.weight.iter().copied().chain(std::iter::repeat(1));
        mix.entries.extend(
            self.command.iter().cloned().zip(weights).map(|(command, weight)| Entry { command, weight }),
        );
        Ok(Mix {
            transaction_commands: self.transaction.unwrap_or(0),
            has_write_on_miss: self.write_on_miss,
            ..mix
        })
    }
}

fn sizes(text: &str) -> Result<Span, String> {
    span(text, |number| {
        number.parse().map_err(|_| "expected a number of bytes, or a range such as 100-4000".to_owned())
    })
}

fn times_ms(text: &str) -> Result<Span, String> {
    span(text, |time| {
        let ms = i64::try_from(super::duration(time)?.as_millis()).ok().filter(|ms| *ms > 0);
        ms.map(i64::unsigned_abs).ok_or_else(|| "an expiry must be from 1 ms to 2^63 ms".to_owned())
    })
}

/// Parses `MIN-MAX`, or one number for both.
fn span(text: &str, parse: impl Fn(&str) -> Result<u64, String>) -> Result<Span, String> {
    let (min, max) = text.split_once('-').unwrap_or((text, text));
    let span = Span { min: parse(min)?, max: parse(max)? };
    if span.min <= span.max { Ok(span) } else { Err("a range must start with its lower end".to_owned()) }
}

/// A bare number would mean seconds, which nobody means for a latency.
fn time_with_unit(text: &str) -> Result<Duration, String> {
    if text.parse::<f64>().is_ok() {
        Err("give a unit, as in 2ms or 500us".to_owned())
    } else {
        super::duration(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_expiries_may_be_ranges() {
        assert_eq!((sizes("7"), sizes("0-9")), (Ok(Span::of(7)), Ok(Span { min: 0, max: 9 })));
        assert_eq!(times_ms("500ms-60"), Ok(Span { min: 500, max: 60_000 }));
        for bad in ["", "-1", "1-", "9-1", "1-2-3"] {
            assert!(sizes(bad).is_err() && times_ms(bad).is_err(), "{bad}");
        }
        assert!(times_ms("0").is_err() && time_with_unit("2").is_err());
    }
}
