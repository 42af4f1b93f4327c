//! The [hub](ringfort_session::hub) for the clients of a node's own port. It is the same hub as in a proxy.
//!
//! It reaches its own worker directly, and the node's other workers through their queues. Once a client uses channels,
//! it also links to the workers of all other nodes, which treat it as a proxy. Its [`Forwarder`] shares these links,
//! and requests any others that it needs. The forwarder also takes the steps of the groups'
//! [finishers](crate::shard::transactions::finisher) to other partitions.

use super::Hubs;
use crate::clock::Now;
use crate::shard::transactions::finisher::FinisherRequest;
use crate::worker::core::context::groups::Groups;
use crate::worker::core::context::run_queue::RunQueue;
use crate::worker::core::{Context, WorkerOptions};
use crate::worker::exchange::Item;
use crate::worker::hubs::HubRoute;
use crate::worker::ports::{PortTable, worker_of};
use crate::worker::shared::Shared;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_proxy::forwarder::Forwarder;
use ringfort_ring::NodeId;
use ringfort_session::hub::{Hub, HubClients, InternalCommand};
use ringfort_session::link::{DEADLINE_US, LinkId};
use ringfort_session::random::Random;
use ringfort_session::slab::Slab;
use ringfort_session::{Answer, Host as _, OwnedCommand, Session, Ticket};
use ringfort_wire::distributed::StepAnswer;
use ringfort_wire::hello::Channel;
use ringfort_wire::{ClusterMap, FrameKind, GroupId, WireError, frame};

/// This node's number in the hub's in-process links. The forwarder's connections to this node use another number.
const HOME: usize = 0;

impl Hubs {
    pub(crate) fn new(options: &WorkerOptions, shared: &Shared, map: &ClusterMap) -> Self {
        let id = id_of_worker(options, shared);
        let clients = shared.clients.worker(options.worker.into());
        let mut hub = Hub::new(id, Some(options.node.clone()), DEADLINE_US, clients);
        hub.follow_map(map);
        for worker in 0..shared.workers {
            hub.link_up(LinkId { node: HOME, worker }, options.node.clone(), shared.workers);
        }
        Self {
            service: None,
            hub,
            is_due: false,
            nodes: vec![options.node.clone()],
            up: OrderedMap::new(),
            forwarder: None,
            finisher_requests: Slab::default(),
            output: Vec::new(),
            quiet_attempt: 0,
        }
    }

    pub(crate) fn follow_map(&mut self, map: &ClusterMap) {
        self.hub.follow_map(map);
        let Some(forwarder) = &mut self.forwarder else { return };
        forwarder.follow_map(map);
        self.reconcile_forwarder();
    }

    /// Whether a split would disturb neither the hub nor the forwarder.
    pub(crate) fn is_quiet(&self) -> bool {
        self.hub.is_quiet() && !self.forwarder.as_ref().is_some_and(|forwarder| forwarder.is_busy())
    }

    /// Tells the linked workers once that they need not wait for this hub, as a proxy does.
    pub(crate) fn report_quiet(&mut self, attempt: u64) {
        if self.quiet_attempt != attempt && self.is_quiet() {
            self.quiet_attempt = attempt;
            let mut frame = Vec::new();
            frame::put(&mut frame, FrameKind::Quiet, |out| out.extend_from_slice(&attempt.to_le_bytes()));
            self.output.extend(self.up.keys().map(|link| (*link, frame.clone())));
        }
    }

    /// Makes the forwarder use the links that are up. Must follow every change of these links or of its map.
    fn reconcile_forwarder(&mut self) {
        let Some(forwarder) = &mut self.forwarder else { return };
        forwarder
            .set_links(self.up.iter().map(|(link, workers)| (&self.nodes[link.node], link.worker, *workers)));
    }

    fn forwarder(&mut self, seed: u64, map: &ClusterMap) -> &mut Forwarder {
        if self.forwarder.is_none() {
            self.forwarder = Some(Box::new(Forwarder::new(seed, map)));
            self.reconcile_forwarder();
        }
        self.forwarder.as_mut().expect("it was created above")
    }

    /// Runs a turn of the forwarder. Returns whether it needs more.
    fn turn_forwarder(&mut self, now: Now) -> bool {
        let Some(forwarder) = &mut self.forwarder else { return false };
        forwarder.turn(now.boot_us, |node, worker, frames| {
            self.output.push((LinkId { node: number_of(node, &mut self.nodes), worker }, frames));
        });
        forwarder.is_busy()
    }

