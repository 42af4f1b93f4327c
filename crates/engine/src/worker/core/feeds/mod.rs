//! Owns what a worker keeps for feeds. Answers `RINGFORT FEED`, and
//! makes the worker's replicas record while any feed wants it
//! (`docs/internals/feed.md#recording`). [`reads`] serves the units, and [`recordings`] keeps them within their bound.
//! [`saved`] carries them over a planned stop.
//!
//! The cluster map says whether there is a feed, so that a worker which starts also records the replay of its logs. The
//! leader of the meta group keeps that mark up to date.

mod reads;
mod recordings;
mod saved;

use super::{Context, Meta, PUBLISH_TICKS, Rounds};
use crate::shard::raft::TICK_MS;
use crate::shard::{Group, Origin, Ports as _, machine};
use crate::worker::exchange::Item;
use crate::worker::recording::FeedReport;
use crate::worker::shared::Shared;
use recordings::{Recordings, position_of};
use ringfort_ordered::{OrderedMap, sort};
use ringfort_resp::{Protocol, ReplyWriter};
use ringfort_wire::feed::{BACKLOG_SIZE, FEEDS_MAX, HAS_FEED, KEEP_MS, Kept, Position, Request};
use ringfort_wire::{ClusterMap, GroupId, MetaChange};
use std::sync::atomic::Ordering::Relaxed;

/// Ticks for which a worker that has heard of one feed still keeps all units for others. Each calls every 2 s.
const OTHER_FEEDS_TICKS: u64 = 5000 / TICK_MS;
/// Ticks for which the removal of a node waits for a feed that is behind. That outlasts the feed's restart.
const DEPARTURE_TICKS: u64 = 10_000 / TICK_MS;

/// The feeds of one worker.
#[derive(Debug)]
pub(super) struct Feeds {
    known: OrderedMap<u64, Feed>,
    /// The tick until which all units are kept for feeds that the map mentions, but that have not called yet.
    awaited_until: Option<u64>,
    /// Whether the last map had the mark of a feed.
    is_in_map: bool,
    recordings: Recordings,
    polls: Vec<reads::Poll>,
    /// The position that the feeds must reach before a node may leave, and the tick at which the wait for it ends.
    departure: Option<(Position, u64)>,
}

#[derive(Debug)]
struct Feed {
    /// The worker's tick count at the feed's last KEEP.
    kept_ticks: u64,
    /// Sorted.
    positions: Vec<Position>,
    report: Vec<u8>,
}

impl Feeds {
    pub(super) fn new(shared: &Shared, worker: u16, map: &ClusterMap) -> Self {
        let recordings = Recordings::new(shared.feeds.account(worker), map.has_feed());
        let mut feeds = Self {
            known: OrderedMap::new(),
            awaited_until: None,
            is_in_map: false,
            recordings,
            polls: Vec::new(),
            departure: None,
        };
        feeds.follow_map(map, 0);
        feeds
    }

    pub(super) fn follow_map(&mut self, map: &ClusterMap, ticks: u64) {
        let bytes_max = u64::try_from(map.setting_integer(BACKLOG_SIZE)).unwrap_or(0);
        self.recordings.account.node_bytes_max.store(bytes_max, Relaxed);
        if !map.has_feed() {
            self.awaited_until = None;
        } else if !self.is_in_map && self.known.is_empty() {
            self.awaited_until = Some(ticks + KEEP_MS / TICK_MS);
        }
        self.is_in_map = map.has_feed();
        self.recordings.follow_split(map);
    }

    /// Whether a feed needs units from before those of this `leader`. Then the group's former replicas must stay in the map,
    /// because a feed reads no node that has left the cluster. A feed that stands still delays a worker only once.
    pub(super) fn delays_departure(&mut self, leader: &Group, map: &ClusterMap, ticks: u64) -> bool {
        let (Some(end), Some((recording, _))) = (position_of(leader, map.splits()), leader.recording())
        else {
            return false;
        };
        let start = Position { index: recording.start(), ..end };
        self.departure = self.departure.filter(|(awaited, _)| self.is_any_before(awaited));
        map.nodes.iter().any(|node| node.is_leaving)
            && self.is_any_before(&start)
            && ticks < self.departure.get_or_insert((start, ticks + DEPARTURE_TICKS)).1
    }

    /// Whether a feed may still need units up to this position. One that has not called yet may need all.
    fn is_any_before(&self, position: &Position) -> bool {
        let is_before =
            |feed: &Feed| !feed.positions.is_empty() && feed.released_index(position) < Some(position.index);
        self.known.is_empty() || self.known.values().any(is_before)
    }

    pub(super) fn recordings(&mut self) -> &mut Recordings {
        &mut self.recordings
    }

    /// Whether a turn must call [`Self::serve`].
    #[inline]
    pub(super) fn is_recording(&self) -> bool {
        self.recordings.is_on
    }

