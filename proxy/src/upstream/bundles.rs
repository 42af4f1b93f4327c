//! The parts of an MGET, EXISTS or TOUCH that go to one worker travel as a *bundle*: [one request](ringfort_wire::many).
//!
//! A bundle is tried once. A part that is declined, or whose link is lost or silent, goes into its lane, which knows all about
//! leaders, retries and deadlines. So does, from the start, a part whose lane has trouble, or a write that it must see.

use super::{Origin, Upstream};
use crate::lane::{Call, ReadNumber, ReadOrder};
use crate::limits::Holder;
use ringfort_resp::Command;
use ringfort_ring::PartitionId;
use ringfort_session::ClientCommand;
use ringfort_session::link::LinkId;
use ringfort_wire::many::{self, ReadMany};
use ringfort_wire::{Reply, Status};

/// Set in the id of a bundle's request. No key of a slab has it: none has so many places.
const ID_BIT: u64 = 1 << 31;
/// Silence of a link after which its bundles are given up, µs. A node answers them in its next turn, and the lanes' patience
/// only begins then.
const SILENCE_US: u64 = 100_000;
/// Most bytes of the keys of a command that is bundled, with their lengths. The parts of a larger one are worth a request each.
const KEYS_BYTES_MAX: usize = 64 << 10;
/// Parts, and bytes of them, for which a bundle has room at first.
const FIRST_PARTS: usize = 16;
const FIRST_BYTES: usize = 1 << 10;

/// Parts of one command on one link.
#[derive(Debug)]
pub(super) struct Bundle {
    pub(super) link: LinkId,
    /// Credit that it holds.
    pub(super) bytes: usize,
    gather: u64,
    connection: u16,
    deadline_us: u64,
    /// As in the request.
    parts: Vec<u8>,
    /// Of each part its number in the command, and in its lane. Empty when it is given up, and only holds its credit.
    numbers: Vec<(u32, ReadNumber)>,
}

/// Whether the parts of a command may travel in bundles.
pub(super) fn is_bundled(command: &ClientCommand<'_>) -> bool {
    matches!(command.spec.command, Command::MGet | Command::Exists | Command::Touch)
        && command.args.rest().map(|key| 4 + key.len()).sum::<usize>() <= KEYS_BYTES_MAX
}

/// Whether a reply is for [`Upstream::handle_bundle`].
pub(crate) fn is_of_bundle(reply: &Reply<'_>) -> bool {
    reply.id & ID_BIT != 0
}

impl Upstream {
    /// Adds part `part` of `gather`, which `write` appends, to the bundle for its link; [`Self::send_bundles`] must follow.
    /// `false`: it must go by its lane.
    pub(super) fn pack(
        &mut self,
        p: u16,
        (gather, part): (u64, u32),
        order: ReadOrder,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> bool {
        // Earlier reads go first.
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
        many::put_part(&mut bundle.parts, PartitionId(p), write);
        bundle.numbers.push((part, self.partitions[usize::from(p)].lane.bundle()));
        self.calls += 1;
        true
    }

    /// All bundles of a link together have the share of one lane, and take no credit that a lane waits for.
    fn takes_bundle(&self, id: LinkId, bytes: usize) -> bool {
        let link = &self.nodes[id.node].links[usize::from(id.worker)];
        many::LEVEL <= link.level
            && link.starved.is_empty()
            && self.limits.has_credit(link.used, bytes, Holder::Link)
            && self.limits.has_credit(link.used_by_bundles, bytes, Holder::Lane)
            && !self.leaves_bundles_waiting(id)
    }

    fn leaves_bundles_waiting(&self, id: LinkId) -> bool {
        let link = &self.nodes[id.node].links[usize::from(id.worker)];
        link.used_by_bundles.requests != 0
            && link.silent_since_us.max(link.bundled_since_us) + SILENCE_US <= self.now_us
    }

    /// Sends what was packed.
    pub(super) fn send_bundles(&mut self) {
        while let Some(mut bundle) = self.packed.pop() {
            bundle.bytes = many::HEADER_BYTES + bundle.parts.len();
            if !self.takes_bundle(bundle.link, bundle.bytes) {
                self.unpack(&bundle, &[], |_, _, _| ());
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

    /// Takes the reply to a bundle. `deliver` gets command, part and reply of each part that is answered.
    pub(crate) fn handle_bundle(
        &mut self,
        id: LinkId,
        reply: &Reply<'_>,
        deliver: impl FnMut(u64, u32, &[u8]),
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
        let answers = if let Status::Done(answers) = reply.status { answers } else { &[] };
        self.unpack(&bundle, answers, deliver);
    }

    /// Delivers the parts that have an answer, and puts the others into their lanes.
    fn unpack(&mut self, bundle: &Bundle, answers: &[u8], mut deliver: impl FnMut(u64, u32, &[u8])) {
        let mut answers = many::answers(answers);
        for ((PartitionId(p), body), &(part, number)) in many::parts(&bundle.parts).zip(&bundle.numbers) {
            let lane = &mut self.partitions[usize::from(p)].lane;
            if let Some(answer) = answers.next().flatten()
                && lane.settle_bundled()
            {
                self.calls -= 1;
                deliver(bundle.gather, part, answer.reply);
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

    /// Gives up the bundles that are past their deadline, or on a silent link.
    pub(super) fn sweep_bundles(&mut self) {
        self.give_up_bundles(|this, bundle| {
            bundle.deadline_us <= this.now_us || this.leaves_bundles_waiting(bundle.link)
        });
    }

    /// Gives up the bundles of a link that is lost.
    pub(super) fn lose_bundles(&mut self, id: LinkId) {
        self.give_up_bundles(|_, bundle| bundle.link == id);
        self.bundles.remove_if(|bundle| bundle.link == id);
    }

    fn give_up_bundles(&mut self, is_due: impl Fn(&Self, &Bundle) -> bool) {
        let mut bundles = core::mem::take(&mut self.bundles);
        for bundle in bundles.values_mut() {
            if is_due(self, bundle) {
                self.unpack(bundle, &[], |_, _, _| ());
                (bundle.parts, bundle.numbers) = (Vec::new(), Vec::new());
            }
        }
        self.bundles = bundles;
    }
}

#[cfg(test)]
mod tests;
