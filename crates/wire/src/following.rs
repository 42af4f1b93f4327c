//! The databases that are *following* another server while `ringfort import` copies it (`docs/internals/following.md`).
//!
//! The cluster map lists the running imports. Each partition gets the set of their databases through its log, by the
//! internal command `Follow`, whose arguments are the version (8 bytes), and the set (4) with the
//! [writers](Following::writers) (8). Two more sets (4 each) follow, as far as needed: the loading
//! databases, and from level 10 on those of restores. A set of databases has bit n for
//! database n.
//!
//! A [restore](Import::is_restore) is listed as an import whose databases are loading while it changes them.

mod fence;

pub use fence::{Fence, FenceStep};

use crate::request::CommandBody;
use core::num::NonZeroU32;
use ringfort_resp::{Command, Protocol, Rules};
use serde::{Deserialize, Serialize};

/// Number of marks by which the log tells imports apart.
const MARKS: u32 = 63;

/// The lowest id of a restore. It is a multiple of [`MARKS`], and above all ids of live imports.
pub const FIRST_RESTORE_ID: u32 = MARKS << 25;

/// Most imports that are listed, and most completed ones. It lies between the numbers of databases and of marks.
const IMPORTS_MAX: usize = 48;

/// The running imports of a cluster.
///
/// # Invariants
/// - A database belongs to at most one import.
/// - `version` grows whenever the set of all their databases or the writers change, so a partition can tell an old set from a new one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Following {
    version: u64,
    imports: Vec<Import>,
    /// The latest imports that have cut over, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    completed: Vec<Completed>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    fence: Option<Fence>,
    /// See [`Following::recovered_ms`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    recovered_ms: Option<u64>,
    /// See [`Following::loading`].
    #[serde(default, skip_serializing_if = "is_zero")]
    loading: u32,
}

/// An import that has cut over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Completed {
    /// The import's id.
    pub id: u32,
    /// The databases that it has promoted.
    pub databases: u32,
    /// Seconds for which it keeps its source paused.
    pub hold_s: u32,
    /// If the source was lost, the Unix time before which all its writes were applied; 0 if that is unknown.
    #[serde(default)]
    pub complete_until_s: u32,
    /// The checks that it has gone without, as bits that the tools define. `None` if it has not told.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub omissions: Option<u32>,
}

/// One run of `ringfort import`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Import {
    /// A random number that the run has drawn.
    pub id: u32,
    /// The databases that follow its source. Empty while the run receives its copy, and after [`Change::Promote`].
    pub databases: u32,
    /// Whether `ringfort promote` has asked for the cut-over, and the run has not answered yet.
    pub is_promotion_requested: bool,
    /// Whether another run has taken one of its databases, or this run has failed. It may then write none.
    pub is_replaced: bool,
    /// The number of the latest probe, by which a tool asks whether the run is alive.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub probes: u32,
    /// The number of the latest probe that the run has answered.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub answered_probes: u32,
    /// The number of the cause for which the run has refused the cut-over; 0 if it has not.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub refusal: u32,
    /// The number of the run's `--state` folder, by which a later run may take its place.
    #[serde(default, rename = "state", skip_serializing_if = "Option::is_none")]
    pub folder: Option<NonZeroU32>,
    /// Whether the requested cut-over must do without the source.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_source_lost: bool,
}

impl Import {
    /// Whether the run loads files once, as `ringfort restore` does, and has no source to follow. The id tells that, so the
    /// nodes of every feature level keep it.
    pub fn is_restore(&self) -> bool {
        is_restore(self.id)
    }
}