    /// Executes a `RINGFORT FEED` command, or passes it to the worker that it names.
    #[cold]
    pub(super) fn serve_feed(&mut self, cx: &mut Context, meta: &mut Meta, origin: Origin, command: &[u8]) {
        let request = machine::parse(command).and_then(|(.., args)| Request::parse(args.get(1..)?));
        let Some((worker, request)) = request.filter(|(worker, _)| *worker < cx.shared.workers) else {
            return cx.ports.reply_bytes(origin, b"-ERR this node has no such worker\r\n");
        };
        if worker != cx.options.worker {
            return cx.ports.workers.put(worker, Item::Feed { origin }, command);
        }
        let mut previous = None;
        match request {
            Request::Read { wait_ms, bytes, cursors, with_histories } => {
                return self.begin_poll(cx, origin, wait_ms, bytes, cursors, with_histories);
            }
            Request::Keep { feed, .. }
                if self.known.len() >= FEEDS_MAX && !self.known.contains_key(&feed) =>
            {
                let error = format!(
                    "-BUSY {FEEDS_MAX} feeds are running already; one that has died counts for ten minutes\r\n"
                );
                return cx.ports.reply_bytes(origin, error.as_bytes());
            }
            Request::Keep { feed, mut positions, report } => {
                sort::by(&mut positions, Ord::cmp);
                previous = self.known.insert(feed, Feed { kept_ticks: cx.time.ticks(), positions, report });
                self.awaited_until =
                    self.awaited_until.map(|until| until.min(cx.time.ticks() + OTHER_FEEDS_TICKS));
            }
            Request::Lag { state, lag_ms } => {
                cx.shared.feeds.imports.lock().record(state, lag_ms);
                return cx.ports.reply_bytes(origin, b"+OK\r\n");
            }
            Request::Drop { feed } => drop(self.known.remove(&feed)),
        }
        self.follow_feeds(cx, meta);
        self.release_units(cx);
        let (account, workers, mut reply) = (&self.recordings.account, cx.shared.workers, Vec::new());
        Kept {
            workers,
            bytes: account.bytes.load(Relaxed),
            bytes_max: account.node_bytes_max.load(Relaxed) / u64::from(workers),
            recorded_bytes: account.recorded_bytes.load(Relaxed),
        }
        .encode(&mut reply);
        reply.extend(previous.into_iter().flat_map(|feed| feed.report));
        reply_to_feed(cx, origin, &reply);
    }

    /// Answers the reads that have news, and then keeps the recordings within their bound.
    #[inline(never)]
    pub(super) fn serve(&mut self, cx: &mut Context, rounds: &Rounds) {
        if !self.polls.is_empty() {
            self.answer_polls(cx);
        }
        self.recordings.bound(&mut cx.groups, &cx.shared, rounds.long_work().has_work());
    }

    /// Ages the imports' reports, forgets silent feeds, and ends the reads that have waited long enough.
    pub(super) fn tick(&mut self, cx: &mut Context, meta: &mut Meta, rounds: &Rounds) {
        if cx.options.worker == 0
            && cx.time.is_every(PUBLISH_TICKS)
            && let Some(map) = cx.shared.map()
        {
            cx.shared.feeds.imports.lock().tick(map.following(), PUBLISH_TICKS * TICK_MS);
        }
        if !self.is_recording() && !self.is_in_map {
            return;
        }
        if cx.time.is_every(PUBLISH_TICKS) {
            self.known.retain(|_, feed| cx.time.ticks() < feed.kept_ticks + KEEP_MS / TICK_MS);
            self.awaited_until.take_if(|until| *until <= cx.time.ticks());
            self.follow_feeds(cx, meta);
        }
        self.serve(cx, rounds);
    }

    /// Starts or stops recording as the feeds require, and publishes what is known of them.
    fn follow_feeds(&mut self, cx: &mut Context, meta: &mut Meta) {
        let is_wanted = !self.known.is_empty() || self.awaited_until.is_some();
        if is_wanted != self.is_recording() {
            self.recordings.switch(is_wanted, &mut cx.groups);
            self.answer_polls(cx);
        }
        if cx.options.worker != 0 {
            return;
        }
        let report = |(&feed, state): (&u64, &Feed)| FeedReport {
            feed,
            age_ms: (cx.time.ticks() - state.kept_ticks) * TICK_MS,
            report: state.report.clone(),
        };
        *cx.shared.feeds.reports.lock() = self.known.iter().map(report).collect();
        let is_meta_idle = cx.groups.get(GroupId::META.0).is_some_and(|meta| !meta.has_inflight());
        if is_wanted != self.is_in_map && is_meta_idle {
            let mark = (HAS_FEED.to_owned(), if is_wanted { "yes" } else { "no" }.to_owned());
            meta.propose_meta_write(cx, &MetaChange::Set([mark].into()).to_json());
        }
    }

    /// Drops the units that no feed needs any more.
    fn release_units(&mut self, cx: &mut Context) {
        let splits = cx.splits;
        let Self { known, awaited_until: None, recordings, .. } = self else { return };
        recordings.release(&mut cx.groups, splits, |of| {
            known.values().map(|feed| feed.released_index(of)).min()?
        });
    }

    /// Keeps the units of all replicas, which are about to split or stop.
    pub(super) fn end_recordings(&mut self, cx: &mut Context) {
        let splits = cx.splits;
        cx.groups.iter_mut().for_each(|group| self.recordings.end(group, splits));
    }
}

impl Feed {
    /// The index up to which the feed no longer needs the units of the partition that `of` names; `None` if it may need
    /// all. It is `u64::MAX` for a parent that the feed has left behind.
    fn released_index(&self, of: &Position) -> Option<u64> {
        let found =
            self.positions.binary_search_by_key(&(of.splits, of.partition), |it| (it.splits, it.partition));
        match found {
            Ok(at) => Some(self.positions[at].index),
            Err(_) => (self.positions.first()?.splits > of.splits).then_some(u64::MAX),
        }
    }
}

fn reply_to_feed(cx: &mut Context, origin: Origin, fields: &[u8]) {
    let mut reply = Vec::with_capacity(fields.len() + 16);
    ReplyWriter::new(&mut reply, Protocol::Resp2).bulk(fields);
    cx.ports.reply_owned(origin, reply);
}
