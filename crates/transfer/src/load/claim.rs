//! Keeps clients away from the databases that a restore changes. A one-time import counts as a restore here.
//!
//! The restore is listed among the [imports](ringfort_wire::following) of the cluster map, so the partitions execute only the
//! writes with its mark. Before the first change its databases become loading, which ends the reads of clients too. In that
//! order, a client whose read has got LOADING can write no key that would make the restore refuse.
//!
//! # Invariants
//! - No key is changed before every partition has logged that its database is loading.
//! - No database is taken from a restore that answers, or from a live import.
//! - A database that may have a part of a file stays loading until a restore into it succeeds, or an operator accepts it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::{Mutex, MutexGuard};
use ringfort_net::system::spawn_thread;
use ringfort_toolkit::access::client::AccessDenied;
use ringfort_toolkit::access::cluster::{Cluster, Retry};
use ringfort_toolkit::process;
use ringfort_toolkit::status::following::{advice_for_restore, databases_named, problems};
use ringfort_toolkit::terminal::output::err;
use ringfort_wire::ClusterMap;
use ringfort_wire::following::{Following, Import};

use super::Loader;
use super::leaders::{Leaders, RETRY_TIMEOUT};
use crate::backup::cut;
use crate::import::Registry;

/// Most attempts at a claim. An attempt fails only if another tool has changed the list at that moment.
const ATTEMPTS_MAX: usize = 100;
/// Time between two looks for a probe, which waits ten seconds for its answer.
const ANSWER_INTERVAL: Duration = Duration::from_secs(1);

/// The databases of one restore. Dropping the claim, or SIGINT or SIGTERM, gives the restore up.
pub(super) struct Claim(Arc<Mutex<Entry>>);

/// A restore's entry in the map.
struct Entry {
    registry: Registry,
    /// `None` while the restore is certainly not listed.
    id: Option<u32>,
    /// The databases that an interrupted restore had left loading.
    inherited: u32,
    /// What the operator needs to know if the restore fails; `None` while no key has changed.
    advice: Option<String>,
}

impl Loader<'_> {
    /// Claims a set of databases, and returns once this loader alone can write them.
    ///
    /// # Errors
    /// Another tool has one of the databases, the user lacks a right, or the cluster fails for long.
    pub(super) fn claim(&self, databases: u32) -> anyhow::Result<Claim> {
        let mut registry = Registry::of(self.leaders.addresses());
        for dead in self.dead_restores(databases)? {
            registry.change("ABANDON", &[dead])?;
        }
        let claim = Claim(Arc::new(Mutex::new(Entry { registry, id: None, inherited: 0, advice: None })));
        let entry = claim.0.clone();
        process::before_exit_by_signal(move || {
            let mut entry = entry.lock();
            if entry.id.is_some() {
                entry.give_up();
                err(&format!(
                    "error: interrupted; {}",
                    entry.advice.as_deref().unwrap_or("no key was changed")
                ));
            }
            // The lock is never released, so that no key is changed between this message and the exit.
            MutexGuard::leak(entry);
        });
        let (id, map) = claim.0.lock().enter(databases)?;
        if let inherited @ 1.. = claim.0.lock().inherited
            && self.options.merge
        {
            let named = databases_named(inherited);
            self.progress.warn(&format!("--merge keeps what an interrupted restore has left in {named}"));
        }
        let registry = Registry::of(self.leaders.addresses());
        spawn_thread("probes", move || answer_probes(registry, id)).context("cannot start a thread")?;
        self.leaders.set_import_id(id);
        wait_for_partitions(&map)?;
        Ok(claim)
    }

    /// Returns the ids of the restores that have some of a set of databases, and have died without giving them up.
    ///
    /// # Errors
    /// A tool that still runs has one of the databases, or the cluster fails for long.
    pub(super) fn dead_restores(&self, databases: u32) -> anyhow::Result<Vec<u32>> {
        let mut registry = Registry::of(self.leaders.addresses());
        let (map, mut dead) = (registry.current_map()?, Vec::new());
        for other in restores_in(map.following(), databases)?.into_iter().filter(|it| !it.is_replaced) {
            let named = databases_named(other.databases);
            self.progress
                .warn(&format!("another restore has {named}: waiting about 10 s to see whether it runs"));
            if registry.probe(other)?.is_some() {
                dead.push(other.id);
            } else if registry.current_map()?.following().import(other.id).is_some() {
                anyhow::bail!(still_loading(&other, databases));
            }
        }
        Ok(dead)
    }

    /// Lets clients use the databases of `claim`, and returns once every partition serves them.
    ///
    /// # Errors
    /// The cluster fails for long.
    pub(super) fn release(&self, claim: &Claim) -> anyhow::Result<()> {
        let mut entry = claim.0.lock();
        let id = entry.id.context("the restore has no databases")?;
        let map = entry.registry.change("FORGET", &[id])?;
        entry.id = None;
        drop(entry);
        if let Err(error) = wait_for_partitions(&map) {
            self.progress.warn(&format!("all keys are loaded, but clients may still get LOADING: {error:#}"));
        }
        problems(map.following()).for_each(|problem| self.progress.warn(&problem));
        Ok(())
    }

    /// Returns the restores, running or not, that have some of a set of databases.
    ///
    /// # Errors
    /// A live import or a fence has one of the databases.
    pub(super) fn other_restores(&self, databases: u32) -> anyhow::Result<Vec<Import>> {
        let map = self.target.map()?;
        restores_in(map.following(), databases)
    }

    /// Fails unless clients can write all of a set of databases.
    pub(super) fn check_writable(&self, databases: u32) -> anyhow::Result<()> {
        let restores = self.other_restores(databases)?;
        restores.first().map_or(Ok(()), |restore| anyhow::bail!(advice_for_restore(restore)))
    }
}

