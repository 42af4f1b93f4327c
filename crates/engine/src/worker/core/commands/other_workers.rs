//! Handles what the node's other workers send: their clients' commands and reads, the replies, and the traffic of hubs.

use crate::clock::Now;
use crate::worker::core::Core;
use crate::worker::deferred::Destination;
use crate::worker::exchange::{Batch, Item};
use crate::worker::ports::WorkerMessage;

impl Core {
    /// Handles a message from another worker of this node.
    pub fn worker_message(&mut self, message: WorkerMessage, now: Now) {
        let is_quiet = matches!(&message, WorkerMessage::Batch(batch) if batch.is_quiet());
        if !is_quiet && !matches!(message, WorkerMessage::Verdicts) {
            self.cx.time.mark_active();
        }
        match message {
            WorkerMessage::Batch(batch) => {
                // The sender may have changed its count already.
                self.follow_split(now);
                self.worker_batch(batch, now);
            }
            WorkerMessage::Command { origin, group, access, is_after_queued, body } => {
                self.execute_at(origin, Destination::decode(group), access, is_after_queued, &body, now);
            }
            WorkerMessage::ClientReply { client, ticket, reply } => {
                self.cx.ports.client_reply(client, ticket, &reply)
            }
            WorkerMessage::Meta(body) => self.meta.propose_meta_write(&mut self.cx, &body),
            WorkerMessage::Posted => {}
            WorkerMessage::Verdicts => _ = self.follow_verdicts(),
            WorkerMessage::GatherReply { gather, reply } => self.cx.ports.gather_reply(gather, &reply),
        }
    }

    fn worker_batch(&mut self, mut batch: Batch, now: Now) {
        // A setting that the sender's clients have just changed must hold for their commands here.
        self.cx.view.refresh();
        self.cx.clients.set_now(now.boot_us);
        for (item, bytes) in batch.drain() {
            match item {
                Item::Command { origin, group, access, is_after_queued } => {
                    self.execute_at(origin, Destination::decode(group), access, is_after_queued, bytes, now);
                }
                Item::Everywhere { origin, splits, command, protocol } => {
                    self.execute_everywhere(origin, splits, command, protocol, bytes, now);
                }
                Item::Reply { client, ticket } => self.cx.ports.client_reply(client, ticket, bytes),
                Item::Accepted { client, ticket } => {
                    self.cx.ports.answer_accepted(self.cx.options.worker, client, ticket)
                }
                Item::Confirmed { client } => {
                    self.cx.ports.confirm_accepted(self.cx.options.worker, client, bytes)
                }
                // The acknowledgement leaves with this turn's batch, and so with the replies that are ready.
                Item::FlushRequest { worker, client } => {
                    self.cx.ports.workers.put(worker, Item::FlushAck { client }, &[])
                }
                Item::FlushAck { client } => {
                    if let Some(state) = self.cx.ports.clients.get_mut(client) {
                        state.awaits_flush_ack = false;
                        self.cx.ports.touched_clients.push(client);
                    }
                }
                Item::HubRequests { worker } => {
                    self.hubs.take_local_hub_requests(&mut self.cx, worker, bytes, now)
                }
                Item::HubEvents { worker } => {
                    self.hubs.take_local_hub_events(&mut self.cx, worker, bytes, now)
                }
                Item::HubEventsTaken { worker, bytes } => {
                    self.hubs.service_mut().into_iter().for_each(|all| all.taken(worker, bytes))
                }
                Item::LocalReads { worker, batch } => self.commands.local_reads.take_crossing_reads(
                    &self.cx,
                    &self.storage,
                    worker,
                    batch,
                    bytes,
                ),
                Item::LocalReplies { batch } => self.commands.local_reads.take_crossing_replies(batch, bytes),
                Item::Feed { origin } => self.feeds.serve_feed(&mut self.cx, &mut self.meta, origin, bytes),
                Item::Child(message) => self.replicas.take_child_message(&mut self.cx, *message),
                Item::Message(message) => self.worker_message(*message, now),
            }
        }
        self.cx.ports.workers.reuse(batch);
    }
}