    pub(crate) fn link_up(&mut self, node: &NodeId, worker: u16, workers: u16) -> LinkId {
        let Self { hub, nodes, up, .. } = self;
        let link = LinkId { node: number_of(node, nodes), worker };
        // Links that were made with another worker count lead to a process that is gone.
        up.retain(|other, had| other.node != link.node || *had == workers);
        up.insert(link, workers);
        if *node != nodes[HOME] {
            hub.link_up(link, node.clone(), workers);
        }
        self.reconcile_forwarder();
        link
    }

    pub(crate) fn link_down(&mut self, link: LinkId) {
        let Self { hub, up, output, .. } = self;
        up.remove(&link);
        hub.link_down(link);
        output.retain(|(to, _)| *to != link);
        self.reconcile_forwarder();
    }

    #[inline]
    pub(crate) fn take_output(&mut self) -> Vec<(LinkId, Vec<u8>)> {
        std::mem::take(&mut self.output)
    }

    /// Passes the forwarder's answers to the finishers.
    fn take_finisher_answers(&mut self, groups: &mut Groups, run_queue: &mut RunQueue) {
        let Some(forwarder) = &mut self.forwarder else { return };
        for (number, answer) in forwarder.take_step_answers() {
            if let Some((id, request)) = self.finisher_requests.remove(number)
                && let Some(group) = groups.get_mut(id.0)
            {
                group.finisher_answered(request, answer.as_deref().and_then(StepAnswer::decode));
                run_queue.push(id.0);
            }
        }
    }

    /// Sends a step of the finisher of `group`.
    fn submit_step(
        &mut self,
        group: GroupId,
        request: FinisherRequest,
        step: Vec<u8>,
        seed: u64,
        map: &ClusterMap,
        now: Now,
    ) {
        let number = self.finisher_requests.insert((group, request));
        self.forwarder(seed, map).submit_step(request.to, step, number, now.boot_us);
        self.is_due = true;
    }

    /// Forgets the steps of all finishers. Their numbers are not used again, so a late answer matches none.
    pub(crate) fn forget_steps(&mut self) {
        self.finisher_requests.remove_if(|_| true);
    }

    /// Whether the hub takes part in this turn.
    #[inline]
    pub(crate) fn is_awake(&self, cx: &Context) -> bool {
        self.hub.is_awake()
            || self.finisher_requests.len() != 0
            || self.forwarder.as_ref().is_some_and(|forwarder| forwarder.has_large_commands())
            || !cx.ports.carried_messages.is_empty()
    }

    /// Requests a turn for a client that has commands for the hub.
    pub(crate) fn schedule(&mut self, client: u64) {
        self.hub.schedule(client);
        self.is_due = true;
    }

    /// The workers to which the hub needs a link on the request channel. An open link stays open even when it is no
    /// longer needed.
    pub(crate) fn wanted_hub_links(&self, cx: &Context) -> OrderedSet<(NodeId, u16)> {
        let (mut wanted, home) = (OrderedSet::new(), &cx.options.node);
        let Some(map) = &cx.ports.map else { return wanted };
        if self.hub.has_channels() {
            for id in map.nodes.iter().map(|node| &node.id).filter(|id| *id != home) {
                wanted.extend((0..cx.peer_workers(id)).map(|worker| (id.clone(), worker)));
            }
        }
        // The forwarder needs only this node for a partition that is led here, and otherwise every replica's node.
        for partition in self.forwarder.iter().flat_map(|forwarder| forwarder.partitions()) {
            let (group, is_led) = (GroupId::of(partition), cx.view.leader_of(partition) == Some(home));
            let nodes =
                map.group(group).into_iter().flat_map(|group| group.peers()).map(|replica| &replica.node);
            for id in nodes.filter(|id| !is_led || *id == home) {
                let workers = if id == home { cx.shared.workers } else { cx.peer_workers(id).max(1) };
                wanted.insert((id.clone(), worker_of(group, workers)));
            }
        }
        wanted
    }

    /// Handles the complete frames at the start of `bytes`, received on a hub link. Returns their total length.
    pub(crate) fn hub_link_data(
        &mut self,
        cx: &mut Context,
        link: LinkId,
        bytes: &[u8],
        now: Now,
    ) -> Result<usize, WireError> {
        cx.clients.set_now(now.boot_us);
        let Self { hub, nodes, forwarder, .. } = self;
        let mut start = 0;

        while let Some(frame) = frame::next(&bytes[start..], Channel::Requests)? {
            if frame.kind == FrameKind::HubEvent {
                hub.handle_event(link, frame.body, now.boot_us, &mut cx.ports)?;
            } else if let Some(forwarder) = forwarder {
                forwarder.handle_frame(
                    (&nodes[link.node], link.worker),
                    (frame.kind, frame.body),
                    now.boot_us,
                    hub,
                )?;
            }
            start += frame.consumed;
        }
        Ok(start)
    }

