//! The running server or cluster that is imported: its primaries, how to log in, and what they say about themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::ops::RangeInclusive;
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use ringfort_loadgen::terminal::escape;
use ringfort_loadgen::tls::{self, Connector};
use ringfort_resp::reply::Value;
use ringfort_ring::SLOTS;

use super::connection::Connection;
use super::url::Url;
use crate::cli::load::{Filter, Input, Slots};

/// Environment variable with the source's password. Unlike a URL, other users of the machine cannot see it.
const PASSWORD: &str = "RINGFORT_SOURCE_PASSWORD";
/// How long the source may take for a reply. DUMP of a large value takes seconds.
const PATIENCE: Duration = Duration::from_secs(60);
/// Most primaries of a source. Each takes a dozen threads and connections.
const PRIMARIES_MAX: usize = 256;
/// Writes that Ringfort lacks, but that a primary sends as other commands, or whose usual form is rewritten.
const REWRITTEN: [&str; 6] = ["increx", "migrate", "pfdebug", "xcfgset", "xdelex", "xidmprecord"];

/// The flags for a `rediss://` URL.
#[derive(Debug, Clone, Default, clap::Args)]
#[group(id = "source_tls")]
pub(super) struct TlsFlags {
    /// PEM file with the authorities to trust, instead of the system's
    #[arg(long, value_name = "FILE", help_heading = "TLS of the source")]
    source_cacert: Option<PathBuf>,
    /// PEM file with a client certificate
    #[arg(long, value_name = "FILE", help_heading = "TLS of the source")]
    source_cert: Option<PathBuf>,
    /// PEM file with the key of --source-cert, unless that file has it too
    #[arg(long, value_name = "FILE", help_heading = "TLS of the source")]
    source_key: Option<PathBuf>,
    /// The name that the source's certificates must have, instead of their host
    #[arg(long, value_name = "NAME", help_heading = "TLS of the source")]
    source_sni: Option<String>,
}

/// A server, or the primaries of a cluster.
pub(super) struct Source {
    url: Url,
    tls: Option<Connector>,
    pub(super) primaries: Vec<Primary>,
}

/// One server with keys of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Primary {
    /// `HOST:PORT`, fit for printing.
    pub(super) address: String,
    pub(super) slots: Slots,
}

/// The fields of a reply to INFO.
pub(super) struct Info(BTreeMap<String, String>);

impl Source {
    /// Connects to the server of `url`, and finds the primaries.
    ///
    /// # Errors
    /// The server does not answer, refuses the login, or belongs to a cluster that is incomplete.
    pub(super) fn discover(mut url: Url, flags: &TlsFlags) -> anyhow::Result<Self> {
        let mut options = tls::Options::default();
        (options.ca, options.cert) = (flags.source_cacert.clone(), flags.source_cert.clone());
        (options.key, options.server_name) = (flags.source_key.clone(), flags.source_sni.clone());
        anyhow::ensure!(
            url.is_tls || options == tls::Options::default(),
            "TLS needs a URL that starts with rediss://"
        );
        let tls = url.is_tls.then(|| Connector::new(&options)).transpose()?;
        let from_environment = || std::env::var_os(PASSWORD).filter(|text| !text.is_empty());
        url.password = url.password.or_else(|| Some(from_environment()?.into_vec()));
        let mut source = Self { url, tls, primaries: Vec::new() };
        source.primaries = source.ask(&source.url.address, |connection| source.find_primaries(connection))?;
        Ok(source)
    }

    /// Connects to a server of the source and calls `query`. An error names the server.
    ///
    /// # Errors
    /// The server does not answer or refuses the login, or `query` fails.
    pub(super) fn ask<T>(
        &self,
        address: &str,
        query: impl FnOnce(Connection) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        self.connect(address).and_then(query).with_context(|| format!("the source {address}"))
    }

