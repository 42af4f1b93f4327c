//! The import's access to the cluster: a proxy in this process, and the state of the import in the cluster map.
//!
//! The proxy's lanes resend a write until it is answered, and the partitions execute it once. Since the proxy lives as long
//! as the import and has a long deadline, a failover only delays the stream. The proxy has no port, so the cluster need not
//! know of it, and does not miss it when the import stops.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::{Mutex, MutexGuard};
use ringfort_client::{Login, Transport};
use ringfort_cluster::config::{UserSecret, read_peer_secret};
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_ordered::OrderedMap;
use ringfort_proxy::server::{self, Handover, ProxyOptions, Running};
use ringfort_resp::ErrorClass;
use ringfort_ring::{PartitionCount, Slot};
use ringfort_toolkit::access::client::{Client, Limits};
use ringfort_toolkit::access::find::check_map;
use ringfort_toolkit::process::pause;
use ringfort_wire::ClusterMap;
use ringfort_wire::following::databases_in;

use super::Args;
use super::apply::repeat;
use super::registry::NO_IMPORT;
use crate::checks::Omissions;
use crate::import::core::cut_over::Refusal;

/// How long a partition may be away. A partition forgets an idle session after ten minutes.
pub(super) const DEADLINE: Duration = Duration::from_secs(300);
/// How long the proxy may take to get its first map.
const START_US: u64 = 15_000_000;
/// The pause before a refused command is sent again.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The cluster as one import sees it.
pub(super) struct Cluster {
    proxy: Running,
    /// The import's id in the map.
    pub(super) id: u32,
    /// The databases that follow this import, with bit n for database n.
    databases: AtomicU32,
    /// For each primary, the databases that have only a part of its copy or of one of its transactions.
    loading: Mutex<OrderedMap<usize, u32>>,
    /// The partitions at the import's start, and a lock for each. Later splits only divide them.
    partitions: PartitionCount,
    place_locks: Vec<Mutex<()>>,
    /// The connection for reading and changing the map.
    control: Mutex<Client>,
    /// Connections that no thread uses now.
    idle: Mutex<Vec<Client>>,
}

