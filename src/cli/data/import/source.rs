//! The running server or cluster that is imported: its primaries, how to log in, and what they say about themselves.

use std::collections::BTreeSet;
use std::fs::File;
use std::ops::RangeInclusive;
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use ringfort_loadgen::terminal::escape;
use ringfort_loadgen::tls::{self, Connector};
use ringfort_resp::internal::ErrorClass;
use ringfort_resp::reply::Value;
use ringfort_ring::SLOTS;

use super::inspect::{self, Info, refusal};
use super::url::Url;
use crate::cli::access::client::{Client, Limits};
use crate::cli::data::load::{Input, Slots};

/// Environment variable with the source's password. Unlike a URL, other users of the machine cannot see it.
const PASSWORD: &str = "RINGFORT_SOURCE_PASSWORD";
/// The source may be silent for long, because DUMP of a large value takes seconds.
const LIMITS: Limits = Limits::for_data(Duration::from_secs(60));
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
        query: impl FnOnce(Client) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        self.connect(address).and_then(query).with_context(|| format!("the source {address}"))
    }

    /// Connects to a server of the source, and logs in.
    ///
    /// # Errors
    /// The server does not answer, or refuses the login.
    pub(super) fn connect(&self, address: &str) -> anyhow::Result<Client> {
        let mut connection = Client::open_host(address, self.tls.as_ref(), LIMITS)?;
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
            (Err(error), 1) if ErrorClass::of_text(&error) == ErrorClass::NoAuth => {
                anyhow::bail!("it needs a password: set {PASSWORD}")
            }
            (Err(error), 1) => anyhow::bail!("it answers: {}", escape(&error)),
            (Err(_), _) => anyhow::bail!("it refuses the user and password, or takes none"),
        }
    }

    /// Whether a server of the source answers at all, even with an error.
    pub(super) fn is_up(&self, address: &str) -> bool {
        let connection = Client::open_host(address, self.tls.as_ref(), LIMITS);
        connection.and_then(|mut connection| connection.try_call(&["PING"])).is_ok()
    }

    /// Checks that each primary still has the slots that it had at the start.
    ///
    /// # Errors
    /// A server does not answer, or the cluster has changed.
    pub(super) fn check_unchanged(&self) -> anyhow::Result<()> {
        for Primary { address, .. } in self.primaries.iter().filter(|primary| primary.slots.0.is_some()) {
            self.ask(address, |mut connection| {
                // The keys of a slot that is still moving may be on a new primary, which this import does not follow.
                let nodes = connection.try_call(&["CLUSTER", "NODES"])?;
                let nodes = nodes
                    .map_err(|error| refusal("see whether slots are moving", "+cluster|nodes", &error))?;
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

    /// Checks that each primary answers the commands that following it needs, apart from PSYNC.
    ///
    /// # Errors
    /// A server does not answer, refuses one of them, or is a replica.
    pub(super) fn check_followable(&self) -> anyhow::Result<()> {
        let refused = |rights: &str, error: &str| {
            anyhow::anyhow!(
                "{}; --scan copies a server without that",
                refusal("follow its writes", rights, error)
            )
        };
        for Primary { address, .. } in &self.primaries {
            self.ask(address, |mut connection| {
                let info = Info::try_of(&mut connection, "replication")?;
                info.map_err(|error| refused("+info", &error))?.primary_offset()?;
                // A primary drops a replica that cannot acknowledge the stream.
                let reply = connection.try_call(&["REPLCONF", "capa", "eof"])?;
                reply.map_err(|error| refused("+replconf", &error))
            })?;
        }
        self.check_unchanged()
    }

    /// The databases in which the source has keys now.
    ///
    /// # Errors
    /// A server does not answer, or does not tell.
    pub(super) fn databases(&self) -> anyhow::Result<BTreeSet<u64>> {
        let mut all = BTreeSet::new();
        for Primary { address, .. } in &self.primaries {
            all.extend(self.ask(address, inspect::databases)?);
        }
        Ok(all)
    }

    /// One sentence for each write command that the source has executed, and that would stop a live import.
    ///
    /// # Errors
    /// A server does not answer, or does not tell.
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

    fn find_primaries(&self, mut connection: Client) -> anyhow::Result<Vec<Primary>> {
        let Some(reply) = inspect::cluster_slots(&mut connection)? else {
            return Ok(vec![Primary { address: self.url.address.clone(), slots: Slots(None) }]);
        };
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

/// Whether the server flags a command as a write.
fn is_write(connection: &mut Client, name: &str) -> anyhow::Result<bool> {
    let reply = connection.try_call(&["COMMAND", "INFO", name])?;
    let reply =
        reply.map_err(|error| refusal("check the commands of its clients", "+command|info", &error))?;
    let flags = reply.elements().and_then(|all| all.first()?.elements()?.get(2)?.elements());
    Ok(flags.unwrap_or_default().iter().any(|flag| flag.as_bytes() == Some(b"write")))
}
