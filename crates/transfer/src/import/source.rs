//! The running server, cluster or pool that is imported: its primaries, and what they say about themselves.

use std::fs::File;
use std::sync::Arc;

use anyhow::Context as _;
use ringfort_client::Url;
use ringfort_client::routes::parse_cluster_slots;
use ringfort_ordered::{OrderedMap, OrderedSet, sort};
use ringfort_ring::SLOTS;
use ringfort_toolkit::access::client::{Client, Closed};
use ringfort_toolkit::terminal::progress::{Progress, Total};

use super::access::{Access, TlsFlags};
use super::inspect::{self, refusal};
use super::pool::{Routing, Twemproxy};
use crate::import::core::{Info, SourceModules};
use crate::load::{Input, Slots};

/// Most primaries of a source. Each takes a dozen threads and connections.
const PRIMARIES_MAX: usize = 256;
/// Writes that Ringfort lacks, but that a primary sends as other commands, or whose usual form is rewritten.
pub(super) const REWRITTEN: [&str; 4] = ["migrate", "pfdebug", "xcfgset", "xidmprecord"];
const PROXY_ADVICE: &str = "it closes the connection at INFO, as twemproxy does: name the URLs of the servers behind \
                            it, or its config file by --twemproxy";

/// A server, the primaries of a cluster, or the servers of a pool.
pub(crate) struct Source {
    /// The server of the first URL.
    pub(crate) first: Primary,
    /// The only database that is imported, if the URLs name one.
    pub(crate) only_database: Option<u64>,
    pub(crate) primaries: Vec<Primary>,
    /// If the server is `ringfort feed`, the id of its cluster.
    pub(super) feed_of: Option<String>,
    pub(super) twemproxy: Option<Twemproxy>,
}

/// One server with keys of its own.
#[derive(Clone)]
pub(crate) struct Primary {
    /// `HOST:PORT` or the path of a Unix socket, fit for printing.
    pub(crate) address: String,
    pub(crate) slots: Slots,
    pub(crate) access: Arc<Access>,
    pub(super) modules: SourceModules,
}

impl Source {
    /// Returns the servers of `urls`, of which there is at least one, without contacting them.
    ///
    /// # Errors
    /// The URLs do not fit each other, or the flags for TLS are invalid.
    pub(crate) fn new(urls: &[Url], flags: &TlsFlags) -> anyhow::Result<Self> {
        anyhow::ensure!(urls.len() <= PRIMARIES_MAX, "a pool may have up to {PRIMARIES_MAX} servers");
        let only_database = urls[0].database;
        anyhow::ensure!(
            urls.iter().all(|url| url.database == only_database),
            "the URLs of a pool must all name the same database, or none"
        );
        let tls = flags.connector(urls)?;
        let primary = |url: &Url| Primary {
            address: url.address.clone(),
            slots: Slots(None),
            access: Arc::new(Access::new(url, tls.as_ref())),
            modules: SourceModules::default(),
        };
        let primaries: Vec<Primary> = urls.iter().map(primary).collect();
        Ok(Self { first: primaries[0].clone(), only_database, primaries, feed_of: None, twemproxy: None })
    }

    /// Connects to the servers of the URLs, and finds the primaries of a cluster.
    ///
    /// # Errors
    /// A server does not answer, refuses the login, belongs to a cluster that is incomplete, or does not fit into a pool.
    pub(crate) fn discover(&mut self, progress: &Progress) -> anyhow::Result<()> {
        progress.phase("connecting", Total::Unknown);
        if self.is_pool() {
            self.check_pool()?;
        } else {
            (self.feed_of, self.primaries) = self.first.greet(|mut connection| {
                Ok((feed_of(&mut connection)?, self.find_primaries(&mut connection)?))
            })?;
        }
        progress.end_phase();
        Ok(())
    }

    /// Checks that the servers of a pool are independent of each other.
    fn check_pool(&self) -> anyhow::Result<()> {
        let mut addresses = OrderedMap::new();
        for primary in &self.primaries {
            let info = primary.greet(|mut connection| {
                anyhow::ensure!(
                    feed_of(&mut connection)?.is_none(),
                    "it is a feed, which must be the only source"
                );
                anyhow::ensure!(
                    inspect::cluster_slots(&mut connection)?.is_none(),
                    "it belongs to a cluster, of which one node must be the only source"
                );
                inspect::try_info(&mut connection, "replication")
            })?;
            // A replica has the replication id of its primary.
            let id = info.as_ref().and_then(|info| info.get("master_replid")).unwrap_or(&primary.address);
            if let Some(other) = addresses.insert(id.to_owned(), &primary.address) {
                anyhow::bail!(
                    "{other} and {} are the same server, or replicas of the same: name each primary once",
                    primary.address
                );
            }
        }
        Ok(())
    }

    /// Asks each primary what its JSON and Bloom commands mean. Those of a feed need no translation.
    ///
    /// # Errors
    /// A server does not answer.
    pub(super) fn learn_modules(&mut self) -> anyhow::Result<()> {
        for primary in self.primaries.iter_mut().filter(|_| self.feed_of.is_none()) {
            primary.modules = primary.ask(inspect::modules)?;
        }
        Ok(())
    }

