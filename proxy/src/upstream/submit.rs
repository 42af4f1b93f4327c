//! Turns a client's command into calls in lanes and bundles.

use super::{Origin, Upstream, WithdrawnRead, bundles};
use crate::core::Gathering;
use crate::gather::Join;
use crate::lane::{Call, LastWrites, NO_DEADLINE, ReadOrder};
use crate::route::{self, Key, Route, encode_part, encode_random, encode_whole, put_keys, route};
use ringfort_resp::Command;
use ringfort_ring::{PartitionId, Slot};
use ringfort_session::hub::{HUB_CLIENT, InternalCommand};
use ringfort_session::slab::Slab;
use ringfort_session::{ClientCommand, PendingReads, Slots};
use ringfort_wire::request::{CREDIT_REQUESTS, CommandBody};

/// The client whose command is submitted.
struct Sender<'a> {
    connection: u16,
    last_writes: &'a mut LastWrites,
    /// See [`ReadOrder::is_lone`].
    is_lone: bool,
}

impl Sender<'_> {
    fn order(&self, p: u16) -> ReadOrder {
        ReadOrder { after: self.last_writes.get(p), connection: self.connection, is_lone: self.is_lone }
    }
}

impl Upstream {
    /// Registers a new client, before its first command.
    pub(crate) fn add_client(&mut self, client: u64) {
        self.connections.assign(client);
    }

    /// Routes a client's command and queues it. Returns a partition whose lane is now full, if any; the caller should
    /// then [block](Self::block) the client. A read must already be among the client's `reads`.
    #[inline]
    pub(crate) fn submit(
        &mut self,
        client: u64,
        last_writes: &mut LastWrites,
        reads: &PendingReads,
        command: &ClientCommand<'_>,
        gathers: &mut Slab<Gathering>,
    ) -> Option<u16> {
        if command.spec.is_write {
            last_writes.add_slots(command);
        }
        let sender = &mut Sender { connection: self.connections.of(client), last_writes, is_lone: false };
        match route(command, self.map.as_ref()?.partitions) {
            Route::One(partition) => {
                sender.is_lone = reads.oldest() == Some(command.ticket);
                let body = encode_whole(command, self.spares.pop().unwrap_or_default());
                let origin =
                    Origin::Whole { client, ticket: command.ticket, slots: command.slots, is_atomic: false };
                self.push(partition.0, origin, body, command, sender)
            }
            Route::All => {
                let join = Join::everywhere(command.spec.command, self.random.next(), false);
                let gather =
                    gathers.insert(Gathering::new(client, command, join, self.partition_count().into()));
                self.submit_to_all(gather, command, sender)
            }
            Route::Split(keys) => {
                let join = route::join_of(command, &keys);
                let gather =
                    gathers.insert(Gathering::new(client, command, join, route::parts(&keys).count()));
                self.submit_parts(gather, command, &keys, sender)
            }
        }
    }

    /// Like [`Self::submit`], for a command that `partition` executes in several slots at one moment.
    pub(crate) fn submit_atomic(
        &mut self,
        client: u64,
        last_writes: &mut LastWrites,
        command: &ClientCommand<'_>,
        partition: PartitionId,
    ) -> Option<u16> {
        if command.spec.is_write {
            last_writes.add_slots(command);
        }
        let sender = &mut Sender { connection: self.connections.of(client), last_writes, is_lone: true };
        let body = encode_whole(command, self.spares.pop().unwrap_or_default());
        let origin = Origin::Whole { client, ticket: command.ticket, slots: Slots::Many, is_atomic: true };
        self.push(partition.0, origin, body, command, sender)
    }

    /// Whether a command is a split read, and more calls are unanswered than a link carries at once. A deeper pipeline would
    /// gain nothing then, and its parts would stand in front of the reads of other clients in every lane.
    #[inline]
    pub(crate) fn is_crowded_by(&self, command: &ClientCommand<'_>) -> bool {
        self.calls > CREDIT_REQUESTS && matches!(command.slots, Slots::Many) && !command.spec.is_write
    }

    /// Whether a client's write that may change `slot` may still be in its lane.
    #[inline]
    pub(crate) fn has_open_write(&self, slot: Slot, last_writes: &LastWrites) -> bool {
        if !last_writes.may_change(slot) {
            return false;
        }
        let Some(PartitionId(p)) = self.map.as_ref().map(|map| map.partitions.of(slot)) else { return true };
        let last = last_writes.get(p);
        last != 0 && self.partitions[usize::from(p)].lane.has_open_write(last)
    }

    /// Queues an internal command of the hub, even if its lane is full. The hub limits the number of such commands.
    pub(crate) fn submit_internal(&mut self, command: InternalCommand) {
        let Some(p) = self.map.as_ref().map(|map| map.partitions.of(command.slot).0) else { return };
        let InternalCommand { ticket, slot, .. } = command;
        let origin = Origin::Whole { client: HUB_CLIENT, ticket, slots: Slots::One(slot), is_atomic: false };
        let deadline_us = if command.is_patient { NO_DEADLINE } else { self.now_us + self.deadline_us };
        self.push_internal(p, Call { origin, deadline_us, body: command.body }, command.is_write);
    }

