//! Reads what a Redis or Valkey primary sends to a replica, for `ringfort import`. Does no I/O.
//!
//! - [`Transfer`] divides the answer to PSYNC into the RDB file and the stream of commands.
//! - [`Rewriter`] decodes that stream, and turns its commands into ones that have the same effect in Ringfort.
//! - `SourceModules` does the same for JSON and Bloom commands, whose effect depends on the source.
//! - `StreamReader` holds back a transaction until it is complete.
//! - `plan` collects transactions into batches, and `ListEnds` spares their moves between lists a round trip each.
//! - `Steps` drops what an earlier process has applied.
//! - `AppendOnlyReader` takes the same commands from an append-only file.
//! - `CutOver` and `Hold` decide when the cluster takes over, and whether it then has every write.

#[doc(hidden)]
mod append_only;
#[doc(hidden)]
mod batches;
#[doc(hidden)]
mod cut_over;
#[doc(hidden)]
mod info;
#[doc(hidden)]
mod modules;
mod moves;
#[doc(hidden)]
mod places;
#[doc(hidden)]
mod reader;
mod rewrite;
mod split;
mod transfer;

use internal::{Change, Checkpoint, Entry, Step, StreamCommand, StreamReader};
pub use rewrite::{Action, Rewriter, StreamError, Write};
pub use transfer::{Piece, Transfer, TransferError};

/// Items for the other crates of Ringfort. They are not offered to other programs.
#[doc(hidden)]
pub mod internal {
    pub use super::append_only::{AppendOnlyError, AppendOnlyReader};
    pub use super::batches::{Change, Entry, Halves, Task, batch_of, halve, plan, sets_by_batch};
    pub use super::info::{DELETIONS, Info};
    pub use super::modules::{Cause, Refusal, SourceModules};
    pub use super::moves::ListEnds;
    pub use super::places::{Place, Step, Steps};
    pub use super::reader::{Checkpoint, StreamCommand, StreamReader};
    pub use super::rewrite::FIELD_EXPIRY_MS_MAX;

    pub mod cut_over {
        pub use super::super::cut_over::*;
    }
}
