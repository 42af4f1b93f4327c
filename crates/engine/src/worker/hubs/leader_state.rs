//! Tracks the leader terms of a worker's replicas for the hubs, and announces the start and end of each.

use super::events::KeyspaceEvents;
use super::lost_runs::LostRuns;
use super::publications::PublicationQueue;
use super::sequencer::Sequencer;
use super::{AttachedHubs, HubService};
use crate::shard::{Group, Origin};
use crate::worker::ports::PortTable;
use ringfort_store::{Change, DATABASES, Event};
use ringfort_wire::hub::HubEvent;
use ringfort_wire::leads::LeaderTerm;
use ringfort_wire::map::split::with_splits;

/// The state that a leader keeps for hubs during one leader term.
#[derive(Debug)]
pub(in crate::worker) struct LeaderState {
    pub(super) leader_term: LeaderTerm,
    previous_term: u64,
    /// The number of splits that have led to this partition.
    splits: u8,
    /// The [`HubEvent::Sealed`] of the partition's seal, as the hubs know it.
    pub(super) sealed: Option<HubEvent<'static>>,
    /// Whether anything was published in this term, which a hub that attaches now may have missed.
    pub(super) has_published: bool,
    pub(super) publications: PublicationQueue,
    pub(super) sequencer: Sequencer,
    pub(super) lost_runs: LostRuns,
    /// The last entry that is fully applied. `started_index` is the last that is at least partly applied.
    applied: u64,
    pub(super) started_index: u64,
    /// For the entries being applied, by log index, the origin of each operation. Filled only while clients cache keys.
    origins: Vec<(u64, Vec<Origin>)>,
}

impl LeaderState {
    /// The events that announce this leader term to a hub.
    pub(super) fn initial_events(
        &self,
        partition: u16,
        events: &KeyspaceEvents,
    ) -> impl Iterator<Item = HubEvent<'static>> + use<> {
        let Self { leader_term, previous_term, has_published, started_index, .. } = *self;
        let unreported = events.is_on().then_some(HubEvent::Untold { partition, index: started_index });
        std::iter::once(HubEvent::LeaderTerm {
            partition: with_splits(partition, self.splits),
            leader_term,
            previous_term,
            has_told: has_published,
        })
        .chain(unreported)
    }

    /// Tells the hubs of a new seal. That must follow the keyspace events of all earlier entries.
    fn follow_seal(&mut self, partition: u16, group: &Group, hubs: &mut AttachedHubs, ports: &mut PortTable) {
        let sealed = group.seal().map(|seal| HubEvent::Sealed { partition, attempt: seal.number });
        if std::mem::replace(&mut self.sealed, sealed) != sealed
            && let Some(sealed) = sealed
        {
            let listening = hubs.attached.values().filter(|hub| hub.is_listening);
            for route in listening.map(|hub| hub.route).collect::<Vec<_>>() {
                hubs.put(route, ports, |out| sealed.encode(out));
            }
        }
    }
}

impl HubService {
    /// Checks whether a partition's replica has gained or lost leadership, and notifies the hubs. `group` is `None` if
    /// the replica was removed.
    pub(in crate::worker) fn check_leader_term(
        &mut self,
        partition: u16,
        group: Option<&Group>,
        ports: &mut PortTable,
    ) {
        let leader_term = group.and_then(Group::leader_term);
        if leader_term == self.leader_states.get(&partition).map(|leader| leader.leader_term) {
            return;
        }
        // End the old term first: the replica may have lost and regained leadership since the last check.
        if self.leader_states.remove(&partition).is_some() {
            self.blocking.end_leader_term(partition);
            self.hubs.broadcast(&HubEvent::Farewell { partition }, ports);
            self.caches.end_leader_term(partition);
        }
        if let Some((group, leader_term)) = group.zip(leader_term) {
            let mut leader = LeaderState {
                leader_term,
                previous_term: group.previous_term(),
                splits: ports.map.as_ref().map_or(0, |map| map.splits()),
                sealed: None,
                has_published: false,
                publications: PublicationQueue::default(),
                sequencer: Sequencer::default(),
                lost_runs: LostRuns::default(),
                applied: group.raft().applied_index(),
                started_index: group.started_index(),
                origins: Vec::new(),
            };
            leader
                .initial_events(partition, &self.events)
                .for_each(|event| self.hubs.broadcast(&event, ports));
            leader.follow_seal(partition, group, &mut self.hubs, ports);
            self.leader_states.insert(partition, leader);
        }
    }

    /// Selects which changes the store records. Call it before the replica applies anything, because a leader also
    /// publishes the changes of its predecessor's entries.
    #[inline(never)]
    pub(in crate::worker) fn before_apply(&mut self, group: &mut Group, ports: &mut PortTable) {
        let Some(partition) = group.id().partition() else { return };
        self.check_leader_term(partition.0, Some(group), ports);
        let is_cached = self.is_cached(partition.0);
        let Some(leader) = self.leader_states.get_mut(&partition.0) else { return group.record_changes(0) };
        if is_cached {
            leader
                .origins
                .extend(group.committed_origins().map(|(index, origins)| (index, origins.to_vec())));
        }
        let classes = self.events.wanted() | self.blocking.wanted_changes(partition.0);
        group.record_changes(if is_cached { u16::MAX } else { classes });
    }

    /// Hands the changes of the applied entries to blocked clients, caches and keyspace events. Nothing else takes the
    /// store's changes.
    #[inline(never)]
    pub(in crate::worker) fn after_apply(&mut self, group: &mut Group, ports: &mut PortTable) {
        let (mut changes, has_gap) = (group.take_changes(), group.take_changes_gap());
        let announced = group.take_announced();
        if has_gap {
            // Any key may have changed, which caches and blocked clients learn as they do of a flush.
            changes.extend((0..DATABASES).map(|database| flush_of(database, group.started_index())));
        }
        let Some(partition) = group.id().partition().map(|partition| partition.0) else { return };
        self.blocking.take_changes(partition, &changes);
        if group.has_reserved_keys() {
            self.tend_marks(partition);
        }
        let Some(leader) = self.leader_states.get_mut(&partition) else { return };
        let (applied, origins) = (group.raft().applied_index(), std::mem::take(&mut leader.origins));
        let has_advanced = std::mem::replace(&mut leader.applied, applied) < applied;
        leader.started_index = group.started_index();
        if has_gap && self.events.is_on() {
            // The hubs disconnect the subscribers of keyspace events, rather than let them miss some unnoticed.
            self.hubs.broadcast(&HubEvent::Untold { partition, index: leader.started_index }, ports);
        }
        if !changes.is_empty() && self.is_cached(partition) {
            let origin_of = |change: &Change| {
                let of_entry = origins.iter().find(|(index, _)| *index == change.index);
                of_entry.and_then(|(_, all)| all.get(change.position).copied()).unwrap_or(Origin::None)
            };
            self.invalidate(partition, &changes, origin_of, ports);
        }
        self.publish_changes(partition, (&changes, &announced), has_advanced.then_some(applied), ports);
        if let Some(leader) = self.leader_states.get_mut(&partition) {
            leader.follow_seal(partition, group, &mut self.hubs, ports);
        }
    }
}

/// The change that stands for a flush of `database` by the entry at `index`.
fn flush_of(database: u8, index: u64) -> Change {
    Change {
        event: Event::Flush,
        key: Vec::new(),
        database,
        is_new: false,
        index,
        position: 0,
        number: 0,
        module_command: None,
        stamp: (0, 0),
    }
}
