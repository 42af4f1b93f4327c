//! The queues of the slots that transactions hold or await.
//!
//! A *member* is a hold, or a write that has met a queue. It stands in the queues of all its slots at once, in the order of
//! the log, so no member is overtaken and no two members wait for each other. When it is first in all of them, a write is
//! executed and leaves, and a hold is granted and stays.
//!
//! A hold may have only some keys of a slot. Holds of different keys are then all first in that slot's queue, and a write of
//! yet another key does not join it. Whoever must wait in a slot takes the whole slot; see [`NameIndex`].
//!
//! A member also stays while one of its keys is [reserved](super::reserved). The claims of blocked clients alone overtake the
//! members that wait, since those may be waiting for them.
//!
//! The holds of batches are members too, but stand in no queue; [`sharing`] has their rules.
//!
//! # Invariants
//! - Between two operations of the log, every member that is first in all its queues is a granted hold, meets a reservation,
//!   or is held up by a batch.
//! - Between two entries, nothing waits behind a hold that was granted or last renewed [`PATIENCE_MS`] ago.

mod sharing;

pub(super) use sharing::Batch;

use super::claim::Claim;
use super::decisions::{put_body, take_body};
use super::name_index::{NameIndex, Place, Rank};
use super::slots::slots_among;
use super::{Conditions, HoldOverlay, Staged};
use bytes::Bytes;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::PartitionId;
use ringfort_wire::distributed::{ALL_HOLDS, AttemptId, HoldName, OrderedBatch};
use ringfort_wire::entry::Op;
use ringfort_wire::frame::{Reader, WireError};
use std::collections::VecDeque;

/// Log time after which a granted hold is *stuck*, and commands are refused instead of waiting for it. A finisher ends the
/// hold of a dead proxy much sooner, and a living proxy renews it, so a hold gets stuck only if its home has no majority.
pub(crate) const PATIENCE_MS: u64 = 3000;
/// Most waiting writes and holds in one partition.
pub(crate) const WAITING_MAX: usize = 16_384;
/// Bytes of waiting writes at which a partition lets no more wait. The write that crosses the limit is still accepted.
pub(crate) const WAITING_BYTES_MAX: usize = 16 << 20;
/// Bytes that a waiting member counts for each of its names.
const NAME_BYTES: usize = 32;
/// Added to the count of a member's names in a snapshot, if some are those of keys.
const HAS_KEYS: u16 = 1 << 15;

/// A hold in the queues of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HoldView {
    /// The attempt that has asked for the hold.
    pub attempt: AttemptId,
    /// The hold's number among those of its attempt in this partition.
    pub number: u8,
    /// The hold's slots and keys, ascending.
    pub names: Vec<HoldName>,
    /// The log time of the grant; `None` while the hold waits.
    pub granted_ms: Option<u64>,
    /// The partition that decides the attempt.
    pub home: PartitionId,
    /// The names that a shared hold writes; `None` for an exclusive one.
    pub written: Option<Vec<HoldName>>,
}
/// Marks a renewed hold in a snapshot.
const RENEWED: u8 = 0x7f;
/// Marks a member with the priority of a claim in a snapshot.
const CLAIM: u8 = 0x7e;
/// Marks a shared hold in a snapshot.
const SHARED: u8 = 0x7d;
/// The number with which a `Try` or a write names the first granted hold of its attempt.
pub(super) const FIRST_HOLD: u8 = 0;

/// The place of an operation in the log. It names the member that the operation has become.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OpId {
    pub(crate) index: u64,
    pub(crate) position: u16,
}

impl OpId {
    pub(super) const MIN: Self = Self { index: 0, position: 0 };
    const MAX: Self = Self { index: u64::MAX, position: u16::MAX };
}

/// The session and the seq of an operation; both 0 if it has no session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::shard::machine) struct Sender {
    pub(in crate::shard::machine) session: u64,
    pub(in crate::shard::machine) seq: u64,
}

impl Sender {
    pub(in crate::shard::machine) fn of(op: &Op<'_>) -> Self {
        Self { session: op.session, seq: if op.session == 0 { 0 } else { op.seq } }
    }
}

/// What a member does when it is first in all its queues.
#[derive(Debug)]
pub(super) enum Operation {
    /// Executes this encoded command.
    Write(Bytes),
    Hold(Hold),
}