impl Claim {
    /// Makes the claimed `databases` loading, and returns once every partition refuses their reads. `advice` says how to go
    /// on after a failure.
    ///
    /// # Errors
    /// The cluster fails for long.
    pub(super) fn begin_changes(&self, databases: u32, advice: &str) -> anyhow::Result<()> {
        let mut entry = self.0.lock();
        let id = entry.id.context("the restore has no databases")?;
        entry.advice = Some(advice.to_owned());
        let map = entry.registry.change("LOAD", &[id, databases])?;
        drop(entry);
        wait_for_partitions(&map)
    }

    /// Whether the map shows that the restore has lost its databases, as after a long stall.
    pub(super) fn is_taken(&self) -> bool {
        let Entry { registry, id, .. } = &mut *self.0.lock();
        let own = |map: &ClusterMap| id.and_then(|id| map.following().import(id));
        registry.current_map().is_ok_and(|map| own(&map).is_none_or(|own| own.is_replaced))
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.0.lock().give_up();
    }
}

impl Entry {
    /// Lists a new restore with `databases`. Returns its id, and a map in which it has them.
    fn enter(&mut self, databases: u32) -> anyhow::Result<(u32, ClusterMap)> {
        for _ in 0..ATTEMPTS_MAX {
            let before = self.registry.current_map()?;
            let others = restores_in(before.following(), databases)?;
            if let Some(running) = others.iter().find(|other| !other.is_replaced) {
                anyhow::bail!(still_loading(running, databases));
            }
            let id = before.following().new_restore_id(ringfort_net::system::random() as u32);
            // The meta group may apply a claim whose answer is lost.
            self.id = Some(id);
            self.inherited = before.following().loading() & databases;
            let map = self.send_claim(id, databases, &before)?;
            if map.following().import(id).is_some() {
                return Ok((id, map));
            }
        }
        anyhow::bail!("other tools keep changing the cluster map")
    }

    /// Sends a claim, which has no effect if the list of imports has changed since `before`. Returns the map after it.
    fn send_claim(&mut self, id: u32, databases: u32, before: &ClusterMap) -> anyhow::Result<ClusterMap> {
        self.registry.change("CLAIM", &[id, databases, before.following().version() as u32])
    }