/// A change of the import with the given id. Each is idempotent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// Adds a set of databases to the import, and takes them from any other.
    Begin(u32, u32),
    /// Asks the import to cut over.
    Request(u32),
    /// Answers or withdraws that request.
    Acknowledge(u32),
    /// Ends the state of the import's databases.
    Promote(u32),
    /// Ends that state too, and removes the import from the map.
    Forget(u32),
    /// Like `Begin`, but only if `version` has the low bits of [`Following::version`]. The set may be empty.
    Claim {
        /// The import's id.
        id: u32,
        /// The set of databases, as bits.
        databases: u32,
        /// The version that the import has seen.
        version: u32,
    },
    /// Sends the import the probe with this number.
    Probe(u32, u32),
    /// Answers the probes up to this number.
    Answer(u32, u32),
    /// Records that the import has failed. Its databases stay read-only.
    Abandon(u32),
    /// Like `Forget`, but records that the import has cut over.
    Complete(Completed),
    /// Refuses the request for a numbered cause, and all further ones until that is set to 0 again. So a request that was
    /// repeated just before the refusal starts no cut-over for which nobody waits.
    Refuse(u32, u32),
    /// Like a `Claim` of the databases that the import with the same `state` has, which leaves the list.
    Resume {
        /// The new import's id.
        id: u32,
        /// The number of the `--state` folder that both runs have.
        state: u32,
        /// The version that the import has seen.
        version: u32,
    },
    /// Like `Request`, for a source that is lost.
    RequestWithoutSource(u32),
    /// Records that a partition was recovered at this log time.
    Recovered(u64),
    /// Changes the fence with this id.
    Fence(u32, FenceStep),
    /// Sets which of the import's databases are loading.
    Load(u32, u32),
}

impl Following {
    /// The state of a cluster that has never had an import.
    pub(crate) const NONE: &Self = &Self {
        version: 0,
        imports: Vec::new(),
        completed: Vec::new(),
        fence: None,
        recovered_ms: None,
        loading: 0,
    };

    /// Grows with each change of [`Following::databases`] or [`Following::writers`], and with each claim.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The imports, the oldest first.
    pub fn imports(&self) -> &[Import] {
        &self.imports
    }

    /// The import with this id.
    pub fn import(&self, id: u32) -> Option<Import> {
        self.imports.iter().copied().find(|import| import.id == id)
    }

    /// The record of this import's cut-over.
    pub fn completed(&self, id: u32) -> Option<Completed> {
        self.completed.iter().copied().find(|completed| completed.id == id)
    }

    /// The import whose `--state` folder has this number.
    pub fn import_with_state(&self, state: u32) -> Option<Import> {
        self.imports.iter().copied().find(|import| import.folder.map(NonZeroU32::get) == Some(state))
    }

    /// The log time at which a partition was last recovered while an import with `--state` was listed. The partition may
    /// have lost writes that the import's place counts as applied.
    pub fn recovered_ms(&self) -> Option<u64> {
        self.recovered_ms
    }

    /// The set of all databases that are following. Those behind the fence of a cut-over follow nobody.
    pub fn databases(&self) -> u32 {
        let fenced = self.fence.map_or(0, |fence| fence.databases);
        self.imports.iter().fold(fenced, |all, import| all | import.databases)
    }

    /// The set of the databases whose keys an import or a restore is replacing. They refuse reads, also if that run dies.
    pub fn loading(&self) -> u32 {
        self.loading
    }

    /// The set of the databases that restores have claimed, also those that have died.
    pub fn restoring(&self) -> u32 {
        self.imports
            .iter()
            .filter(|import| import.is_restore())
            .fold(0, |all, restore| all | restore.databases)
    }

    /// The imports that may write, with bit n for the [mark](mark_of) n.
    fn writers(&self) -> u64 {
        let writers = self.imports.iter().filter(|import| import.databases != 0 && !import.is_replaced);
        writers.fold(0, |all, import| all | 1 << mark_of(import.id))
    }

    /// An id for a new import, near `random`. Its mark differs from those of the listed imports. Marks rotate with the
    /// version, so it also differs from that of an import which was forgotten lately, and may only be stalled.
    pub fn new_id(&self, random: u32) -> u32 {
        let first = (random >> 8) * MARKS + (self.version % u64::from(MARKS)) as u32;
        let is_free = |id: &u32| self.imports.iter().all(|import| mark_of(import.id) != mark_of(*id));
        (first..first + MARKS).find(is_free).unwrap_or(first)
    }

    /// Like [`Following::new_id`], for a restore.
    pub fn new_restore_id(&self, random: u32) -> u32 {
        FIRST_RESTORE_ID + self.new_id(random)
    }

