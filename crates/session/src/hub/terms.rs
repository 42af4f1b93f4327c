//! Follows each partition's leader terms in order, and detects when messages may have been missed between them.
//!
//! A new term's events are buffered until the previous term has sent `Farewell`, or its link is lost or silent. Rather
//! than miss a message unnoticed, subscribers are disconnected when
//!
//! - a term started without their subscription, or served clients before its link was attached;
//! - a whole term was missed;
//! - nothing was received from any leader for [`LAPSE_US`];
//! - a term ends without `Farewell`. Its leader may have acknowledged messages that it never sent, and their publishers may
//!   have failed with it.

use super::pubsub::subscribed_names::{EVERYWHERE, SubscribedName};
use super::split::Factor;
use super::{Hub, HubClients};
use crate::link::{LANE_SILENCE_US, LinkId};
use ringfort_ordered::sort;
use ringfort_wire::frame;
use ringfort_wire::hello::Channel;
use ringfort_wire::hub::HubEvent;
use ringfort_wire::leads::LeaderTerm;
use ringfort_wire::map::split::CHILD_TERM;

/// Time without anything from a leader after which a partition's subscribers are disconnected, µs.
const LAPSE_US: u64 = 5_000_000;
/// Longest that a term waits for earlier terms, µs. The next two constants limit the buffered events and the waiting
/// terms.
const WAIT_US: u64 = 1_000_000;
const WAITING_BYTES_MAX: usize = 4 << 20;
const WAITING_TERMS_MAX: usize = 8;

/// Time without a turn from which the process counts as paused, µs. A shorter one cannot make a live leader lapse.
const PAUSE_US: u64 = LAPSE_US - 1_000_000;

/// The events of one leader term, as received on one attachment of one link.
#[derive(Debug)]
struct TermFeed {
    leader_term: LeaderTerm,
    previous_term: u64,
    link: LinkId,
    /// Whether more events may arrive.
    is_open: bool,
    /// Whether the leader has said `Farewell`, so that all its events have arrived.
    is_complete: bool,
    /// The serials up to which the leader had the subscriptions from the start of its term: for its partition, and for
    /// [`EVERYWHERE`].
    covers: (u64, u64),
    since_us: u64,
    /// The last attempt to split whose seal the leader has reported.
    seal: Option<u64>,
    /// Encoded events, buffered until the hub follows this term.
    events: Vec<u8>,
}

impl TermFeed {
    fn is_on(&self, link: LinkId) -> bool {
        self.is_open && self.link == link
    }

    /// Whether no other leader served between `earlier` and this term.
    fn succeeds(&self, earlier: &Self) -> bool {
        self.leader_term.incarnation == earlier.leader_term.incarnation
            && self.previous_term <= earlier.leader_term.term
    }

    fn has_covered(&self, subscribed: &SubscribedName) -> bool {
        subscribed.serial <= if subscribed.is_everywhere() { self.covers.1 } else { self.covers.0 }
    }
}

/// The leader terms of one partition.
#[derive(Debug, Default)]
pub(super) struct TermFeeds {
    followed: Option<TermFeed>,
    /// Later terms, oldest first.
    waiting: Vec<TermFeed>,
    /// When the link of a followed term last delivered anything.
    received_us: u64,
}

impl Hub {
    /// Returns the link and term of a partition's leader; `None` if none is known or the followed term is known to be
    /// over.
    pub(super) fn leader(&self, partition: u16) -> Option<(LinkId, LeaderTerm)> {
        let feeds = self.term_feeds.get(usize::from(partition))?;
        let feed = feeds.followed.as_ref()?;
        (feed.is_open && feeds.waiting.is_empty()).then_some((feed.link, feed.leader_term))
    }

    /// The link of the last term that the hub has followed, even if that is over.
    pub(super) fn followed_link(&self, partition: u16) -> Option<LinkId> {
        Some(self.term_feeds.get(usize::from(partition))?.followed.as_ref()?.link)
    }