    /// Runs the hub's turn. The caller executes the commands that it returns, and then calls [`Self::end_local_turn`].
    #[inline(never)]
    pub(crate) fn turn_local(&mut self, cx: &mut Context, now: Now) -> Vec<InternalCommand> {
        // Deliver this worker's own events in the same turn, so that an invalidation leaves with the reply to its
        // write.
        let own = LinkId { node: HOME, worker: cx.options.worker };
        let events = self.service.as_mut().map_or_else(Vec::new, |all| all.take_own_events(own.worker));
        let taken = self.hub_link_data(cx, own, &events, now);
        debug_assert_eq!(taken, Ok(events.len()), "a worker sends whole hub events");
        let Self { hub, is_due, .. } = self;
        let ports = &mut cx.ports;

        *is_due = false;
        for (client, ticket, reply) in std::mem::take(&mut ports.carried_messages) {
            hub.publish_carried(client, ticket, &reply, now.boot_us, ports);
        }
        for (ticket, reply) in std::mem::take(&mut ports.internal_replies) {
            hub.internal_command_done(ticket, reply);
        }
        hub.turn(now.boot_us, ports);
        self.send_hub_requests(cx, now);
        self.hub.take_internal_commands()
    }

    /// Runs the forwarder, and passes its answers on.
    pub(crate) fn end_local_turn(&mut self, cx: &mut Context, now: Now) {
        if self.turn_forwarder(now) {
            cx.time.mark_active();
        }
        self.take_finisher_answers(&mut cx.groups, &mut cx.run_queue);
        for (client, ticket, reply) in
            self.forwarder.iter_mut().flat_map(|forwarder| forwarder.take_replies())
        {
            cx.ports.client_answer(client, ticket, Answer::in_parts(&reply));
        }
        // An internal command may have been answered at once, which the hub handles in the next turn.
        self.is_due |= !cx.ports.internal_replies.is_empty();
    }

    /// Registers the keys of a client's read for client-side caching. Must run before the read is submitted.
    #[cold]
    pub(crate) fn track_reads(&mut self, cx: &mut Context, client: u64, now: Now) {
        if let Some(state) = cx.ports.clients.get_mut(client) {
            self.hub.track(client, &mut state.session);
            self.is_due = true;
            self.send_hub_requests(cx, now);
        }
    }

    fn send_hub_requests(&mut self, cx: &mut Context, now: Now) {
        let Self { hub, output, .. } = self;
        let ports = &mut cx.ports;
        let mut own = Vec::new();

        hub.take_output(|link, frames| match link.node {
            HOME if link.worker == ports.worker => own.extend_from_slice(frames),
            HOME => ports.workers.put(link.worker, Item::HubRequests { worker: ports.worker }, frames),
            _ => output.push((link, frames.to_vec())),
        });
        if !own.is_empty() {
            cx.time.mark_active();
            self.is_due = true;
            self.take_local_hub_requests(cx, cx.options.worker, &own, now);
        }
    }

    /// Sends a command of the hub that must follow its partition to whichever node leads it.
    pub(crate) fn forward(&mut self, cx: &Context, command: InternalCommand) {
        if let Some(map) = cx.view.map() {
            self.forwarder(cx.options.seed, map).submit(command);
        }
    }

    /// Executes a client's command that has pieces.
    #[cold]
    pub(crate) fn forward_large(&mut self, cx: &Context, client: u64, command: OwnedCommand) {
        if let Some(map) = cx.view.map() {
            let seed = id_of_worker(&cx.options, &cx.shared);
            self.forwarder(cx.options.seed, map).submit_large(client, command, seed, &cx.clients);
            self.is_due = true;
        }
    }

    /// Handles requests from the hub of a worker of this node.
    pub(crate) fn take_local_hub_requests(
        &mut self,
        cx: &mut Context,
        worker: u16,
        mut frames: &[u8],
        now: Now,
    ) {
        cx.ports.now_us = now.boot_us;
        while let Ok(Some(frame)) = frame::next(frames, Channel::Requests) {
            let taken = self.take_hub_request(cx, HubRoute::Worker(worker), frame.body);
            debug_assert!(taken.is_ok(), "a hub keeps its bounds");
            frames = &frames[frame.consumed..];
        }
    }