    /// Queues the claim of a blocked client that needs several slots of `partition`, even if its lane is full.
    pub(crate) fn submit_claim(&mut self, partition: PartitionId, claim: &ClientCommand<'_>) {
        let origin =
            Origin::Whole { client: HUB_CLIENT, ticket: claim.ticket, slots: Slots::Many, is_atomic: true };
        let mut body = encode_whole(claim, Vec::new());
        CommandBody::mark_claim(&mut body);
        let call = Call { origin, deadline_us: self.now_us + self.deadline_us, body };
        self.push_internal(partition.0, call, claim.spec.is_write);
    }

    fn push_internal(&mut self, p: u16, call: Call<Origin>, is_write: bool) {
        let lane = &mut self.partitions[usize::from(p)].lane;
        if is_write {
            lane.push_write(call);
        } else {
            lane.push_read(call, ReadOrder::default());
        }
        self.calls += 1;
        self.make_ready(p);
    }

    /// Queues reads of a client as the parts of `gather`, even in full lanes. The client sends nothing else meanwhile.
    pub(crate) fn submit_reads(
        &mut self,
        client: u64,
        last_writes: &mut LastWrites,
        gather: u64,
        reads: Vec<(PartitionId, Vec<u8>)>,
    ) {
        for ((PartitionId(partition), body), part) in reads.into_iter().zip(0..) {
            self.submit_read(
                client,
                last_writes,
                WithdrawnRead { partition, origin: Origin::Part { gather, part }, body },
            );
        }
    }

    /// Queues one read of a client with a new deadline, even in a full lane.
    pub(crate) fn submit_read(&mut self, client: u64, last_writes: &mut LastWrites, read: WithdrawnRead) {
        let WithdrawnRead { partition: p, origin, body } = read;
        let call = Call { origin, deadline_us: self.now_us + self.deadline_us, body };
        let sender = Sender { connection: self.connections.of(client), last_writes, is_lone: false };
        self.partitions[usize::from(p)].lane.push_read(call, sender.order(p));
        self.calls += 1;
        self.make_ready(p);
    }

    #[inline(never)]
    fn submit_to_all(
        &mut self,
        gather: u64,
        command: &ClientCommand<'_>,
        sender: &mut Sender<'_>,
    ) -> Option<u16> {
        let mut full = None;
        for p in 0..self.partition_count() {
            let body = match command.spec.command {
                Command::RandomKey => encode_random(command, self.random.next()),
                Command::Follow => {
                    let map = self.map.as_ref()?;
                    map.following().encode_command()
                }
                _ => encode_whole(command, Vec::new()),
            };
            let origin = Origin::Part { gather, part: u32::from(p) };
            if matches!(command.spec.command, Command::ScriptKill | Command::FunctionStats) {
                // These commands concern a running script, which blocks everything else in the lane.
                let call = Call { origin, deadline_us: self.now_us + self.deadline_us, body };
                self.partitions[usize::from(p)].lane.push_urgent_read(call, sender.order(p));
                self.calls += 1;
                self.make_ready(p);
                continue;
            }
            let pushed = self.push(p, origin, body, command, sender);
            full = full.or(pushed);
        }
        full
    }

    #[inline(never)]
    fn submit_parts(
        &mut self,
        gather: u64,
        command: &ClientCommand<'_>,
        keys: &[Key],
        sender: &mut Sender<'_>,
    ) -> Option<u16> {
        let is_bundled = bundles::is_bundled(command);
        let mut full = None;
        for (keys, part) in route::parts(keys).zip(0..) {
            let p = keys[0].partition().0;
            if is_bundled && self.pack(p, (gather, part), sender.order(p), |out| put_keys(command, keys, out))
            {
                continue;
            }
            // The part cannot be bundled, so it goes through its lane as a request of its own.
            let body = encode_part(command, keys, self.spares.pop().unwrap_or_default());
            let pushed = self.push(p, Origin::Part { gather, part }, body, command, sender);
            full = full.or(pushed);
        }
        self.send_bundles();
        full
    }

    /// Queues a call in lane `p`. Returns `p` if the lane is now full.
    #[inline(always)]
    fn push(
        &mut self,
        p: u16,
        origin: Origin,
        body: Vec<u8>,
        command: &ClientCommand<'_>,
        sender: &mut Sender<'_>,
    ) -> Option<u16> {
        let mut call = Call { origin, deadline_us: self.now_us + self.deadline_us, body };
        let lane = &mut self.partitions[usize::from(p)].lane;
        if self.import_mark != 0 {
            CommandBody::mark_import(&mut call.body, self.import_mark);
        }
        if command.spec.is_write {
            self.stamp.take().into_iter().for_each(|stamp| CommandBody::add_stamp(&mut call.body, &stamp));
            self.written_bytes += call.body.len();
            let number = lane.push_client_write(call, sender.last_writes.get(p) == 0);
            sender.last_writes.insert(p, number);
        } else {
            lane.push_read(call, sender.order(p));
        }
        self.calls += 1;
        let is_full = lane.is_full();
        self.make_ready(p);
        is_full.then_some(p)
    }
}