impl Cluster {
    /// Starts the proxy of import `id`, and waits until it has reached the cluster.
    ///
    /// # Errors
    /// The cluster does not answer, or its peer ports do not.
    pub(super) fn connect(args: &Args, id: u32) -> anyhow::Result<Self> {
        let map = args.target.map()?;
        let seeds: Vec<String> = map.nodes.iter().map(|node| node.peer.clone()).collect();
        let secret = match &args.target.at {
            _ if args.peer_secret.is_some() => args.peer_secret.clone(),
            None => args.target.file()?.0.load_peer_secret()?,
            Some(_) => match &args.peer_secret_file {
                Some(file) => Some(read_peer_secret(file)?),
                None => UserSecret::new(&map.name, seeds.clone()).load()?,
            },
        };
        let options = ProxyOptions::new(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), seeds);
        let proxy = server::start(ProxyOptions { secret, deadline: DEADLINE, is_private: true, ..options })
            .context("the import's proxy")?;
        let until_us = SystemClock.now().boot_us + START_US;
        let mut control = loop {
            match open(&proxy, id) {
                Ok(connection) => break connection,
                Err(_) if SystemClock.now().boot_us < until_us => pause(RETRY_PAUSE),
                Err(error) => anyhow::bail!(
                    "following a server needs the nodes' peer ports, and their secret by --config or --peer-secret-file, \
                     so `up --single` can take only a file or --scan ({error:#})"
                ),
            }
        };
        // A proxy stays with the cluster of the first node that answers, and another cluster may have a dead node's address.
        check_map(&control.call(&["RINGFORT", "MAP"])?).context("the process at a node's peer address")?;
        // The stream needs these commands, so a missing right must show before any key is deleted.
        for command in [&["SELECT", "0"][..], &["MULTI"], &["EXEC"]] {
            control.call(command).context("the cluster")?;
        }
        Ok(Self {
            proxy,
            id,
            databases: AtomicU32::new(0),
            loading: Mutex::default(),
            partitions: map.partitions,
            place_locks: map.partitions.iter().map(|_| Mutex::new(())).collect(),
            control: Mutex::new(control),
            idle: Mutex::default(),
        })
    }

    /// Opens a connection whose writes are those of the import.
    ///
    /// # Errors
    /// The system refuses the connection.
    pub(super) fn open(&self) -> anyhow::Result<Client> {
        let mut connection = open(&self.proxy, self.id)?;
        // A write behind a refused SELECT runs in the database that was selected before, which must not be another import's.
        if let Some(database) = databases_in(self.databases()).next() {
            connection.call(&["SELECT", &database.to_string()])?;
        }
        Ok(connection)
    }

    /// The databases that follow this import, with bit n for database n.
    pub(super) fn databases(&self) -> u32 {
        self.databases.load(SeqCst)
    }

    /// Waits until every partition knows that the import has claimed `databases`. An import that one of them has followed
    /// can write no more from then on.
    ///
    /// # Errors
    /// The cluster fails for long.
    pub(super) fn follow(&self, databases: u32) -> anyhow::Result<()> {
        // SYNC sends what the proxy's map has, and the claim went through a node.
        let updated = self.update_map();
        self.databases.fetch_or(databases, SeqCst);
        updated.and_then(|()| self.sync())
    }

    /// The databases that refuse reads because of the primary with this index.
    pub(super) fn loading(&self, primary: usize) -> u32 {
        self.loading.lock().get(&primary).copied().unwrap_or(0)
    }

    /// Makes exactly `databases` refuse reads because of each of `primaries`, and waits until every partition knows that.
    /// Apart from those of other primaries, all of the import's databases can then be read.
    ///
    /// # Errors
    /// The cluster fails for long.
    pub(super) fn set_loading(
        &self,
        primaries: impl IntoIterator<Item = usize>,
        databases: u32,
    ) -> anyhow::Result<()> {
        let mut loading = self.loading.lock();
        loading.extend(primaries.into_iter().map(|primary| (primary, databases)));
        let all = loading.values().fold(0, |all, databases| all | databases);
        if self.map()?.following().loading() & self.databases() == all {
            return Ok(());
        }
        self.change(&["LOAD", &self.id.to_string(), &all.to_string()])?;
        self.sync()
    }

    /// Keeps the other primaries' streams from storing a place in the partition of `slot`, which has one for each database.
    pub(super) fn lock_place(&self, slot: Slot) -> MutexGuard<'_, ()> {
        self.place_locks[usize::from(self.partitions.of(slot).0)].lock()
    }

    /// Answers probes and `ringfort promote`, to show that the import is alive. Returns the cut-over that has been
    /// requested since the last call.
    ///
    /// # Errors
    /// The cluster fails for long.
    pub(super) fn answer(&self) -> anyhow::Result<Option<Promotion>> {
        let Some(import) = self.map()?.following().import(self.id) else { return Ok(None) };
        if import.answered_probes < import.probes {
            self.change(&["ANSWER", &self.id.to_string(), &import.probes.to_string()])?;
        }
        if import.is_promotion_requested {
            self.change(&["ACKNOWLEDGE", &self.id.to_string()])?;
        }
        let promotion = if import.is_source_lost { Promotion::SourceLost } else { Promotion::Planned };
        Ok(import.is_promotion_requested.then_some(promotion))
    }

    /// Tells `ringfort promote` that the import does not cut over.
    ///
    /// # Errors
    /// The cluster fails for long.
    pub(super) fn refuse(&self, refusal: Refusal) -> anyhow::Result<()> {
        self.change(&["REFUSE", &self.id.to_string(), &(refusal as u32).to_string()])
    }

    /// Checks that the import may still write.
    ///
    /// # Errors
    /// The import has lost a database to `ringfort promote --force` or to another import.
    pub(super) fn check_listed(&self) -> anyhow::Result<()> {
        if self.databases() != 0 {
            self.map()?.following().import(self.id).filter(|import| !import.is_replaced).ok_or(TakenAway)?;
        }
        Ok(())
    }

    /// Ends the state of the import's databases, and waits until every partition takes the writes of clients.
    ///
    /// # Errors
    /// The import has lost a database, or the cluster fails for long.
    pub(super) fn promote(&self) -> anyhow::Result<()> {
        self.check_listed()?;
        self.change(&["PROMOTE", &self.id.to_string()])?;
        // The change also succeeds for an import that has just lost its databases.
        self.check_listed()?;
        self.databases.store(0, SeqCst);
        self.sync()
    }

    /// Removes the import from the map, and tells `ringfort promote` that `databases` are promoted, and that the source
    /// stays paused for `hold_s` seconds. `until_s` is the time that the stream of a lost source has reached, or 0.
    ///
    /// # Errors
    /// The cluster fails for long.
    pub(super) fn complete(
        &self,
        databases: u32,
        hold_s: u32,
        until_s: u32,
        omissions: Omissions,
    ) -> anyhow::Result<()> {
        let [id, databases, hold_s, until_s, omissions] =
            [self.id, databases, hold_s, until_s, omissions.0].map(|number| number.to_string());
        self.change(&["COMPLETE", &id, &databases, &hold_s, &until_s, &omissions])
    }

    /// Waits until the proxy's map has all changes that are committed.
    ///
    /// # Errors
    /// The cluster fails for long.
    pub(super) fn update_map(&self) -> anyhow::Result<()> {
        self.change(&["ACKNOWLEDGE", &NO_IMPORT.to_string()])
    }

    /// Calls `work` with a connection to the cluster.
    ///
    /// # Errors
    /// The system refuses a connection, or `work` fails.
    pub(super) fn with_connection<T>(
        &self,
        work: impl FnOnce(&mut Client) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let mut connection = self.take_connection()?;
        work(&mut connection).inspect(|_| self.idle.lock().push(connection))
    }

    fn take_connection(&self) -> anyhow::Result<Client> {
        // The cluster's setting `timeout` may have closed a connection that was idle.
        let idle = self.idle.lock().pop();
        let idle = idle.and_then(|mut connection| connection.call(&["PING"]).is_ok().then_some(connection));
        idle.map_or_else(|| self.open(), Ok)
    }

    /// The proxy's map.
    pub(super) fn map(&self) -> anyhow::Result<ClusterMap> {
        let reply = self.control.lock().call(&["RINGFORT", "MAP"])?;
        Ok(ClusterMap::from_reply(reply.as_bytes().unwrap_or_default())?)
    }

    fn sync(&self) -> anyhow::Result<()> {
        // A partition may be away for minutes. On the control connection, that would keep the import from answering probes.
        send(&mut self.open()?, &["SYNC"])
    }

    fn change(&self, action: &[&str]) -> anyhow::Result<()> {
        send(&mut self.control.lock(), action)
    }
}