    /// Handles hub events from a worker of this node, and acknowledges them.
    pub(crate) fn take_local_hub_events(&mut self, cx: &mut Context, worker: u16, frames: &[u8], now: Now) {
        let taken = self.hub_link_data(cx, LinkId { node: HOME, worker }, frames, now);
        debug_assert_eq!(taken, Ok(frames.len()), "a worker sends whole hub events");
        cx.ports.workers.put(
            worker,
            Item::HubEventsTaken { worker: cx.options.worker, bytes: frames.len() },
            &[],
        );
    }

    /// Lets `passed_ms` pass for every finisher, and queues the steps that are due.
    pub(crate) fn finish_transactions(&mut self, cx: &mut Context, passed_ms: u64, now: Now) {
        let Some(map) = cx.view.map() else { return };
        for group in cx.groups.awake_mut().filter(|group| group.needs_finisher()) {
            let id = group.id();
            group.finish_transactions(passed_ms, now, |request, step| {
                self.submit_step(id, request, step, cx.options.seed, map, now);
            });
            if group.has_proposable() {
                cx.run_queue.push(id.0);
            }
        }
    }
}

/// A number that no other worker of any process has.
fn id_of_worker(options: &WorkerOptions, shared: &Shared) -> u64 {
    let parts = [shared.run_id as u64, shared.store_id as u64, options.seed, options.worker.into()];
    parts.into_iter().fold(0, |id, part| Random::new(id ^ part).next())
}

/// A node's number in links that are real connections, assigned on first use. Never [`HOME`].
fn number_of(node: &NodeId, nodes: &mut Vec<NodeId>) -> usize {
    nodes.iter().rposition(|known| known == node).filter(|number| *number != HOME).unwrap_or_else(|| {
        nodes.push(node.clone());
        nodes.len() - 1
    })
}

impl HubClients for PortTable {
    #[inline]
    fn session(&mut self, client: u64) -> Option<&mut Session> {
        let state = self.clients.get_mut(client)?;
        if !std::mem::replace(&mut state.is_pushed, true) {
            self.touched_clients.push(client);
        }
        Some(&mut state.session)
    }

    fn answer(&mut self, client: u64, ticket: Ticket, reply: &[u8]) {
        self.client_reply(client, ticket, reply);
    }

    fn remove(&mut self, client: u64) {
        self.clients.remove(client);
    }

    fn lone_worker(&self, client: u64) -> Option<u16> {
        self.clients.get(client)?.lone_worker
    }
}

#[cfg(test)]
mod tests {
    use crate::clock::Clock as _;
    use crate::worker::core::tests::{Still, start};
    use ringfort_ring::PartitionId;
    use ringfort_samples::sample_map;
    use ringfort_testing::MemDisk;
    use ringfort_wire::distributed::{AttemptId, Step};

    #[test]
    fn the_forwarder_uses_a_link_that_was_up_before_its_node_became_a_member() {
        let (mut old, mut new) = (sample_map(), sample_map());
        let joining = old.nodes.pop().unwrap().id;
        new.epoch += 1;
        let mut core = start(1, &new, &MemDisk::new(), false);
        let link = core.hub_link_up(&joining, 0, 1);
        core.hubs.forwarder(1, &old);
        core.hubs.follow_map(&new);
        let step = Step::Resolve { id: AttemptId::new(1, 1) }.encode();
        core.hubs.forwarder(1, &new).submit_step(PartitionId(0), step, 0, Still.now().boot_us);
        core.hubs.turn_forwarder(Still.now());
        assert_eq!(core.take_hub_output().first().map(|(to, _)| *to), Some(link));
    }

    #[test]
    fn the_forwarder_resends_only_when_its_own_link_has_changed() {
        let map = sample_map();
        let mut core = start(1, &map, &MemDisk::new(), false);
        let mut now = Still.now();
        let step = Step::Resolve { id: AttemptId::new(1, 1) }.encode();
        core.hubs.forwarder(1, &map).submit_step(PartitionId(0), step, 0, now.boot_us);
        let mut used_links = |core: &mut crate::worker::Core| {
            // Longer than a lane's backoff, and too short for a timeout.
            now.boot_us += 50_000;
            core.hubs.turn_forwarder(now);
            core.take_hub_output().into_iter().map(|(to, _)| to).collect::<Vec<_>>()
        };
        let first = core.hub_link_up(&map.nodes[0].id, 0, 1);
        assert_eq!(used_links(&mut core), [first]);
        let second = core.hub_link_up(&map.nodes[2].id, 0, 1);
        assert_eq!(used_links(&mut core), []);
        core.hub_link_down(first);
        assert_eq!(used_links(&mut core), [second]);
        let restarted = core.hub_link_up(&map.nodes[2].id, 0, 2);
        assert_eq!(used_links(&mut core), [restarted]);
    }
}
