//! The core of `ringfort feed`, which serves the whole cluster as one Redis primary (`docs/internals/feed.md`).
//!
//! ```text
//! nodes -> sources -> merge -> encode -> batches -> backlog -> readers
//! ```
//!
//! [`Feed`] joins the first three and does no I/O. [`Backlog`] writes through the `Disk` trait. The threads and sockets
//! are in the parent module.

mod backlog;
mod checkpoint;
mod dialect;
mod encode;
mod ids;
mod merge;
mod request;
mod sources;
mod stream;
#[cfg(test)]
mod tests;

pub use backlog::{Backlog, BacklogReader, OpenSegment, Recovered};
pub use checkpoint::Checkpoint;
pub use dialect::{Dialect, Lacking, MappingError, Server};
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
    #[error("the feed was started with --accept-loss")]
    AcceptedLoss,
}

/// Why a feed serves nobody until an operator acts.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Stop {
    /// The target cannot take the cluster's data.
    #[error(transparent)]
    Lacking(#[from] Lacking),
    /// A copy might destroy the only data that has some writes. The text names the evidence and the cure.
    #[error("{0}")]
    GoneBack(String),
}

impl Stop {
    /// The code of the error reply by which a reader learns that its source has gone back.
    pub(crate) const GONE_BACK: &str = "GONEBACK";

    /// The stop for some `evidence` that the cluster has gone back.
    pub(crate) fn gone_back(evidence: &str) -> Self {
        Self::GoneBack(format!(
            "{evidence}; the readers keep their data, which may be the only good copy: to replace it by the cluster's, start \
             `ringfort feed` once with --accept-loss"
        ))
    }

    fn lost(partition: usize) -> Self {
        Self::gone_back(&format!(
            "partition {partition} cannot show the writes that the feed has read, so the cluster has probably gone back"
        ))
    }
}

/// What ends a stream.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Gap(#[from] Gap),
    #[error(transparent)]
    Stop(#[from] Stop),
}

impl From<Lacking> for Failure {
    fn from(lacking: Lacking) -> Self {
        Self::Stop(lacking.into())
    }
}
