//! The running server or cluster that is imported: its primaries, how to log in, and what they say about themselves.

use std::collections::BTreeSet;
use std::fs::File;
use std::ops::RangeInclusive;
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use ringfort_client::Url;
use ringfort_client::terminal::escape;
use ringfort_client::tls::{self, Connector};
use ringfort_resp::internal::ErrorClass;
use ringfort_resp::reply::Value;
use ringfort_ring::SLOTS;

use super::inspect::{self, refusal};
use crate::cli::access::client::{Busy, Client, Limits};
use crate::cli::data::load::{Input, Slots};
use crate::cli::terminal::progress::{Progress, Total};
use crate::replication::internal::{Info, SourceModules};

/// Environment variable with the source's password. Unlike a URL, other users of the machine cannot see it.
const PASSWORD: &str = "RINGFORT_SOURCE_PASSWORD";
/// The source may be silent for long, because DUMP of a large value takes seconds.
const LIMITS: Limits = Limits::for_data(Duration::from_secs(60)).waiting_while_busy(BUSY_TIMEOUT);
/// How long a server may be busy or loading before an import starts, or during a scan. Loading 100 GB takes minutes.
const BUSY_TIMEOUT: Duration = Duration::from_secs(3600);
/// For a caller that tries again, and has other servers to look after meanwhile.
const SHORT_LIMITS: Limits = Limits::for_data(Duration::from_secs(3)).waiting_while_busy(Duration::ZERO);
/// Most primaries of a source. Each takes a dozen threads and connections.
const PRIMARIES_MAX: usize = 256;
/// Writes that Ringfort lacks, but that a primary sends as other commands, or whose usual form is rewritten.
pub(super) const REWRITTEN: [&str; 4] = ["migrate", "pfdebug", "xcfgset", "xidmprecord"];

/// The flags for a `rediss://` URL.
#[derive(Debug, Clone, Default, clap::Args)]
#[group(id = "source_tls")]
pub(in crate::cli) struct TlsFlags {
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
pub(in crate::cli) struct Source {
    url: Url,
    tls: Option<Connector>,
    pub(in crate::cli) primaries: Vec<Primary>,
    /// If the server is `ringfort feed`, the id of its cluster.
    pub(super) feed_of: Option<String>,
    pub(super) modules: SourceModules,
}

/// One server with keys of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::cli) struct Primary {
    /// `HOST:PORT`, fit for printing.
    pub(in crate::cli) address: String,
    pub(in crate::cli) slots: Slots,
}

impl Source {
    /// Connects to the server of `url`, and finds the primaries.
    ///
    /// # Errors
    /// The server does not answer, refuses the login, or belongs to a cluster that is incomplete.
    pub(in crate::cli) fn discover(url: Url, flags: &TlsFlags, progress: &Progress) -> anyhow::Result<Self> {
        let mut source = Self { primaries: Vec::new(), ..Self::known(url, flags, None)? };
        // While a server loads, INFO shows only a part of its databases. PING waits for the end of that.
        progress.phase("connecting", Total::Unknown);
        (source.feed_of, source.primaries) = source.ask(&source.url.address, |mut connection| {
            drop(connection.try_call(&["PING"])?);
            let info = inspect::try_info(&mut connection, "server")?.ok();
            let modes = ["redis_mode", "server_mode"].map(|field| info.as_ref()?.get(field));
            anyhow::ensure!(
                !modes.contains(&Some("sentinel")),
                "it is a Sentinel, which has no keys: name the server that `SENTINEL MASTERS` shows there"
            );
            let feed_of = info.and_then(|info| info.feed_of().map(str::to_owned));
            Ok((feed_of, source.find_primaries(&mut connection)?))
        })?;
        progress.end_phase();
        Ok(source)
    }

    /// Returns a single server that was discovered earlier, and need not answer now.
    ///
    /// # Errors
    /// The flags for TLS are invalid.
    pub(super) fn known(mut url: Url, flags: &TlsFlags, feed_of: Option<String>) -> anyhow::Result<Self> {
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
        let primaries = vec![Primary { address: url.address.clone(), slots: Slots(None) }];
        Ok(Self { url, tls, primaries, feed_of, modules: SourceModules::default() })
    }

    /// Asks the first primary what its JSON and Bloom commands mean. Those of a feed need no translation.
    ///
    /// # Errors
    /// A server does not answer.
    pub(super) fn learn_modules(&mut self, progress: &Progress) -> anyhow::Result<()> {
        if !self.is_feed() {
            self.modules = self.ask(&self.primaries[0].address, inspect::modules)?;
        }
        // Most servers without these settings have no filters, so for them only a write to one causes a warning.
        if self.modules.bloom_defaults.is_none() {
            return Ok(());
        }
        for Primary { address, .. } in &self.primaries[1..] {
            if self.ask(address, inspect::modules)?.bloom_defaults != self.modules.bloom_defaults {
                progress.warn(&format!(
                    "the source {address} shows other bf-* settings than {}, whose sizes all new Bloom filters get here: \
                     make the settings equal before the import",
                    self.primaries[0].address
                ));
            }
        }
        Ok(())
    }

    pub(in crate::cli) fn is_feed(&self) -> bool {
        self.feed_of.is_some()
    }

    /// Checks the server that has answered with `info`, before its data replaces that of a feed.
    ///
    /// # Errors
    /// Another server has taken the feed's address.
    pub(super) fn check_same_cluster(&self, info: &Info) -> anyhow::Result<()> {
        anyhow::ensure!(
            info.feed_of() == self.feed_of.as_deref(),
            "it serves another cluster now, which only a new import with --replace follows"
        );
        Ok(())
    }

