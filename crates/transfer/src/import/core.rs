//! Reads what a Redis or Valkey primary sends to a replica, for `ringfort import`. Does no I/O.
//!
//! - [`Transfer`] divides the answer to PSYNC into the RDB file and the stream of commands.
//! - [`Rewriter`] decodes that stream, and turns its commands into ones that have the same effect in Ringfort.
//! - `SourceModules` does the same for JSON and Bloom commands, whose effect depends on the source.
//! - `StreamReader` holds back a transaction until it is complete.
//! - `plan` collects transactions into batches, and `ListEnds` spares their moves between lists a round trip each.
//! - `Steps` drops what an earlier process has applied.
//! - `AppendOnlyReader` takes the same commands from an append-only file.
//! - `CutOver` and `SourcePause` decide when the cluster takes over, and whether it then has every write.

mod append_only;
mod batches;
pub mod cut_over;
mod info;
mod modules;
mod moves;
mod places;
mod reader;
mod rewrite;
mod split;
mod transfer;

pub(crate) use append_only::{AppendOnlyError, AppendOnlyReader};
pub use batches::{Change, Entry, Task, plan};
pub(crate) use batches::{batch_of, halve, sets_by_batch};
pub(crate) use info::DELETIONS;
pub use info::Info;
pub use modules::SourceModules;
pub(crate) use modules::{Cause, Refusal};
pub use moves::ListEnds;
pub(crate) use places::Place;
pub use places::{Step, Steps};
pub(crate) use reader::StreamCommand;
pub use reader::{Checkpoint, StreamReader};
pub(crate) use rewrite::FIELD_EXPIRY_MS_MAX;
pub use rewrite::{Action, Rewriter, StreamError, Write};
pub use transfer::{Piece, Transfer, TransferError};
