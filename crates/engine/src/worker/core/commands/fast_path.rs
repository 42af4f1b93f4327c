//! The fast path for clients of the node's own port.
//!
//! A read goes from the client's bytes to the store, and its reply straight into the output. A write goes into the next
//! log entry, unless it changes nothing. Other commands take the general path, without changing the order.
//!
//! Arriving bytes are only buffered. The turn then decodes the commands of all clients together, so that their cache
//! misses overlap even without pipelining, and so that it reads the clock [after they
//! arrived](crate::shard::fast_path).

use super::clients::{AcceptedCommand, Target};
use crate::clock::Now;
use crate::shard::fast_path::FastRead;
use crate::shard::machine::fetch_records;
use crate::shard::reads::ExecutedReads;
use crate::shard::{Group, Origin};
use crate::worker::core::Core;
use ringfort_resp::Command;
use ringfort_session::{FastCommand, Host as _, OUTPUT_PAUSE_BYTES, Session};
use ringfort_store::{KeyLocation, Name, PrefetchStage, Store};
use ringfort_wire::GroupId;
use ringfort_wire::request::NEEDS_LOG;
use smallvec::SmallVec;
use std::ops::Range;

/// Most commands in one client's run. Also the number of commands, over all clients, that is enough to prefetch
/// together.
const RUN_COMMANDS: usize = 32;

/// The clients that wait for the turn, and reusable buffers for their commands.
#[derive(Debug, Default)]
pub(super) struct FastPath {
    pub(super) clients: Vec<u64>,
    /// Each client's run: its range in `commands`.
    runs: Vec<(u64, Range<usize>)>,
    commands: Vec<DecodedCommand>,
    args: Vec<Range<usize>>,
}

#[derive(Debug)]
struct DecodedCommand {
    fast: FastCommand,
    group: u16,
    /// The key's location, for a read of a partition on this worker.
    location: Option<KeyLocation>,
}

impl Core {
    /// Queues a client for the next turn if its commands may use the fast path. Otherwise executes them now, on the
    /// general path.
    pub(super) fn schedule_client(&mut self, client: u64, now: Now) {
        match self.cx.ports.clients.get_mut(client) {
            Some(state) if state.scheduled_at.is_some() => {}
            Some(state) if state.wants_next() && state.session.can_use_fast_path() => {
                state.scheduled_at = Some(now);
                self.commands.fast_path.clients.push(client);
            }
            _ => self.run_general_path(client, now),
        }
    }

    /// Executes the commands of the queued clients. `now` must have been read after they were queued.
    pub(in crate::worker::core) fn run_fast_path(&mut self, now: Now) {
        if self.commands.fast_path.clients.is_empty() {
            return;
        }
        let mut fast_path = std::mem::take(&mut self.commands.fast_path);
        let mut seen = 0;
        while seen < fast_path.clients.len() {
            seen += self.decode_ahead(seen, &mut fast_path);
            for (client, run) in fast_path.runs.drain(..) {
                // A client with more input goes to the back, so that a long pipeline does not delay the others.
                if self.take_run(client, &fast_path.commands[run], &fast_path.args, now) {
                    fast_path.clients.push(client);
                }
            }
            fast_path.commands.clear();
            fast_path.args.clear();
        }
        fast_path.clients.clear();
        self.commands.fast_path = fast_path;
    }

    /// Decodes a run for each of the next clients from `first` on, and prefetches their records. Returns the number of
    /// clients.
    #[inline(never)]
    fn decode_ahead(&mut self, first: usize, fast_path: &mut FastPath) -> usize {
        let mut locations: SmallVec<[(&Store, KeyLocation); 2 * RUN_COMMANDS]> = SmallVec::new();
        for &client in &fast_path.clients[first..] {
            let start = fast_path.commands.len();
            if RUN_COMMANDS <= start {
                break;
            }
            if let (Some(state), Some(map)) = (self.cx.ports.clients.get_mut(client), self.cx.view.map()) {
                // RINGFORT SELECT gives this port other databases than 0.
                let database = state.session.database();
                state.session.look_ahead(RUN_COMMANDS, &mut fast_path.args, |fast, key| {
                    let group = GroupId::of(map.partitions.of(fast.slot)).0;
                    let store =
                        self.cx.groups.get(group).filter(|_| !fast.spec.is_write).and_then(Group::store);
                    let location = store.and_then(|store| {
                        let location = store.key_location_in(fast.slot.0, Name { key, database })?;
                        store.prefetch(location, PrefetchStage::Slot);
                        locations.push((store, location));
                        Some(location)
                    });
                    fast_path.commands.push(DecodedCommand { fast, group, location });
                });
            }
            fast_path.runs.push((client, start..fast_path.commands.len()));
        }
        // A single prefetch has nothing to overlap with.
        if locations.len() > 1 {
            fetch_records(locations.iter().copied());
        }
        fast_path.runs.len()
    }

    /// Executes one run of a client, and returns whether another may follow. If not, the rest of its input takes the
    /// general path.
    fn take_run(&mut self, client: u64, run: &[DecodedCommand], args: &[Range<usize>], now: Now) -> bool {
        let Some(state) = self.cx.ports.clients.get(client) else { return false };
        self.cx.view.set_port_of(state.port_of);
        let had_output = !state.session.output().is_empty();
        let (mut taken, mut crossed_to) = (0, None);
        // Alternate between the two paths, so that the commands stay in order.
        while taken < run.len() {
            taken += self.take_fast_path(client, &run[taken..], args, now);
            match run.get(taken).and_then(|decoded| self.take_general_path(client, &decoded.fast, args, now))
            {
                Some(crossed) => (taken, crossed_to) = (taken + 1, crossed.or(crossed_to)),
                None => break,
            }
        }
        if let Some(owner) = crossed_to.filter(|_| !had_output && 1 < taken) {
            self.await_flush_ack(client, owner);
        }
        let Some(state) = self.cx.ports.clients.get_mut(client) else { return false };
        if let Some(last) = run[..taken].last() {
            state.session.end_run(&last.fast);
        }
        let has_more = state.wants_next();
        if has_more && taken == RUN_COMMANDS {
            return true;
        }
        state.scheduled_at = None;
        match has_more {
            true => self.run_general_path(client, now),
            false => self.cx.ports.touched_clients.push(client),
        }
        false
    }

