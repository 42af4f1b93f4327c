//! `Try`: executes some commands of a [distributed transaction](super::super::distributed) under one hold, and undoes them.
//!
//! The proxy needs the replies before it commits, and must know that no limit will stop the writes. Only the leader does
//! this, outside the log, on its own store: the undo log brings the store back to the state that all replicas share.
//!
//! Nothing changes a held slot, so a `Try` needs no lease. It has five phases, each of which can take several turns:
//!
//! 1. [Install](super::install) the keys that earlier `Try` steps have left in the hold's overlay.
//! 2. Remove the named keys that have [expired](super::expiry) by the transaction's moment.
//! 3. Execute the commands.
//! 4. Capture the changed keys in the overlay, if the `Try` keeps its writes.
//! 5. Roll back.
//!
//! # Invariants
//! - An overlay has the writes of exactly the kept `Try` steps up to its number. One that cannot take all writes of a `Try` is
//!   dropped, so that later steps are `Lost`.

use super::DISCARDED;
use super::batch_guard::BatchGuard;
use super::expiry::TryExpiry;
use super::install::{Install, can_be_overlaid};
use super::run::ExecRun;
use super::tried_writes::{TriedWrites, under_hold};
use crate::shard::machine::always_ok::is_always_ok;
use crate::shard::machine::distributed::{
    Charge, Conditions, HoldOverlay, OVERLAY_BYTES_MAX, OpId, OverlayAccount, WORKER_OVERLAY_BYTES_MAX,
};
use crate::shard::machine::out_of_memory::{GrowthLimit, name_node};
use crate::shard::machine::script::Keyspace;
use crate::shard::machine::sessions::OK;
use crate::shard::machine::undo::{Abort, Limit};
use crate::shard::machine::{MALFORMED, OTHER_C_LIBRARY, PartitionMachine, SLICES_PER_TURN, parse};
use ringfort_resp::rounding::Rounding;
use ringfort_resp::{Command, Protocol, ReplyWriter, Scope};
use ringfort_store::{ApplyContext, MemoryLimit, OverlayCursor, REPLY_BYTES_MAX, Store};
use ringfort_wire::distributed::{
    ARG_BYTES, AttemptId, REPLIES_TOO_LARGE, StepAnswer, TryOptions, Writes, put_first_expiry,
};
use ringfort_wire::request::CommandBody;
use ringfort_wire::transaction::Commands;

/// Bytes by which an overlay may exceed its limit while it is captured.
const CAPTURE_MARGIN_BYTES: u64 = 64 << 20;

/// Most bytes of commands whose replies are foreseen. That is done in one piece, while an execution can pause.
const FORESEEN_BYTES_MAX: usize = 1 << 20;

const OVERLAY_TOO_LARGE: &[u8] = b"ERR the transaction changes too much for one over several slots";
const NO_ROOM_FOR_OVERLAY: &[u8] =
    b"-TRYAGAIN Too many large transactions over several slots are running: this one was not executed\r\n";

/// The fields of a `Try` step.
#[derive(Debug, Clone, Copy)]
pub(in crate::shard) struct TryRequest<'a> {
    pub(in crate::shard) id: AttemptId,
    pub(in crate::shard) seed: u64,
    pub(in crate::shard) options: TryOptions,
    /// The encoded EXEC.
    pub(in crate::shard) exec: &'a [u8],
}

/// A `Try` that needs more turns. Until it has ended, its owner must neither read the state nor apply an entry nor start a
/// snapshot.
pub(in crate::shard) struct LongTry {
    dry_run: DryRun,
    commands: Vec<u8>,
    account: OverlayAccount,
}

impl core::fmt::Debug for LongTry {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("LongTry")
    }
}

/// The progress of a `Try`.
struct DryRun {
    hold: OpId,
    options: TryOptions,
    granted: Conditions,
    /// Steps per slice.
    steps: usize,
    phase: Phase,
    run: ExecRun,
    expiry: TryExpiry,
    growth: Growth,
    protocol: Protocol,
    /// The replies so far.
    out: Vec<u8>,
    /// The steps that installing has taken.
    install_work: u64,
    /// What the unfinished commands have added to the store so far.
    charge: Option<Charge>,
}

