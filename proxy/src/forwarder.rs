//! Lets a node's [hub](ringfort_session::hub) use a proxy's lanes, to pop elements for blocked clients and to put them
//! back.
//!
//! An ordinary write on a node's port fails when the node stops leading, perhaps with an unknown outcome, and a popped
//! element would then be lost. These writes instead follow the leader and are executed exactly once, over links to
//! their own node and to the others.
//!
//! The node's finishers use the same lanes, to end the transactions of a dead proxy. So do the very large commands of its
//! cluster port, each of which is a transaction.

use crate::core::SWEEP_US;
use crate::transaction::{Coordinator, StepOrigin};
use crate::upstream::{Origin, Outcome, Upstream};
use ringfort_ordered::OrderedMap;
use ringfort_resp::error_reply;
use ringfort_ring::{NodeId, PartitionId};
use ringfort_session::clients::WorkerClients;
use ringfort_session::hub::{Hub, InternalCommand};
use ringfort_session::link::{DEADLINE_US, Failure, LinkId};
use ringfort_session::{Host as _, OwnedCommand, Slots, Ticket};
use ringfort_wire::distributed::{HoldReport, step_of};
use ringfort_wire::request::ReplyPart;
use ringfort_wire::working::Working;
use ringfort_wire::{ClusterMap, FrameKind, Reply, Status, WireError};

/// How long a step is retried while its lane reaches no leader, in µs. That outlasts an election. The finisher then lets
/// another node try, which may have a link to that leader.
const UNREACHABLE_DEADLINE_US: u64 = 3_500_000;
/// How long a finisher's step is retried otherwise, in µs. Its finisher may have stopped leading, and sends it again otherwise.
///
/// The time starts again whenever the leader of the step's partition reports that it is working. Otherwise a long script
/// would look like a broken link, for which the finisher gives up its leadership.
const STEP_DEADLINE_US: u64 = 10_000_000;
/// Added to the numbers of the coordinator's attempts, to tell their steps from those of finishers.
const OF_COORDINATOR: u64 = 1 << 63;

/// Executes the hub's internal commands that [have no deadline](InternalCommand::is_patient), and the steps of finishers.
#[derive(Debug)]
pub struct Forwarder {
    upstream: Upstream,
    next_sweep_us: u64,
    step_answers: Vec<(u64, Option<Vec<u8>>)>,
    /// `None` until the first very large command.
    coordinator: Option<Box<Coordinator>>,
}

impl Forwarder {
    /// Creates a forwarder with no link up.
    pub fn new(seed: u64, map: &ClusterMap) -> Self {
        let mut forwarder = Self {
            upstream: Upstream::new(seed, STEP_DEADLINE_US),
            next_sweep_us: 0,
            step_answers: Vec::new(),
            coordinator: None,
        };
        forwarder.upstream.unreachable_discount_us = STEP_DEADLINE_US - UNREACHABLE_DEADLINE_US;
        forwarder.follow_map(map);
        forwarder
    }

    /// Adopts a map if it is newer and of the same cluster. If the partitions have split, open steps get no answer.
    pub fn follow_map(&mut self, map: &ClusterMap) {
        let has_split = self.upstream.partition_count() < map.partitions.get();
        if let Some(coordinator) = self.coordinator.as_mut().filter(|_| has_split) {
            coordinator.resend_refused();
            self.send_own_steps();
        }
        if self.upstream.update_map(map.clone())
            && let Some(coordinator) = self.coordinator.as_mut().filter(|_| has_split)
        {
            coordinator.follow_split(map);
        }
    }

    /// Queues a client's command that [has pieces](OwnedCommand::pieces). `seed` must differ between all workers and processes.
    pub fn submit_large(&mut self, client: u64, command: OwnedCommand, seed: u64, clients: &WorkerClients) {
        let Some(map) = self.upstream.map() else { return };
        let new = || Box::new(Coordinator::new(seed, DEADLINE_US, clients.clone()));
        self.coordinator.get_or_insert_with(new).submit(client, command, false, map, clients.now_us());
    }

    /// Whether a very large command is unfinished.
    #[inline]
    pub fn has_large_commands(&self) -> bool {
        self.coordinator.as_ref().is_some_and(|coordinator| !coordinator.is_idle())
    }

    /// Takes the replies to very large commands, each with its client and ticket.
    pub fn take_replies(&mut self) -> Vec<(u64, Ticket, Vec<u8>)> {
        self.coordinator
            .as_mut()
            .map_or_else(Vec::new, |coordinator| core::mem::take(&mut coordinator.output.replies))
    }