    pub(crate) fn is_feed(&self) -> bool {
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

    pub(crate) fn is_cluster(&self) -> bool {
        self.primaries[0].slots.0.is_some()
    }

    pub(crate) fn is_pool(&self) -> bool {
        self.primaries.len() > 1 && !self.is_cluster()
    }

    /// For a pool behind twemproxy, the only server on which each key counts.
    pub(crate) fn routing(&self) -> Option<&Routing> {
        self.twemproxy.as_ref().filter(|_| self.is_pool()).map(|twemproxy| &twemproxy.routing)
    }

    /// Checks that each primary still has the slots that it had at the start.
    ///
    /// # Errors
    /// A server does not answer, or the cluster has changed.
    pub(crate) fn check_unchanged(&self) -> anyhow::Result<()> {
        for primary in self.primaries.iter().filter(|_| self.is_cluster()) {
            primary.ask(|mut connection| {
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
        let nodes = inspect::require(
            connection,
            &["CLUSTER", "NODES"],
            "see whether slots are moving",
            "+cluster|nodes",
        )?;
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
        let primaries = nodes.find_map(|node| {
            self.find_primaries(&mut self.first.access.connect_without_waiting(&node).ok()?).ok()
        })?;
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
        for primary in &self.primaries {
            primary.ask(|mut connection| {
                let reply = connection.try_call(&["INFO", "replication"])?;
                inspect::section_of(&reply, "replication")
                    .map_err(|error| refused("+info", error))?
                    .primary_offset()?;
                // A primary drops a replica that cannot acknowledge the stream.
                let reply = connection.try_call(&["REPLCONF", "capa", "eof"])?;
                reply.as_error().map_or(Ok(()), |error| Err(refused("+replconf", error)))
            })?;
        }
        self.check_unchanged()
    }

    /// The database that the URL names, or else [all](Source::all_databases).
    ///
    /// # Errors
    /// A server does not answer, or does not tell.
    pub(super) fn databases(&self) -> anyhow::Result<OrderedSet<u64>> {
        self.only_database.map_or_else(|| self.all_databases(), |database| Ok([database].into()))
    }

    /// The databases in which the source has keys now.
    ///
    /// # Errors
    /// A server does not answer, or does not tell.
    pub(super) fn all_databases(&self) -> anyhow::Result<OrderedSet<u64>> {
        let mut all = OrderedSet::new();
        for primary in &self.primaries {
            all.extend(primary.ask(inspect::databases)?);
        }
        Ok(all)
    }

    fn find_primaries(&self, connection: &mut Client) -> anyhow::Result<Vec<Primary>> {
        let Some(reply) = inspect::cluster_slots(connection)? else {
            return Ok(vec![self.first.clone()]);
        };
        let mut rows = parse_cluster_slots(&reply, &self.first.address)
            .context("its reply to CLUSTER SLOTS is malformed")?;
        sort::by_key(&mut rows, |(slots, _)| *slots.start());
        let (mut primaries, mut next) = (Vec::<Primary>::new(), 0);
        for (slots, address) in rows {
            anyhow::ensure!(*slots.start() == next, "no primary of its cluster has slot {next}");
            next = slots.end() + 1;
            match primaries.iter_mut().find(|primary| primary.address == address) {
                Some(primary) => primary.slots.0.get_or_insert_default().push(slots),
                None => {
                    primaries.push(Primary { address, slots: Slots(Some(vec![slots])), ..self.first.clone() })
                }
            }
        }
        anyhow::ensure!(next == SLOTS, "no primary of its cluster has slot {next}");
        anyhow::ensure!(
            primaries.len() <= PRIMARIES_MAX,
            "its cluster has more than {PRIMARIES_MAX} primaries"
        );
        Ok(primaries)
    }
}

impl Primary {
    /// Connects to the server and calls `query`. An error names the server.
    ///
    /// # Errors
    /// The server does not answer or refuses the login, or `query` fails.
    pub(crate) fn ask<T>(&self, query: impl FnOnce(Client) -> anyhow::Result<T>) -> anyhow::Result<T> {
        self.access
            .connect(&self.address)
            .and_then(query)
            .with_context(|| format!("the source {}", self.address))
    }

    /// Like [`Primary::ask`], for the first contact.
    fn greet<T>(&self, query: impl FnOnce(Client) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let connection = self.access.connect_first(&self.address);
        connection.and_then(query).with_context(|| format!("the source {}", self.address))
    }

    /// The id of the server's process, if it shows that.
    ///
    /// # Errors
    /// The server does not answer, or refuses the login.
    pub(super) fn run_id(&self) -> anyhow::Result<Option<String>> {
        self.greet(|mut connection| inspect::info_field(&mut connection, "server", "run_id"))
    }

    /// Returns this server's RDB `file` as the loader takes it.
    pub(super) fn input(&self, file: File) -> Input {
        Input { slots: self.slots.clone(), ..file.into() }
    }
}

impl PartialEq for Primary {
    fn eq(&self, other: &Self) -> bool {
        self.address == other.address && self.slots == other.slots
    }
}

/// Returns the id of the cluster whose feed the server is, if it is one. Fails for a server that has no keys of its own.
fn feed_of(connection: &mut Client) -> anyhow::Result<Option<String>> {
    // While a server loads, INFO shows only a part of its databases. PING waits for the end of that.
    drop(connection.try_call(&["PING"])?);
    let info = match inspect::try_info(connection, "server") {
        Err(error) if error.is::<Closed>() => anyhow::bail!(PROXY_ADVICE),
        info => info?,
    };
    let modes = ["redis_mode", "server_mode"].map(|field| info.as_ref()?.get(field));
    anyhow::ensure!(
        !modes.contains(&Some("sentinel")),
        "it is a Sentinel, which has no keys: name the server that `SENTINEL MASTERS` shows there"
    );
    Ok(info.and_then(|info| info.feed_of().map(str::to_owned)))
}