enum Phase {
    Installing(Install),
    Expiring,
    Executing,
    Capturing { cursor: OverlayCursor, writes: Vec<u8>, work: u64 },
    RollingBack { answer: Vec<u8> },
}

/// The logical bytes that the writes of a hold add to the partition, and their limits. All count from the store without
/// the overlay.
struct Growth {
    /// The growth of the overlay, and once the commands have succeeded also theirs.
    bytes: i64,
    /// The growth at which the run is stopped.
    stopped_at: u64,
    /// Whether the transaction may start again with a larger announcement if the run is stopped.
    is_reservation: bool,
    /// The most growth that a finished run may have.
    bytes_max: u64,
    /// The least that the hold claims after this `Try`.
    claim_min: u64,
    /// The size of the store when the commands started.
    start_bytes: u64,
}

impl PartitionMachine {
    /// Executes a `Try`, and appends its answer. If that needs more turns, returns what [`Self::resume_dry_run`] needs.
    pub(in crate::shard) fn dry_run(
        &mut self,
        request: TryRequest<'_>,
        account: &OverlayAccount,
        steps: usize,
        answer: &mut Vec<u8>,
    ) -> Option<Box<LongTry>> {
        let (mut dry_run, commands) = self.begin_dry_run(request, steps, answer)?;
        self.begin_run();
        let Some(ended) =
            self.advance(&mut dry_run, commands, account, steps.saturating_mul(SLICES_PER_TURN))
        else {
            // As long as its growth is unknown, the hold counts with what it may add.
            if dry_run.growth.is_reservation
                && matches!(dry_run.phase, Phase::Installing(_) | Phase::Expiring | Phase::Executing)
            {
                self.queues.set_growth(dry_run.hold, dry_run.growth.bytes_max);
            }
            return Some(Box::new(LongTry {
                dry_run,
                commands: commands.to_vec(),
                account: account.clone(),
            }));
        };
        answer.extend_from_slice(&ended);
        None
    }

    /// Runs one slice of a long `Try`. Returns its answer once it has ended.
    pub(in crate::shard) fn resume_dry_run(&mut self, long: &mut LongTry) -> Option<Vec<u8>> {
        let steps = long.dry_run.steps;
        let answer = self.advance(&mut long.dry_run, &long.commands, &long.account, steps);
        self.store.take_spent();
        answer
    }

    /// Undoes a long `Try` that will not be resumed.
    pub(in crate::shard) fn abandon_dry_run(&mut self, long: Box<LongTry>) {
        if let Phase::Capturing { .. } = long.dry_run.phase {
            self.drop_overlay(long.dry_run.hold);
        }
        // An unfinished command may share values with the store, and must be gone before they are restored.
        drop(long);
        while !self.store.undo_roll_back(usize::MAX) {}
    }

