//! Sends all parts of an MGET, EXISTS or TOUCH that go to the same worker as a *bundle*, which is [one
//! request](ringfort_wire::many) instead of one per partition.
//!
//! A bundle is tried only once. A part that is declined, or whose link is lost or silent, falls back to its lane, which
//! handles leaders, retries and deadlines. A part uses its lane from the start if that lane is failing, or holds a
//! write that the part must see.

use super::{Origin, Upstream};
use crate::lane::{Call, ReadNumber, ReadOrder};
use crate::limits::Holder;
use ringfort_resp::Command;
use ringfort_ring::PartitionId;
use ringfort_session::ClientCommand;
use ringfort_session::link::LinkId;
use ringfort_wire::many::{self, ReadMany};
use ringfort_wire::map::split::without_splits;
use ringfort_wire::{Reply, Status};

/// Marks the request id of a bundle. No slab grows large enough for its keys to have this bit.
const ID_BIT: u64 = 1 << 31;
/// How long a link may be silent before its bundles are abandoned, in µs. It is short because a node answers bundles in
/// its next turn, and because the lanes' own silence timer starts only afterwards.
const SILENCE_US: u64 = 100_000;
/// Maximum size of a bundled command's keys, including their length prefixes. The parts of a larger command are worth a
/// request each.
const KEYS_BYTES_MAX: usize = 64 << 10;
/// Initial capacity of a bundle, in parts.
const FIRST_PARTS: usize = 16;
/// Initial capacity of a bundle, in bytes.
const FIRST_BYTES: usize = 1 << 10;

/// The parts of one command that go to the same link.
#[derive(Debug)]
pub(super) struct Bundle {
    pub(super) link: LinkId,
    /// Bytes of credit that the bundle holds.
    pub(super) bytes: usize,
    gather: u64,
    connection: u16,
    deadline_us: u64,
    /// The parts, encoded as in the request.
    parts: Vec<u8>,
    /// Each part's index in the command and its read number in its lane. Empty once the bundle is abandoned and only
    /// holds its credit.
    numbers: Vec<(u32, ReadNumber)>,
}

/// One read of a bundle.
pub(crate) struct BundledPart<'a> {
    pub(crate) gather: u64,
    /// The read's index among the parts of its command.
    pub(crate) part: u32,
    pub(crate) partition: u16,
    pub(crate) body: &'a [u8],
}

/// Whether the parts of a command may travel in bundles.
pub(super) fn is_bundled(command: &ClientCommand<'_>) -> bool {
    matches!(command.spec.command, Command::MGet | Command::Exists | Command::Touch)
        && command.args.rest().map(|key| 4 + key.len()).sum::<usize>() <= KEYS_BYTES_MAX
}

/// Whether a reply answers a bundle, and so belongs to [`Upstream::handle_bundle`].
pub(crate) fn is_of_bundle(reply: &Reply<'_>) -> bool {
    reply.id & ID_BIT != 0
}