    /// Leaves the incomplete databases to a failed restore, and returns the others to the clients.
    fn give_up(&mut self) {
        let Some(id) = self.id.take() else { return };
        if self.advice.is_some() {
            // If this change is lost, the next restore finds out by a probe.
            self.registry.try_change("ABANDON", id);
        } else if let Err(error) = self.withdraw(id) {
            err(&format!("warning: clients may still get LOADING, see `ringfort status`: {error:#}"));
        }
    }

    /// Undoes the claim of a restore that has changed no key.
    fn withdraw(&mut self, id: u32) -> anyhow::Result<()> {
        for _ in 0..ATTEMPTS_MAX {
            let map = self.registry.current_map()?;
            let inherited = map.following().import(id).map_or(0, |own| own.databases & self.inherited);
            if inherited == 0 {
                return self.registry.change("FORGET", &[id]).map(drop);
            }
            // The entry of the restore that has left these databases is gone, so a new one takes its place.
            let failed_id = map.following().new_restore_id(ringfort_net::system::random() as u32);
            self.send_claim(failed_id, inherited, &map)?;
            self.registry.change("ABANDON", &[failed_id])?;
        }
        anyhow::bail!("other tools keep changing the cluster map")
    }
}

/// Checks that the user may claim databases. A missing right must show before any client is refused.
pub(super) fn check_rights(leaders: &Leaders) -> anyhow::Result<()> {
    let checked = Registry::of(leaders.addresses()).current_map().and_then(|map| wait_for_partitions(&map));
    checked.map_err(|error| match error.downcast_ref() {
        Some(AccessDenied::NotPermitted) => anyhow::anyhow!(
            "the user needs +ringfort|import and +ringfort|backup to keep clients away during the load; \
             `ringfort restore --missing` works without them"
        ),
        _ => error,
    })
}

fn still_loading(restore: &Import, databases: u32) -> String {
    let named = databases_named(restore.databases & databases);
    format!("another restore is loading {named}: wait for its end, or stop it")
}

/// See [`Loader::other_restores`].
fn restores_in(following: &Following, databases: u32) -> anyhow::Result<Vec<Import>> {
    anyhow::ensure!(
        following.fence().is_none_or(|fence| fence.databases & databases == 0),
        "a cut-over has fenced the cluster: `ringfort promote --force` lifts that"
    );
    let owners: Vec<Import> =
        following.imports().iter().copied().filter(|import| import.databases & databases != 0).collect();
    if let Some(import) = owners.iter().find(|import| !import.is_restore()) {
        let database = (import.databases & databases).trailing_zeros();
        anyhow::bail!(
            "database {database} is following an import: end that by `ringfort promote --database {database}`, with \
             --force if the import has died"
        );
    }
    Ok(owners)
}

/// Waits until every partition has logged the following databases of `map`, which its leader does unasked.
fn wait_for_partitions(map: &ClusterMap) -> anyhow::Result<()> {
    let mut cluster = Cluster::of(map.clone());
    let mut retry = Retry::new(RETRY_TIMEOUT);
    loop {
        let version = map.following().version();
        match cut::probe_once(&cluster) {
            Ok(probes) if probes.iter().all(|probe| probe.following_version >= version) => return Ok(()),
            Ok(_) => {
                retry.wait_after(anyhow::anyhow!("a partition takes no writes: see `ringfort status`"))?
            }
            Err(error) => {
                retry.wait_after(error)?;
                cluster.refresh();
            }
        }
    }
}

/// Shows other tools that restore `id` is running, for as long as it is listed.
fn answer_probes(mut registry: Registry, id: u32) {
    loop {
        process::pause(ANSWER_INTERVAL);
        // The load outlasts longer outages than the registry does, so failures end nothing here.
        let Ok(map) = registry.map() else { continue };
        let Some(own) = map.following().import(id) else { return };
        if own.answered_probes < own.probes {
            let _ = registry.change("ANSWER", &[id, own.probes]);
        }
    }
}