    /// Checks a `Try`, and returns its start and its commands. Appends the answer instead if no command may be executed.
    fn begin_dry_run<'a>(
        &mut self,
        TryRequest { id, seed, options, exec }: TryRequest<'a>,
        steps: usize,
        answer: &mut Vec<u8>,
    ) -> Option<(DryRun, &'a [u8])> {
        let grant = self.queues.grant_of(id, options.hold);
        let Some(grant) =
            grant.filter(|grant| grant.overlay.map_or(0, |overlay| overlay.number) == options.overlay)
        else {
            StepAnswer::Lost.encode(answer);
            return None;
        };
        // An overlay's number must rise with each change, or a copy of this `Try` would change the overlay again.
        let is_numbered = !options.keeps_writes || options.number > options.overlay;
        let is_valid = |args: &[&[u8]]| {
            is_numbered && (!options.keeps_writes || args.last().is_some_and(|all| can_be_overlaid(all)))
        };
        let Some((body, Command::Exec, args)) = parse(exec).filter(|(.., args)| is_valid(args)) else {
            ReplyWriter::new(answer, Protocol::Resp2).error(MALFORMED);
            return None;
        };
        let (hold, granted, claim) = (grant.id, grant.conditions, grant.claim.clone());
        if Rounding::of(granted.rules).is_unavailable() && self.may_need_c_library(exec, None) {
            StepAnswer::Error(OTHER_C_LIBRARY).encode(answer);
            return None;
        }
        let limit = self.try_limit(&claim, grant.announced, options);
        // One of several `Try` steps gives no room back, because the next one may need what the hold has announced.
        let claim_min = if options.number == 0 { 0 } else { claim.growth };
        let growth = Growth {
            bytes: grant.overlay.map_or(0, |overlay| overlay.growth),
            stopped_at: limit.run.bytes_max.saturating_sub(self.store.logical_bytes()),
            is_reservation: limit.run.is_reservation,
            bytes_max: limit.growth_max.max(claim_min),
            claim_min,
            start_bytes: 0,
        };
        // Whether memory is full was decided with the hold. The present quota may be low because of this very transaction.
        let mut deciding = claim.deciding_limit(&self.store);
        if options.is_admitted {
            deciding.quota_bytes = 0;
        }
        let (mut out, protocol) = (Vec::new(), body.protocol);
        self.store.set_importing(granted.is_import);
        let run = self.under_limit(deciding, |machine| {
            machine.begin_exec(&args, granted.time_ms, true, &mut ReplyWriter::new(&mut out, protocol))?;
            let context = ApplyContext { log_time_ms: granted.time_ms, seed };
            Some(ExecRun::new(machine, args[1], context, granted.rules, limit.run, 0, steps))
        });
        let Some(mut run) = run else {
            name_node(&mut out, claim.full_node.as_deref().unwrap_or_default());
            if out.starts_with(b"-") { StepAnswer::Error(&out) } else { StepAnswer::WatchedKeyChanged }
                .encode(answer);
            return None;
        };
        let header_bytes = out.len();
        // A batch has one `Try` and no watched keys, so nothing else rests on the keys that it overwrites.
        if body.is_batch()
            && options.number == 0
            && let Some((writes, bytes)) = foresee(&self.store, args[1], &mut out)
            && bytes <= growth.bytes_max.min(growth.stopped_at)
        {
            self.queues.set_growth(hold, bytes);
            StepAnswer::Tried { reply: &out, writes: Writes::new(&writes), work: 0 }.encode(answer);
            return None;
        }
        out.truncate(header_bytes);
        let expiry = TryExpiry::new(&self.store, options, granted);
        if expiry.changes_watched_key(&self.store, args[0]) {
            StepAnswer::WatchedKeyChanged.encode(answer);
            return None;
        }
        run.make_dry();
        if options.has_no_budget || body.is_batch() && is_plain_part(args[1]) {
            run.lift_budget();
        }
        run.batch_guard = body.is_batch().then(|| BatchGuard::new(options.number != 0));
        let phase = Phase::Installing(Install::Marks);
        Some((
            DryRun {
                hold,
                options,
                granted,
                steps,
                phase,
                run,
                expiry,
                growth,
                protocol,
                out,
                install_work: 0,
                charge: None,
            },
            args[1],
        ))
    }

    /// Takes a `Try` through its phases, with about `steps` steps for each. Returns its answer once the store is restored.
    fn advance(
        &mut self,
        dry_run: &mut DryRun,
        commands: &[u8],
        account: &OverlayAccount,
        steps: usize,
    ) -> Option<Vec<u8>> {
        let (present, hold) = (self.conditions(), dry_run.hold);
        let mut none = None;
        let overlay = self.queues.overlay_mut(hold).unwrap_or(&mut none);
        let answer = without_quota(&mut self.store, dry_run.granted, present, |store| {
            dry_run.advance(store, overlay, commands, account, steps)
        });
        // From now on the hold counts with what it really adds.
        if let Phase::Capturing { .. } | Phase::RollingBack { .. } = dry_run.phase {
            self.queues.set_growth(hold, at_least_zero(dry_run.growth.bytes).max(dry_run.growth.claim_min));
        }
        answer
    }

    fn drop_overlay(&mut self, hold: OpId) {
        if let Some(overlay) = self.queues.overlay_mut(hold).and_then(Option::take) {
            self.store.overlay_discard(overlay.keys);
        }
    }
}