    /// Applies a change.
    pub fn apply(&mut self, change: Change) {
        let before = (self.databases(), self.writers(), self.loading);
        match change {
            Change::Begin(id, databases) => {
                self.assign(id, databases);
                // Each import that stays has a database of its own, which bounds their number.
                self.imports.retain(|import| import.databases != 0);
            }
            Change::Request(id) | Change::RequestWithoutSource(id) => self.edit(id, |import| {
                import.is_promotion_requested = import.refusal == 0;
                import.is_source_lost = change != Change::Request(id);
            }),
            Change::Resume { id, state, version } => return self.resume(id, state, version),
            Change::Recovered(at_ms) => self.recovered_ms = self.recovered_ms.max(Some(at_ms)),
            Change::Fence(id, step) => self.change_fence(id, step),
            Change::Acknowledge(id) => self.edit(id, |import| import.is_promotion_requested = false),
            Change::Promote(id) => self.edit(id, |import| import.databases = 0),
            Change::Forget(id) => self.imports.retain(|import| import.id != id),
            Change::Claim { id, databases, version } => return self.claim(id, databases, version),
            Change::Probe(id, probe) => self.edit(id, |import| import.probes = import.probes.max(probe)),
            Change::Answer(id, probe) => {
                self.edit(id, |import| import.answered_probes = import.answered_probes.max(probe));
            }
            Change::Load(id, databases) => {
                let own = self.import(id).filter(|own| !own.is_replaced).map_or(0, |own| own.databases);
                self.loading = (self.loading & !own) | (databases & own);
            }
            Change::Abandon(id) => self.abandon(id),
            Change::Complete(completed) => self.complete(completed),
            Change::Refuse(id, cause) => self.edit(id, |import| {
                import.refusal = cause;
                import.is_promotion_requested &= cause == 0;
            }),
        }
        self.loading &= self.databases();
        self.version += u64::from((self.databases(), self.writers(), self.loading) != before);
    }

    /// Encodes the `Follow` command that gives a partition this state.
    pub fn encode_command(&self) -> Vec<u8> {
        let mut state = [&self.databases().to_le_bytes()[..], &self.writers().to_le_bytes()].concat();
        let has_restores = self.restoring() != 0;
        if self.loading != 0 || has_restores {
            state.extend_from_slice(&self.loading.to_le_bytes());
        }
        if has_restores {
            state.extend_from_slice(&self.restoring().to_le_bytes());
        }
        let args: [&[u8]; 2] = [&self.version.to_le_bytes(), &state];
        let mut body = Vec::new();
        CommandBody::encode(&mut body, Command::Follow as u16, Protocol::Resp2, args.iter());
        body
    }

    fn claim(&mut self, id: u32, databases: u32, version: u32) {
        // The sender has judged a list that has changed since, so a running import may have one of the databases by now.
        if version != self.version as u32 {
            return;
        }
        self.version += 1;
        self.assign(id, databases);
        self.imports.retain(|import| import.databases != 0 || !import.is_replaced);
        // Imports that were killed before they had a database would otherwise pile up.
        if self.imports.len() > IMPORTS_MAX
            && let Some(oldest) = self.imports.iter().position(|import| import.databases == 0)
        {
            self.imports.remove(oldest);
        }
    }

    fn resume(&mut self, id: u32, state: u32, version: u32) {
        if version == self.version as u32 {
            let earlier = self.import_with_state(state);
            self.imports.retain(|import| Some(*import) != earlier);
            self.claim(id, earlier.map_or(0, |earlier| earlier.databases), version);
            self.edit(id, |import| import.folder = NonZeroU32::new(state));
        }
    }

    fn abandon(&mut self, id: u32) {
        self.edit(id, |import| import.is_replaced = true);
        self.imports.retain(|import| import.id != id || import.databases != 0);
        self.completed.retain(|completed| completed.id != id);
    }

    fn complete(&mut self, completed: Completed) {
        if self.import(completed.id).is_some_and(|import| !import.is_replaced) {
            self.imports.retain(|import| import.id != completed.id);
            if self.completed.len() >= IMPORTS_MAX {
                self.completed.remove(0);
            }
            self.completed.push(completed);
        }
    }

