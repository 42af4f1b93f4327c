//! Refuses a batch whose commands must be separate operations. It is undone, and its proxy sends it in shorter parts.
//!
//! The commands of a batch are those of a pipeline or of several clients. Redis serves blocked clients between them, so a batch
//! must not use a key that it has filled for such clients. And a backup that undoes a flush ends before the flush's operation,
//! so it would lack the earlier writes of the same batch.

use crate::shard::machine::distributed::leaves_fills;
use crate::shard::machine::parse;
use crate::shard::machine::undo::{Abort, Limit};
use ringfort_store::{Name, Store};
use ringfort_wire::carried::{self, reports};

/// Checks the commands of one batch.
#[derive(Debug)]
pub(super) struct BatchGuard {
    /// Whether further `Try` steps may follow, which would not know what this one has filled.
    is_partial: bool,
    /// Whether the last command was known to leave the fills, even if it has trimmed a stream.
    is_last_harmless: bool,
}

impl BatchGuard {
    pub(super) fn new(is_partial: bool) -> Self {
        Self { is_partial, is_last_harmless: false }
    }

    /// Checks the reply of a script.
    pub(super) fn check_script(&self, reply: &[u8]) -> Result<(), Box<Abort>> {
        match carried::split(reply).and_then(|(list, _)| reports::flushes(list).next()) {
            Some(_) => Err(Abort::new(Limit::Batch, b"ERR a flush cannot be part of a batch")),
            None => Ok(()),
        }
    }

    /// Checks the command that has just ended, and the encoded `next` one.
    #[cold]
    pub(super) fn check(&mut self, store: &mut Store, next: Option<&[u8]>) -> Result<(), Box<Abort>> {
        let has_taken = store.has_met_filled_key() && !self.is_last_harmless;
        let has_fills = store.guard_filled_keys();
        let leaves_fills = next.and_then(|next| leaves_named_fills(store, next));
        self.is_last_harmless = leaves_fills == Some(true);
        if has_taken || leaves_fills == Some(false) || has_fills && self.is_partial {
            return Err(Abort::new(Limit::Batch, b"ERR blocked clients must be served within this batch"));
        }
        Ok(())
    }
}

/// Whether an encoded command leaves the fills of the keys that it names. `None` if it names no filled key, or is a script,
/// which is judged by what it does.
fn leaves_named_fills(store: &Store, encoded: &[u8]) -> Option<bool> {
    let (body, command, args) = parse(encoded).filter(|(_, command, _)| !command.is_script())?;
    let spec =
        args.first().and_then(|name| command.spec().subcommand(name)).unwrap_or_else(|| command.spec());
    let mut keys = spec.keys_among(args.len() + 1, |i| args[i - 1]);
    let (fills, ends) =
        keys.find_map(|i| store.fills_of(Name { key: args[i - 1], database: body.database() }))?;
    Some(leaves_fills(command, &args, fills, ends))
}
