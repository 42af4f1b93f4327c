//! The core of `ringfort feed`, which serves the whole cluster as one Redis primary (`docs/internals/feed.md`).
//!
//! ```text
//! nodes -> sources -> merge -> encode -> batches -> backlog -> readers
//! ```
//!
//! [`Feed`] joins the first three and does no I/O. [`Backlog`] writes through the `Disk` trait. The threads and sockets
//! are in `src/cli/data/feed/`. This module serves Ringfort's own tests, and is not offered to other programs.

mod backlog;
mod checkpoint;
mod dialect;
mod encode;
mod merge;
mod request;
mod sources;
mod stream;
#[cfg(test)]
mod tests;

pub use backlog::{Backlog, BacklogReader, Extent, Recovered};
pub use checkpoint::Checkpoint;
pub use dialect::{Dialect, Lacking, Server};
pub use request::{ReaderRequest, RequestDecoder};
pub use sources::WAIT_MS;
pub use stream::{Batch, Feed, QUEUED_BYTES_MAX};

/// Why a stream cannot be continued, so that its readers must copy afresh.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum Gap {
    #[error(
        "no node has the next changes of partition {0}: raise repl-backlog-size if the feed was away or too slow, or if \
         one write was very large"
    )]
    Dropped(u16),
    #[error("partition {0} was recovered after losing its majority, and may have lost writes")]
    Recovered(u16),
    #[error(
        "FLUSHDB, FLUSHALL or SWAPDB ran partition by partition, as it does on a cluster port: send it to a proxy"
    )]
    PartialFlush,
    #[error(
        "one write in partition {partition} has changed {mib} MiB, which is more than a feed passes on: store such a value \
         in smaller steps"
    )]
    TooLarge { partition: u16, mib: u32 },
    #[error("too many changes have waited for a transaction that is very large or does not finish")]
    Overflow,
    #[error("a transaction lacks a part at a split")]
    MissingPart,
    #[error("--for, --database or --databases has changed")]
    OtherDialect,
    #[error("the backlog is damaged")]
    Damaged,
}

/// What ends a stream.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Gap(#[from] Gap),
    #[error(transparent)]
    Lacking(#[from] Lacking),
}