    /// Applies an event of the followed term, buffers one of a later term, and drops one of a past term.
    pub(super) fn route_event(&mut self, link: LinkId, event: &HubEvent<'_>, clients: &mut impl HubClients) {
        let Some(partition) = event.partition() else { return };
        let Some(feeds) = self.term_feeds.get_mut(usize::from(partition)) else { return };
        match *event {
            HubEvent::LeaderTerm { leader_term, .. }
                if feeds.followed.as_ref().is_some_and(|t| leader_term < t.leader_term) => {}
            HubEvent::LeaderTerm { leader_term, previous_term, has_told, .. } => {
                // A leader that has already sent events may have done so without this hub's subscriptions, so it covers
                // none.
                let synced = |place| if has_told { 0 } else { self.links.synced(link, place) };
                let (covers, since_us, events) =
                    ((synced(partition), synced(EVERYWHERE)), self.now_us, Vec::new());
                feeds.waiting.push(TermFeed {
                    leader_term,
                    previous_term,
                    link,
                    is_open: true,
                    is_complete: false,
                    covers,
                    since_us,
                    seal: None,
                    events,
                });
                sort::by_key(&mut feeds.waiting, |feed| feed.leader_term);
                // The map may not show its replica yet.
                self.carry(link, partition);
            }
            HubEvent::Farewell { .. } => {
                let terms = feeds.followed.iter_mut().chain(&mut feeds.waiting);
                terms.filter(|feed| feed.is_on(link)).for_each(|feed| feed.is_complete = true);
                self.close_term(partition, link);
            }
            _ if feeds.followed.as_ref().is_some_and(|feed| feed.is_on(link)) => {
                return self.apply_event(event, clients);
            }
            _ => {
                if let Some(feed) = feeds.waiting.iter_mut().find(|feed| feed.is_on(link)) {
                    event.encode(&mut feed.events);
                }
            }
        }
        self.advance(partition, clients);
    }

    /// Like [`Hub::route_event`], for the sequence numbers that precede a message.
    pub(super) fn route_sequenced(&mut self, link: LinkId, event: &HubEvent<'_>) {
        let HubEvent::Sequenced { partition, publisher, number, sequence_numbers } = *event else { return };
        let Some(feeds) = self.term_feeds.get_mut(usize::from(partition)) else { return };
        if feeds.followed.as_ref().is_some_and(|feed| feed.is_on(link)) {
            self.received_sequence_numbers.record(publisher, number, sequence_numbers);
        } else if let Some(feed) = feeds.waiting.iter_mut().find(|feed| feed.is_on(link)) {
            event.encode(&mut feed.events);
        }
    }

    pub(super) fn record_seal(&mut self, link: LinkId, partition: u16, attempt: u64) {
        let Some(feeds) = self.term_feeds.get_mut(usize::from(partition)) else { return };
        if let Some(feed) = feeds.followed.iter_mut().chain(&mut feeds.waiting).find(|feed| feed.is_on(link))
        {
            feed.seal = Some(attempt);
        }
    }

    /// Whether the hub has followed a partition up to the seal of this attempt.
    pub(super) fn is_sealed_by(&self, partition: u16, attempt: u64) -> bool {
        self.term_feeds[usize::from(partition)]
            .followed
            .as_ref()
            .is_some_and(|feed| feed.seal == Some(attempt))
    }

    /// Ends the parents' terms. The children of one that was followed up to its seal start with a closed term, which
    /// their first leaders succeed. The others start with none, so that their subscribers are disconnected.
    pub(super) fn split_terms(&mut self, factor: Factor, attempt: u64, incarnation: u32) {
        let mut children = Vec::new();
        for parent in self.all_partitions() {
            self.term_ended(parent);
            let feeds = &self.term_feeds[usize::from(parent)];
            let sealed = feeds.followed.as_ref().filter(|_| self.is_sealed_by(parent, attempt));
            children.extend(factor.children_of(parent).map(|_| TermFeeds {
                followed: sealed.map(|feed| TermFeed {
                    leader_term: LeaderTerm { incarnation, term: CHILD_TERM },
                    is_open: false,
                    is_complete: true,
                    seal: None,
                    events: Vec::new(),
                    ..*feed
                }),
                waiting: Vec::new(),
                received_us: feeds.received_us,
            }));
        }
        self.term_feeds = children;
    }

    pub(super) fn close_terms(&mut self, link: LinkId) {
        self.split.forget(link);
        self.all_partitions().for_each(|partition| self.close_term(partition, link));
    }

