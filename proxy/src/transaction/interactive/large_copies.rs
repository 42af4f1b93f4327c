//! Executes a command whose [copied keys](super::copied_keys) or results are too large for one step.
//!
//! The proxy brings all keys into a scratch store of its own, executes the command there, and sends the changed keys back. Both
//! ways a key travels in pieces, from an `Export` in one store to a `Put` in the other.

use super::context::{Context, Effect};
use super::copied_keys::{Keys, too_large};
use super::{Request, Stop};
use crate::transaction::attempt::ALL_WRITES_BYTES_MAX;
use ringfort_resp::reply::bulk_content;
use ringfort_resp::{Command, ReplyWriter, level};
use ringfort_session::ClientCommand;
use ringfort_store::{ApplyContext, MemoryLimit, Name, Store, Thresholds, events_by_key};
use ringfort_wire::distributed::copied_keys::logical_bytes;
use std::collections::VecDeque;

/// Most logical bytes of the keys that a command reads, and of each key that it stores.
const BYTES_MAX: usize = ALL_WRITES_BYTES_MAX;
/// About the bytes of the pieces that travel at once.
const ROUND_BYTES: usize = 4 << 20;
/// Most keys whose pieces travel at once.
const ROUND_KEYS_MAX: usize = 256;
/// Work between two pauses, about a millisecond.
const SLICE_STEPS: usize = 20_000;

/// Whether a command can run outside its partitions. The patterns of SORT name keys that the proxy would not have.
pub(super) fn can_execute(context: &Context, command: &ClientCommand<'_>) -> bool {
    let has_patterns = || command.args.rest().skip(1).any(|arg| arg.contains(&b'*'));
    context.map.feature_level >= level::ONE_PARTITION
        && !(command.spec.command == Command::Sort && has_patterns())
}

pub(super) async fn execute(
    context: &mut Context,
    command: &ClientCommand<'_>,
    keys: &Keys<'_>,
) -> Result<Vec<u8>, Stop> {
    let thresholds = Thresholds::of_settings(|name| context.map.setting_integer(name));
    let command_bytes = context.map.command_bytes().min(MemoryLimit::default().command_bytes.into()) as u32;
    let mut store = Store::new(0, 0).new_scratch();
    store.set_rules(context.map.rules());
    store.set_limit(MemoryLimit { thresholds, command_bytes, ..MemoryLimit::default() });
    // Within a partition a RENAME costs nothing, so the work of copying must not use up the budget of a script.
    let (had_no_budget, held_bytes) =
        (core::mem::replace(&mut context.has_no_budget, true), context.command_bytes);
    let mut copies = Copies { context, command, keys, store, held_bytes };
    copies.fetch().await?;
    copies.store.record_changes(u16::MAX);
    let args: Vec<_> = command.args.rest().collect();
    let reply = copies.apply(command.spec.command, command.database(), &args).await?;
    if copies.store.take_refusal().is_some() {
        return Err(Stop::Refused(reply));
    }
    for (name, events) in events_by_key(&copies.store.take_changes()) {
        copies.send_back(name, &events).await?;
    }
    (context.has_no_budget, context.command_bytes) = (had_no_budget, held_bytes);
    Ok(reply)
}

/// The keys of one command, in the proxy.
struct Copies<'a> {
    context: &'a mut Context,
    command: &'a ClientCommand<'a>,
    keys: &'a Keys<'a>,
    store: Store,
    /// What the execution has held before.
    held_bytes: usize,
}

