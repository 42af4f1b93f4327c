//! The import's access to the cluster: a proxy in this process, and the state of the import in the cluster map.
//!
//! The proxy's lanes resend a write until it is answered, and the partitions execute it once. Since the proxy lives as long
//! as the import and has a long deadline, a failover only delays the stream.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;
use ringfort_loadgen::terminal::escape;
use ringfort_proxy::server::{self, ProxyOptions, Running};
use ringfort_wire::ClusterMap;
use ringfort_wire::following::{Following, Import};

use super::Args;
use super::connection::Connection;
use crate::cli::process::pause;
use crate::clock::{Clock as _, SystemClock};
use crate::config::read_peer_secret;

/// How long a partition may be away. A partition forgets an idle session after ten minutes.
pub(super) const DEADLINE: Duration = Duration::from_secs(300);
/// How long the proxy may take to get its first map.
const START_US: u64 = 15_000_000;
/// The pause before a refused command is sent again.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// The errors of commands that were not executed, and may succeed later.
const PASSING: [&str; 5] = ["TRYAGAIN", "CLUSTERDOWN", "MISCONF", "BUSY ", "LOADING"];

/// The cluster as one import sees it.
pub(super) struct Cluster {
    proxy: Running,
    /// The import's id in the map.
    id: u32,
    /// The databases that follow this import, with bit n for database n.
    databases: AtomicU32,
    /// The connection for reading and changing the map.
    control: Mutex<Connection>,
}

impl Cluster {
    /// Draws the id of a new import.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub(super) fn new_id(args: &Args) -> anyhow::Result<u32> {
        let map: ClusterMap = args.target.map(|map: &ClusterMap| map.epoch)?;
        Ok(map.following().new_id(ringfort_net::system::random() as u32))
    }

    /// Starts the proxy of import `id`, and waits until it has reached the cluster.
    ///
    /// # Errors
    /// The cluster does not answer, or its peer ports do not.
    pub(super) fn connect(args: &Args, id: u32) -> anyhow::Result<Self> {
        let map: ClusterMap = args.target.map(|map: &ClusterMap| map.epoch)?;
        let secret = match &args.target.at {
            None => args.target.file()?.0.load_peer_secret()?,
            Some(_) => args.peer_secret_file.as_deref().map(read_peer_secret).transpose()?,
        };
        let seeds = map.nodes.iter().map(|node| node.peer.clone()).collect();
        let options = ProxyOptions::new(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), seeds);
        let proxy = server::start(ProxyOptions { secret, deadline: DEADLINE, ..options })
            .context("the import's proxy")?;
        let until_us = SystemClock.now().boot_us + START_US;
        let control = loop {
            match open(proxy.addr(), id) {
                Ok(connection) => break connection,
                Err(_) if SystemClock.now().boot_us < until_us => pause(RETRY_PAUSE),
                Err(error) => anyhow::bail!(
                    "following a server needs the nodes' peer ports, and their secret by --config or --peer-secret-file \
                     ({error:#})"
                ),
            }
        };
        Ok(Self { proxy, id, databases: AtomicU32::new(0), control: Mutex::new(control) })
    }

    /// Opens a connection whose writes are those of the import.
    ///
    /// # Errors
    /// The system refuses the connection.
    pub(super) fn open(&self) -> anyhow::Result<Connection> {
        open(self.proxy.addr(), self.id)
    }

    /// The databases that follow this import, with bit n for database n.
    pub(super) fn databases(&self) -> u32 {
        self.databases.load(SeqCst)
    }

    /// Makes databases follow this import, and waits until every partition knows. An import that one of them has
    /// followed can write no more from then on.
    ///
    /// # Errors
    /// The cluster fails for long.
    pub(super) fn follow(&self, databases: u32) -> anyhow::Result<()> {
        self.change(&["BEGIN", &self.id.to_string(), &databases.to_string()])?;
        self.databases.fetch_or(databases, SeqCst);
        self.change(&["SYNC"])
    }

    /// Whether `ringfort promote` has asked for the cut-over since the last call. Shows it that the import is alive.
    ///
    /// # Errors
    /// The import has lost a database to `ringfort promote --force` or to another import.
    pub(super) fn take_request(&self) -> anyhow::Result<bool> {
        // Read the own databases first: the map gets a new one before they do.
        let own = self.databases();
        let import = self.following()?.import(self.id).filter(|import| import.databases & own == own);
        let Import { is_promotion_requested, .. } = import.ok_or(TakenAway)?;
        if is_promotion_requested {
            self.change(&["ACKNOWLEDGE", &self.id.to_string()])?;
        }
        Ok(is_promotion_requested)
    }

    /// Ends the state of the import's databases, and waits until every partition takes the writes of clients.
    ///
    /// # Errors
    /// The cluster fails for long.
    pub(super) fn promote(&self) -> anyhow::Result<()> {
        self.change(&["PROMOTE", &self.id.to_string()])?;
        self.databases.store(0, SeqCst);
        self.change(&["SYNC"])
    }

    /// Removes the import from the map, which tells `ringfort promote` that it has ended.
    ///
    /// # Errors
    /// The cluster fails for long.
    pub(super) fn forget(&self) -> anyhow::Result<()> {
        self.change(&["FORGET", &self.id.to_string()])
    }

    /// The imports in the map.
    ///
    /// # Errors
    /// The proxy does not answer.
    pub(super) fn following(&self) -> anyhow::Result<Following> {
        let reply = self.control.lock().call(&["RINGFORT", "MAP"])?;
        let map: ClusterMap = serde_json::from_slice(reply.as_bytes().unwrap_or_default())?;
        Ok(map.following().clone())
    }

    /// Sends an action of RINGFORT IMPORT until it succeeds. Each is idempotent.
    fn change(&self, action: &[&str]) -> anyhow::Result<()> {
        let (command, started_us) = ([&["RINGFORT", "IMPORT"], action].concat(), SystemClock.now().boot_us);
        while let Err(error) = { self.control.lock().try_call(&command)? } {
            anyhow::ensure!(may_pass(&error, started_us), "the cluster answers: {}", escape(&error));
            pause(RETRY_PAUSE);
        }
        Ok(())
    }
}

/// The import's databases follow it no longer.
#[derive(Debug, thiserror::Error)]
#[error(
    "the databases no longer follow this import: `ringfort promote --force` or another import has taken them"
)]
pub(super) struct TakenAway;

/// Whether a command that was first sent at `started_us`, and is now refused with `error`, should be sent again.
pub(super) fn may_pass(error: &str, started_us: u64) -> bool {
    let why = error.strip_prefix("EXECABORT Transaction discarded because of: ").unwrap_or(error);
    PASSING.iter().any(|code| why.starts_with(code))
        && Duration::from_micros(SystemClock.now().boot_us - started_us) < DEADLINE
}

fn open(proxy: SocketAddr, id: u32) -> anyhow::Result<Connection> {
    let mut connection = Connection::open(&proxy.to_string(), None, 2 * DEADLINE)?;
    if let Some((user, password)) = ringfort_loadgen::conn::login() {
        connection.call(&ringfort_session::tool_login(&user, &password))?;
    }
    connection.call(&["RINGFORT", "IMPORT", "WRITES", &id.to_string()])?;
    // The setting `pipeline-order` could otherwise make each command wait for the one before.
    connection.call(&["CLIENT", "ORDER", "KEY"])?;
    // Under the setting `acknowledge leader`, an answered write could be lost when this proxy ends.
    connection.call(&["CLIENT", "ACKNOWLEDGE", "MAJORITY"])?;
    Ok(connection)
}