    fn assign(&mut self, id: u32, databases: u32) {
        let own = self.import(id);
        self.take_from_fence(databases);
        // An import that has lost a database cannot be continued.
        let losers =
            self.imports.iter_mut().filter(|import| import.id != id && import.databases & databases != 0);
        losers.for_each(|import| import.folder = None);
        for import in &mut self.imports {
            import.is_replaced |= import.id != id && import.databases & databases != 0;
            import.databases &= !databases;
        }
        match own {
            Some(own) => self.edit(id, |import| import.databases = own.databases | databases),
            None => self.imports.push(Import {
                id,
                databases,
                is_promotion_requested: false,
                is_replaced: false,
                probes: 0,
                answered_probes: 0,
                refusal: 0,
                folder: None,
                is_source_lost: false,
            }),
        }
    }

    fn edit(&mut self, id: u32, edit: impl FnMut(&mut Import)) {
        self.imports.iter_mut().filter(|import| import.id == id).for_each(edit);
    }
}

impl Change {
    /// Whether a meta group with these rules knows the change.
    pub(crate) fn is_known_by(self, rules: Rules) -> bool {
        match self {
            Self::Complete(Completed { omissions: Some(_), .. }) => rules.records_cut_over_omissions(),
            Self::Begin(..)
            | Self::Request(_)
            | Self::Acknowledge(_)
            | Self::Promote(_)
            | Self::Forget(_) => rules.has_imports(),
            Self::Claim { .. }
            | Self::Probe(..)
            | Self::Answer(..)
            | Self::Abandon(_)
            | Self::Refuse(..)
            | Self::Complete(_) => rules.has_import_claims(),
            Self::Resume { .. } | Self::RequestWithoutSource(_) | Self::Recovered(_) => {
                rules.has_import_places()
            }
            Self::Fence(..) => rules.has_fences(),
            Self::Load(..) => rules.has_loading_databases(),
        }
    }
}

/// Whether an id is that of a [restore](Import::is_restore).
pub fn is_restore(id: u32) -> bool {
    id >= FIRST_RESTORE_ID
}

/// The mark, from 1 to 63, that the writes of an import carry in the log.
pub fn mark_of(id: u32) -> u8 {
    1 + (id % MARKS) as u8
}