    fn close_term(&mut self, partition: u16, link: LinkId) {
        let feeds = &mut self.term_feeds[usize::from(partition)];
        feeds.waiting.iter_mut().for_each(|feed| feed.is_open &= feed.link != link);
        if let Some(feed) = feeds.followed.as_mut().filter(|feed| feed.is_on(link)) {
            feed.is_open = false;
            self.term_ended(partition);
        }
    }

    /// Whether the hub should move on to the first waiting term.
    fn is_next_due(&self, partition: u16) -> bool {
        let TermFeeds { followed, waiting, .. } = &self.term_feeds[usize::from(partition)];
        let (Some(last), Some(next)) = (followed, waiting.first()) else { return !waiting.is_empty() };
        let is_over = !last.is_open || self.links.received_us(last.link) + LANE_SILENCE_US <= self.now_us;
        // Move on after a clean handover, when no subscriber could miss anything, or when waiting exceeds a limit.
        is_over && next.succeeds(last)
            || self.subscribed_names.concerned(partition).next().is_none()
            || next.since_us + WAIT_US <= self.now_us
            || WAITING_TERMS_MAX < waiting.len()
            || WAITING_BYTES_MAX < waiting.iter().map(|feed| feed.events.len()).sum()
    }

    /// Switches to each waiting term that is due, and replays its buffered events.
    fn advance(&mut self, partition: u16, clients: &mut impl HubClients) {
        while self.is_next_due(partition) {
            let feeds = &mut self.term_feeds[usize::from(partition)];
            let (last, mut next) = (feeds.followed.take(), feeds.waiting.remove(0));
            feeds.received_us = feeds.received_us.max(next.since_us);
            let is_seamless = last.as_ref().is_some_and(|last| next.succeeds(last));
            // A term that goes on under a new link says by itself whether it has published meanwhile.
            let is_end_known =
                last.as_ref().is_some_and(|last| last.is_complete || last.leader_term == next.leader_term);
            // Keyspace events show their gaps by themselves, and other partitions send nothing else to a name that is subscribed
            // everywhere.
            let serves_channels = partition == self.last_partition();
            let had_messages = |subscribed: &SubscribedName| {
                !subscribed.is_everywhere() || serves_channels && !subscribed.has_only_events
            };
            let last_link = last.as_ref().map(|last| last.link);
            if last.is_some_and(|last| last.is_open) {
                self.term_ended(partition);
            }
            // Disconnect before the replay, so that no subscriber receives a message that follows a gap.
            self.disconnect_subscribers(
                partition,
                |subscribed| {
                    !is_seamless || !is_end_known && had_messages(subscribed) || !next.has_covered(subscribed)
                },
                clients,
            );
            let events = core::mem::take(&mut next.events);
            self.term_feeds[usize::from(partition)].followed = Some(next);
            self.follow_primaries(partition, last_link, clients);
            // Skip this for a term that is already closed or superseded: nothing can be sent to it.
            if self.leader(partition).is_some() {
                self.term_started(partition);
            }
            let mut rest = &events[..];
            while let Ok(Some(frame)) = frame::next(rest, Channel::Requests) {
                match HubEvent::decode(frame.body) {
                    Ok(HubEvent::Sequenced { publisher, number, sequence_numbers, .. }) => {
                        self.received_sequence_numbers.record(publisher, number, sequence_numbers);
                    }
                    Ok(event) => self.apply_event(&event, clients),
                    Err(_) => {}
                }
                rest = &rest[frame.consumed..];
            }
        }
    }

    /// Restarts the timeouts after a pause of this process, because a link that has survived has lost nothing. Call it before
    /// a sweep that is due.
    pub(super) fn notice_pause(&mut self) {
        if self.next_sweep_us != 0 && self.now_us >= self.next_sweep_us + PAUSE_US {
            self.links.restart_silence(self.now_us);
            self.term_feeds.iter_mut().for_each(|feeds| feeds.received_us = self.now_us);
        }
    }

    pub(super) fn sweep_terms(&mut self, clients: &mut impl HubClients) {
        for partition in self.all_partitions() {
            let feeds = &mut self.term_feeds[usize::from(partition)];
            if let Some(feed) = feeds.followed.as_ref().filter(|feed| feed.is_open) {
                feeds.received_us = self.links.received_us(feed.link);
            }
            if feeds.received_us + LAPSE_US <= self.now_us {
                self.disconnect_subscribers(partition, |_| true, clients);
            }
            self.advance(partition, clients);
        }
    }
}