#[derive(Debug)]
pub(super) struct Hold {
    pub(super) attempt: AttemptId,
    pub(super) number: u8,
    pub(super) home: PartitionId,
    /// The logical bytes that the attempt has announced for these slots.
    pub(super) growth: u64,
    /// Whether the attempt is that of an import.
    pub(super) is_import: bool,
    /// `None` while the hold waits.
    pub(super) grant: Option<Conditions>,
    /// `Some` if the hold is shared.
    pub(super) batch: Option<Box<Batch>>,
}

impl Hold {
    /// Grants the hold under the partition's `present` conditions.
    pub(super) fn grant(&mut self, mut present: Conditions) {
        present.is_import = self.is_import;
        self.grant = Some(present);
    }
}

/// Where a member joins its queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Priority {
    /// At the end.
    Normal,
    /// Ahead of the waiting members of normal priority, because it is the claim of a blocked client.
    Claim,
}

#[derive(Debug)]
pub(super) struct Member {
    pub(super) sender: Sender,
    /// [Normalized](HoldName::normalize).
    pub(super) names: Vec<HoldName>,
    pub(super) priority: Priority,
    /// The number of queues in which the member is not first.
    blocked: usize,
    pub(super) operation: Operation,
    pub(super) claim: Claim,
    /// The log time of a granted hold's last `Renew`.
    renewed_ms: Option<u64>,
    /// Not replicated.
    overlay: Option<Box<HoldOverlay>>,
}

/// A view of a granted hold.
#[derive(Debug, Clone, Copy)]
pub(in crate::shard::machine) struct Grant<'a> {
    pub(in crate::shard::machine) id: OpId,
    pub(super) number: u8,
    pub(in crate::shard::machine) conditions: Conditions,
    /// The logical bytes that the hold has announced.
    pub(in crate::shard::machine) announced: u64,
    pub(in crate::shard::machine) claim: &'a Claim,
    pub(in crate::shard::machine) overlay: Option<&'a HoldOverlay>,
}

impl Member {
    pub(super) fn new(
        sender: Sender,
        names: Vec<HoldName>,
        operation: Operation,
        priority: Priority,
        claim: Claim,
    ) -> Self {
        Self { sender, names, priority, blocked: 0, operation, claim, renewed_ms: None, overlay: None }
    }

    /// Whether the member is first in all its queues, and has not been granted.
    pub(super) fn is_next(&self) -> bool {
        self.blocked == 0 && self.grant().is_none()
    }

    fn place(&self, id: OpId) -> Place {
        let rank = match self.priority {
            _ if self.grant().is_some() => Rank::Granted,
            Priority::Claim => Rank::Claim,
            Priority::Normal => Rank::Other,
        };
        Place { rank, id }
    }

    pub(super) fn hold(&self) -> Option<&Hold> {
        match &self.operation {
            Operation::Hold(hold) => Some(hold),
            Operation::Write(_) => None,
        }
    }

    fn grant(&self) -> Option<Conditions> {
        self.hold()?.grant
    }

    /// The log time from which [`PATIENCE_MS`] counts; `None` unless the member is a granted hold.
    fn alive_ms(&self) -> Option<u64> {
        self.grant().map(|grant| self.renewed_ms.unwrap_or(grant.time_ms))
    }

    pub(super) fn is_stuck(&self, now_ms: u64) -> bool {
        self.alive_ms().is_some_and(|alive_ms| is_overdue(alive_ms, now_ms))
    }

    /// What the member counts towards [`WAITING_BYTES_MAX`].
    fn bytes(&self) -> usize {
        NAME_BYTES * self.names.len()
            + if let Operation::Write(command) = &self.operation { command.len() } else { 0 }
    }
}

/// Why a waiting member leaves its queues without its turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dismissal {
    /// One of the member's slots is stuck.
    Stuck,
    /// The member is a hold, and its attempt has sent `Release` or must start again.
    Released,
    /// The proxy that sent the member, or an operator, has given the member up.
    Skipped,
}

/// What must happen before the next operation of the log.
#[derive(Debug, Clone, Copy)]
pub(super) enum Due {
    /// The member is first in all its queues, unless it has left or was overtaken meanwhile.
    Turn(OpId),
    /// The member has left its queues, and must be answered.
    Answer(OpId, Sender, Dismissal),
    /// The batch must be executed, unless it has no hold any more.
    Run(OrderedBatch),
    /// The step at this place has committed the staged pieces of an attempt, which must be executed.
    Pieces(OpId, AttemptId),
    /// The step at this place must get the replies of a batch or of pieces.
    Replies(OpId, Sender, AttemptId),
}