/// Iterates over the databases of a set, ascending.
pub fn databases_in(set: u32) -> impl Iterator<Item = u8> {
    (0..crate::request::DATABASES).filter(move |database| set >> database & 1 == 1)
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetaChange;

    fn claim(following: &mut Following, id: u32, databases: u32) {
        following.apply(Change::Claim { id, databases, version: following.version() as u32 });
    }

    #[test]
    fn of_two_claims_on_one_version_only_the_first_counts() {
        for databases in [0, 1] {
            let mut following = Following::default();
            following.apply(Change::Claim { id: 7, databases, version: 0 });
            let first = following.clone();
            following.apply(Change::Claim { id: 8, databases, version: 0 });
            assert!(following == first && following.import(7).is_some());
        }
    }

    #[test]
    fn only_an_import_that_has_kept_its_databases_completes() {
        for (change, is_completed) in [
            (Change::Promote(7), true),
            (Change::Forget(7), false),
            (Change::Abandon(7), false),
            (Change::Begin(8, 0b01), false),
        ] {
            let mut following = Following::default();
            claim(&mut following, 7, 0b11);
            following.apply(change);
            claim(&mut following, 9, 0b100);
            following.apply(Change::Complete(Completed {
                id: 7,
                databases: 0b11,
                hold_s: 0,
                complete_until_s: 0,
                omissions: None,
            }));
            assert_eq!(following.completed(7).is_some(), is_completed, "{change:?}");
        }
    }

    #[test]
    fn a_restarted_import_gets_only_databases_that_nobody_else_could_write() {
        for (change, databases) in [
            (Change::Acknowledge(7), 0b11),
            (Change::Abandon(7), 0b11),
            (Change::Promote(7), 0),
            (Change::Forget(7), 0),
            (Change::Begin(9, 0b01), 0),
        ] {
            let mut following = Following::default();
            following.apply(Change::Resume { id: 7, state: 5, version: 0 });
            claim(&mut following, 7, 0b11);
            following.apply(change);
            following.apply(Change::Resume { id: 8, state: 5, version: following.version() as u32 });
            assert_eq!(following.import(8).unwrap().databases, databases, "{change:?}");
            assert_eq!(following.writers() >> mark_of(7) & 1, 0, "{change:?}");
        }
    }

    #[test]
    fn a_database_stays_loading_until_its_restore_or_a_later_one_is_forgotten() {
        let mut following = Following::default();
        let [first, second] = [FIRST_RESTORE_ID, FIRST_RESTORE_ID + 1];
        for (change, restoring, loading) in [
            (Change::Begin(7, 0b1000), 0, 0),
            (Change::Begin(first, 0b11), 0b11, 0),
            (Change::Load(first, 0b11), 0b11, 0b11),
            (Change::Abandon(first), 0b11, 0b11),
            (Change::Begin(second, 0b110), 0b111, 0b11),
            (Change::Forget(second), 0b001, 0b001),
            (Change::Forget(first), 0, 0),
        ] {
            following.apply(change);
            assert_eq!((following.restoring(), following.loading()), (restoring, loading), "{change:?}");
        }
    }

    #[test]
    fn the_id_tells_a_restore_from_an_import() {
        for random in [0, u32::MAX] {
            assert!(!is_restore(Following::NONE.new_id(random)));
            assert!(is_restore(Following::NONE.new_restore_id(random)));
        }
    }

    #[test]
    fn a_refusal_stops_requests_until_it_is_cleared() {
        let mut following = Following::default();
        claim(&mut following, 7, 1);
        for (change, is_requested) in [
            (Change::Request(7), true),
            (Change::Refuse(7, 4), false),
            (Change::Request(7), false),
            (Change::Refuse(7, 0), false),
            (Change::Request(7), true),
        ] {
            following.apply(change);
            assert_eq!(following.imports[0].is_promotion_requested, is_requested, "{change:?}");
        }
    }

    #[test]
    fn the_lists_are_bounded_and_keep_imports_with_databases() {
        let mut following = Following::default();
        claim(&mut following, 0, 1);
        for id in 1..100 {
            claim(&mut following, id, 0);
            following.apply(Change::Complete(Completed {
                id,
                databases: 2,
                hold_s: 0,
                complete_until_s: 0,
                omissions: None,
            }));
            claim(&mut following, 100 + id, 0);
        }
        assert_eq!([following.imports.len(), following.completed.len()], [IMPORTS_MAX; 2]);
        assert_eq!(following.databases(), 1);
    }

    #[test]
    fn an_import_that_loses_a_database_writes_no_more() {
        let mut following = Following::default();
        let old = following.new_id(5);
        following.apply(Change::Begin(old, 0b11));
        let (new, version) = (following.new_id(5), following.version());
        following.apply(Change::Begin(new, 0b01));
        assert_ne!(mark_of(old), mark_of(new));
        assert_eq!((following.writers(), following.version()), (1 << mark_of(new), version + 1));
    }

    #[test]
    fn the_version_counts_changes_of_the_set_and_repeats_change_nothing() {
        let mut following = Following::default();
        for (change, version, databases, imports) in [
            (Change::Begin(7, 0b011), 1, 0b011, 1),
            (Change::Begin(8, 0b110), 2, 0b111, 2),
            (Change::Request(7), 2, 0b111, 2),
            (Change::Begin(8, 0b001), 2, 0b111, 1),
            (Change::Forget(7), 2, 0b111, 1),
            (Change::Promote(8), 3, 0, 1),
            (Change::Forget(8), 3, 0, 0),
        ] {
            let json = MetaChange::Import(change).to_json();
            let Ok(MetaChange::Import(decoded)) = MetaChange::from_json(&json) else { panic!("{change:?}") };
            for _ in 0..2 {
                following.apply(decoded);
                let state = (following.version(), following.databases(), following.imports().len());
                assert_eq!(state, (version, databases, imports), "{change:?}");
            }
        }
    }
}