impl Copies<'_> {
    async fn fetch(&mut self) -> Result<(), Stop> {
        let mut left: VecDeque<_> = self.keys.iter().map(|(name, used)| (*name, *used, 0)).collect();
        let mut fetched_bytes = 0;
        while !left.is_empty() {
            self.context.check_duration()?;
            let round: Vec<_> = left.drain(..left.len().min(ROUND_KEYS_MAX)).collect();
            let mut exports = Vec::new();
            for &((database, key), used, first) in &round {
                let range =
                    self.range(first, if used.is_overwritten { 0 } else { ROUND_BYTES / round.len() });
                exports
                    .push((used.hold, self.context.encode(Command::Export, database, &[key, &range, b""])));
            }
            let replies = self.context.call_all(exports, Effect::Discard).await?;
            for (((database, key), used, first), reply) in round.into_iter().zip(replies) {
                let (piece, next) = split_piece(&reply)?;
                if first == 0 && !used.is_overwritten {
                    fetched_bytes += logical_bytes(piece);
                    self.check_size(key, piece, fetched_bytes)?;
                }
                let put = self.apply(Command::Put, database, &[key, piece]).await?;
                if put.starts_with(b"-") {
                    return Err(Stop::Refused(put));
                }
                // The first piece alone makes a key exist.
                if next != 0 && !used.is_overwritten {
                    left.push_back(((database, key), used, next));
                }
            }
        }
        Ok(())
    }

    /// Tries a changed key in its hold.
    async fn send_back(&mut self, Name { key, database }: Name<'_>, events: &[u8]) -> Result<(), Stop> {
        let hold = self.keys.get(&(database, key)).ok_or_else(Stop::malformed)?.hold;
        let holds = || self.keys.values().map(|used| used.hold).collect::<Vec<_>>().try_into().ok();
        let moved =
            matches!(self.command.spec.command, Command::Rename | Command::RenameNx).then(holds).flatten();
        let mut first = 0;
        loop {
            self.context.check_duration()?;
            let range = self.range(first, ROUND_BYTES);
            let reply = self.apply(Command::Export, database, &[key, &range, events]).await?;
            let (piece, next) = split_piece(&reply)?;
            self.check_size(key, piece, logical_bytes(piece))?;
            let put = vec![(hold, self.context.encode(Command::Put, database, &[key, piece]))];
            let mut tried = match moved {
                Some(holds) => self.context.move_between(holds, put).await,
                None => self.context.write_all(put).await,
            };
            // Ask for the room of the whole key, or each few pieces would cost another attempt.
            if let Err(Stop::NeedsRoom(needs)) = &mut tried {
                needs.iter_mut().for_each(|(_, bytes)| *bytes += logical_bytes(piece));
            }
            if tried.is_err() || next == 0 {
                return tried;
            }
            first = next;
        }
    }

    /// Executes a command in the scratch store, and lets the worker serve others between its slices.
    async fn apply(&mut self, command: Command, database: u8, args: &[&[u8]]) -> Result<Vec<u8>, Stop> {
        // A key that its hold has found alive stays so throughout the transaction.
        let conditions = ApplyContext { log_time_ms: 0, seed: self.context.random.next() };
        let mut reply = Vec::new();
        self.store.select(database);
        let writer = &mut ReplyWriter::new(&mut reply, self.command.protocol);
        if let Some(mut task) = self.store.apply_begin(&conditions, command, args, SLICE_STEPS, writer) {
            reply = loop {
                self.context.request(Request::Pause).await?;
                if let Some(reply) = task.resume(&mut self.store) {
                    break reply;
                }
            };
        }
        // Count twice: the next command may make a key of its pieces, or a result of the same size.
        self.context.command_bytes = self.held_bytes + 2 * self.store.logical_bytes() as usize;
        self.context.count_copy(args.iter().map(|arg| arg.len()).sum(), 0).await?;
        Ok(reply)
    }

    /// Encodes the range of a piece.
    fn range(&self, first: u64, bytes: usize) -> Vec<u8> {
        [first, if self.context.has_tiny_pieces { 0 } else { bytes as u64 }].map(u64::to_le_bytes).concat()
    }

    fn check_size(&self, key: &[u8], piece: &[u8], bytes: u64) -> Result<(), Stop> {
        match bytes > BYTES_MAX as u64 {
            true => Err(Stop::Refused(too_large(self.command, key, logical_bytes(piece), BYTES_MAX))),
            false => Ok(()),
        }
    }
}

/// Splits the reply to an `Export` into its piece and the first entry of the next one.
fn split_piece(reply: &[u8]) -> Result<(&[u8], u64), Stop> {
    let content = bulk_content(reply).ok_or_else(|| Stop::Refused(reply.to_vec()))?;
    let (piece, next) = content.split_last_chunk().ok_or_else(Stop::malformed)?;
    Ok((piece, u64::from_le_bytes(*next)))
}