    /// Connects to a server of the source, and logs in.
    ///
    /// # Errors
    /// The server does not answer, or refuses the login.
    pub(super) fn connect(&self, address: &str) -> anyhow::Result<Connection> {
        let mut connection = Connection::open(address, self.tls.as_ref(), PATIENCE)?;
        let login: Vec<&[u8]> = match (&self.url.user, &self.url.password) {
            (Some(user), password) => vec![b"AUTH", user, password.as_deref().unwrap_or_default()],
            (None, Some(password)) => vec![b"AUTH", password],
            (None, None) => vec![b"PING"],
        };
        // The error is never shown after AUTH, because a server may quote the arguments.
        let reply = connection.try_call(&login).map_err(|error| match self.tls {
            None => anyhow::anyhow!("{error:#}; if the port has TLS, use rediss://"),
            Some(_) => error,
        })?;
        match (reply, login.len()) {
            (Ok(_), _) => Ok(connection),
            (Err(error), 1) if error.starts_with("NOAUTH") => {
                anyhow::bail!("it needs a password: set {PASSWORD}")
            }
            (Err(error), 1) => anyhow::bail!("it answers: {}", escape(&error)),
            (Err(_), _) => anyhow::bail!("it refuses the user and password, or takes none"),
        }
    }

    /// Checks that each primary still has the slots that it had at the start.
    ///
    /// # Errors
    /// A server does not answer, or the cluster has changed.
    pub(super) fn check_unchanged(&self) -> anyhow::Result<()> {
        for Primary { address, .. } in self.primaries.iter().filter(|primary| primary.slots.0.is_some()) {
            self.ask(address, |mut connection| {
                // The keys of a slot that is still moving may be on a new primary, which this import does not follow.
                let nodes = connection.call(&["CLUSTER", "NODES"])?;
                let nodes = String::from_utf8_lossy(nodes.as_bytes().unwrap_or_default()).into_owned();
                anyhow::ensure!(
                    !nodes.contains("->-") && !nodes.contains("-<-"),
                    "slots are moving between its primaries"
                );
                let is_same = self.find_primaries(connection)? == self.primaries;
                anyhow::ensure!(
                    is_same,
                    "slots have moved between the primaries of the source, or one has failed over"
                );
                Ok(())
            })?;
        }
        Ok(())
    }

    /// The cluster's databases for those in which the source has keys now.
    ///
    /// # Errors
    /// A server does not answer.
    pub(super) fn databases(&self, filter: &Filter) -> anyhow::Result<BTreeSet<u8>> {
        let mut all = BTreeSet::new();
        for Primary { address, .. } in &self.primaries {
            let info = self.ask(address, |mut connection| Info::of(&mut connection, "keyspace"))?;
            all.extend(info.keys_by_database().filter_map(|(database, _)| filter.database(database)));
        }
        Ok(all)
    }

    /// One sentence for each write command that the source has executed, and that would stop a live import.
    ///
    /// # Errors
    /// A server does not answer.
    pub(super) fn unsupported_commands(&self) -> anyhow::Result<BTreeSet<String>> {
        let mut sentences = BTreeSet::new();
        for Primary { address, .. } in &self.primaries {
            self.ask(address, |mut connection| {
                let Info(stats) = Info::of(&mut connection, "commandstats")?;
                let used = stats.iter().filter(|(_, counts)| !counts.starts_with("calls=0,"));
                for name in used.filter_map(|(field, _)| field.strip_prefix("cmdstat_")) {
                    let is_known = ringfort_resp::commands::lookup(name.as_bytes()).is_some();
                    if !is_known
                        && !name.contains('|')
                        && !REWRITTEN.contains(&name)
                        && is_write(&mut connection, name)?
                    {
                        let name = escape(&name.to_uppercase());
                        sentences.insert(format!(
                            "the source's clients use {name}, which would stop a live import"
                        ));
                    }
                }
                Ok(())
            })?;
        }
        Ok(sentences)
    }

