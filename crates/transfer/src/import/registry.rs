//! Reads and changes the list of imports in the cluster map, over a node's client port.
//!
//! An import that has died stays listed. To tell it from a running one, a tool writes a *probe* into the map, which a running
//! import answers there.

use std::time::Duration;

use anyhow::Context as _;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_toolkit::access::client::{AccessDenied, Client};
use ringfort_toolkit::access::cluster::with_connection;
use ringfort_toolkit::access::find::{OtherCluster, Target, address_of, connect, query_map};
use ringfort_toolkit::access::poller::Poller;
use ringfort_toolkit::terminal::waiting::name_wait;
use ringfort_wire::ClusterMap;
use ringfort_wire::following::Import;

/// An id that no import has, so that a change of it only brings a node's map up to date.
pub(super) const NO_IMPORT: u32 = u32::MAX;
/// Time after which an import that has not answered a probe counts as dead.
const PROBE_US: u64 = 10_000_000;
/// Most time that one poll adds to that, because a meta group that delays the poll also delays the answer.
const POLL_US_MAX: u64 = 1_000_000;
/// How long the meta group may take for a change. That outlasts an election.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to any node. Its maps never get older, and each shows all changes that were sent before.
pub(crate) struct Registry {
    /// The addresses to connect to, the next one first.
    addresses: Vec<String>,
    client: Option<Client>,
}

impl Registry {
    /// Finds the cluster.
    ///
    /// # Errors
    /// The cluster does not answer, or its feature level has no imports.
    pub(crate) fn find(target: &Target) -> anyhow::Result<Self> {
        let cluster = target.map()?;
        let addresses = match target.address()? {
            Some(at) => vec![at],
            None => cluster.nodes.iter().map(|node| address_of(node).to_owned()).collect(),
        };
        Ok(Self::of(addresses))
    }

    /// Uses the nodes with these client addresses.
    pub(crate) fn of(addresses: Vec<String>) -> Self {
        Self { addresses, client: None }
    }

    /// Returns the node's map, which may lag behind that of the meta group.
    ///
    /// # Errors
    /// Access is denied, or the cluster fails for long.
    pub(crate) fn map(&mut self) -> anyhow::Result<ClusterMap> {
        self.retry(query_map)
    }

    /// Returns a map with all changes that were committed before this call.
    ///
    /// # Errors
    /// See [`Registry::map`].
    pub(crate) fn current_map(&mut self) -> anyhow::Result<ClusterMap> {
        self.change("ACKNOWLEDGE", &[NO_IMPORT])
    }

    /// Sends an action of RINGFORT IMPORT, and returns the map after it.
    ///
    /// # Errors
    /// See [`Registry::map`].
    pub(crate) fn change(&mut self, action: &str, numbers: &[u32]) -> anyhow::Result<ClusterMap> {
        self.retry(|client| send(client, action, numbers))?;
        self.map()
    }

    /// Sends an action that may be lost, so that a cluster which is down delays the caller only briefly.
    pub(crate) fn try_change(&mut self, action: &str, id: u32) {
        for _ in 0..2 {
            if self.attempt(|client| send(client, action, &[id])).is_ok() {
                return;
            }
        }
    }

    /// Probes an import. Returns its entry if it has died, and `None` if it has answered or left the map.
    ///
    /// # Errors
    /// See [`Registry::map`].
    pub(crate) fn probe(&mut self, mut import: Import) -> anyhow::Result<Option<Import>> {
        let probe = import.probes.saturating_add(1);
        // Each poll repeats the change, so only time counts in which the meta group would have taken the answer.
        let mut waited_us = 0;
        while waited_us < PROBE_US {
            let started_us = SystemClock.now().boot_us;
            match self.change("PROBE", &[import.id, probe])?.following().import(import.id) {
                Some(listed) if listed.is_replaced => return Ok(Some(listed)),
                Some(listed) if listed.answered_probes < probe => import = listed,
                _ => return Ok(None),
            }
            name_wait(if import.is_restore() {
                "a restore to answer, which may have died"
            } else {
                "an import to answer, which may have died"
            });
            Poller::pause();
            waited_us += SystemClock.now().boot_us.saturating_sub(started_us).min(POLL_US_MAX);
        }
        Ok(Some(import))
    }

    fn retry<T>(&mut self, query: impl Fn(&mut Client) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let mut poller = Poller::default();
        loop {
            let outcome = self.attempt(&query);
            if outcome.as_ref().is_err_and(anyhow::Error::is::<AccessDenied>) {
                return outcome;
            }
            // Another cluster at the address of one dead node is no reason to stop asking the others.
            let outcome = match outcome {
                Err(error) if error.is::<OtherCluster>() && self.addresses.len() > 1 => {
                    Err(anyhow::anyhow!("{error:#}"))
                }
                outcome => outcome,
            };
            if let Some(answer) = poller.record(outcome).context("the cluster does not list its imports")? {
                return Ok(answer);
            }
        }
    }

    fn attempt<T>(&mut self, query: impl Fn(&mut Client) -> anyhow::Result<T>) -> anyhow::Result<T> {
        with_connection(&mut self.client, || Self::connect_to_next(&mut self.addresses), query)
    }

    fn connect_to_next(addresses: &mut [String]) -> anyhow::Result<Client> {
        let address = addresses.first().context("the cluster has no node")?.clone();
        addresses.rotate_left(1);
        let mut client = connect(&address)?;
        client.set_timeout(REPLY_TIMEOUT);
        // This node may be behind the previous one, and an import that it does not list yet would seem to have ended.
        send(&mut client, "ACKNOWLEDGE", &[NO_IMPORT])?;
        Ok(client)
    }
}

fn send(client: &mut Client, action: &str, numbers: &[u32]) -> anyhow::Result<()> {
    let numbers: Vec<String> = numbers.iter().map(u32::to_string).collect();
    let command: Vec<&str> =
        ["RINGFORT", "IMPORT", action].into_iter().chain(numbers.iter().map(String::as_str)).collect();
    client.call(&command).map(drop)
}
