//! A hub follows a partition's leaders one after the other, and notices when it may have missed something between them.
//!
//! The notes of a new office wait for the farewell of the one before, or until that one's link is lost or silent.
//! Subscribers are cut when
//!
//! - an office began without their subscription, or has served before its link was attached;
//! - an office was never heard of;
//! - no office was heard for [`LAPSE_US`];
//! - a publisher has a [receipt](super::pubsub::publications) for a message that never came.

use super::pubsub::subscribed_names::{EVERYWHERE, Subject};
use super::{Audience, Hub};
use crate::link::{LANE_SILENCE_US, LinkId};
use ringfort_wire::frame;
use ringfort_wire::leads::Office;
use ringfort_wire::watch::Note;

/// Time without a word of any leader after which a partition's subscribers are cut, µs.
const LAPSE_US: u64 = 5_000_000;
/// Longest that an office waits for those before it, µs; most bytes of notes that wait, and most offices.
const WAIT_US: u64 = 1_000_000;
const WAITING_BYTES_MAX: usize = 4 << 20;
const WAITING_OFFICES_MAX: usize = 8;

/// An office, as one attachment of one link tells of it.
#[derive(Debug)]
struct Tenure {
    office: Office,
    previous_term: u64,
    link: LinkId,
    /// Whether more notes may come.
    is_open: bool,
    /// Up to these serials it had the subscriptions from its start: those of its partition, and those of all.
    covers: (u64, u64),
    since_us: u64,
    /// Its frames, while it waits.
    notes: Vec<u8>,
}

impl Tenure {
    fn is_on(&self, link: LinkId) -> bool {
        self.is_open && self.link == link
    }

    /// Whether nobody has served between the two.
    fn succeeds(&self, earlier: &Self) -> bool {
        self.office.incarnation == earlier.office.incarnation && self.previous_term <= earlier.office.term
    }

    fn has_covered(&self, subject: &Subject) -> bool {
        subject.serial <= if subject.place == EVERYWHERE { self.covers.1 } else { self.covers.0 }
    }
}

/// The offices of one partition.
#[derive(Debug, Default)]
pub(super) struct Succession {
    followed: Option<Tenure>,
    /// Later ones, in their order.
    waiting: Vec<Tenure>,
    /// When an office that was followed was last heard.
    heard_us: u64,
}

impl Hub {
    /// The office that is followed and its link, unless it is known to be over.
    pub(super) fn leader(&self, partition: u16) -> Option<(LinkId, Office)> {
        let succession = self.successions.get(usize::from(partition))?;
        let tenure = succession.followed.as_ref()?;
        (tenure.is_open && succession.waiting.is_empty()).then_some((tenure.link, tenure.office))
    }

    /// Takes a note now, keeps it for its office's turn, or drops it because that is past.
    pub(super) fn sort_note(&mut self, link: LinkId, note: &Note<'_>, audience: &mut impl Audience) {
        let Some(partition) = note.partition() else { return };
        let Some(succession) = self.successions.get_mut(usize::from(partition)) else { return };
        match *note {
            Note::Office { office, .. }
                if succession.followed.as_ref().is_some_and(|t| office < t.office) => {}
            Note::Office { office, previous_term, has_told, .. } => {
                let synced = |place| if has_told { 0 } else { self.links.synced(link, place) };
                let (covers, since_us, notes) =
                    ((synced(partition), synced(EVERYWHERE)), self.now_us, Vec::new());
                succession.waiting.push(Tenure {
                    office,
                    previous_term,
                    link,
                    is_open: true,
                    covers,
                    since_us,
                    notes,
                });
                succession.waiting.sort_by_key(|tenure| tenure.office);
                // The map may not show its replica yet.
                self.carry(link, partition);
            }
            Note::Farewell { .. } => self.close_office(partition, link),
            _ if succession.followed.as_ref().is_some_and(|tenure| tenure.is_on(link)) => {
                return self.take_note(note, audience);
            }
            _ => {
                if let Some(tenure) = succession.waiting.iter_mut().find(|tenure| tenure.is_on(link)) {
                    note.encode(&mut tenure.notes);
                }
            }
        }
        self.advance(partition, audience);
    }

    pub(super) fn close_offices(&mut self, link: LinkId) {
        self.all_partitions().for_each(|partition| self.close_office(partition, link));
    }

    fn close_office(&mut self, partition: u16, link: LinkId) {
        let succession = &mut self.successions[usize::from(partition)];
        succession.waiting.iter_mut().for_each(|tenure| tenure.is_open &= tenure.link != link);
        if let Some(tenure) = succession.followed.as_mut().filter(|tenure| tenure.is_on(link)) {
            tenure.is_open = false;
            self.office_ended(partition);
        }
    }

    fn is_next_due(&self, partition: u16) -> bool {
        let Succession { followed, waiting, .. } = &self.successions[usize::from(partition)];
        let (Some(last), Some(next)) = (followed, waiting.first()) else { return !waiting.is_empty() };
        let is_over = !last.is_open || self.links.heard_us(last.link) + LANE_SILENCE_US <= self.now_us;
        is_over && next.succeeds(last)
            || self.subjects.concerned(partition).next().is_none()
            || next.since_us + WAIT_US <= self.now_us
            || WAITING_OFFICES_MAX < waiting.len()
            || WAITING_BYTES_MAX < waiting.iter().map(|tenure| tenure.notes.len()).sum()
    }

    /// Follows the offices whose turn has come.
    fn advance(&mut self, partition: u16, audience: &mut impl Audience) {
        while self.is_next_due(partition) {
            let succession = &mut self.successions[usize::from(partition)];
            let (last, mut next) = (succession.followed.take(), succession.waiting.remove(0));
            succession.heard_us = succession.heard_us.max(next.since_us);
            let is_seamless = last.as_ref().is_some_and(|last| next.succeeds(last));
            if last.is_some_and(|last| last.is_open) {
                self.office_ended(partition);
            }
            self.cut_subscribers(partition, |subject| !is_seamless || !next.has_covered(subject), audience);
            let notes = core::mem::take(&mut next.notes);
            self.successions[usize::from(partition)].followed = Some(next);
            if self.leader(partition).is_some() {
                self.office_begun(partition, audience);
            }
            let mut rest = &notes[..];
            while let Ok(Some(frame)) = frame::next(rest)
                && let Ok(note) = Note::decode(frame.body)
            {
                self.take_note(&note, audience);
                rest = &rest[frame.consumed..];
            }
        }
    }

    pub(super) fn sweep_offices(&mut self, audience: &mut impl Audience) {
        for partition in self.all_partitions() {
            let succession = &mut self.successions[usize::from(partition)];
            if let Some(tenure) = succession.followed.as_ref().filter(|tenure| tenure.is_open) {
                succession.heard_us = self.links.heard_us(tenure.link);
            }
            if succession.heard_us + LAPSE_US <= self.now_us {
                self.cut_subscribers(partition, |_| true, audience);
            }
            self.advance(partition, audience);
        }
    }
}