    /// Connects to a server of the source and calls `query`. An error names the server.
    ///
    /// # Errors
    /// The server does not answer or refuses the login, or `query` fails.
    pub(in crate::cli) fn ask<T>(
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
    pub(in crate::cli) fn connect(&self, address: &str) -> anyhow::Result<Client> {
        self.log_in(Client::open_host(address, self.tls.as_ref(), LIMITS)?)
    }

    /// Like [`Source::connect`], but each call fails at once if the server is busy, and after seconds if it is silent.
    ///
    /// # Errors
    /// See [`Source::connect`].
    pub(super) fn connect_without_waiting(&self, address: &str) -> anyhow::Result<Client> {
        let connection = Client::open_host(address, self.tls.as_ref(), SHORT_LIMITS)?;
        // A replica that loads or has lost its link may refuse PING, and can still be paused.
        if self.url.user.is_none() && self.url.password.is_none() {
            Ok(connection)
        } else {
            self.log_in(connection)
        }
    }

    fn log_in(&self, mut connection: Client) -> anyhow::Result<Client> {
        let login: Vec<&[u8]> = match (&self.url.user, &self.url.password) {
            (Some(user), password) => vec![b"AUTH", user, password.as_deref().unwrap_or_default()],
            (None, Some(password)) => vec![b"AUTH", password],
            (None, None) => vec![b"PING"],
        };
        // The error is never shown after AUTH, because a server may quote the arguments.
        let reply = connection.try_call(&login).map_err(|error| match self.tls {
            None if self.primaries.is_empty() && !error.is::<Busy>() => {
                anyhow::anyhow!("{error:#}; if the port has TLS, use rediss://")
            }
            _ => error,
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

    pub(in crate::cli) fn is_cluster(&self) -> bool {
        self.primaries[0].slots.0.is_some()
    }

    /// The only database that is imported, if the URL names one.
    pub(super) fn only_database(&self) -> Option<u64> {
        self.url.database
    }

    /// Checks that each primary still has the slots that it had at the start.
    ///
    /// # Errors
    /// A server does not answer, or the cluster has changed.
    pub(in crate::cli) fn check_unchanged(&self) -> anyhow::Result<()> {
        for Primary { address, .. } in self.primaries.iter().filter(|_| self.is_cluster()) {
            self.ask(address, |mut connection| {
                let primaries = self.settled_primaries(&mut connection)?;
                anyhow::ensure!(
                    primaries.context("slots are moving between its primaries")? == self.primaries,
                    "slots have moved between the primaries of the source, or one has failed over"
                );
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Asks a node of a cluster for the primaries. `None` if a slot is moving from or to that node, whose keys may be on a
    /// primary that this import does not follow.
    ///
    /// # Errors
    /// The node does not answer, or does not tell.
    pub(super) fn settled_primaries(&self, connection: &mut Client) -> anyhow::Result<Option<Vec<Primary>>> {
        let nodes = connection.try_call(&["CLUSTER", "NODES"])?;
        let nodes =
            nodes.map_err(|error| refusal("see whether slots are moving", "+cluster|nodes", &error))?;
        let nodes = String::from_utf8_lossy(nodes.as_bytes().unwrap_or_default());
        (!nodes.contains("->-") && !nodes.contains("-<-"))
            .then(|| self.find_primaries(connection))
            .transpose()
    }

    /// Checks that `primaries` divide the slots as at the start, whatever their addresses.
    ///
    /// # Errors
    /// They do not.
    pub(super) fn check_same_slots(&self, primaries: &[Primary]) -> anyhow::Result<()> {
        let is_same = primaries.iter().map(|it| &it.slots).eq(self.primaries.iter().map(|it| &it.slots));
        anyhow::ensure!(is_same, "slots have moved between the primaries of the source");
        Ok(())
    }

    /// The address of the primary with exactly these slots, according to the first of `nodes` that answers.
    pub(super) fn owner_of(&self, slots: &Slots, mut nodes: impl Iterator<Item = String>) -> Option<String> {
        let primaries = nodes
            .find_map(|node| self.find_primaries(&mut self.connect_without_waiting(&node).ok()?).ok())?;
        primaries.into_iter().find(|primary| primary.slots == *slots).map(|primary| primary.address)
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
                let info = inspect::try_info(&mut connection, "replication")?;
                info.map_err(|error| refused("+info", &error))?.primary_offset()?;
                // A primary drops a replica that cannot acknowledge the stream.
                let reply = connection.try_call(&["REPLCONF", "capa", "eof"])?;
                reply.map_err(|error| refused("+replconf", &error))
            })?;
        }
        self.check_unchanged()
    }

    /// The database that the URL names, or else [all](Source::all_databases).
    ///
    /// # Errors
    /// A server does not answer, or does not tell.
    pub(super) fn databases(&self) -> anyhow::Result<BTreeSet<u64>> {
        self.url.database.map_or_else(|| self.all_databases(), |database| Ok([database].into()))
    }

    /// The databases in which the source has keys now.
    ///
    /// # Errors
    /// A server does not answer, or does not tell.
    pub(super) fn all_databases(&self) -> anyhow::Result<BTreeSet<u64>> {
        let mut all = BTreeSet::new();
        for Primary { address, .. } in &self.primaries {
            all.extend(self.ask(address, inspect::databases)?);
        }
        Ok(all)
    }

    fn find_primaries(&self, connection: &mut Client) -> anyhow::Result<Vec<Primary>> {
        let Some(reply) = inspect::cluster_slots(connection)? else {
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
