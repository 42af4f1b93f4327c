//! Evicts under a node's budget, as one cache would.
//!
//! When a node lacks the fraction f of its bytes for its headroom, every partition on it examines [`HAND_SPEED`] times
//! that fraction of its keys, and evicts the unused ones, up to its part of what is lacking. The clock hands of all
//! partitions then turn together, like the hand of one cache.
//! So a partition that is written grows at the expense of the others, and a large key that is in use stays.

use super::budget::{Account, Settings};
use super::room::projected_bytes;
use super::{Change, Memory};
use crate::shard::expiry::Expiry;
use crate::shard::raft::TICK_MS;
use crate::shard::write_queue::Batch;
use crate::shard::{Context, ENTRY_BYTES, Origin};
use ringfort_store::{Evictor, HandMove, Policy, Victim};
use ringfort_wire::entry::{EntryBuilder, Op, OpKind};

/// The fixed-point unit in which parts of a key are carried from one move of the hand to the next.
const ONE_KEY: u64 = 1 << 20;
/// A hand moves over at most its keys divided by this in one tick, because the other partitions' evictions show late.
const MOVE_RATIO_MIN: u64 = 8;
/// Ticks between two moves of a hand while most of the headroom is still free (100 ms).
const SLOW_TICKS: u64 = 100 / TICK_MS;
/// Keys that LRU and LFU examine for each key that is to go. They need about 3 if nothing is read, and 10 in a busy
/// cache. With a higher speed, the hand of a partition whose keys are in use would run ahead of the others.
const HAND_SPEED: u128 = 4;
/// Most victims in one entry, and the keys that any partition may examine in a tick.
const ENTRY_KEYS_MAX: usize = 512;
/// Most keys that the partitions of a node examine in a tick beyond that, divided by their sizes, at a speed of 1.
const TICK_KEYS_MAX: u128 = 8192;
/// Ticks without room or progress after which all keys have their shortest life (50 ms). A hand that has just started
/// might otherwise turn 31 times before it frees anything.
const URGENT_TICKS: u64 = 50 / TICK_MS;
/// Ticks without room or progress after which keys in use are evicted too (300 ms).
const FORCE_TICKS: u64 = 300 / TICK_MS;
/// Ticks without room or progress after which writes stop waiting for eviction (700 ms). By then a forced hand has
/// passed every key.
const EVICTION_WAIT_TICKS: u64 = 700 / TICK_MS;
/// Ticks without room or progress after which writes are refused under `noeviction` (200 ms). That is enough for two
/// rounds of heartbeats and of expiry.
const REPORT_WAIT_TICKS: u64 = 200 / TICK_MS;

/// How far a leader's clock hand is to move.
#[derive(Debug, Default)]
pub(super) struct Hand {
    /// What is left of this tick's move.
    due: HandMove,
    /// The bytes that the node is to free by the next move.
    lack: u64,
    /// The part of a key that earlier moves have left over, in units of `1 / ONE_KEY`.
    carry: u64,
    /// Ticks since the last move.
    idle_ticks: u64,
    /// Log index of the last entry of evictions.
    entry_index: u64,
}

impl Hand {
    /// Creates a hand at a random phase. Otherwise all partitions with one key would examine it in the same tick.
    pub(super) fn new(seed: u64) -> Self {
        Self { carry: seed % ONE_KEY, ..Self::default() }
    }

    /// Drops the move that was planned.
    pub(super) fn stop(&mut self) {
        *self = Self::new(self.carry);
    }
}

/// How long a partition has been without room while nothing was freed.
#[derive(Debug, Default)]
pub(super) struct Shortage {
    /// Ticks without room since the last progress. A little room in between does not reset them, or the consumers of a
    /// full queue would wait behind its producers again and again.
    ticks: u64,
    /// The least room since the last progress, and at most 0.
    least_room: i64,
    /// The node's count of evictions at the last tick.
    evicted_keys: u64,
    /// Whether all keys have their shortest life.
    is_urgent: bool,
    /// Whether keys in use are evicted too.
    is_forced: bool,
    /// Whether the last writes found that eviction may have had nothing to choose from.
    had_no_victims: bool,
}

impl Shortage {
    /// Records whether the partition may have nothing to evict. The time without victims says nothing about eviction, so writes
    /// wait again as soon as there are some.
    pub(super) fn follow_victims(&mut self, has_none: bool) {
        if std::mem::replace(&mut self.had_no_victims, has_none) && !has_none {
            self.ticks = 0;
        }
    }