    fn find_primaries(&self, mut connection: Connection) -> anyhow::Result<Vec<Primary>> {
        if Info::of(&mut connection, "cluster")?.get("cluster_enabled") != Some("1") {
            return Ok(vec![Primary { address: self.url.address.clone(), slots: Slots(None) }]);
        }
        let reply = connection.call(&["CLUSTER", "SLOTS"])?;
        let rows: Option<Vec<_>> =
            reply.elements().and_then(|rows| rows.iter().map(|row| self.slots_row(row)).collect());
        let mut rows = rows.context("its reply to CLUSTER SLOTS is malformed")?;
        rows.sort_by_key(|(slots, _)| *slots.start());
        let (mut primaries, mut next) = (Vec::<Primary>::new(), 0);
        for (slots, address) in rows {
            anyhow::ensure!(*slots.start() == next, "no primary of its cluster has slot {next}");
            next = slots.end() + 1;
            match primaries.iter_mut().find(|primary| primary.address == address) {
                Some(primary) => primary.slots.0.get_or_insert_default().push(slots),
                None => primaries.push(Primary { address, slots: Slots(Some(vec![slots])) }),
            }
        }
        anyhow::ensure!(next == SLOTS, "no primary of its cluster has slot {next}");
        anyhow::ensure!(
            primaries.len() <= PRIMARIES_MAX,
            "its cluster has more than {PRIMARIES_MAX} primaries"
        );
        Ok(primaries)
    }

    /// Parses a row of CLUSTER SLOTS into the slots and their primary's address.
    fn slots_row(&self, row: &Value) -> Option<(RangeInclusive<u16>, String)> {
        let [first, last, primary, ..] = row.elements()? else { return None };
        let [host, port, ..] = primary.elements()? else { return None };
        let slot = |number: &Value| u16::try_from(number.as_integer()?).ok().filter(|slot| *slot < SLOTS);
        let host = match escape(str::from_utf8(host.as_bytes().unwrap_or_default()).ok()?) {
            // A node that does not know its own host means the one by which it was reached.
            host if host.is_empty() => self.url.address.rsplit_once(':')?.0.to_owned(),
            host if host.contains(':') => format!("[{host}]"),
            host => host,
        };
        Some((slot(first)?..=slot(last)?, format!("{host}:{}", port.as_integer()?)))
    }
}

impl Primary {
    /// Returns this server's RDB `file` as the loader takes it.
    pub(super) fn input(&self, file: File) -> Input {
        Input { file, slots: self.slots.clone() }
    }
}

impl Info {
    /// Asks for one section. A server that refuses it has no fields.
    ///
    /// # Errors
    /// The connection fails.
    pub(super) fn of(connection: &mut Connection, section: &str) -> anyhow::Result<Self> {
        let reply = connection.try_call(&["INFO", section])?.unwrap_or(Value::Null);
        let text = String::from_utf8_lossy(reply.as_bytes().unwrap_or_default());
        let fields = text.lines().filter_map(|line| line.split_once(':'));
        Ok(Self(fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()))
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Of the section `keyspace`, each database that has keys, with their number.
    pub(super) fn keys_by_database(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0.iter().filter_map(|(name, counts)| {
            let keys = counts.strip_prefix("keys=")?.split(',').next()?;
            Some((name.strip_prefix("db")?.parse().ok()?, keys.parse().ok()?))
        })
    }

    /// Of the section `replication`, the length of the stream so far.
    ///
    /// # Errors
    /// The server is a replica, whose writes cannot be paused, or does not show its offset.
    pub(super) fn primary_offset(&self) -> anyhow::Result<u64> {
        if let Some(host) = self.get("master_host") {
            let primary = escape(&format!("{host}:{}", self.get("master_port").unwrap_or_default()));
            anyhow::bail!("it is a replica of {primary}: import that primary instead");
        }
        let offset = self.get("master_repl_offset").and_then(|offset| offset.parse().ok());
        offset.context("it does not show its offset in INFO replication: use --scan")
    }
}

/// Whether the server flags a command as a write.
fn is_write(connection: &mut Connection, name: &str) -> anyhow::Result<bool> {
    let reply = connection.try_call(&["COMMAND", "INFO", name])?.unwrap_or(Value::Null);
    let flags = reply.elements().and_then(|all| all.first()?.elements()?.get(2)?.elements());
    Ok(flags.unwrap_or_default().iter().any(|flag| flag.as_bytes() == Some(b"write")))
}
