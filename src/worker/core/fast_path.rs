//! The short way for clients of the node's own port: a read goes from the client's bytes to the table and its reply straight
//! into the output, a write into the next log entry. Whatever does not qualify goes the long way, in its order.
//!
//! Bytes are only stored when they come. The turn takes the commands of all clients together, so that they wait for memory
//! together even when nobody pipelines, and so that it reads the clock [after they came](crate::shard::fast_path).

use super::WorkerCore;
use super::clients::{Given, Place};
use crate::clock::Now;
use crate::log::Disk;
use crate::shard::fast_path::PlainRead;
use crate::shard::machine::fetch_records;
use crate::shard::{Group, Origin};
use ringfort_proxy::session::{Host as _, OUTPUT_PAUSE_BYTES, Plain};
use ringfort_store::{Reach, Spot, Store};
use ringfort_wire::GroupId;
use smallvec::SmallVec;
use std::ops::Range;

/// Most commands of one client at a time, and how many of all clients are enough to be fetched together.
const RUN_COMMANDS: usize = 32;

/// The clients that wait for the turn, and memory for their commands.
#[derive(Debug, Default)]
pub(super) struct ShortWay {
    pub(super) clients: Vec<u64>,
    /// Clients, and their shares of `commands`.
    runs: Vec<(u64, Range<usize>)>,
    commands: Vec<Found>,
    args: Vec<Range<usize>>,
}

#[derive(Debug)]
struct Found {
    plain: Plain,
    group: u16,
    /// Of a read of a partition that is here.
    spot: Option<Spot>,
}

impl<D: Disk> WorkerCore<D> {
    /// Has a client's commands executed: by the next turn if they may go the short way, else now.
    pub(super) fn plan(&mut self, client: u64, now: Now) {
        match self.ports.clients.get_mut(client) {
            Some(state) if state.planned_at.is_some() => {}
            Some(state) if state.wants_next() && state.session.is_plain() => {
                state.planned_at = Some(now);
                self.short.clients.push(client);
            }
            _ => self.pump(client, now),
        }
    }

    /// Executes what was planned. `now` was read after that.
    pub(super) fn go_short_way(&mut self, now: Now) {
        if self.short.clients.is_empty() {
            return;
        }
        let mut short = std::mem::take(&mut self.short);
        let mut seen = 0;
        while seen < short.clients.len() {
            seen += self.look_ahead(seen, &mut short);
            for (client, run) in short.runs.drain(..) {
                if self.take_run(client, &short.commands[run], &short.args, now) {
                    short.clients.push(client);
                }
            }
            short.commands.clear();
            short.args.clear();
        }
        short.clients.clear();
        self.short = short;
    }

    /// Finds the next commands of some clients from the `first` on, and has their records fetched. Returns of how many.
    #[inline(never)]
    fn look_ahead(&mut self, first: usize, short: &mut ShortWay) -> usize {
        let mut spots: SmallVec<[(&Store, Spot); 2 * RUN_COMMANDS]> = SmallVec::new();
        for &client in &short.clients[first..] {
            let start = short.commands.len();
            if RUN_COMMANDS <= start {
                break;
            }
            if let (Some(state), Some(map)) = (self.ports.clients.get_mut(client), self.view.map()) {
                state.session.look_ahead(RUN_COMMANDS, &mut short.args, |plain, key| {
                    let group = GroupId::of(map.partitions.of(plain.slot)).0;
                    let store =
                        self.groups.get(group).filter(|_| !plain.spec.is_write).and_then(Group::store);
                    let spot = store.and_then(|store| {
                        let spot = store.spot_in(plain.slot.0, key.into())?;
                        store.prefetch(spot, Reach::Slot);
                        spots.push((store, spot));
                        Some(spot)
                    });
                    short.commands.push(Found { plain, group, spot });
                });
            }
            short.runs.push((client, start..short.commands.len()));
        }
        // One that is alone would only wait for itself.
        if spots.len() > 1 {
            fetch_records(spots.iter().copied());
        }
        short.runs.len()
    }

