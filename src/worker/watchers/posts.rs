//! The offices that a worker holds, as hubs know them: from the election to the farewell.

use super::Watchers;
use super::publications::Queue;
use crate::shard::Group;
use crate::worker::ports::PortTable;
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
    /// The classes of the store's changes that anybody here needs.
    wanted_changes: u16,
}

impl Post {
    pub(super) fn note(&self, partition: u16) -> Note<'static> {
        let Self { office, previous_term, has_told, .. } = *self;
        Note::Office { partition, office, previous_term, has_told }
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
        }
        if let Some((group, office)) = group.zip(office) {
            let post = Post {
                office,
                previous_term: group.previous_term(),
                has_told: false,
                publications: Queue::default(),
                wanted_changes: 0,
            };
            self.hubs.tell_all(&post.note(partition), ports);
            self.posts.insert(partition, post);
        }
    }

    /// Comes before a replica applies anything: a leader tells also of what its predecessor has logged.
    #[inline(never)]
    pub(in crate::worker) fn before_apply(&mut self, group: &mut Group, ports: &mut PortTable) {
        let Some(partition) = group.id().partition() else { return };
        self.notice(partition.0, Some(group), ports);
        group.watch_changes(
            self.posts.get(&partition.0).map_or(0, |post| post.wanted_changes)
                | self.lines.wanted_changes(partition.0),
        );
    }

    /// Comes after it: the one place that takes the store's changes.
    #[inline(never)]
    pub(in crate::worker) fn after_apply(&mut self, group: &mut Group) {
        let changes = group.take_changes();
        if let Some(partition) = group.id().partition() {
            self.lines.take_changes(partition.0, &changes);
        }
    }
}