    /// Whether writes should stop waiting for room.
    pub(super) fn has_lasted(&self, policy: Policy) -> bool {
        self.ticks >= if policy.evicts() { EVICTION_WAIT_TICKS } else { REPORT_WAIT_TICKS }
    }

    fn tick(&mut self, ticks: u64, settings: &Settings, room: i64, evicted_keys: u64) {
        let has_evicted = std::mem::replace(&mut self.evicted_keys, evicted_keys) != evicted_keys;
        if has_evicted || self.least_room + (settings.headroom() / 2).cast_signed() < room {
            (self.ticks, self.least_room) = (0, room.min(0));
        } else if room < 0 {
            (self.ticks, self.least_room) = (self.ticks + ticks, self.least_room.min(room));
        }
        self.is_urgent = room < 0 && self.ticks >= URGENT_TICKS;
        self.is_forced = room < 0 && (self.is_forced || FORCE_TICKS <= self.ticks);
    }
}

impl Memory {
    /// Publishes this replica's size. On a leader, also lets held writes try again and decides how far to move the hand.
    pub(in crate::shard) fn tick(&mut self, cx: &mut Context, expiry: &mut Expiry, ticks: u64) {
        self.age_reports(cx, ticks);
        self.correct_account(cx);
        self.publish_evictable(cx);
        let (settings, evicted_keys) = (self.budget(), cx.machine.evicted_keys());
        let Some(account) = &mut self.account else { return };
        let (evicted_keys, bytes) = (account.exchange_evicted_keys(evicted_keys), account.bytes());
        self.tick_admission(cx, ticks, settings.is_some());
        let room = self.capacity(cx).bytes - bytes.cast_signed();
        self.check_credit(cx);
        let Some(settings) = settings.filter(|_| cx.raft.is_leader()) else { return };
        self.shortage.tick(ticks, &settings, room, evicted_keys);
        self.hand.idle_ticks += ticks;
        let lack = settings.headroom().cast_signed() - self.room_for_eviction(cx);
        if 0 < lack {
            // Expired keys are deleted at every tick now, so that few are left when another partition evicts or refuses.
            expiry.request_search(cx);
            self.plan_move(cx, &settings, lack.cast_unsigned(), bytes, ticks);
        }
    }

    /// Whether some node of the partition lacks its headroom, so that a leader's ticks evict or count the shortage.
    pub(in crate::shard) fn lacks_headroom(&self, cx: &Context) -> bool {
        let room = || self.capacity(cx).bytes - projected_bytes(cx).cast_signed();
        self.budget().is_some_and(|settings| room() < settings.headroom().cast_signed())
    }

    /// Publishes this replica's part of the mean size by which all hands of the node judge a key.
    fn publish_evictable(&mut self, cx: &Context) {
        // Under a volatile policy only the hand measures the keys, and a former leader's figure would be outdated.
        let store = cx.store().filter(|store| {
            store.evicts_by_use() && (cx.raft.is_leader() || !store.limit().policy.is_volatile())
        });
        let (keys, mean_bytes) = store
            .and_then(|store| Some((store.evictable_len(), store.mean_evictable_bytes(&self.evictor)?)))
            .unwrap_or_default();
        self.account.iter_mut().for_each(|account| account.set_evictable(keys as u64, mean_bytes));
    }

