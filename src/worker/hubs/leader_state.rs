//! The offices that a worker holds, as hubs know them: from the election to the farewell.

use super::Watchers;
use super::events::Events;
use super::publications::Queue;
use crate::shard::{Group, Origin};
use crate::worker::ports::PortTable;
use ringfort_store::Change;
use ringfort_wire::leads::Office;
use ringfort_wire::watch::Note;

/// What a leader keeps for hubs while one office lasts.
#[derive(Debug)]
pub(in crate::worker) struct Post {
    pub(super) office: Office,
    previous_term: u64,
    /// Whether a hub that attaches now may have missed something.
    pub(super) has_told: bool,
    pub(super) publications: Queue,
    /// The last entry that is applied whole, and the last of which anything is.
    applied: u64,
    pub(super) begun: u64,
    /// While keys are cached: by the indexes of the entries that are being applied, who has asked for their operations.
    origins: Vec<(u64, Vec<Origin>)>,
}

impl Post {
    /// What a hub is told first of it.
    pub(super) fn notes(
        &self,
        partition: u16,
        events: &Events,
    ) -> impl Iterator<Item = Note<'static>> + use<> {
        let Self { office, previous_term, has_told, begun, .. } = *self;
        let untold = events.is_on().then_some(Note::Untold { partition, index: begun });
        std::iter::once(Note::Office { partition, office, previous_term, has_told }).chain(untold)
    }
}

impl Watchers {
    /// Looks whether a partition's replica has come to lead, leads no more, or has ended.
    pub(in crate::worker) fn notice(&mut self, partition: u16, group: Option<&Group>, ports: &mut PortTable) {
        let office = group.and_then(Group::office);
        if office == self.posts.get(&partition).map(|post| post.office) {
            return;
        }
        if self.posts.remove(&partition).is_some() {
            self.lines.end_office(partition);
            self.hubs.tell_all(&Note::Farewell { partition }, ports);
            self.caches.end_office(partition);
        }
        if let Some((group, office)) = group.zip(office) {
            let post = Post {
                office,
                previous_term: group.previous_term(),
                has_told: false,
                publications: Queue::default(),
                applied: group.raft().applied_index(),
                begun: group.begun_index(),
                origins: Vec::new(),
            };
            post.notes(partition, &self.events).for_each(|note| self.hubs.tell_all(&note, ports));
            self.posts.insert(partition, post);
        }
    }

    /// Comes before a replica applies anything: a leader tells also of what its predecessor has logged.
    #[inline(never)]
    pub(in crate::worker) fn before_apply(&mut self, group: &mut Group, ports: &mut PortTable) {
        let Some(partition) = group.id().partition() else { return };
        self.notice(partition.0, Some(group), ports);
        let is_cached = self.is_cached(partition.0);
        let Some(post) = self.posts.get_mut(&partition.0) else { return group.watch_changes(0) };
        if is_cached {
            post.origins.extend(group.committed_origins().map(|(index, origins)| (index, origins.to_vec())));
        }
        let classes = self.events.wanted() | self.lines.wanted_changes(partition.0);
        group.watch_changes(if is_cached { u16::MAX } else { classes });
    }

    /// Comes after it: the one place that takes the store's changes.
    #[inline(never)]
    pub(in crate::worker) fn after_apply(&mut self, group: &mut Group, ports: &mut PortTable) {
        let changes = group.take_changes();
        let Some(partition) = group.id().partition().map(|partition| partition.0) else { return };
        self.lines.take_changes(partition, &changes);
        let Some(post) = self.posts.get_mut(&partition) else { return };
        let (applied, origins) = (group.raft().applied_index(), std::mem::take(&mut post.origins));
        let has_advanced = std::mem::replace(&mut post.applied, applied) < applied;
        post.begun = group.begun_index();
        if !changes.is_empty() && self.is_cached(partition) {
            let origin_of = |change: &Change| {
                let of_entry = origins.iter().find(|(index, _)| *index == change.index);
                of_entry.and_then(|(_, all)| all.get(change.position).copied()).unwrap_or(Origin::None)
            };
            self.invalidate(partition, &changes, origin_of, ports);
        }
        self.tell_events(partition, &changes, has_advanced.then_some(applied), ports);
    }
}