impl DryRun {
    fn advance(
        &mut self,
        store: &mut Store,
        overlay: &mut Option<Box<HoldOverlay>>,
        commands: &[u8],
        account: &OverlayAccount,
        steps: usize,
    ) -> Option<Vec<u8>> {
        loop {
            let work_before = store.work();
            if matches!(self.phase, Phase::Executing) && !self.charge_growth(store, account) {
                self.run.end_dry();
                self.phase = Phase::RollingBack { answer: NO_ROOM_FOR_OVERLAY.to_vec() };
            }
            self.phase = match &mut self.phase {
                Phase::Installing(install) => {
                    let is_done = overlay
                        .as_ref()
                        .is_none_or(|overlay| install.resume(store, &overlay.keys, commands, steps));
                    self.install_work += store.work().wrapping_sub(work_before) as u64;
                    is_done.then_some(Phase::Expiring)?
                }
                Phase::Expiring => {
                    let is_done = self.expiry.remove_named(store, commands, steps);
                    is_done.then(|| self.begin_commands(store, commands))?
                }
                Phase::Executing => {
                    let reply = &mut ReplyWriter::new(&mut self.out, self.protocol);
                    match self
                        .expiry
                        .during(store, |store| self.run.resume_task(store, None, commands, reply))
                    {
                        Ok(false) => return None,
                        ended => self.end_commands(store, ended.err()),
                    }
                }
                Phase::Capturing { cursor, writes, work } => {
                    let kept = overlay.get_or_insert_default();
                    let is_done = store.overlay_capture(&mut kept.keys, cursor, steps);
                    *work += store.work().wrapping_sub(work_before) as u64;
                    // The keys that are not captured yet may still make the overlay smaller.
                    if !is_done && kept.keys.copied_bytes() <= OVERLAY_BYTES_MAX + CAPTURE_MARGIN_BYTES {
                        return None;
                    }
                    (kept.number, kept.growth, kept.charge) = (self.options.number, self.growth.bytes, None);
                    self.charge = None;
                    let answer = match charge(kept, account, store) {
                        Ok(()) => tried(&self.out, writes, *work, &self.expiry),
                        Err(error) => {
                            overlay
                                .take()
                                .into_iter()
                                .for_each(|overlay| store.overlay_discard(overlay.keys));
                            self.growth.bytes = 0;
                            error
                        }
                    };
                    Phase::RollingBack { answer }
                }
                Phase::RollingBack { answer } => {
                    return store.undo_roll_back(steps).then(|| std::mem::take(answer));
                }
            };
            // The first slices of the commands have used up the turn.
            if let Phase::Executing = self.phase {
                return None;
            }
        }
    }

    /// Counts what the commands have added so far among the worker's overlays, and returns whether there is room for it. All
    /// partitions of a transaction try at once, and a small node could not hold what each of them may add.
    fn charge_growth(&mut self, store: &Store, account: &OverlayAccount) -> bool {
        if spare_bytes(store) >= WORKER_OVERLAY_BYTES_MAX {
            return true;
        }
        self.charge = None;
        self.charge =
            account.charge(store.logical_bytes().saturating_sub(self.growth.start_bytes), spare_bytes(store));
        self.charge.is_some()
    }

    /// Runs the first slices of the commands, and returns the next phase.
    fn begin_commands(&mut self, store: &mut Store, commands: &[u8]) -> Phase {
        // The store has only a part of the overlay, so the limit is what the whole overlay leaves.
        let Growth { bytes, stopped_at, is_reservation, .. } = self.growth;
        self.growth.start_bytes = store.logical_bytes();
        let bytes_max = store.logical_bytes().saturating_add(stopped_at.saturating_add_signed(-bytes));
        self.run.limit_growth(GrowthLimit { bytes_max, is_reservation });
        let reply = &mut ReplyWriter::new(&mut self.out, self.protocol);
        let execute =
            |store: &mut Store| self.run.run_first_slices(&mut Keyspace::Logged(store), commands, reply);
        match self.expiry.during(store, execute) {
            Ok(false) => Phase::Executing,
            ended => self.end_commands(store, ended.err()),
        }
    }

