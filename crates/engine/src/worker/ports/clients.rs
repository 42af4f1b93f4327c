//! The replies to the clients of a node's cluster port, also those that are joined from several partitions.

use super::PortTable;
use crate::clock::Now;
use crate::shard::Origin;
use crate::worker::exchange::Item;
use crate::worker::primaries::ClientSlots;
use ringfort_proxy::gather::Gather;
use ringfort_resp::ErrorClass;
use ringfort_ring::{NodeId, Slot};
use ringfort_session::clients::{ClientMemory, Clients, HeldBytes, SMALL_REPLY_BYTES};
use ringfort_session::hub::HUB_CLIENT;
use ringfort_session::{Answer, InFlight, PendingReads, Session, Ticket};
use ringfort_wire::ClusterMap;
use ringfort_wire::request::Status;
use std::sync::Arc;

/// Error replies for a command that was not executed, or whose outcome is unknown.
const NO_LEADER: &str = "CLUSTERDOWN The partition has no leader now; the command was not executed";
pub(in crate::worker) const LOADING: &str = "LOADING Ringfort is starting: a partition replays its log";
const UNKNOWN: &str = "ERR outcome unknown: the leader stepped down while the write was in its log";
const BUSY: &str = "TRYAGAIN Too much is queued for the partition; the command was not executed";
/// No TRYAGAIN, after which a client library would ask only this port again, and get OK.
pub(in crate::worker) const PARTITION_MISSED: &[u8] =
    b"-ERR a partition has changed its leader and was left out; repeat the command on all primaries\r\n";

/// The reply to KEYS or SCAN when the memory of all clients has no room for its parts.
const NO_MEMORY_FOR_PARTS: &[u8] =
    b"-TRYAGAIN The replies to other clients use too much memory; the command was not executed\r\n";

/// A client of the node's own port.
#[derive(Debug)]
pub(in crate::worker) struct Client {
    pub(in crate::worker) session: Session,
    /// The client's unanswered commands. Its reads wait for the writes among them.
    pub(in crate::worker) in_flight: InFlight,
    /// Since when the client's input has waited for the turn. `None` if it is not scheduled.
    pub(in crate::worker) scheduled_at: Option<Now>,
    /// The client's unanswered reads. A write to one of their keys waits for them.
    pub(in crate::worker) reads: PendingReads,
    /// Whether the next command is a write that waits for one of `reads`.
    pub(in crate::worker) is_held: bool,
    /// Whether output is held until another worker has run a turn, so that a pipeline's replies leave in one write.
    pub(in crate::worker) awaits_flush_ack: bool,
    /// Whether the hub has added the client to `touched_clients`. Once is enough for any number of messages.
    pub(in crate::worker) is_pushed: bool,
    /// This worker's number if the client connected to the worker's own port; `None` for the node's port.
    pub(in crate::worker) port_of: Option<u16>,
    /// The [worker that the client sees as a node](crate::worker::shared::View::lone_worker), as of its last hub operation.
    pub(in crate::worker) lone_worker: Option<u16>,
    pub(in crate::worker) slots: ClientSlots,
}

impl Client {
    /// Whether an unanswered read touches `slot`. A write to it then leaves the fast path, which compares no keys.
    #[inline]
    pub(in crate::worker) fn is_read(&self, slot: Slot) -> bool {
        self.in_flight.touches(slot, &self.session) && self.reads.has(slot)
    }

    /// Whether the client's next command can be executed.
    pub(in crate::worker) fn wants_next(&self) -> bool {
        !self.is_held && self.session.wants_next()
    }
}

/// What takes the replies that are addressed to an [`Origin::Gather`].
#[derive(Debug)]
pub(super) enum Gathering {
    /// A command from `parent` that is answered once all its parts have been.
    Joined { gather: Gather, parent: Origin, held: HeldBytes },
    /// A part for `parent` whose reply is `otherwise` if another node leads its partition.
    IfLed { parent: Origin, otherwise: Vec<u8> },
    /// One read of a client's SCAN.
    ScanPart { scan: u64, part: usize },
    /// A write of a client of `worker`, which was answered when it was accepted.
    Accepted { worker: u16, client: u64 },
}

impl PortTable {
    /// Starts gathering the replies to the parts of a command from `parent`. Returns the origin to use for the parts.
    pub(in crate::worker) fn gather(&mut self, gather: Gather, parent: Origin) -> Origin {
        Origin::Gather {
            worker: self.worker,
            gather: self.gathers.insert(Gathering::Joined { gather, parent, held: HeldBytes::default() }),
        }
    }

    /// Returns the origin for a part whose partition may turn out to be led by another node.
    pub(in crate::worker) fn part_if_led(&mut self, parent: Origin, otherwise: Vec<u8>) -> Origin {
        let gather = self.gathers.insert(Gathering::IfLed { parent, otherwise });
        Origin::Gather { worker: self.worker, gather }
    }

    /// Returns the origin for one read of a SCAN, whose reply is then added to `scan_replies`.
    pub(in crate::worker) fn scan_part(&mut self, scan: u64, part: usize) -> Origin {
        Origin::Gather {
            worker: self.worker,
            gather: self.gathers.insert(Gathering::ScanPart { scan, part }),
        }
    }

    pub(in crate::worker) fn client_reply(&mut self, client: u64, ticket: Ticket, bytes: &[u8]) {
        self.client_answer(client, ticket, Answer::Copied(bytes));
    }

