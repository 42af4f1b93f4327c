//! One bound on the replies that all partitions of a worker keep for their sessions.
//!
//! Each partition has a bound of its own, but a large reply in each of many partitions would still exhaust a node. A worker
//! that holds too much drops the replies of the partitions that have held theirs longest. That changes no replicated state, and
//! shows only if such a write is sent again and this replica has to answer it.

use crate::shard::Group;
use crate::shard::limits::Limits;
use crate::worker::core::context::groups::Groups;

/// A worker keeps this multiple of `reply_room_bytes`, 384 MiB by default: a reply of some megabytes in each of 64 partitions.
const KEPT_ROOMS: usize = 48;
/// A partition that holds no more than this is not counted, so that ordinary writes pay only for a comparison.
const UNCOUNTED_BYTES: usize = 64 << 10;

/// The groups that hold many bytes of replies.
#[derive(Debug)]
pub(super) struct KeptReplies {
    /// Group ids, in the order in which they came to hold their replies.
    holders: Vec<u16>,
    bytes_max: usize,
}

impl KeptReplies {
    pub(super) fn new(limits: &Limits) -> Self {
        Self { holders: Vec::new(), bytes_max: limits.reply_room_bytes.saturating_mul(KEPT_ROOMS) }
    }

    /// Whether [`Self::bound`] must follow what a group has just applied.
    #[inline]
    pub(super) fn counts(group: &Group) -> bool {
        group.held_reply_bytes() > UNCOUNTED_BYTES
    }

    /// Adds group `id` as the newest holder, and drops the replies of older ones while the worker holds too much.
    #[cold]
    pub(super) fn bound(&mut self, id: u16, groups: &mut Groups) {
        self.holders.retain(|&other| other != id && groups.get(other).is_some_and(Self::counts));
        let mut bytes: usize = self
            .holders
            .iter()
            .chain([&id])
            .filter_map(|&id| groups.get(id))
            .map(Group::held_reply_bytes)
            .sum();
        for &oldest in &self.holders {
            if bytes <= self.bytes_max {
                break;
            }
            bytes -= groups.get_mut(oldest).map_or(0, Group::drop_replies);
        }
        self.holders.push(id);
    }
}

#[cfg(test)]
impl super::Rounds {
    pub(crate) fn limit_kept_replies(&mut self, bytes_max: usize) {
        self.kept_replies.bytes_max = bytes_max;
    }
}
