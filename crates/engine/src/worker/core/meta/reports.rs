//! Sends this node's reports to the meta group, and has its leader propose those of all nodes.

use super::Meta;
use crate::shard::{Machine, Origin, Submission};
use crate::worker::WorkerMessage;
use crate::worker::core::Context;
use ringfort_wire::entry::OpKind;
use ringfort_wire::frame::WireError;
use ringfort_wire::map::split::SplitStep;
use ringfort_wire::map::{DurabilityStep, LeaseStep};
use ringfort_wire::{GroupId, MetaChange};

impl Meta {
    /// Sends a report to every member of the meta group, since any of them may be its leader.
    pub(crate) fn report_to_meta(&mut self, cx: &mut Context, write: &MetaChange) {
        let Some(map) = cx.ports.map.clone() else { return };
        let body = write.to_json();
        for node in map.meta.nodes() {
            if *node != cx.options.node {
                cx.ports.peers.send_meta(node, &body);
            } else if cx.options.worker == 0 {
                self.propose_meta_write(cx, &body);
            } else {
                cx.ports.workers.send(0, WorkerMessage::Meta(body.clone()));
            }
        }
    }

    /// Handles another node's report to the meta group. A worker that does not lead the meta group ignores it, since
    /// the sender repeats it.
    ///
    /// # Errors
    /// The report is malformed. The caller drops the link.
    pub(crate) fn meta_report(&mut self, cx: &mut Context, body: &[u8]) -> Result<(), WireError> {
        match MetaChange::from_json(body) {
            Ok(
                MetaChange::Arrived(_)
                | MetaChange::Left(_)
                | MetaChange::Aside(_)
                | MetaChange::ReplaceReplicas(_)
                | MetaChange::Lease(LeaseStep::Confirm(..) | LeaseStep::Reserve(_))
                | MetaChange::Split(
                    SplitStep::Sealed { .. } | SplitStep::Waiting { .. } | SplitStep::Settled { .. },
                )
                | MetaChange::Durability(DurabilityStep::Synced { .. }),
            ) => self.propose_meta_write(cx, body),
            Ok(MetaChange::Lease(step @ (LeaseStep::Request(..) | LeaseStep::Grant(..)))) => {
                self.handle_lease_step(cx, step)
            }
            Ok(MetaChange::Here(node)) => {
                if cx.ports.map.as_ref().is_some_and(|map| map.node(&node).is_some()) {
                    self.failure_detector.record_heartbeat(node, cx.time.ticks());
                }
            }
            _ => return Err(WireError::Malformed("report to the meta group")),
        }
        Ok(())
    }

    /// Proposes a change, given as JSON, if this worker leads the meta group, and otherwise drops it. Nobody gets a reply.
    pub(crate) fn propose_meta_write(&mut self, cx: &mut Context, body: &[u8]) {
        // Drop it also while another write is queued. Reports are repeated, and must not pile up.
        let is_busy = cx.groups.get(GroupId::META.0).is_some_and(|group| group.has_proposable());
        if !self.collect_split_report(cx, body) && !is_busy {
            queue_meta_write(cx, body);
        }
    }

    /// Takes a report to the meta group if it is one of those that are not logged, and returns whether it is.
    fn collect_split_report(&mut self, cx: &mut Context, body: &[u8]) -> bool {
        let Ok(MetaChange::Split(step @ (SplitStep::Sealed { .. } | SplitStep::Waiting { .. }))) =
            MetaChange::from_json(body)
        else {
            return false;
        };
        if let Some(map) = &cx.ports.map {
            self.split_decision.record(map, step);
        }
        self.decide_split(cx);
        true
    }

    /// On the meta leader, proposes the outcome of the open attempt once it is due. Runs at every tick and report.
    pub(crate) fn decide_split(&mut self, cx: &mut Context) {
        let (Some(map), Some(meta)) = (&cx.ports.map, cx.groups.get(GroupId::META.0)) else { return };
        let Some(step) = self.split_decision.decide(map, meta.raft().is_leader(), cx.time.ticks()) else {
            return;
        };
        // Unlike a report, this goes behind other queued changes, which could otherwise keep the partitions sealed.
        queue_meta_write(cx, &MetaChange::Split(step).to_json());
    }
}

/// Like [`Meta::propose_meta_write`], also behind other changes.
pub(super) fn queue_meta_write(cx: &mut Context, body: &[u8]) {
    let Some(group) = cx.groups.get_mut(GroupId::META.0) else { return };
    let is_known = matches!(group.machine(), Machine::Meta(m) if m.map().is_some());
    if group.raft().is_leader() && is_known {
        let submission = Submission::without_session(Origin::None, body);
        group.write(OpKind::Command, submission, &mut cx.ports);
        cx.run_queue.push(GroupId::META.0);
    }
}
