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
mod arena;
mod bucket;
mod changes;
mod commands;
mod compact;
mod counts;
mod databases;
mod edit;
mod element;
mod error;
mod evict;
mod expiry;
mod extended;
mod fields;
mod geo;
mod growth;
mod hyperloglog;
mod keyspace;
mod large;
mod long;
mod lookups;
mod marks;
mod memory;
mod number;
mod packed;
mod reclaim;
mod record;
mod restore;
mod score;
mod scored;
mod slots;
mod snapshot;
mod spot;
mod stream;
mod supply;
mod tree;
mod types;
mod value;
mod varint;
mod work;

pub use apply::{ApplyContext, ExpiredKey, ReadContext};
pub use changes::{Change, Event, EventClass};
pub use commands::streams::parse_stream_id;
pub use evict::{Evictor, Victim};
pub use expiry::ExpiredBatch;
pub use keyspace::{Reach, Spot, Store};
pub use long::Task;
pub use lookups::Lookups;
pub use memory::{MemoryLimit, Policy};
pub use record::{DATABASES, LargeValue, Name};
pub use restore::{RestoreError, Restorer};
pub use snapshot::snapshot_bytes;
pub use stream::{GroupState, StreamId};
pub use supply::Supply;
pub use types::Thresholds;

/// Longest key that a write accepts, bytes. Longer ones are refused, so that a record's header stays small and an index
/// or a reply of keys stays bounded; reads of longer keys find nothing.
pub const KEY_BYTES_MAX: usize = u16::MAX as usize;

/// Longest reply of one command, bytes: more fits no frame between a node and a proxy.
pub const REPLY_BYTES_MAX: usize = 48 << 20;

/// Longest value, bytes; the same as the largest bulk string that a client may send.
pub const VALUE_BYTES_MAX: usize = 32 << 20;

/// Most bytes that one command makes out of little: RESTORE of a compressed payload, SORT of what its patterns find.
const MADE_BYTES_MAX: usize = 512 << 20;