    /// Takes a run of a client; returns whether another one may follow. If not, the rest of its input goes the long way.
    fn take_run(&mut self, client: u64, run: &[Found], args: &[Range<usize>], now: Now) -> bool {
        let Some(state) = self.ports.clients.get(client) else { return false };
        self.view.set_port_of(state.port_of);
        let had_output = !state.session.output().is_empty();
        let (mut taken, mut crossed_to) = (0, None);
        while taken < run.len() {
            taken += self.take_short(client, &run[taken..], args, now);
            match run.get(taken).and_then(|found| self.take_long(client, &found.plain, args, now)) {
                Some(crossed) => (taken, crossed_to) = (taken + 1, crossed.or(crossed_to)),
                None => break,
            }
        }
        if let Some(owner) = crossed_to.filter(|_| !had_output && 1 < taken) {
            self.await_receipt(client, owner);
        }
        let Some(state) = self.ports.clients.get_mut(client) else { return false };
        if let Some(last) = run[..taken].last() {
            state.session.end_run(&last.plain);
        }
        let has_more = state.wants_next();
        if has_more && taken == RUN_COMMANDS {
            return true;
        }
        state.planned_at = None;
        match has_more {
            true => self.pump(client, now),
            false => self.ports.touched_clients.push(client),
        }
        false
    }

    /// Takes commands as long as they go the short way, and returns their number.
    #[inline(never)]
    fn take_short(&mut self, client: u64, run: &[Found], args: &[Range<usize>], now: Now) -> usize {
        let (level, is_full) = (self.view.map().map_or(0, |map| map.feature_level), self.is_full());
        let Some(state) = self.ports.clients.get_mut(client) else { return 0 };
        let (worker, is_tls) = (self.options.worker, state.session.is_tls());
        let waited_us = state.planned_at.map_or(0, |then| now.boot_us.saturating_sub(then.boot_us));
        for (taken, Found { plain, group: id, spot }) in run.iter().enumerate() {
            let Plain { spec, slot, .. } = *plain;
            let is_allowed = spec.feature_level <= level && state.session.wants_next();
            let Some(group) = self.groups.get_mut(*id).filter(|_| is_allowed) else { return taken };
            if spec.is_write {
                if is_full || !group.takes_writes() || state.is_read(slot) {
                    return taken;
                }
                let ask = state.session.ask_plain(plain, args);
                state.under_way.add(&ask);
                let origin =
                    Origin::Client { worker, client, ticket: ask.ticket, slot, is_tls, is_scan: false };
                group.write_with(origin, ask.args.body_bytes(), |body| ask.encode(body));
            } else {
                let is_free = self.executed.has_room() && !state.under_way.touches(slot, &state.session);
                let Some(spot) = spot.filter(|_| is_free) else { return taken };
                let is_answered = state.session.answer_plain(plain, args, waited_us, |args, reply| {
                    let read = PlainRead {
                        command: spec.command,
                        args: args.rest(),
                        spot,
                        room: OUTPUT_PAUSE_BYTES,
                    };
                    group.read_plain(read, now, reply, &mut self.executed)
                });
                if !is_answered {
                    return taken;
                }
                if !group.must_renew(now) {
                    continue;
                }
            }
            super::touch(&mut self.is_dirty, &mut self.dirty, *id);
        }
        run.len()
    }

    /// Sends one command the long way, and returns the other worker that it went to, if any. `None`: it has to wait.
    fn take_long(
        &mut self,
        client: u64,
        plain: &Plain,
        args: &[Range<usize>],
        now: Now,
    ) -> Option<Option<u16>> {
        let state = self.ports.clients.get_mut(client)?;
        if !state.session.wants_next() || plain.spec.is_write && state.is_read(plain.slot) {
            return None;
        }
        let ask = state.session.ask_plain(plain, args);
        self.scratch.clear();
        ask.encode(&mut self.scratch);
        let given = Given::note(&ask, Place::Slot(plain.slot), &mut state.reads, &mut state.under_way);
        Some(self.submit(client, given, now))
    }
}

#[cfg(test)]
mod tests;