    /// Returns the phase that follows the last command, or the `abort` of one.
    fn end_commands(&mut self, store: &Store, abort: Option<Box<Abort>>) -> Phase {
        let (writes, work) = (self.run.end_dry(), self.run.work + self.install_work);
        let added = store.logical_bytes().wrapping_sub(self.growth.start_bytes).cast_signed();
        // The source of a move must not count either, or its hold could fill the memory that the destination has taken.
        let growth = self.growth.bytes + if self.options.moves_within_nodes { 0 } else { added };
        let answer = match abort {
            Some(abort) if abort.limit != Limit::Reservation => abort.reply(DISCARDED),
            None if self.out.len() + writes.len() + self.expiry.removals_bytes() > REPLY_BYTES_MAX => {
                Abort::new(Limit::Replies, REPLIES_TOO_LARGE).reply(DISCARDED)
            }
            None if at_least_zero(growth) <= self.growth.bytes_max => {
                self.growth.bytes = growth;
                let writes = under_hold(self.expiry.with_removals(store, writes), self.options.hold);
                if self.options.keeps_writes && !writes.is_empty() {
                    return Phase::Capturing { cursor: OverlayCursor::default(), writes, work };
                }
                tried(&self.out, &writes, work, &self.expiry)
            }
            _ => StepAnswer::NeedsRoom(at_least_zero(growth)).to_vec(),
        };
        Phase::RollingBack { answer }
    }
}

/// If all `commands` are [always OK](is_always_ok), appends their replies, and returns their encoded writes and the most
/// that they add to the store. That spares executing and undoing them.
fn foresee(store: &Store, commands: &[u8], replies: &mut Vec<u8>) -> Option<(Vec<u8>, u64)> {
    if FORESEEN_BYTES_MAX < commands.len() {
        return None;
    }
    let (mut tried, mut growth) = (TriedWrites::default(), commands.len());
    // Each write takes fewer bytes than most commands.
    tried.bytes.reserve(commands.len());
    for command in Commands(commands) {
        let body = CommandBody::decode(command).ok().filter(|_| is_always_ok(command, store))?;
        growth += ARG_BYTES * body.args_len();
        tried.begin(command);
        tried.end(0, OK);
        replies.extend_from_slice(OK);
    }
    Some((tried.bytes, growth as u64))
}

/// Whether `commands` is only this partition's part of an MSET, a DEL, KEYS or the like, which has no budget outside a
/// transaction.
fn is_plain_part(commands: &[u8]) -> bool {
    let mut commands = Commands(commands);
    let only =
        commands.next().filter(|_| commands.0.is_empty()).and_then(|only| CommandBody::decode(only).ok());
    only.and_then(|body| Command::from_u16(body.command)).is_some_and(|command| {
        command.spec().scope == Scope::Split
            || matches!(command, Command::MSetEx | Command::Keys | Command::DbSize)
    })
}

/// The memory that the smallest node has for the overlays of a worker. A copy between slots has its source and its result there.
fn spare_bytes(store: &Store) -> u64 {
    2 * u64::from(store.limit().command_bytes)
}

/// Counts an overlay in its worker's account.
///
/// # Errors
/// The overlay is too large, or the worker has too many others. Holds the answer to the `Try`.
fn charge(overlay: &mut HoldOverlay, account: &OverlayAccount, store: &Store) -> Result<(), Vec<u8>> {
    if overlay.keys.bytes() > OVERLAY_BYTES_MAX {
        return Err(Abort::new(Limit::Overlay, OVERLAY_TOO_LARGE).reply(DISCARDED));
    }
    overlay.charge = Some(
        account
            .charge(overlay.keys.bytes(), spare_bytes(store))
            .ok_or_else(|| NO_ROOM_FOR_OVERLAY.to_vec())?,
    );
    Ok(())
}

fn tried(reply: &[u8], writes: &[u8], work: u64, expiry: &TryExpiry) -> Vec<u8> {
    let mut answer = Vec::new();
    if let Some(expiry_ms) = expiry.first_expiry_ms() {
        put_first_expiry(&mut answer, expiry_ms);
    }
    StepAnswer::Tried { reply, writes: Writes::new(writes), work }.encode(&mut answer);
    answer
}

fn at_least_zero(growth: i64) -> u64 {
    growth.max(0).cast_unsigned()
}

/// Calls `execute` under the conditions of a grant, and without a quota. An evicted key that a `Try` writes then keeps
/// its ghost for the `Run`.
fn without_quota<T>(
    store: &mut Store,
    granted: Conditions,
    present: Conditions,
    execute: impl FnOnce(&mut Store) -> T,
) -> T {
    let limit = *store.limit();
    store.set_limit(MemoryLimit { quota_bytes: 0, ..limit });
    let result = granted.during(store, present, execute);
    store.set_limit(limit);
    result
}
