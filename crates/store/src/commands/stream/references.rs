//! KEEPREF, DELREF and ACKED, which say what a deletion does about the groups that still refer to an entry.

use crate::{
    commands::is_option,
    task::{CHANGE, Pace, SEARCH},
    types::stream::{Group, Groups, StreamId},
};

/// Steps to remove an entry from the pending entries list of one group.
pub(super) const ACKNOWLEDGEMENT: usize = 3 * CHANGE;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Policy {
    /// The entry is deleted, and stays pending.
    #[default]
    KeepRef,
    /// The entry is deleted, also from the pending entries of all groups.
    DelRef,
    /// The entry is deleted only if all groups have read and acknowledged it.
    Acked,
}

impl Policy {
    pub(super) fn parse(word: &[u8]) -> Option<Self> {
        let all = [("keepref", Self::KeepRef), ("delref", Self::DelRef), ("acked", Self::Acked)];
        all.into_iter().find(|(name, _)| is_option(word, name)).map(|(_, policy)| policy)
    }

    /// Estimates the steps to delete `len` entries one by one.
    pub(super) fn steps(self, groups: &Groups, len: usize) -> usize {
        let groups_len = if self == Self::KeepRef { 0 } else { groups.all().0 };
        len.saturating_mul(SEARCH + CHANGE + groups_len * ACKNOWLEDGEMENT).saturating_add(groups_len)
    }
}

/// Applies a [`Policy`] to the groups of one stream, during one command.
pub(super) struct References {
    policy: Policy,
    /// The groups that the policy concerns.
    groups: Vec<Group>,
    /// No entry after this ID may be deleted, because a group has yet to read it.
    pub(super) deletable_max: StreamId,
}

impl References {
    pub(super) async fn new(policy: Policy, groups: &Groups, pace: &mut Pace) -> Self {
        let mut references = Self { policy, groups: Vec::new(), deletable_max: StreamId::MAX };
        if policy == Policy::KeepRef {
            return references;
        }
        for (_, group) in groups.all().1 {
            if policy == Policy::Acked {
                references.deletable_max = references.deletable_max.min(group.last_id);
            }
            references.groups.push(group);
            pace.spend(1).await;
        }
        references
    }

    /// Returns whether an entry may be deleted. Under DELREF, it is then no longer pending.
    pub(super) async fn prepare_deletion(&self, groups: &mut Groups, id: StreamId, pace: &mut Pace) -> bool {
        if id > self.deletable_max {
            return false;
        }
        for group in &self.groups {
            pace.spend(SEARCH).await;
            if groups.pending(group, id).is_some() {
                if self.policy == Policy::Acked {
                    return false;
                }
                groups.remove_pending(group, id);
                pace.spend(ACKNOWLEDGEMENT).await;
            }
        }
        true
    }
}
