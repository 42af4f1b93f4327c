//! Decides whether a live import may have a database, and enters that in the cluster map.
//!
//! The decision is made on one version of the list of imports, and the meta group applies the claim only to that version.
//!
//! # Invariants
//! - No database is taken from an import that answers.
//! - Only `--replace` builds on a database in which a dead import has left keys.

use ringfort_toolkit::access::find::Target;
use ringfort_toolkit::status::following::databases_named;
use ringfort_toolkit::terminal::progress::Progress;
use ringfort_wire::ClusterMap;
use ringfort_wire::following::{Import, databases_in};

use super::cluster::TakenAway;
use super::registry::Registry;
use super::state::Saved;

/// Most attempts at one claim. An attempt fails only if another import has changed the list at that moment.
const ATTEMPTS_MAX: usize = 100;

/// One import's entry in the map. Dropping this marks the import as ended, unless it has left the map.
pub(super) struct Claims {
    registry: Registry,
    is_merging: bool,
    id: u32,
    /// Whether the import has its entry, which ends when it succeeds.
    is_listed: bool,
    /// The imports that have not answered a probe, as they were listed then.
    dead: Vec<Import>,
}

impl Claims {
    /// Draws an id, and lists the import without databases. So `ringfort promote` knows of it, and no other import gets its
    /// mark. With the `saved` state of an earlier process, the import gets the databases of that.
    ///
    /// # Errors
    /// The cluster refuses, or fails for long.
    pub(super) fn register(target: &Target, is_merging: bool, saved: Option<&Saved>) -> anyhow::Result<Self> {
        let mut registry = Registry::find(target)?;
        let mut map = registry.map()?;
        for _ in 0..ATTEMPTS_MAX {
            let id = map.following().new_id(ringfort_net::system::random() as u32);
            if let Some(saved) = saved {
                check_resumable(saved, &map)?;
                map = registry.change("RESUME", &[id, saved.number, map.following().version() as u32])?;
            } else {
                map = registry.change("CLAIM", &[id, 0, map.following().version() as u32])?;
            }
            if map.following().import(id).is_some() {
                let claims = Self { registry, is_merging, id, is_listed: true, dead: Vec::new() };
                // The end of an import that has failed does not always change the version.
                return saved.map_or(Ok(()), |saved| check_resumable(saved, &map)).map(|()| claims);
            }
        }
        anyhow::bail!("other imports keep changing the cluster map")
    }

    /// Draws an id for an import that only [checks](Claims::check), of which other tools must not know.
    ///
    /// # Errors
    /// The cluster refuses, or fails for long.
    pub(super) fn unlisted(target: &Target, is_merging: bool) -> anyhow::Result<Self> {
        let mut registry = Registry::find(target)?;
        let id = registry.map()?.following().new_id(ringfort_net::system::random() as u32);
        Ok(Self { registry, is_merging, id, is_listed: false, dead: Vec::new() })
    }

    pub(super) fn id(&self) -> u32 {
        self.id
    }

    /// Checks that the import may have a set of databases, and returns the map in which that is so.
    ///
    /// # Errors
    /// Another import has one of them, or this one has lost its own.
    pub(super) fn check(&mut self, databases: u32, progress: &Progress) -> anyhow::Result<ClusterMap> {
        let map = self.registry.current_map()?;
        let own = map.following().import(self.id);
        anyhow::ensure!(!self.is_listed || own.is_some_and(|own| !own.is_replaced), TakenAway);
        for other in map.following().imports() {
            let shared = other.databases & databases;
            let Some(first) = databases_in(shared).next().filter(|_| other.id != self.id) else { continue };
            let named = databases_named(shared);
            let promote = format!("ringfort promote --database {first}");
            let is_dead = self.is_dead(*other, progress)?;
            anyhow::ensure!(
                is_dead || !other.is_restore(),
                "a restore is loading {named}: wait for its end, or stop it"
            );
            anyhow::ensure!(
                is_dead,
                "another import is running in {named}: stop it, end it by `{promote}`, or use --database FROM:TO"
            );
            anyhow::ensure!(
                !self.is_merging,
                "an import that has died has left incomplete data in {named}: use --replace instead of --merge, or first \
                 accept that data by `{promote} --force`"
            );
        }
        Ok(map)
    }

    /// Adds a set of databases to the import's entry.
    ///
    /// # Errors
    /// See [`Claims::check`].
    pub(super) fn claim(&mut self, databases: u32, progress: &Progress) -> anyhow::Result<()> {
        for _ in 0..ATTEMPTS_MAX {
            let checked = self.check(databases, progress)?;
            let version = checked.following().version() as u32;
            let map = self.registry.change("CLAIM", &[self.id, databases, version])?;
            if map.following().import(self.id).is_some_and(|own| own.databases & databases == databases) {
                return Ok(());
            }
        }
        anyhow::bail!("other imports keep changing the cluster map")
    }

    /// Checks that the cluster has reached the epoch of a map that was `known` before. The import's proxy takes no older map,
    /// and would send the partitions following databases that the cluster has forgotten.
    ///
    /// # Errors
    /// The cluster has gone back, or fails for long.
    pub(super) fn check_epoch(&mut self, known: &ClusterMap) -> anyhow::Result<()> {
        anyhow::ensure!(
            self.registry.current_map()?.epoch >= known.epoch,
            "this cluster's map has gone back, so the import must start again"
        );
        Ok(())
    }

    /// Keeps the record of the cut-over in the map, once the import has succeeded.
    pub(super) fn finish(&mut self) {
        self.is_listed = false;
    }

    fn is_dead(&mut self, other: Import, progress: &Progress) -> anyhow::Result<bool> {
        // An import that was only stalled may have answered since it was probed.
        let is_still_silent =
            |dead: &Import| dead.id == other.id && dead.answered_probes == other.answered_probes;
        if other.is_replaced || self.dead.iter().any(is_still_silent) {
            return Ok(true);
        }
        let named = databases_named(other.databases);
        progress.warn(&format!("another import has {named}: waiting about 10 s to see whether it runs"));
        let dead = self.registry.probe(other)?;
        self.dead.extend(dead);
        Ok(dead.is_some())
    }
}

/// Keeps a supervisor that restarts an import from replacing what clients have written since its promotion.
fn check_resumable(saved: &Saved, map: &ClusterMap) -> anyhow::Result<()> {
    anyhow::ensure!(
        !saved.has_claimed
            || map.following().import_with_state(saved.number).is_some_and(|own| own.databases != 0),
        "this cluster does not follow the import of --state, as after a promotion: only a new folder and --replace import \
         again; no key was changed"
    );
    Ok(())
}

impl Drop for Claims {
    fn drop(&mut self) {
        // If this is lost, the next tool finds out by a probe.
        if self.is_listed {
            self.registry.try_change("ABANDON", self.id);
        }
    }
}
