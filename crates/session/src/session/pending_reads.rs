//! Keeps a client's writes from overtaking its own reads.

use crate::{ClientCommand, Slots, Ticket};
use ringfort_resp::{Command, Scope};
use ringfort_ring::{Slot, unsharded_slot};
use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hasher as _};

/// The keys touched by one client's unanswered reads.
///
/// A pipeline must behave as if its commands on one key ran one after the other. The partition ensures that a read sees
/// earlier writes. This type ensures that it does not see a later write of the same client: that write waits until the
/// reads of its keys are answered. Commands on other keys overtake freely.
///
/// At first only slots are compared, which costs nothing and is exact enough for keys without a hash tag. For a client
/// whose keys share a slot, [`PendingReads::refine`] turns on the comparison of keys.
#[derive(Debug, Default)]
pub struct PendingReads {
    /// In ticket order.
    reads: VecDeque<(Ticket, Access)>,
    compares_keys: bool,
}

/// A key, a slot or all slots that a command may touch.
#[derive(Debug, Clone, Copy)]
struct Access {
    /// A slot, or [`ALL_SLOTS`].
    slot: u16,
    /// The hash of a key, or [`ALL_KEYS`].
    key: u32,
}

/// Stands for every slot (DBSIZE), or for a range that is not tracked exactly (SCAN).
const ALL_SLOTS: u16 = u16::MAX;
/// Stands for every key of a slot. A key that happens to have this hash only causes needless waits.
const ALL_KEYS: u32 = 0;
/// Most keys of a command that are compared one by one. A command with more counts as touching its whole slot, which
/// bounds the work of a comparison.
const COMPARED_KEYS_MAX: usize = 16;
/// Most accesses that are recorded one by one. Beyond them, a read of several slots counts as touching all.
const RECORDED_MAX: usize = 4096;
/// Most comparisons for one write. A write of several slots that would need more waits for all reads.
const COMPARISONS_MAX: usize = 1 << 16;

impl Access {
    fn overlaps(self, other: Self) -> bool {
        let is_same_key = || self.key == other.key || self.key == ALL_KEYS || other.key == ALL_KEYS;
        self.slot == ALL_SLOTS || other.slot == ALL_SLOTS || self.slot == other.slot && is_same_key()
    }
}

impl PendingReads {
    /// Records a read that was handed to the host.
    #[inline]
    pub fn add(&mut self, command: &ClientCommand<'_>) {
        let recorded = self.reads.len();
        each_access(
            command,
            self.compares_keys,
            |keys| recorded + keys <= RECORDED_MAX,
            |access| {
                self.reads.push_back((command.ticket, access));
            },
        );
    }

    /// Forgets an answered command. Does nothing if the ticket is not a recorded read.
    #[inline]
    pub fn remove(&mut self, ticket: Ticket) {
        let reads = &mut self.reads;
        // Replies mostly arrive in request order, so try the front first.
        if reads.front().is_none_or(|(first, _)| ticket <= *first) {
            while reads.front().is_some_and(|(t, _)| *t == ticket) {
                reads.pop_front();
            }
            return;
        }
        let start = reads.partition_point(|(t, _)| *t < ticket);
        let count = reads.range(start..).take_while(|(t, _)| *t == ticket).count();
        reads.drain(start..start + count);
    }

    /// The ticket of the oldest unanswered read.
    #[inline]
    pub fn oldest(&self) -> Option<Ticket> {
        self.reads.front().map(|(ticket, _)| *ticket)
    }

    /// Whether an unanswered read touches `slot`.
    #[inline]
    pub fn has(&self, slot: Slot) -> bool {
        self.reads.iter().any(|(_, read)| read.slot == slot.0 || read.slot == ALL_SLOTS)
    }

    /// Whether `write` has to wait: put it back into its session until the next command is answered.
    #[inline]
    pub fn conflicts_with(&self, write: &ClientCommand<'_>) -> bool {
        let mut is_conflict = false;
        if !self.reads.is_empty() {
            each_access(
                write,
                self.compares_keys,
                |keys| keys * self.reads.len() <= COMPARISONS_MAX,
                |access| {
                    is_conflict = is_conflict
                        || match access {
                            Access { slot, key: ALL_KEYS } if slot != ALL_SLOTS => self.has(Slot(slot)),
                            _ => self.reads.iter().any(|(_, read)| read.overlaps(access)),
                        };
                },
            );
        }
        is_conflict
    }

    /// Compares keys instead of slots from now on, if `write`, which has to wait, is in an unsharded database or has a
    /// tag. The next write of such a client is likely to share the slot of a read, but not its key.
    #[cold]
    pub fn refine(&mut self, write: &ClientCommand<'_>) {
        let is_tagged =
            write.args.keys(write.spec).next().is_some_and(|key| write.implied_tags.is_tagged(key));
        self.compares_keys |= is_tagged || unsharded_slot(write.database()).is_some();
    }
}

/// Visits what a command may touch. `is_affordable` says whether so many keys of several slots are visited one by one.
#[inline(always)]
fn each_access(
    command: &ClientCommand<'_>,
    compares_keys: bool,
    is_affordable: impl FnOnce(usize) -> bool,
    mut visit: impl FnMut(Access),
) {
    let whole = |slot| Access { slot, key: ALL_KEYS };
    match command.slots {
        Slots::None => visit(whole(ALL_SLOTS)),
        Slots::One(_)
            if command.spec.scope == Scope::Cursor && unsharded_slot(command.database()).is_none() =>
        {
            visit(whole(ALL_SLOTS));
        }
        Slots::One(slot) if compares_keys => each_key(command, slot, &mut visit),
        Slots::One(slot) => visit(whole(slot.0)),
        Slots::Many => {
            if command.spec.command == Command::Exec || !is_affordable(command.args.len()) {
                return visit(whole(ALL_SLOTS));
            }
            command.args.keys(command.spec).for_each(|key| visit(whole(command.implied_tags.slot_of(key).0)));
        }
    }
}

/// Visits the keys of a command in `slot`, or the whole slot if the command may touch keys that it does not name.
#[inline(never)]
fn each_key(command: &ClientCommand<'_>, slot: Slot, visit: &mut dyn FnMut(Access)) {
    let ClientCommand { spec, args, .. } = command;
    let keys = || args.keys(spec);
    let has_unnamed_keys =
        spec.command.is_script() || matches!(spec.command, Command::Exec | Command::Sort | Command::SortRo);
    if has_unnamed_keys || !(1..=COMPARED_KEYS_MAX).contains(&keys().take(COMPARED_KEYS_MAX + 1).count()) {
        return visit(Access { slot: slot.0, key: ALL_KEYS });
    }
    for key in keys() {
        // The database is left out of the hash, because MOVE and COPY touch a key in two of them.
        let mut hasher = DefaultHasher::new();
        hasher.write(key);
        visit(Access { slot: slot.0, key: hasher.finish() as u32 });
    }
}
