//! Which groups a turn has to visit.
//!
//! A worker may have hundreds of groups, and most of them have nothing to do in a given turn. Every input that gives a group work
//! puts the group into the [`RunQueue`], so the cost of a turn depends only on the groups that have work.

/// The groups with work to do, and the lists that a turn reuses so that it does not allocate.
#[derive(Debug)]
pub(crate) struct RunQueue {
    /// Groups for the next round, in the order in which they were scheduled.
    queue: Vec<u16>,
    /// By group id: whether the group still waits for a round. This keeps duplicates out of `queue`.
    is_queued: Vec<bool>,
    /// Groups with committed entries to apply. Empty between rounds.
    to_apply: Vec<u16>,
    /// Buffer for the groups that a turn has driven. Empty between turns.
    driven: Vec<u16>,
}

impl RunQueue {
    /// Creates an empty queue for the group ids `0..groups_len`.
    pub(crate) fn new(groups_len: usize) -> Self {
        Self {
            queue: Vec::new(),
            is_queued: vec![false; groups_len],
            to_apply: Vec::new(),
            driven: Vec::new(),
        }
    }

    /// Makes room for the group ids `0..groups_len` after a split.
    pub(crate) fn grow(&mut self, groups_len: usize) {
        self.is_queued.resize(groups_len, false);
    }

    /// Number of groups in the cluster, including the meta group.
    pub(crate) fn groups_len(&self) -> usize {
        self.is_queued.len()
    }

    /// Whether no group waits for a round.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Whether a group waits for a round.
    #[inline]
    pub(crate) fn contains(&self, group: u16) -> bool {
        self.is_queued[usize::from(group)]
    }

    /// Schedules a group for the next round, unless it is scheduled already. An unknown id is ignored.
    #[inline]
    pub(crate) fn push(&mut self, group: u16) {
        if let Some(flag) = self.is_queued.get_mut(usize::from(group))
            && !std::mem::replace(flag, true)
        {
            self.queue.push(group);
        }
    }

    /// Moves the scheduled groups to the end of `driven`. Each still counts as scheduled until [`Self::start_driving`].
    #[inline]
    pub(crate) fn start_round(&mut self, driven: &mut Vec<u16>) {
        driven.append(&mut self.queue);
    }

    /// Records that a group's round starts, so that work which arises from now on schedules the group again.
    #[inline]
    pub(crate) fn start_driving(&mut self, group: u16) {
        self.is_queued[usize::from(group)] = false;
    }

    /// Moves those of `groups` that are scheduled, and for which `only_applies` holds, to the groups that apply in this round.
    #[inline]
    pub(crate) fn skip_round(&mut self, groups: &[u16], mut only_applies: impl FnMut(u16) -> bool) {
        for &group in groups {
            if self.contains(group) && only_applies(group) {
                self.is_queued[usize::from(group)] = false;
                self.to_apply.push(group);
            }
        }
        self.queue.retain(|&group| self.is_queued[usize::from(group)]);
    }

    /// Records that a group has committed entries to apply in this round.
    #[inline]
    pub(crate) fn push_to_apply(&mut self, group: u16) {
        self.to_apply.push(group);
    }

    /// Takes the groups with entries to apply, if there are any. Return the drained list with [`Self::reuse_to_apply`].
    #[inline]
    pub(crate) fn take_to_apply(&mut self) -> Option<Vec<u16>> {
        (!self.to_apply.is_empty()).then(|| std::mem::take(&mut self.to_apply))
    }

    /// Keeps the drained list from [`Self::take_to_apply`] for the next round.
    #[inline]
    pub(crate) fn reuse_to_apply(&mut self, drained: Vec<u16>) {
        self.to_apply = drained;
    }

    /// Lends an empty list for the groups that a turn drives. Return it with [`Self::end_turn`].
    #[inline]
    pub(crate) fn start_turn(&mut self) -> Vec<u16> {
        std::mem::take(&mut self.driven)
    }

    /// Keeps the list from [`Self::start_turn`] for the next turn.
    #[inline]
    pub(crate) fn end_turn(&mut self, mut driven: Vec<u16>) {
        driven.clear();
        self.driven = driven;
    }
}