/// All queues of a partition.
#[derive(Debug, Default)]
pub(crate) struct Queues {
    members: OrderedMap<OpId, Member>,
    /// All members but the shared holds.
    by_name: NameIndex,
    shared: sharing::SharedHolds,
    pub(in crate::shard::machine) staged: Staged,
    /// The holds.
    by_attempt: OrderedSet<(AttemptId, OpId)>,
    /// The members that wait.
    by_sender: OrderedSet<(Sender, OpId)>,
    /// The granted holds that were not stuck at the last entry, by [`Member::alive_ms`].
    by_grant: OrderedSet<(u64, OpId)>,
    waiting_bytes: usize,
    /// The logical bytes that all members may still add.
    growth: u64,
    /// Empty between two entries.
    pub(super) due: VecDeque<Due>,
}

impl Queues {
    /// Whether no slot is held or awaited, and no piece is staged.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty() && self.staged.is_empty()
    }

    /// Whether a member must be executed, granted or answered before the next operation.
    #[inline]
    pub(in crate::shard::machine) fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Whether a slot, or any of its keys, is held or awaited.
    pub(crate) fn has_queue(&self, slot: u16) -> bool {
        self.has_conflict(HoldName::of_slot(slot))
    }

    /// The slots that a member other than a shared hold has or awaits.
    pub(in crate::shard::machine) fn queued_slots(&self) -> impl Iterator<Item = u16> {
        self.by_name.slots()
    }

    /// Whether a new member with this name would have to wait.
    pub(super) fn has_conflict(&self, name: HoldName) -> bool {
        self.by_name.first_conflict(name).is_some() || self.is_shared(name)
    }

    /// Whether a new member with this name would have to wait, although it has the priority of a claim.
    pub(super) fn has_conflict_for_claim(&self, name: HoldName) -> bool {
        self.first_in(name.slot()).is_some_and(|(first, place)| first.is_key() || place.rank != Rank::Other)
            || self.shared_grants_on(name.whole_slot()).next().is_some()
    }

    /// The first entry in the queue of a slot.
    fn first_in(&self, slot: u16) -> Option<(HoldName, Place)> {
        let (name, id) = self.by_name.first_conflict(HoldName::of_slot(slot))?;
        Some((name, self.members.get(&id)?.place(id)))
    }

    pub(super) fn by_name(&self) -> &NameIndex {
        &self.by_name
    }

    pub(super) fn member(&self, id: OpId) -> Option<&Member> {
        self.members.get(&id)
    }

    /// The granted holds that conflict with `name`: the name that each holds, its place, and the hold.
    pub(super) fn grants_on(&self, name: HoldName) -> impl Iterator<Item = (HoldName, OpId, &Hold)> {
        self.granted_among(self.by_name.front(name)).chain(self.shared_grants_on(name))
    }

    fn granted_among(
        &self,
        entries: impl Iterator<Item = (HoldName, OpId)>,
    ) -> impl Iterator<Item = (HoldName, OpId, &Hold)> {
        let holds = entries.filter_map(|(held, id)| Some((held, id, self.members.get(&id)?.hold()?)));
        holds.filter(|(.., hold)| hold.grant.is_some())
    }

    /// The log time of the oldest grant that conflicts with `name`; `None` if there is none.
    pub(super) fn held_since_ms(&self, name: HoldName) -> Option<u64> {
        self.grants_on(name).filter_map(|(.., hold)| Some(hold.grant?.time_ms)).min()
    }

    /// The attempt whose exclusive, granted hold conflicts with the name of a key. There is at most one.
    pub(super) fn holder_of(&self, name: HoldName) -> Option<AttemptId> {
        self.granted_among(self.by_name.front(name)).next().map(|(.., hold)| hold.attempt)
    }

    /// The log time of the oldest grant of a slot, or of any of its keys; `None` if there is none.
    pub(crate) fn oldest_grant_ms(&self, slot: u16) -> Option<u64> {
        self.held_since_ms(HoldName::of_slot(slot))
    }

    /// Whether one of `names` conflicts with a hold that has been granted for too long at `now_ms`.
    pub(super) fn is_stuck(&self, names: &[HoldName], now_ms: u64) -> bool {
        let grants = names.iter().flat_map(|name| self.grants_on(*name));
        grants.filter_map(|(_, id, _)| self.members.get(&id)).any(|member| member.is_stuck(now_ms))
    }

    /// Whether an entry with the time `now_ms` would find a hold newly stuck.
    pub(crate) fn gets_stuck_by(&self, now_ms: u64) -> bool {
        self.by_grant.first().is_some_and(|(since_ms, _)| is_overdue(*since_ms, now_ms))
    }

    /// Whether one more member may wait.
    pub(super) fn has_room(&self) -> bool {
        self.by_sender.len() < WAITING_MAX && self.waiting_bytes < WAITING_BYTES_MAX
    }

    /// The logical bytes that the waiting writes and the attempts with holds may still add.
    #[inline]
    pub(crate) fn growth(&self) -> u64 {
        self.growth + self.staged.growth()
    }

    /// The attempt and the home of every hold, granted or waiting, and then of all staged pieces.
    pub(crate) fn attempts(&self) -> impl Iterator<Item = (AttemptId, PartitionId)> {
        let holds = self.members.values().filter_map(Member::hold);
        holds.map(|hold| (hold.attempt, hold.home)).chain(self.staged.attempts())
    }

    /// The write that has waited longest.
    pub(super) fn first_waiting_write(&self) -> Option<OpId> {
        self.members.iter().find(|(_, member)| member.hold().is_none()).map(|(id, _)| *id)
    }

    /// The number of waiting writes and holds.
    pub(crate) fn waiting_len(&self) -> usize {
        self.by_sender.len()
    }

    /// The time of the grant, the home and the names of every granted hold.
    pub(crate) fn granted(&self) -> impl Iterator<Item = (u64, PartitionId, &[HoldName])> {
        let members = self.members.values();
        members.filter_map(|member| Some((member.grant()?.time_ms, member.hold()?.home, &member.names[..])))
    }

    /// The [granted](Self::granted) holds that are stuck at `now_ms`.
    pub(crate) fn stuck(&self, now_ms: u64) -> impl Iterator<Item = (u64, PartitionId, &[HoldName])> {
        let stuck = self.members.values().filter(move |member| member.is_stuck(now_ms));
        stuck.filter_map(|member| Some((member.grant()?.time_ms, member.hold()?.home, &member.names[..])))
    }

    /// Every hold, in the order of the log.
    pub(in crate::shard) fn hold_views(&self) -> impl Iterator<Item = HoldView> {
        self.members.values().filter_map(|member| {
            let hold = member.hold()?;
            let granted_ms = hold.grant.map(|grant| grant.time_ms);
            Some(HoldView {
                attempt: hold.attempt,
                number: hold.number,
                names: member.names.to_vec(),
                granted_ms,
                home: hold.home,
                written: hold.batch.as_ref().map(|batch| batch.written.clone()),
            })
        })
    }

    fn holds_of(&self, attempt: AttemptId) -> impl Iterator<Item = (OpId, &Hold)> {
        let ids = self.by_attempt.range((attempt, OpId::MIN)..=(attempt, OpId::MAX));
        ids.filter_map(|(_, id)| Some((*id, self.members.get(id)?.hold()?)))
    }

    /// The granted holds of an attempt, in the order of the log.
    pub(in crate::shard::machine) fn grants_of(&self, attempt: AttemptId) -> impl Iterator<Item = Grant<'_>> {
        self.holds_of(attempt).filter_map(|(id, hold)| {
            let member = self.members.get(&id)?;
            Some(Grant {
                id,
                number: hold.number,
                conditions: hold.grant?,
                announced: hold.growth,
                claim: &member.claim,
                overlay: member.overlay.as_deref(),
            })
        })
    }

    /// An attempt's granted hold with this number, which may be [`FIRST_HOLD`].
    pub(in crate::shard::machine) fn grant_of(&self, attempt: AttemptId, number: u8) -> Option<Grant<'_>> {
        self.grants_of(attempt).find(|grant| number == FIRST_HOLD || grant.number == number)
    }

    /// The slots of all granted holds, in no particular order. A slot with several holds is repeated.
    pub(crate) fn held_slots(&self) -> impl Iterator<Item = u16> {
        self.members
            .values()
            .filter(|member| member.grant().is_some())
            .flat_map(|member| slots_among(&member.names))
    }

    /// Whether a `Follow` command waits for held slots.
    pub(crate) fn has_waiting_follow(&self) -> bool {
        let follow = (ringfort_resp::Command::Follow as u16).to_le_bytes();
        let is_follow = |member: &Member| matches!(&member.operation, Operation::Write(command) if command.starts_with(&follow));
        self.members.values().any(is_follow)
    }

    /// Counts a granted hold with the `growth` that its `Try` steps have found.
    pub(in crate::shard::machine) fn set_growth(&mut self, hold: OpId, growth: u64) {
        if let Some(member) = self.members.get_mut(&hold) {
            self.growth = self.growth - std::mem::replace(&mut member.claim.growth, growth) + growth;
        }
    }

    /// The place of a granted hold's overlay.
    pub(in crate::shard::machine) fn overlay_mut(
        &mut self,
        hold: OpId,
    ) -> Option<&mut Option<Box<HoldOverlay>>> {
        self.members.get_mut(&hold).map(|member| &mut member.overlay)
    }

    /// Takes the overlays of an attempt's holds up to `number`.
    pub(super) fn take_overlays(&mut self, attempt: AttemptId, number: u8) -> Vec<HoldOverlay> {
        let overlaid =
            self.grants_of(attempt).filter(|grant| grant.number <= number && grant.overlay.is_some());
        let ids: Vec<OpId> = overlaid.map(|grant| grant.id).collect();
        ids.into_iter().filter_map(|id| Some(*self.overlay_mut(id)?.take()?)).collect()
    }

    /// The first waiting member of a session whose seq is in `seqs`.
    pub(in crate::shard::machine) fn waiting_of(
        &self,
        session: u64,
        seqs: core::ops::RangeInclusive<u64>,
    ) -> Option<OpId> {
        let [from, to] = [*seqs.start(), *seqs.end()].map(|seq| Sender { session, seq });
        self.by_sender.range((from, OpId::MIN)..=(to, OpId::MAX)).next().map(|(_, id)| *id)
    }

    /// Adds a member to the queues of its slots. No key among its names may [have a conflict](Self::has_conflict).
    pub(super) fn join(&mut self, id: OpId, member: Member) {
        self.insert(id, member);
        self.due.extend(self.members.get(&id).is_some_and(Member::is_next).then_some(Due::Turn(id)));
    }

    /// Like [`Self::join`], but the member gets no turn until one of its slots is [woken](Self::wake).
    pub(super) fn insert(&mut self, id: OpId, mut member: Member) {
        let place = member.place(id);
        self.shared.add(id, &member);
        self.by_name.prefetch(member.queued_names());
        let mut blocked = 0;
        for name in member.queued_names() {
            debug_assert!(
                !name.is_key() || self.by_name.first_conflict(*name).is_none(),
                "nobody waits under a key"
            );
            match (!name.is_key()).then(|| self.first_in(name.slot())).flatten() {
                Some((first, ahead)) if first.is_key() || ahead < place => blocked += 1,
                Some((_, overtaken)) => {
                    self.members.entry(overtaken.id).and_modify(|next| next.blocked += 1);
                }
                None => {}
            }
            self.by_name.insert(*name, place);
        }
        member.blocked = blocked;
        self.growth += member.claim.growth;
        self.by_attempt.extend(member.hold().map(|hold| (hold.attempt, id)));
        if let Some(grant) = member.grant() {
            debug_assert_eq!(member.blocked, 0, "a hold is granted at once only if its slots are free");
            self.by_grant.insert((grant.time_ms, id));
        } else {
            self.by_sender.insert((member.sender, id));
            self.waiting_bytes += member.bytes();
        }
        self.members.insert(id, member);
    }

    /// Gives the members at the front of a slot's queue another turn, because a reservation in that slot has ended.
    pub(in crate::shard::machine) fn wake(&mut self, slot: u16) {
        let front = self.by_name.front(HoldName::of_slot(slot)).map(|(_, id)| id);
        self.due.extend(front.filter(|id| self.members.get(id).is_some_and(Member::is_next)).map(Due::Turn));
    }

    /// The holds of normal priority that wait in the queue of a slot.
    pub(in crate::shard::machine) fn waiting_holds(&self, slot: u16) -> impl Iterator<Item = OpId> {
        let keys = self.by_name.front(HoldName::of_slot(slot)).filter(|(name, _)| name.is_key());
        let others = self.by_name.of_whole_slot(slot).chain(self.waiting_batches(slot));
        keys.map(|(_, id)| id).chain(others).filter(|id| {
            let member = self.members.get(id);
            member.is_some_and(|member| member.hold().is_some() && member.place(*id).rank == Rank::Other)
        })
    }

    /// Dismisses the [waiting holds](Self::waiting_holds) of a slot.
    pub(in crate::shard::machine) fn dismiss_holds(&mut self, slot: u16) {
        let holds: Vec<OpId> = self.waiting_holds(slot).collect();
        holds.into_iter().for_each(|id| self.dismiss(id, Dismissal::Released));
    }

    /// Grants a waiting hold that is first in all its queues.
    pub(super) fn grant(&mut self, id: OpId, conditions: Conditions) {
        if let Some(member) = self.members.get_mut(&id)
            && let waiting = member.place(id)
            && let Operation::Hold(hold) = &mut member.operation
        {
            debug_assert!(hold.grant.is_none(), "a hold is granted once");
            hold.grant(conditions);
            for name in member.queued_names() {
                self.by_name.remove(*name, waiting);
                self.by_name.insert(*name, member.place(id));
            }
            self.by_sender.remove(&(member.sender, id));
            self.waiting_bytes -= member.bytes();
            self.by_grant.insert((conditions.time_ms, id));
        }
    }

    /// Takes a member out of its queues. Those behind it may then be [due](Due::Turn).
    pub(super) fn remove(&mut self, id: OpId) -> Option<Member> {
        let member = self.members.remove(&id)?;
        self.shared.remove(id, &member);
        self.by_name.prefetch(member.queued_names());
        self.growth -= member.claim.growth;
        if let Some(hold) = member.hold() {
            self.by_attempt.remove(&(hold.attempt, id));
        }
        if let Some(alive_ms) = member.alive_ms() {
            self.by_grant.remove(&(alive_ms, id));
        } else {
            let was_waiting = self.by_sender.remove(&(member.sender, id));
            debug_assert!(was_waiting, "a member without a grant is among those that wait");
            self.waiting_bytes -= member.bytes();
        }
        member.queued_names().iter().for_each(|name| self.by_name.remove(*name, member.place(id)));
        if self.by_sender.is_empty() {
            return Some(member);
        }
        for own in member.queued_names().chunk_by(|a, b| a.slot() == b.slot()).map(|of_slot| of_slot[0]) {
            // A first member that stood behind this one has just become first. A key was first already.
            if let Some((name, place @ Place { id: next_id, .. })) = self.first_in(own.slot())
                && !name.is_key()
                && (own.is_key() || place > member.place(id))
                && let Some(next) = self.members.get_mut(&next_id)
            {
                debug_assert!(next.grant().is_none(), "no granted hold stands behind another member");
                next.blocked -= 1;
                self.due.extend((next.blocked == 0).then_some(Due::Turn(next_id)));
            }
        }
        self.wake_behind(&member);
        Some(member)
    }

    /// Takes a member out of its queues if it is waiting, and makes its answer due.
    pub(super) fn dismiss(&mut self, id: OpId, dismissal: Dismissal) {
        if self.members.get(&id).is_some_and(|member| member.grant().is_none())
            && let Some(member) = self.remove(id)
        {
            self.due.push_back(Due::Answer(id, member.sender, dismissal));
        }
    }

    /// Dismisses the waiting member from `position` of the entry at `index`, or all from that entry.
    pub(super) fn skip(&mut self, index: u64, position: Option<usize>) {
        let of_entry = self.members.range(OpId { index, ..OpId::MIN }..=OpId { index, ..OpId::MAX });
        let is_named = |id: &OpId| position.is_none_or(|position| position == usize::from(id.position));
        let ids: Vec<OpId> = of_entry.map(|(id, _)| *id).filter(is_named).collect();
        for id in ids {
            self.dismiss(id, Dismissal::Skipped);
            self.drop_commands(id);
        }
    }

    /// Removes an attempt's holds up to `number`, granted or waiting. Its pieces go with [`ALL_HOLDS`].
    pub(super) fn release(&mut self, attempt: AttemptId, number: u8) {
        if number == ALL_HOLDS {
            self.staged.remove(attempt);
        }
        loop {
            let hold = self.holds_of(attempt).find(|(_, hold)| hold.number <= number);
            match hold.map(|(id, hold)| (id, hold.grant.is_some())) {
                Some((id, true)) => drop(self.remove(id)),
                Some((id, false)) => self.dismiss(id, Dismissal::Released),
                None => return,
            }
        }
    }

    /// Restarts [`PATIENCE_MS`] for an attempt's granted holds, even if they are stuck. Their conditions stay.
    pub(super) fn renew(&mut self, attempt: AttemptId, now_ms: u64) {
        let ids: Vec<OpId> = self.grants_of(attempt).map(|grant| grant.id).collect();
        ids.into_iter().for_each(|id| self.renew_hold(id, now_ms));
    }

    /// Keeps the age of each granted hold while the log time goes back by `step_ms`.
    pub(in crate::shard::machine) fn keep_ages_over_return(&mut self, step_ms: u64) {
        let holds = self.members.iter().filter_map(|(id, member)| Some((*id, member.alive_ms()?)));
        for (id, alive_ms) in holds.collect::<Vec<_>>() {
            self.renew_hold(id, alive_ms.saturating_sub(step_ms));
        }
    }

    fn renew_hold(&mut self, id: OpId, now_ms: u64) {
        if let Some(member) = self.members.get_mut(&id)
            && let Some(alive_ms) = member.alive_ms()
        {
            member.renewed_ms = Some(now_ms);
            self.by_grant.remove(&(alive_ms, id));
            self.by_grant.insert((now_ms, id));
        }
    }

    fn granted_members(&self, attempt: AttemptId) -> impl Iterator<Item = &Member> {
        self.grants_of(attempt).filter_map(|grant| self.members.get(&grant.id))
    }

    /// Whether a hold of an attempt is stuck at `now_ms`.
    pub(crate) fn is_attempt_stuck(&self, attempt: AttemptId, now_ms: u64) -> bool {
        self.granted_members(attempt).any(|member| member.is_stuck(now_ms))
    }

    /// The slots of an attempt's granted holds.
    pub(crate) fn slots_held_by(&self, attempt: AttemptId) -> impl Iterator<Item = u16> {
        self.granted_members(attempt).flat_map(|member| slots_among(&member.names))
    }

    /// Whether so many further writes of a usual size could wait.
    pub(crate) fn has_room_for(&self, writes: usize) -> bool {
        self.by_sender.len() + writes <= WAITING_MAX && self.waiting_bytes < WAITING_BYTES_MAX / 2
    }

    /// Dismisses all that waits for the holds that are stuck from `now_ms` on.
    #[inline(never)]
    pub(in crate::shard::machine) fn dismiss_behind_stuck(&mut self, now_ms: u64) {
        while self.gets_stuck_by(now_ms)
            && let Some((_, stuck)) = self.by_grant.pop_first()
        {
            let names = self.members.get(&stuck).map_or(&[][..], |member| &member.names);
            let queued = slots_among(names)
                .flat_map(|slot| self.by_name.of_whole_slot(slot).chain(self.waiting_batches(slot)));
            let waiting: OrderedSet<OpId> = queued.filter(|id| *id != stuck).collect();
            waiting.into_iter().for_each(|id| self.dismiss(id, Dismissal::Stuck));
        }
    }

    /// Appends the count (4) and each member: index (8), position (2), session and seq (8 each), its [names](encode_names),
    /// a kind (1) with its fields, and its [claim](Claim::encode). The kinds are:
    ///
    /// - 0, a write: the length of its command (4). The command itself goes to `bodies`.
    /// - 1, a waiting hold: attempt (16), number (1), home (2), growth (8).
    /// - 2, a granted hold: the same, and its [conditions](Conditions::encode).
    /// - 3 and 4: like 1 and 2, for the hold of an import.
    ///
    /// The kind of a renewed hold is preceded by [`RENEWED`] and the time of the renewal (8). [`CLAIM`] comes before both.
    /// A shared hold has [`SHARED`] and its [batch](Batch::encode) in the place of [`CLAIM`].
    pub(in crate::shard::machine) fn encode(&self, out: &mut Vec<u8>, bodies: &mut Vec<Bytes>) {
        out.extend_from_slice(&(self.members.len() as u32).to_le_bytes());
        for (id, Member { sender, names, priority, operation, claim, renewed_ms, .. }) in &self.members {
            out.extend_from_slice(&id.index.to_le_bytes());
            out.extend_from_slice(&id.position.to_le_bytes());
            out.extend([sender.session, sender.seq].into_iter().flat_map(u64::to_le_bytes));
            encode_names(names, out);
            out.extend((*priority == Priority::Claim).then_some(CLAIM));
            if let Operation::Hold(Hold { batch: Some(batch), .. }) = operation {
                out.push(SHARED);
                batch.encode(out, bodies);
            }
            if let Some(renewed_ms) = renewed_ms {
                out.push(RENEWED);
                out.extend_from_slice(&renewed_ms.to_le_bytes());
            }
            match operation {
                Operation::Write(command) => {
                    out.push(0);
                    put_body(command, out, bodies);
                }
                Operation::Hold(Hold { attempt, number, home, growth, is_import, grant, .. }) => {
                    out.push(1 + u8::from(grant.is_some()) + 2 * u8::from(*is_import));
                    attempt.encode(out);
                    out.push(*number);
                    out.extend_from_slice(&home.0.to_le_bytes());
                    out.extend_from_slice(&growth.to_le_bytes());
                    grant.iter().for_each(|grant| grant.encode(out));
                }
            }
            claim.encode(out);
        }
    }

    /// Decodes the queues of a state that has applied the log up to `index`.
    pub(in crate::shard::machine) fn decode(
        r: &mut Reader<'_>,
        bodies: &mut &[u8],
        index: u64,
    ) -> Result<Self, WireError> {
        let mut queues = Self::default();
        for _ in 0..r.u32()? {
            let (id, sender) =
                (OpId { index: r.u64()?, position: r.u16()? }, Sender { session: r.u64()?, seq: r.u64()? });
            let names = decode_names(r)?;
            let (priority, batch, kind) = match r.u8()? {
                CLAIM => (Priority::Claim, None, r.u8()?),
                SHARED => (Priority::Normal, Some(Box::new(Batch::decode(r, bodies)?)), r.u8()?),
                kind => (Priority::Normal, None, kind),
            };
            let is_shared = batch.is_some();
            let (renewed_ms, kind) = match kind {
                RENEWED => (Some(r.u64()?), r.u8()?),
                kind => (None, kind),
            };
            let operation = match kind {
                0 if !is_shared => Operation::Write(Bytes::copy_from_slice(take_body(r, bodies)?)),
                kind @ 1..=4 => Operation::Hold(Hold {
                    attempt: AttemptId::decode(r)?,
                    number: r.u8()?,
                    home: PartitionId(r.u16()?),
                    growth: r.u64()?,
                    is_import: kind > 2,
                    grant: matches!(kind, 2 | 4).then(|| Conditions::decode(r, kind > 2)).transpose()?,
                    batch,
                }),
                _ => return Err(r.malformed()),
            };
            let is_next = queues.members.last_key_value().is_none_or(|(last, _)| *last < id);
            let is_granted = matches!(operation, Operation::Hold(Hold { grant: Some(_), .. }));
            let is_taken = |name: &HoldName| match priority {
                Priority::Claim if !name.is_key() => is_granted && queues.has_conflict_for_claim(*name),
                _ => {
                    !is_shared
                        && (is_granted || name.is_key())
                        && queues.by_name.first_conflict(*name).is_some()
                }
            };
            if !is_next || id.index > index || !HoldName::are_normalized(&names) || names.iter().any(is_taken)
            {
                return Err(r.malformed());
            }
            let claim = Claim::decode(r, &operation)?;
            queues.insert(id, Member::new(sender, names, operation, priority, claim));
            renewed_ms.into_iter().for_each(|renewed_ms| queues.renew_hold(id, renewed_ms));
        }
        Ok(queues)
    }
}

/// Appends the count (2) and the slots (2 each), or else the count with [`HAS_KEYS`] and the names (6 each).
fn encode_names(names: &[HoldName], out: &mut Vec<u8>) {
    if names.iter().any(|name| name.is_key()) {
        out.extend_from_slice(&(names.len() as u16 | HAS_KEYS).to_le_bytes());
        out.extend(names.iter().flat_map(|name| name.to_bytes()));
    } else {
        out.extend_from_slice(&(names.len() as u16).to_le_bytes());
        out.extend(names.iter().flat_map(|name| name.slot().to_le_bytes()));
    }
}

fn decode_names(r: &mut Reader<'_>) -> Result<Vec<HoldName>, WireError> {
    match r.u16()? {
        count @ ..HAS_KEYS => (0..count).map(|_| r.u16().map(HoldName::of_slot)).collect(),
        count => (HAS_KEYS..count).map(|_| r.array().map(HoldName::from_bytes)).collect(),
    }
}

fn is_overdue(since_ms: u64, now_ms: u64) -> bool {
    now_ms.saturating_sub(since_ms) >= PATIENCE_MS
}
