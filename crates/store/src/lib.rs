//! The keyspace of one partition: records, command execution, expiry and snapshots.
//!
//! The store is the state machine that Raft replicates, so it is deterministic and does no I/O. No clock, random
//! source, memory pressure or iteration order of a hash table ever affects a reply, a digest or a snapshot. The same
//! calls on two stores produce the same bytes.
//!
//! - [`Store::apply`] executes a committed command. Only it and [`Store::acquire_lock`] let commands change the keyspace.
//! - [`Store::read_begin`] executes a read-only command outside the log.
//! - [`Store::apply_begin`] and [`Store::read_begin`] return a [`Task`] if a command must be spread over several
//!   turns.
//! - [`Store::undo_begin`] opens an undo log, with which several commands are kept or taken back together.
//! - [`Store::overlay_capture`] keeps what is about to be taken back in a [`Overlay`], for later commands of its transaction.
//! - [`Store::due`] finds expired keys for the leader to propose, and [`Store::expire`] applies their deletion.
//! - [`Store::victims`] chooses keys to evict for the leader to propose, and [`Store::evict`] applies their deletion.
//! - [`Store::track`] and [`Store::has_changed`] report whether a key has changed since a log index, for WATCH.
//! - [`Store::snapshot_begin`] serialises the state slot by slot while writes continue, and [`Restorer`] loads it.
//!
//! The supported types are strings, hashes, sets, lists, sorted sets, streams and locks. Others are left out deliberately.
//!
//! | module | content |
//! | --- | --- |
//! | `apply` | the entry points for writes and reads |
//! | `commands` | the commands, in Redis's groups |
//! | `keyspace` | databases, hash tables, expiry, keyspace events, WATCH and the undo log |
//! | `record` | the layout of a key with its value, and the allocator for it |
//! | `types`, `tree` | the collection types, and the B+tree that holds large collections |
//! | `eviction` | `maxmemory` and its policies |
//! | `snapshot` | writing and restoring snapshots |
//! | `export` | all keys as the records of an RDB file |
//! | `effects` | the commands that repeat each change on a replica, for a feed |
//! | `copied_keys` | commands whose keys lie in several stores |
//! | `task` | commands that run over several turns, and the counting of work |
//! | `number` | parsing and formatting of numbers exactly as in Redis |
//! | `legacy` | what only the entries and snapshots of old feature levels need |

mod apply;
mod commands;
mod copied_keys;
mod effects;
mod error;
mod eviction;
mod export;
mod keyspace;
mod legacy;
mod number;
#[cfg(not(miri))]
mod platform;
mod prefetch;
mod record;
mod reply_size;
mod snapshot;
mod task;
mod tree;
mod types;

pub use apply::{ApplyContext, ExpiredKey, ReadContext};
pub use commands::stream::parse_stream_id;
pub use commands::{check_element, restored_len};
pub use copied_keys::events_by_key;
pub use effects::EffectLog;
pub use error::Limit;
pub use eviction::clock::HandMove;
pub use eviction::memory::{MemoryLimit, Policy};
pub use eviction::{Evictor, Victim};
pub use export::{Export, Exported};
pub use keyspace::changes::awaited::{AwaitedChanges, AwaitedKey, KeyId, ListEnds};
pub use keyspace::changes::modules::MODULE_CLASS;
pub use keyspace::changes::{Change, Event, EventClass};
pub use keyspace::digest::PartialDigest;
pub use keyspace::expiry::ExpiredBatch;
pub use keyspace::flushes::AppliedFlush;
pub use keyspace::largest::{LargestKeys, SizeCursor, SizedKey, SizedSlot};
pub use keyspace::lookups::Lookups;
pub use keyspace::moment::{Moment, named_keys, remove_due};
pub use keyspace::poppable::Poppable;
pub use keyspace::undo::{Overlay, OverlayCursor};
pub use keyspace::watch_versions::expiry::{has_expiry_changed, track_expiry};
pub use keyspace::{KeyLocation, PrefetchStage, Store};
pub use prefetch::prefetch;
pub use record::{DATABASES, LargeValue, Name};
pub use reply_size::returnable_bytes;
pub use snapshot::restore::{RestoreError, Restorer};
pub use snapshot::snapshot_bytes;
pub use task::Task;
pub use types::hyperloglog::dense_registers;
pub use types::lock::LockTokens;
pub use types::{Thresholds, bloom::BloomDefaults};

pub use types::stream::{GroupState, StreamId, claimable_len};

/// Maximum length of a key that a write accepts, in bytes. Hashing, matching and copying a key cannot pause. Reads of
/// longer keys find nothing.
pub const KEY_BYTES_MAX: usize = 1 << 20;

/// The longest key that every feature level accepts, and whose length fits two bytes.
pub const SHORT_KEY_BYTES_MAX: usize = u16::MAX as usize;

/// Maximum size of one command's reply, in bytes. A larger reply would not fit into a frame between a node and a proxy.
pub const REPLY_BYTES_MAX: usize = 48 << 20;

/// Maximum size of the reply to KEYS in an only partition, in bytes. Several partitions may answer as much together.
pub const KEYS_BYTES_MAX: usize = 64 << 20;

/// Maximum length of a value, in bytes. It equals the largest bulk string that a client may send.
pub const VALUE_BYTES_MAX: usize = 32 << 20;

/// Maximum number of bytes into which one command may expand a small input: RESTORE of a compressed payload, or SORT
/// with the values that its patterns look up.
const MADE_BYTES_MAX: usize = 512 << 20;
