//! Reads what a Redis or Valkey primary sends to a replica, for `ringfort import`. Does no I/O.
//!
//! - [`Transfer`] divides the answer to PSYNC into the RDB file and the stream of commands.
//! - [`Rewriter`] decodes that stream, and turns its commands into ones that have the same effect in Ringfort.
//! - `StreamReader` holds back a transaction until it is complete, and `Schedule` reorders the writes.
//! - [`Round`] collects those that may be sent at the same time.
//! - With `--state`, `Batches` collects them into transactions instead.
//! - `AppendOnlyReader` takes the same commands from an append-only file.

mod append_only;
mod batches;
mod reader;
mod rewrite;
mod round;
mod schedule;
mod split;
mod transfer;

pub(crate) use append_only::AppendOnlyReader;
pub(crate) use batches::{Batches, Place, Step};
pub(crate) use reader::{Checkpoint, StreamCommand, StreamReader};
pub(crate) use rewrite::FIELD_EXPIRY_MS_MAX;
pub use rewrite::{Action, Rewriter, StreamError, Write};
pub use round::Round;
pub(crate) use schedule::{MoveHalf, Schedule};
pub use transfer::{Piece, Transfer, TransferError};