    fn plan_move(&mut self, cx: &Context, settings: &Settings, lack: u64, bytes: u64, ticks: u64) {
        let Some(store) = cx.store() else { return };
        let (keys, speed) =
            (store.evictable_len() as u128, if store.evicts_by_use() { HAND_SPEED } else { 1 });
        // Under a volatile policy the hand also reads the keys that it skips.
        let tick_keys = (speed * TICK_KEYS_MAX * keys / store.len().max(1) as u128).max(TICK_KEYS_MAX);
        let (hand, shortage) = (&mut self.hand, &self.shortage);
        // Until the last evictions are committed, the other leaders' may not have arrived either.
        if !settings.limit.policy.evicts() || cx.raft.applied_index() < hand.entry_index {
            return;
        }
        // Slow moves go by the mean lack. Otherwise a worker that always moves just after another would evict less.
        let is_slow = lack <= settings.headroom() / 2;
        hand.lack =
            if is_slow { hand.lack + lack.div_ceil(SLOW_TICKS) * ticks.min(SLOW_TICKS) } else { lack };
        if is_slow && hand.idle_ticks < SLOW_TICKS {
            return;
        }
        let node_bytes = u128::from(settings.bytes + lack.saturating_sub(settings.headroom()));
        let (lack, bytes) = (u128::from(std::mem::take(&mut hand.lack)), u128::from(bytes).min(node_bytes));
        let examined_bytes = (speed * lack).min(node_bytes.div_ceil(MOVE_RATIO_MIN.into()));
        let parts = u128::from(hand.carry) + keys * u128::from(ONE_KEY) * examined_bytes / node_bytes;
        let most = ENTRY_KEYS_MAX as u128 + tick_keys * bytes / node_bytes;
        // A turn over millions of keys takes seconds, which writes cannot wait for.
        let is_behind = lack > u128::from(settings.headroom()) && keys > most * u128::from(MOVE_RATIO_MIN);
        let mean_bytes = self.account.as_ref().map_or(0, Account::mean_evictable_bytes);
        hand.due = HandMove {
            keys: (parts / u128::from(ONE_KEY)).min(most) as usize,
            // Partitions of small keys make up for one whose large keys are in use.
            bytes: (bytes.max(keys * u128::from(mean_bytes)) * lack).div_ceil(node_bytes) as u64,
            mean_bytes,
            headroom: Some(settings.headroom()),
            is_urgent: shortage.is_urgent || shortage.is_forced || is_behind,
            is_forced: shortage.is_forced,
            is_behind,
        };
        (hand.carry, hand.idle_ticks) = ((parts % u128::from(ONE_KEY)) as u64, 0);
    }

    /// Whether the hand is to move, and its last evictions are applied.
    #[inline]
    pub(in crate::shard) fn has_keys_to_examine(&self, cx: &Context) -> bool {
        let hand = &self.hand;
        hand.due.keys != 0
            && hand.due.bytes != 0
            && hand.entry_index <= cx.raft.applied_index()
            && !cx.long.is_busy()
    }

    /// Moves the hand, and returns an entry that evicts the unused keys; `None` if there were none.
    #[cold]
    pub(in crate::shard) fn take_evictions(
        &mut self,
        cx: &Context,
        expiry: &Expiry,
    ) -> Option<(Batch, Change)> {
        let room = self.room_for_eviction(cx);
        // A move goes on a little beyond the headroom, or the partitions that come last would always be spared.
        let is_lacking = |settings: Settings| {
            settings.limit.policy.evicts() && room < 2 * settings.headroom().cast_signed()
        };
        let may_evict = self.budget().is_some_and(is_lacking) && !expiry.is_behind();
        let machine = cx.partition()?;
        let due = &mut self.hand.due;
        if !may_evict {
            due.keys = 0;
            return None;
        }

        self.evictor.spare_slots(machine.queues().held_slots());
        let victims = machine.store().move_hand(&mut self.evictor, due, ENTRY_KEYS_MAX);
        if victims.is_empty() {
            return None;
        }
        let (mut builder, mut change) = (EntryBuilder::default(), Change::default());
        push_evictions(&victims, &mut self.evictor, &mut builder, &mut change);
        change.add_no_writes();
        change.is_measured = true;
        self.hand.entry_index = cx.raft.last_index() + 1;
        let origins = vec![Origin::None; builder.len()];
        Some((Batch { number: cx.writes.queue.next_batch(), builder, origins }, change))
    }
}

/// Appends the eviction of as many `victims` as fit into an entry, and records them in `change`.
fn push_evictions(
    victims: &[Victim],
    evictor: &mut Evictor,
    builder: &mut EntryBuilder,
    change: &mut Change,
) {
    for victim in victims {
        if builder.bytes_len() > ENTRY_BYTES {
            // A victim that does not fit may be chosen again.
            evictor.forget(victim.hash);
            continue;
        }
        let op =
            Op { kind: OpKind::Evict, database: victim.database, session: 0, seq: 0, acked: 0, body: &[] };
        builder.push_with(&op, size_of::<u64>() + victim.key.len(), |body| {
            // The digest makes the eviction conditional on the key being unchanged.
            body.extend_from_slice(&victim.digest.to_le_bytes());
            body.extend_from_slice(&victim.key);
        });
        change.freed += victim.bytes;
        change.victims.push(victim.hash);
    }
}