    #[inline(always)]
    pub(in crate::worker) fn client_answer(&mut self, client: u64, ticket: Ticket, answer: Answer<'_>) {
        if answer.is_wrapped() {
            return self.keep_carried_messages(client, ticket, &answer);
        }
        // The hub's internal commands use a client id that is not in the table. Replies to closed clients are dropped
        // there.
        let Some(state) = self.clients.get_mut(client) else {
            return self.keep_internal_reply(client, ticket, &answer);
        };
        state.reads.remove(ticket);
        // A held write checks again whether it still has to wait.
        state.is_held = false;
        state.session.answer_with(ticket, answer);
        if self.touched_clients.last() != Some(&client) {
            self.touched_clients.push(client);
        }
    }

    #[cold]
    fn keep_carried_messages(&mut self, client: u64, ticket: Ticket, answer: &Answer<'_>) {
        self.carried_messages.push((client, ticket, answer.bytes().into_owned()));
    }

    #[cold]
    fn keep_internal_reply(&mut self, client: u64, ticket: Ticket, answer: &Answer<'_>) {
        if client == HUB_CLIENT {
            self.internal_replies.push((ticket, answer.bytes().into_owned()));
        }
    }

    pub(in crate::worker) fn gather_reply(&mut self, gather: u64, bytes: &[u8]) {
        match self.gathers.get_mut(gather) {
            Some(Gathering::Joined { gather: parts, parent, held }) => {
                let bytes = self.all_clients.as_ref().map_or(bytes, |all| count_part(held, all, bytes));
                let (Some(joined), parent) = (parts.push(bytes), *parent) else { return };
                self.gathers.remove(gather);
                self.reply_bytes(parent, &joined);
            }
            Some(Gathering::IfLed { parent, otherwise }) => {
                let (parent, otherwise) = (*parent, std::mem::take(otherwise));
                self.gathers.remove(gather);
                self.reply_bytes(parent, if is_not_led(bytes) { &otherwise } else { bytes });
            }
            Some(&mut Gathering::ScanPart { scan, part }) => {
                self.gathers.remove(gather);
                self.scan_replies.push((scan, part, bytes.to_vec()));
            }
            Some(&mut Gathering::Accepted { worker, client }) => {
                self.gathers.remove(gather);
                self.all_clients.iter().for_each(|all| all.accepted_writes().count_reply(bytes));
                self.confirm_accepted(worker, client, bytes);
            }
            None => {}
        }
    }

    /// Answers the accepted write of a client of `worker` with OK.
    pub(in crate::worker) fn answer_accepted(&mut self, worker: u16, client: u64, ticket: Ticket) {
        if worker != self.worker {
            self.workers.put(worker, Item::Accepted { client, ticket }, &[]);
        } else if let Some(state) = self.clients.get_mut(client) {
            state.session.note_accepted();
            self.client_reply(client, ticket, b"+OK\r\n");
        }
    }

    /// Passes the real reply to an accepted write to the session of a client of `worker`.
    pub(in crate::worker) fn confirm_accepted(&mut self, worker: u16, client: u64, reply: &[u8]) {
        if worker != self.worker {
            self.workers.put(worker, Item::Confirmed { client }, reply);
        } else if let Some(state) = self.clients.get_mut(client) {
            state.session.confirm_accepted(reply);
        }
    }

    /// The error text for `status` that a client of the node's own port gets.
    pub(super) fn client_text(&self, status: Status<'_>, slot: Slot, is_tls: bool) -> String {
        let moved = |map: &ClusterMap, node: &NodeId| {
            let address = map.client_address(node, map.partitions.of(slot), is_tls)?;
            Some(format!("MOVED {} {address}", slot.0))
        };
        let map = self.map.as_deref();
        match status {
            Status::NotLeader(hint) if !hint.is_empty() => {
                map.and_then(|m| moved(m, &NodeId(hint.to_owned()))).unwrap_or_else(|| NO_LEADER.to_owned())
            }
            Status::NotHere(_) | Status::NotLeader(_) => map
                .and_then(|m| moved(m, self.leaders.elsewhere(m.partitions.of(slot), m)?))
                .unwrap_or_else(|| {
                    let is_loading = map.is_some_and(|m| self.leaders.is_replaying(m.partitions.of(slot)));
                    if is_loading { LOADING } else { NO_LEADER }.to_owned()
                }),
            Status::Retry | Status::NoSession | Status::Gap(_) => UNKNOWN.to_owned(),
            Status::Busy => BUSY.to_owned(),
            Status::Opened(_) | Status::Done(_) | Status::Refused(_) => "ERR unexpected answer".to_owned(),
        }
    }
}

/// Counts one partition's reply to a command for several. Returns the reply, or an error in its place if memory is full.
pub(in crate::worker) fn count_part<'a>(
    held: &mut HeldBytes,
    clients: &Arc<Clients>,
    reply: &'a [u8],
) -> &'a [u8] {
    let bytes = held.get() + reply.len();
    // The short replies of a write such as FLUSHALL must never turn into "not executed".
    if reply.starts_with(b"*") && bytes > SMALL_REPLY_BYTES && ClientMemory(clients).is_nearly_full() {
        return NO_MEMORY_FOR_PARTS;
    }
    held.set(clients, bytes);
    reply
}

/// Whether a reply for a client says that another node leads the partition.
pub(in crate::worker) fn is_not_led(reply: &[u8]) -> bool {
    ErrorClass::of(reply) == Some(ErrorClass::Moved)
}
