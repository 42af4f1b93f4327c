//! Joins a worker's turn to those who [watch](crate::worker::hubs) it. Until the first one comes that costs a branch.

use super::{WorkerCore, touch};
use crate::clock::Now;
use crate::log::Disk;
use crate::worker::hubs::{Holder, Watchers};
use ringfort_ring::PartitionId;
use ringfort_wire::watch::Watch;
use ringfort_wire::{GroupId, WireError};

fn group_of(partition: u16) -> u16 {
    GroupId::of(PartitionId(partition)).0
}

impl<D: Disk> WorkerCore<D> {
    /// Whether anybody stands in a line of a partition that is led here.
    pub fn has_lines(&self) -> bool {
        self.watchers.as_deref().is_some_and(Watchers::has_lines)
    }

    /// Takes the body of a [`Watch`].
    pub(super) fn take_watch(&mut self, holder: Holder, body: &[u8]) -> Result<(), WireError> {
        let watch = Watch::decode(body)?;
        if self.watchers.is_none() {
            self.watchers = Some(Box::new(Watchers::new(&self.options.limits)));
            self.notice_offices(0..self.is_dirty.len() as u16);
        }
        self.watchers.as_mut().map_or(Ok(()), |watchers| watchers.take(holder, &watch, &mut self.ports))
    }

    /// Whether the links are to be flushed before the peers: no follower may hear of a commit whose events have not left, or a
    /// kill between the two would cut their subscribers. Asking clears it.
    pub(in crate::worker) fn take_unsent_events(&mut self) -> bool {
        self.watchers.as_deref_mut().is_some_and(Watchers::take_unsent_events)
    }

    /// At the start of a turn, before any office can end.
    #[inline(never)]
    pub(super) fn prepare_watchers(&mut self, now: Now) {
        let Some(watchers) = &mut self.watchers else { return };
        watchers.answer_publishers(&mut self.ports);
        watchers.follow_map(&mut self.ports);
        watchers.await_rounds(|partition| {
            let Some(group) = self.groups.get_mut(group_of(partition)) else { return u64::MAX };
            let round = group.await_round();
            if group.must_renew(now) {
                touch(&mut self.is_dirty, &mut self.dirty, group.id().0);
            }
            round
        });
        for partition in watchers.receiving() {
            let Some(group) = self.groups.get_mut(group_of(partition)) else { continue };
            watchers.receive(partition, group, now);
            if group.must_renew(now) {
                touch(&mut self.is_dirty, &mut self.dirty, group.id().0);
            }
        }
    }

    /// After the turn has driven the groups `touched`. `now` was read after all publications had come.
    #[inline(never)]
    pub(super) fn serve_watchers(&mut self, touched: &[u16], now: Now) {
        self.notice_offices(touched.iter().copied());
        let Some(watchers) = &mut self.watchers else { return };
        let proven = |partition, office| {
            let group = self.groups.get(group_of(partition)).filter(|group| group.office() == Some(office));
            group.map_or(0, |group| group.proven_round(now))
        };
        watchers.vouch(proven, &mut self.ports);
        watchers.publish(proven, &mut self.ports);
        watchers.serve_lines(|partition| self.groups.get(group_of(partition)), now, &mut self.ports);
        watchers.end_turn(&mut self.ports);
    }

    /// A replica has ended, perhaps between two turns.
    pub(super) fn end_office(&mut self, partition: PartitionId) {
        if let Some(watchers) = &mut self.watchers {
            watchers.answer_publishers(&mut self.ports);
            watchers.notice(partition.0, None, &mut self.ports);
        }
    }

    fn notice_offices(&mut self, groups: impl Iterator<Item = u16>) {
        let Some(watchers) = &mut self.watchers else { return };
        for PartitionId(partition) in groups.filter_map(|id| GroupId(id).partition()) {
            watchers.notice(partition, self.groups.get(group_of(partition)), &mut self.ports);
        }
    }
}
