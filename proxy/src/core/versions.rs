//! Judges by their [versions](Version) whether the replies to a run of reads were already true when the run began.
//!
//! An index that this worker has heard before it took a read from its session was committed by then. If the read's keys have
//! not changed since that index, its reply was true at that very moment, and no clock is needed to know it.

use super::Proxy;
use crate::upstream::Origin;
use ringfort_session::slab::Slab;
use ringfort_session::{Answer, Freshness, Host as _, Slots};
use ringfort_wire::Version;
use std::sync::Arc;

/// An index for each partition that is known to be committed. Clones share their memory until one changes.
#[derive(Debug, Clone, Default)]
pub(super) struct Heard(Arc<[u64]>);

impl Heard {
    /// What has been heard so far of a cluster with so many partitions.
    #[inline]
    pub(super) fn note(&mut self, partitions: u16) -> Self {
        if self.0.len() != usize::from(partitions) {
            self.0 = vec![0; partitions.into()].into();
        }
        self.clone()
    }

    /// Takes the version of a reply from partition `p`, and judges it by what was `noted` when its read was sent.
    #[inline]
    pub(super) fn judge(&mut self, noted: &Self, partitions: u16, p: u16, version: Version) -> Freshness {
        if version == Version::AHEAD_OF_HOLD {
            return Freshness::AheadOfHold;
        }
        // A split has given the partitions' numbers to others.
        let noted = noted.0.get(usize::from(p)).filter(|_| noted.0.len() == usize::from(partitions));
        let Some(&noted) = noted else { return Freshness::Changed };
        // A read sees all that was committed before it, so a lower index shows a partition that has started anew.
        let has_restarted = version.index < noted;
        if self.0.get(usize::from(p)).is_some_and(|heard| *heard < version.index || has_restarted) {
            Arc::make_mut(&mut self.0)[usize::from(p)] = version.index;
        }
        if version.is_quiet_since(noted) { Freshness::Quiet } else { Freshness::Changed }
    }

    /// Takes the version from the front of the reply to a part of a split read, and tells its gathering if it is not quiet.
    #[inline]
    pub(super) fn judge_part<'a>(
        &mut self,
        (partitions, p): (u16, u16),
        reply: &'a [u8],
        gathering: &mut super::Gathering,
        clients: &Slab<super::Client>,
    ) -> &'a [u8] {
        let Some((version, reply)) = Version::split(reply) else { return reply };
        let noted = clients.get(gathering.client).map(|client| &client.noted);
        let freshness = noted.map(|noted| self.judge(noted, partitions, p, version));
        gathering.is_torn |= freshness != Some(Freshness::Quiet);
        reply
    }
}

impl Proxy {
    /// Delivers the reply of partition `p`, without its version if it has one.
    #[inline(always)]
    pub(super) fn deliver_judged(&mut self, p: u16, origin: Origin, mut reply: Answer<'_>) {
        let partitions = || self.upstream.map().map_or(0, |map| map.partitions.get());
        match origin {
            Origin::Whole { client: id, ticket, slots, .. }
                if let Some(version) = take_version(&mut reply) =>
            {
                let partitions = partitions();
                let Some(client) = self.clients.get(id) else { return };
                let freshness = match self.heard.judge(&client.noted, partitions, p, version) {
                    // A key of another slot may have been written by a client that has seen the transaction elsewhere.
                    Freshness::AheadOfHold if slots == Slots::Many => Freshness::Torn,
                    freshness => freshness,
                };
                self.answer_read(id, ticket, reply, freshness);
            }
            Origin::Part { gather, part } => {
                let (partitions, reply) = (partitions(), reply.bytes());
                let Some(gathering) = self.gatherings.get_mut(gather) else { return };
                let reply = self.heard.judge_part((partitions, p), &reply, gathering, &self.clients);
                self.deliver_part(gather, part as usize, reply);
            }
            _ => self.deliver(origin, reply),
        }
    }
}

/// Takes the version from the front of a reply, if it has one.
#[inline(always)]
fn take_version(reply: &mut Answer<'_>) -> Option<Version> {
    match reply {
        Answer::Copied(bytes) => {
            let version;
            (version, *bytes) = Version::split(bytes)?;
            Some(version)
        }
        Answer::Shared(pieces) => {
            let first = pieces.first_mut()?;
            let (version, _) = Version::split(first)?;
            *first = first.slice(Version::BYTES..);
            Some(version)
        }
    }
}
