//! Keyspace events: each once, though a new leader may repeat its predecessor's last ones.
//!
//! A node's hub gets no events of other nodes, but hears how far those have told theirs. So a cluster client, which subscribes
//! at every node, gets each once too.

use super::subscribed_names::EVERYWHERE;
use crate::hub::{Audience, Hub};
use ringfort_wire::ClusterMap;
use ringfort_wire::settings::EventLetters;
use ringfort_wire::watch::{Note, Watch};

#[derive(Debug, Default)]
pub(in crate::hub) struct Events {
    epoch: u64,
    letters: EventLetters,
    /// By partition, the log index and the number before which all events are told.
    next: Vec<(u64, u64)>,
}

impl Events {
    pub(in crate::hub) fn setting(&self) -> Watch<'static> {
        Watch::Notify { epoch: self.epoch, letters: self.letters.0 }
    }
}

impl Hub {
    /// Passes a new setting on, so that it reaches the leaders before the commands that follow CONFIG SET.
    pub(in crate::hub) fn follow_letters(&mut self, map: &ClusterMap) {
        let letters = EventLetters::of(map);
        self.events.next.resize(map.partitions.get().into(), (0, 0));
        self.events.epoch = map.epoch;
        if core::mem::replace(&mut self.events.letters, letters) != letters {
            self.links.spread(EVERYWHERE, &self.events.setting());
        }
    }

    pub(in crate::hub) fn take_event(&mut self, note: &Note<'_>, audience: &mut impl Audience) {
        let Some(next) = note.partition().and_then(|p| self.events.next.get_mut(usize::from(p))) else {
            return;
        };
        let mut advances = |to: (u64, u64)| core::mem::replace(next, to.max(*next)) < to;
        match *note {
            Note::Event { partition, index, number, ids, channel, payload }
                if advances((index, number.saturating_add(1))) =>
            {
                self.deliver(partition, ids, channel, payload, audience);
            }
            Note::Told { index, .. } => _ = advances((index.saturating_add(1), 0)),
            Note::Untold { partition, index } if advances((index.saturating_add(1), 0)) => {
                self.cut_subscribers(
                    partition,
                    |subject| subject.topic.may_hear_events(&subject.name),
                    audience,
                );
            }
            _ => {}
        }
    }
}