/// What `ringfort promote` asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Promotion {
    Planned,
    SourceLost,
}

/// The import's databases follow it no longer.
#[derive(Debug, thiserror::Error)]
#[error(
    "the databases no longer follow this import: `ringfort promote --force` or another import has taken them"
)]
pub(super) struct TakenAway;

/// Whether a command that was first sent at `started_us`, and is now refused with `error`, should be sent again.
pub(super) fn may_pass(error: &str, started_us: u64) -> bool {
    // After these errors the command was not executed, and may succeed later.
    let is_retryable = matches!(
        ErrorClass::of_cause(error),
        ErrorClass::TryAgain
            | ErrorClass::ClusterDown
            | ErrorClass::Misconf
            | ErrorClass::Busy
            | ErrorClass::Loading
    );
    is_retryable && Duration::from_micros(SystemClock.now().boot_us - started_us) < DEADLINE
}

/// Sends an action of RINGFORT IMPORT until it succeeds. Each is idempotent.
fn send(connection: &mut Client, action: &[&str]) -> anyhow::Result<()> {
    let command: Vec<&[u8]> =
        ["RINGFORT", "IMPORT"].iter().chain(action).map(|word| word.as_bytes()).collect();
    repeat(connection, &command).map(drop)
}

fn open(proxy: &Running, id: u32) -> anyhow::Result<Client> {
    let socket = Transport::Plain(Handover::to(proxy).connect()?);
    let mut connection = Client::over(socket, Limits::for_data(2 * DEADLINE))?;
    if let Some(Login { user, password, .. }) = Login::current() {
        connection.call(&ringfort_session::tool_login(&user, &password))?;
    }
    connection.prepare_for_writes(Some(id))?;
    Ok(connection)
}
