//! Connects a proxy worker to the [coordinator](crate::transaction) of its distributed transactions.

use super::Proxy;
use crate::route::only_partition;
use crate::transaction::StepOrigin;
use crate::upstream::Origin;
use ringfort_resp::Command;
use ringfort_session::hub::HUB_CLIENT;
use ringfort_session::link::LinkId;
use ringfort_session::{Answer, Host as _, OwnedCommand, Ticket};
use ringfort_wire::distributed::HoldReport;
use ringfort_wire::request::CommandBody;

impl Proxy {
    /// Whether a distributed transaction is unfinished, or its home has yet to be told that it is finished.
    pub(crate) fn has_transactions(&self) -> bool {
        !self.coordinator.is_idle()
    }

    /// Begins the claim of a blocked client that needs keys of several slots together.
    #[cold]
    pub(super) fn begin_claim(&mut self, ticket: Ticket, body: Vec<u8>) {
        let map = self.upstream.map().expect("a hub claims only once there is a map");
        let claim = OwnedCommand::decode(map.implied_tags(), body, ticket)
            .expect("the hub encodes each claim from a command that it has parsed");
        if let Some(partition) = only_partition(&claim.command(), map) {
            return self.upstream.submit_claim(partition, &claim.command());
        }
        self.coordinator.begin(HUB_CLIENT, &claim.command(), map, self.upstream.now_us());
        self.follow_coordinator();
    }

    /// Hands the coordinator a command that its partition has not executed, because a script needs more or the partition has split.
    /// The session sends no later command until this one is answered, so their order holds. The client may have disconnected.
    #[cold]
    pub(super) fn distribute(&mut self, origin: Origin, body: Vec<u8>) {
        let (Origin::Whole { client: id, ticket, .. }, Some(map)) = (origin, self.upstream.map()) else {
            return;
        };
        let is_import = CommandBody::decode(&body).is_ok_and(|body| body.is_import());
        let command = OwnedCommand::distributed(map.implied_tags(), body, ticket)
            .expect("a lane holds only commands that this proxy has encoded");
        match id {
            HUB_CLIENT => self.coordinator.begin(id, &command.command(), map, self.upstream.now_us()),
            _ => self.coordinate(id, command, is_import),
        }
        self.follow_coordinator();
    }

    /// Hands the coordinator a command of a client, which may be gone.
    pub(super) fn coordinate(&mut self, id: u64, command: OwnedCommand, is_import: bool) {
        // Partitions take all writes of an attempt for those of one client, which matters to these two.
        let may_join = !is_import && self.clients.get(id).is_none_or(|client| !client.session.is_no_loop());
        if let Some(map) = self.upstream.map() {
            self.coordinator.submit(id, command, may_join, map, self.upstream.now_us());
        }
    }

    #[inline(never)]
    pub(super) fn start_transactions(&mut self) {
        self.coordinator.start_groups(self.upstream.now_us());
        self.follow_coordinator();
    }

    #[cold]
    pub(super) fn follow_hold_report(&mut self, link: LinkId, report: HoldReport, now_us: u64) {
        self.set_now(now_us);
        self.upstream.pass_waiting(link, &report);
        self.coordinator.held_slots.update(report, now_us);
    }

    /// Tells the coordinator of a request whose reply waits for its link.
    #[cold]
    pub(super) fn follow_awaited_reply(&mut self, link: LinkId, request: u64, is_late: bool) {
        let now_us = self.upstream.now_us();
        if let Some(origin) = self.upstream.try_of(link, request) {
            self.coordinator.note_awaited_answer(origin, is_late, now_us);
        } else if let Some(partition) = self.upstream.lane_of_write(link, request).filter(|_| is_late) {
            self.coordinator.note_late_lane(partition, now_us);
        }
        self.follow_coordinator();
    }

    /// Passes the answer to a step to the coordinator; `None` if there was none in time.
    #[inline(never)]
    pub(super) fn answer_step(&mut self, origin: StepOrigin, answer: Option<&[u8]>) {
        if origin.step == Command::Keyspace {
            return self.answer_count(origin.attempt, answer);
        }
        self.coordinator.has_trackers = self.hub.has_trackers();
        let tried = answer.filter(|_| origin.step == Command::Try);
        let whole = tried.and_then(|answer| self.coordinator.handle_try_answer(origin, answer));
        self.coordinator.answer(origin, whole.as_deref().or(answer), self.upstream.now_us());
        self.follow_coordinator();
    }

    #[inline(never)]
    pub(super) fn sweep_transactions(&mut self) {
        self.coordinator.lost = self.upstream.lost_partitions().to_vec();
        self.coordinator.sweep(
            self.upstream.now_us(),
            |p| self.upstream.is_reachable(p),
            |p| self.upstream.is_backed_up(p),
        );
        self.follow_coordinator();
    }

    #[inline(never)]
    pub(super) fn resume_scripts(&mut self) {
        self.coordinator.resume_paused(self.upstream.now_us());
        self.follow_coordinator();
    }

    /// Queues the coordinator's steps, and answers the transactions that have ended.
    pub(super) fn follow_coordinator(&mut self) {
        self.coordinator.observer.report(self.shared.all().transactions());
        let mut requests = core::mem::take(&mut self.coordinator.output.requests);
        for (origin, mut step) in requests.drain(..) {
            // A partition executes all commands under the hold of an import as that import's.
            if origin.step == Command::Hold
                && let Some(client) =
                    self.coordinator.client_of(origin.attempt).and_then(|id| self.clients.get(id))
            {
                CommandBody::mark_import(&mut step, client.session.import_mark());
            }
            if origin.step == Command::Hold && self.coordinator.client_of(origin.attempt) == Some(HUB_CLIENT)
            {
                CommandBody::mark_claim(&mut step);
            }
            if origin.step == Command::Announce
                && let Some(client) =
                    self.coordinator.client_of(origin.attempt).and_then(|id| self.clients.get(id))
            {
                step.extend(client.session.describe_client().into_bytes());
            }
            if origin.step == Command::Try {
                self.coordinator.add_known_blocks(origin, &mut step);
            }
            self.upstream.submit_step(origin, step);
        }
        self.coordinator.output.requests = requests;
        for (client, ticket, reply) in core::mem::take(&mut self.coordinator.output.replies) {
            self.answer(client, ticket, Answer::in_parts(&reply));
        }
    }
}