    fn send_own_steps(&mut self) {
        for (origin, step) in
            self.coordinator.iter_mut().flat_map(|coordinator| coordinator.output.requests.drain(..))
        {
            self.upstream
                .submit_step(StepOrigin { attempt: origin.attempt | OF_COORDINATOR, ..origin }, step);
        }
    }

    fn answer_step(&mut self, origin: StepOrigin, answer: Option<Vec<u8>>) {
        match self.coordinator.as_mut().filter(|_| origin.attempt & OF_COORDINATOR != 0) {
            Some(coordinator) => {
                let origin = StepOrigin { attempt: origin.attempt & !OF_COORDINATOR, ..origin };
                coordinator.answer(origin, answer.as_deref(), self.upstream.now_us());
            }
            None => self.step_answers.push((origin.attempt, answer)),
        }
    }

    /// Uses exactly the `open` links from now on: each is a node, one of its workers, and its number of workers. A link
    /// to a node that no map has named yet is ignored, so call this after [`Self::follow_map`] too.
    pub fn set_links<'a>(&mut self, open: impl Iterator<Item = (&'a NodeId, u16, u16)>) {
        let open: OrderedMap<_, _> = open
            .filter_map(|(node, worker, workers)| Some((self.upstream.link_to(node, worker)?, workers)))
            .collect();
        let known: OrderedMap<_, _> = self.upstream.links_up().collect();
        for (link, workers) in &known {
            if open.get(link) != Some(workers) {
                self.upstream.link_down(*link);
            }
        }
        for (link, workers) in open {
            if known.get(&link) != Some(&workers) {
                self.upstream.set_workers(link.node, workers);
                self.upstream.link_up(link, workers);
            }
        }
    }

    /// Queues an internal command, which the next turn sends.
    pub fn submit(&mut self, command: InternalCommand) {
        debug_assert!(command.is_patient, "nothing here has a deadline");
        self.upstream.submit_internal(command);
    }

    /// Queues an encoded step of a distributed transaction, which the next turn sends. `number` identifies its answer.
    pub fn submit_step(&mut self, partition: PartitionId, step: Vec<u8>, number: u64, now_us: u64) {
        self.upstream.set_now(now_us);
        if let Some(command) = step_of(&step) {
            let origin = StepOrigin { attempt: number, partition, step: command };
            self.upstream.submit_step(origin, step);
        }
    }

    /// Takes the number and the answer of each step that has ended. The answer is `None` if there was none in time.
    pub fn take_step_answers(&mut self) -> Vec<(u64, Option<Vec<u8>>)> {
        core::mem::take(&mut self.step_answers)
    }

    /// Whether any command is unanswered.
    pub fn is_busy(&self) -> bool {
        self.upstream.calls() != 0 || self.has_large_commands()
    }

    /// The partitions whose leaders the forwarder currently needs to reach.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.is_busy().then(|| self.upstream.busy_partitions()).into_iter().flatten()
    }

    /// Handles a frame from a worker, and passes the replies to internal commands on to the hub.
    ///
    /// # Errors
    /// The frame is malformed. The caller should drop the link.
    pub fn handle_frame(
        &mut self,
        (node, worker): (&NodeId, u16),
        (kind, body): (FrameKind, &[u8]),
        now_us: u64,
        hub: &mut Hub,
    ) -> Result<(), WireError> {
        let Some(link) = self.upstream.link_to(node, worker) else { return Ok(()) };
        self.upstream.set_now(now_us);
        match kind {
            FrameKind::Reply => self.take_reply(link, &Reply::decode(body)?, hub),
            FrameKind::ReplyPart => {
                let part = ReplyPart::decode(body)?;
                if let Some(pieces) = self.upstream.take_part(link, &part)? {
                    self.take_reply(
                        link,
                        &Reply { id: part.id, status: Status::Done(&pieces.concat()) },
                        hub,
                    );
                }
            }
            FrameKind::Leads => self.upstream.handle_leads(link, body)?,
            FrameKind::Working if HoldReport::is_in(body) => {
                self.upstream.pass_waiting(link, &HoldReport::decode(body)?)
            }
            FrameKind::Working => {
                let refused = self.upstream.working(link, Working::decode(body)?);
                debug_assert!(refused.is_empty(), "patient orders wait for an overdue script");
            }
            _ => {}
        }
        Ok(())
    }

    fn take_reply(&mut self, link: LinkId, reply: &Reply<'_>, hub: &mut Hub) {
        let (partition, outcome) = self.upstream.handle_reply(link, reply);
        let origins = match outcome {
            Outcome::Nothing | Outcome::NeedsLog(_) => return,
            Outcome::Deliver(origin) | Outcome::CrossesSlots(origin, _) => vec![origin],
            Outcome::DeliverAll(origins) | Outcome::Lost(origins) => origins,
        };
        for origin in origins {
            let answer = match reply.status {
                Status::Done(bytes) | Status::Refused(bytes) => bytes.to_vec(),
                _ => error_reply(Failure::Unknown.text(partition)),
            };
            match origin {
                Origin::Whole { ticket, .. } => hub.internal_command_done(ticket, answer),
                Origin::Step(step) => self.answer_step(step, Some(answer)),
                Origin::Part { .. } | Origin::Accepted { .. } | Origin::Abandoned => {}
            }
        }
    }

    /// Passes the pending frames for each worker of each node to `send`. Call this every tick while [`Self::is_busy`].
    pub fn turn(&mut self, now_us: u64, mut send: impl FnMut(&NodeId, u16, Vec<u8>)) {
        self.upstream.set_now(now_us);
        if self.next_sweep_us <= now_us {
            self.next_sweep_us = now_us + SWEEP_US;
            for (_, origin, _) in self.upstream.sweep() {
                match origin {
                    Origin::Step(step) => self.answer_step(step, None),
                    _ => debug_assert!(false, "only steps have a deadline here"),
                }
            }
            if let Some(coordinator) = &mut self.coordinator {
                coordinator.sweep(
                    now_us,
                    |p| self.upstream.is_reachable(p),
                    |p| self.upstream.is_backed_up(p),
                );
            }
        }
        if let Some(coordinator) = &mut self.coordinator {
            coordinator.start_groups(now_us);
            coordinator.resume_paused(now_us);
            self.send_own_steps();
        }
        if self.upstream.has_late_calls() {
            self.upstream.pass_to_children(|map, _, origin, body| match origin {
                Origin::Whole { slots: Slots::One(slot), .. } => {
                    vec![(map.partitions.of(slot).0, origin, body)]
                }
                // A finisher ends with its partition, which was sealed with nothing left to finish.
                _ => Vec::new(),
            });
        }
        self.upstream.send(&mut Vec::new());
        for link in self.upstream.links_with_output().collect::<Vec<_>>() {
            let frames = self.upstream.link_output(link).map(core::mem::take).unwrap_or_default();
            send(self.upstream.node_id(link), link.worker, frames);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_wire::distributed::{AttemptId, Step};
    use ringfort_wire::working::Overdue;

    #[test]
    fn a_step_that_reaches_no_leader_times_out_sooner() {
        let mut forwarder = Forwarder::new(1, &crate::testing::map(1, 16));
        forwarder.submit_step(PartitionId(0), Step::Resolve { id: AttemptId::new(1, 1) }.encode(), 7, 0);
        forwarder.turn(UNREACHABLE_DEADLINE_US - SWEEP_US, |_, _, _| ());
        assert_eq!(forwarder.take_step_answers(), []);
        forwarder.turn(UNREACHABLE_DEADLINE_US, |_, _, _| ());
        assert_eq!(forwarder.take_step_answers(), [(7, None)]);
    }

    #[test]
    fn a_step_times_out_only_after_its_leader_stops_reporting_work() {
        let (map, home) = (crate::testing::map(1, 16), PartitionId(0));
        for report in [Working::Partition(home), Working::Overdue(home, Overdue::Script)] {
            let mut forwarder = Forwarder::new(1, &map);
            forwarder.set_links([(&map.nodes[0].id, 0, 1)].into_iter());
            forwarder.submit_step(home, Step::Resolve { id: AttemptId::new(1, 1) }.encode(), 7, 0);
            for now_us in (0..3 * STEP_DEADLINE_US).step_by(100_000) {
                forwarder.turn(now_us, |_, _, _| ());
                assert!(forwarder.upstream.working(LinkId { node: 0, worker: 0 }, report).is_empty());
                assert_eq!(forwarder.take_step_answers(), [], "{report:?} at {now_us}");
            }
            forwarder.turn(4 * STEP_DEADLINE_US, |_, _, _| ());
            assert_eq!(forwarder.take_step_answers(), [(7, None)]);
        }
    }
}