    /// Executes the leading commands of `run` that qualify for the fast path, and returns their number.
    #[inline(never)]
    fn take_fast_path(
        &mut self,
        client: u64,
        run: &[DecodedCommand],
        args: &[Range<usize>],
        now: Now,
    ) -> usize {
        let (level, is_full) =
            (self.cx.view.map().map_or(0, |map| map.feature_level), self.storage.is_disk_full());
        let Some(state) = self.cx.ports.clients.get_mut(client) else { return 0 };
        let (worker, is_tls) = (self.cx.options.worker, state.session.is_tls());
        let waited_us = state.scheduled_at.map_or(0, |then| now.boot_us.saturating_sub(then.boot_us));
        for (taken, DecodedCommand { fast, group: id, location }) in run.iter().enumerate() {
            let FastCommand { spec, slot, .. } = *fast;
            let is_allowed = spec.feature_level <= level && state.session.wants_next();
            let Some(group) = self.cx.groups.get_mut(*id).filter(|_| is_allowed) else { return taken };
            // A read must not overtake any unanswered command of the client on the same slot.
            let is_free = (!spec.is_write || state.session.tries_fast(fast))
                && self.cx.executed.has_room()
                && !state.in_flight.touches(slot, &state.session);
            if spec.is_write
                && is_free
                && answer_unchanged(
                    &mut state.session,
                    (fast, args),
                    waited_us,
                    &mut self.commands.scratch,
                    group,
                    now,
                    &mut self.cx.executed,
                )
            {
                if !group.must_renew(now) {
                    continue;
                }
            } else if spec.is_write {
                // A write must not overtake the client's unanswered read of the same slot.
                if is_full || !group.takes_writes() || state.is_read(slot) {
                    return taken;
                }
                let command = state.session.take_fast(fast, args);
                state.in_flight.add(&command);
                let origin = Origin::Client { worker, client, ticket: command.ticket, slot, is_tls };
                group.write_with(origin, command.args.body_bytes(), |body| command.encode(body));
                if command.is_acceptable() {
                    group.note_acceptable_write();
                }
            } else {
                let Some(location) = location.filter(|_| is_free) else { return taken };
                let is_answered = state.session.answer_fast(fast, args, waited_us, |args, reply| {
                    let read = FastRead {
                        command: spec.command,
                        args: args.rest(),
                        spot: location,
                        room: OUTPUT_PAUSE_BYTES,
                        copies_large: false,
                    };
                    group.read_fast_path(read, now, reply, &mut self.cx.executed)
                });
                if !is_answered {
                    return taken;
                }
                if !group.must_renew(now) {
                    continue;
                }
            }
            // The group has a write to propose, or a lease to renew.
            self.cx.run_queue.push(*id);
        }
        run.len()
    }

    /// Submits one command on the general path. Returns `None` if it must wait, and otherwise the other worker that it
    /// went to, if any.
    fn take_general_path(
        &mut self,
        client: u64,
        fast: &FastCommand,
        args: &[Range<usize>],
        now: Now,
    ) -> Option<Option<u16>> {
        let state = self.cx.ports.clients.get_mut(client)?;
        if !state.session.wants_next() || fast.spec.is_write && state.is_read(fast.slot) {
            return None;
        }
        let command = state.session.take_fast(fast, args);
        self.commands.scratch.clear();
        command.encode(&mut self.commands.scratch);
        let accepted = AcceptedCommand::record(
            &command,
            Target::Slot(fast.slot),
            &mut state.reads,
            &mut state.in_flight,
        );
        Some(self.submit(client, accepted, now))
    }
}

/// Answers a write as a read, if it would change nothing. Returns whether it did. `body` is a reusable buffer.
#[inline(never)]
fn answer_unchanged(
    session: &mut Session,
    (fast, args): (&FastCommand, &[Range<usize>]),
    waited_us: u64,
    body: &mut Vec<u8>,
    group: &mut Group,
    now: Now,
    executed: &mut ExecutedReads,
) -> bool {
    let write = session.peek_fast(fast, args);
    body.clear();
    write.encode(body);
    let name =
        Name { key: write.args.keys(write.spec).next().unwrap_or_default(), database: write.database() };
    let is_answered =
        group.store().and_then(|store| store.key_location_in(fast.slot.0, name)).is_some_and(|spot| {
            let read = FastRead {
                command: Command::Unchanged,
                args: [&[][..], body].into_iter(),
                spot,
                room: OUTPUT_PAUSE_BYTES,
                copies_large: false,
            };
            session.answer_fast(fast, args, waited_us, |_, reply| {
                let start = reply.len();
                let is_answered =
                    group.read_fast_path(read, now, reply, executed) && reply.buffer()[start..] != *NEEDS_LOG;
                if !is_answered {
                    reply.truncate(start);
                }
                is_answered
            })
        });
    session.count_fast_try(is_answered);
    is_answered
}

#[cfg(test)]
mod tests;