impl Upstream {
    /// Adds a part of a split command to the bundle for its leader's link; `write` appends the encoded part. The caller
    /// must call [`Self::send_bundles`] afterwards. Returns `false` if the part must use its lane instead.
    pub(super) fn pack(
        &mut self,
        p: u16,
        (gather, part): (u64, u32),
        order: ReadOrder,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> bool {
        // Send the lane's queued reads first, because the bundle must not overtake them.
        if self.partitions[usize::from(p)].lane.has_queued_reads() {
            self.send_lane(p);
        }
        let partition = &self.partitions[usize::from(p)];
        let leader = partition.leader.filter(|_| partition.lane.can_bundle(order));
        let Some(link) = leader.and_then(|node| self.up_link(p, node)) else { return false };
        let at = match self.packed.iter().position(|bundle| bundle.link == link) {
            Some(at) => at,
            None if self.takes_bundle(link, many::HEADER_BYTES) => {
                self.packed.push(Bundle {
                    link,
                    bytes: 0,
                    gather,
                    connection: order.connection,
                    deadline_us: self.now_us + self.deadline_us,
                    parts: Vec::with_capacity(FIRST_BYTES),
                    numbers: Vec::with_capacity(FIRST_PARTS),
                });
                self.packed.len() - 1
            }
            None => return false,
        };
        let bundle = &mut self.packed[at];
        many::put_part(&mut bundle.parts, PartitionId(partition.number), write);
        bundle.numbers.push((part, self.partitions[usize::from(p)].lane.bundle()));
        self.calls += 1;
        true
    }

    /// Whether a link accepts a bundle of this size. All bundles of a link together get one lane's share of the credit,
    /// and take none that a lane is waiting for.
    fn takes_bundle(&self, id: LinkId, bytes: usize) -> bool {
        let link = &self.nodes[id.node].links[usize::from(id.worker)];
        link.starved.is_empty()
            && self.limits.has_credit(link.used, bytes, Holder::Link)
            && self.limits.has_credit(link.used_by_bundles, bytes, Holder::Lane)
            && !self.leaves_bundles_waiting(id)
    }

    /// Whether a link has bundles in flight and has been silent for [`SILENCE_US`].
    fn leaves_bundles_waiting(&self, id: LinkId) -> bool {
        let link = &self.nodes[id.node].links[usize::from(id.worker)];
        link.used_by_bundles.requests != 0
            && link.silent_since_us.max(link.bundled_since_us) + SILENCE_US <= self.now_us
    }

    /// Sends the bundles that [`Self::pack`] has filled.
    pub(super) fn send_bundles(&mut self) {
        while let Some(mut bundle) = self.packed.pop() {
            bundle.bytes = many::HEADER_BYTES + bundle.parts.len();
            // `pack` checked only the header's size. If the whole bundle lacks credit, its parts use their lanes.
            if !self.takes_bundle(bundle.link, bundle.bytes) {
                self.unpack(&bundle, &[], |_, _| ());
                continue;
            }
            let link = &mut self.nodes[bundle.link.node].links[usize::from(bundle.link.worker)];
            if link.used_by_bundles.requests == 0 {
                link.bundled_since_us = self.now_us;
            }
            link.use_credit(bundle.bytes, self.now_us);
            link.used_by_bundles.add(bundle.bytes);
            let key = self.bundles.insert(bundle);
            if let Some(bundle) = self.bundles.get(key) {
                ReadMany { id: key | ID_BIT, parts: &bundle.parts }.encode(&mut link.output);
            }
        }
    }

    /// Handles the reply to a bundle. Calls `deliver` with each answered part and its reply.
    pub(crate) fn handle_bundle(
        &mut self,
        id: LinkId,
        reply: &Reply<'_>,
        deliver: impl FnMut(BundledPart<'_>, &[u8]),
    ) {
        let key = reply.id & !ID_BIT;
        if self.bundles.get(key).is_none_or(|bundle| bundle.link != id) {
            return;
        }
        let Some(bundle) = self.bundles.remove(key) else { return };
        self.link_received(id);
        if let Some(link) = self.link_mut(id) {
            link.used.release(bundle.bytes);
            link.used_by_bundles.release(bundle.bytes);
            core::mem::take(&mut link.starved).into_iter().for_each(|p| self.make_ready(p));
        }
        // Any other status declines the whole bundle.
        let answers = if let Status::Done(answers) = reply.status { answers } else { &[] };
        self.unpack(&bundle, answers, deliver);
    }

    /// Delivers the parts that have an answer, and puts the others into their lanes.
    fn unpack(&mut self, bundle: &Bundle, answers: &[u8], mut deliver: impl FnMut(BundledPart<'_>, &[u8])) {
        let mut answers = many::answers(answers);
        for ((PartitionId(p), body), &(part, number)) in many::parts(&bundle.parts).zip(&bundle.numbers) {
            let p = without_splits(p);
            let lane = &mut self.partitions[usize::from(p)].lane;
            if let Some(answer) = answers.next().flatten()
                && lane.settle_bundled()
            {
                self.calls -= 1;
                deliver(BundledPart { gather: bundle.gather, part, partition: p, body }, answer.reply);
            } else {
                let origin = Origin::Part { gather: bundle.gather, part };
                lane.take_back(
                    number,
                    bundle.connection,
                    Call { origin, deadline_us: bundle.deadline_us, body: body.to_vec() },
                );
                self.make_ready(p);
            }
        }
    }

    /// Abandons the bundles that are past their deadline or on a silent link. Their parts return to their lanes.
    pub(super) fn sweep_bundles(&mut self) {
        self.give_up_bundles(|this, bundle| {
            bundle.deadline_us <= this.now_us || this.leaves_bundles_waiting(bundle.link)
        });
    }

    /// Returns the bundled parts on a lost link to their lanes, and removes the bundles.
    pub(super) fn lose_bundles(&mut self, id: LinkId) {
        self.give_up_bundles(|_, bundle| bundle.link == id);
        self.bundles.remove_if(|bundle| bundle.link == id);
    }

    pub(super) fn give_up_bundles(&mut self, is_due: impl Fn(&Self, &Bundle) -> bool) {
        let mut bundles = core::mem::take(&mut self.bundles);
        for bundle in bundles.values_mut() {
            if is_due(self, bundle) {
                self.unpack(bundle, &[], |_, _| ());
                // Keep the emptied bundle: it holds its credit until the reply arrives or the link is lost.
                (bundle.parts, bundle.numbers) = (Vec::new(), Vec::new());
            }
        }
        self.bundles = bundles;
    }
}

#[cfg(test)]
mod tests;
