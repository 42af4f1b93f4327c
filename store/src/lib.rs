//! The keyspace of one partition: records, command execution, expiry and snapshots.
//!
//! Deterministic and without I/O: no clock, no randomness, no memory pressure and no iteration order of a hash table
//! ever reaches a reply, a digest or a snapshot. The same calls on two stores give the same bytes.
//!
//! - [`Store::apply`]: the one door through which commands change the keyspace; called for each committed log entry.
//! - [`Store::read`]: commands that change nothing.
//! - [`Store::apply_begin`], [`Store::read_begin_in`], [`Task`]: the same in several turns, where they take long.
//! - [`Store::expire`], [`Store::due`]: removal of keys whose time has come, proposed by the leader.
//! - [`Store::evict`], [`Store::victims`]: removal of keys to make room, proposed by the leader.
//! - [`Store::track`], [`Store::has_changed`]: whether a key has changed since a log index, for WATCH.
//! - [`Store::snapshot_begin`], [`Restorer`]: the state as bytes, slot by slot, while writes go on.
//!
//! What is deliberately absent: types other than strings, hashes, sets, lists, sorted sets and streams.

mod apply;
mod commands;
mod compat;
mod error;
mod eviction;
mod keyspace;
mod number;
mod record;
mod snapshot;
mod task;
mod tree;
mod types;

pub use apply::{ApplyContext, ExpiredKey, ReadContext};
pub use commands::stream::parse_stream_id;
#[doc(no_inline)]
pub use compat::{Reach, Spot, Supply};
pub use eviction::memory::{MemoryLimit, Policy};
pub use eviction::{Evictor, Victim};
pub use keyspace::changes::{Change, Event, EventClass};
pub use keyspace::expiry::ExpiredBatch;
pub use keyspace::lookups::Lookups;
pub use keyspace::poppable::Poppable;
pub use keyspace::{KeyLocation, PrefetchStage, Store};
pub use record::{DATABASES, LargeValue, Name};
pub use snapshot::restore::{RestoreError, Restorer};
pub use snapshot::snapshot_bytes;
pub use task::Task;
pub use types::Thresholds;
pub use types::stream::{GroupState, StreamId};

/// Longest key that a write accepts, bytes. Longer ones are refused, so that a record's header stays small and an index
/// or a reply of keys stays bounded; reads of longer keys find nothing.
pub const KEY_BYTES_MAX: usize = u16::MAX as usize;

/// Longest reply of one command, bytes: more fits no frame between a node and a proxy.
pub const REPLY_BYTES_MAX: usize = 48 << 20;

/// Longest value, bytes; the same as the largest bulk string that a client may send.
pub const VALUE_BYTES_MAX: usize = 32 << 20;

/// Most bytes that one command makes out of little: RESTORE of a compressed payload, SORT of what its patterns find.
const MADE_BYTES_MAX: usize = 512 << 20;
