//! Feature levels: what commands, log entries, snapshots, the cluster map and frames mean.
//!
//! A cluster has one level, in its map, and every process knows all levels up to [`NEWEST`]:
//!
//! - whatever is written has the form of the cluster's level; whatever is read may have any level from 1 on;
//! - an entry carries its level and is executed as that level says, for ever: replies are replicated, so even a mended error
//!   text needs a new one;
//! - the meta group raises the level when every member, and every proxy that is linked, knows the new one
//!   (`ringfort upgrade`). Until then each process can go back to its former version. Afterwards a process that does not know
//!   the level is refused.
//!
//! | level | since | what it brought |
//! | --- | --- | --- |
//! | 1 | 0.1.0 | everything that commit `34473f5` has |
//! | 2 | 0.2.0 | a clock that leaps ahead ends no session ([`QUIET_LEAPS`]); 0.1.0 cannot open the map any more |
//! | 3 | 0.2.0 | hashes and sets; snapshots that hold them, and databases other than 0 ([`COLLECTIONS`]) |
//! | 4 | 0.2.0 | lists and sorted sets, SORT, DUMP and RESTORE ([`LISTS`]) |
//! | 5 | 0.2.0 | MULTI, EXEC and WATCH; SELECT, MOVE, SWAPDB and COPY to another database; ports of workers in the map ([`TRANSACTIONS`]) |
//! | 6 | 0.2.0 | scripts and functions; everything that waits or pushes; streams, bitmaps, HyperLogLog, geo, expiring fields ([`SCRIPTS`]) |
//! | 7 | 0.3.0 | kept replies are bounded in bytes; scripts are charged for the work that they do ([`BOUNDS`]) |
//!
//! Who changes what is replicated adds a row, a constant, and raises [`NEWEST`]; the change itself asks the level that it is
//! given.

/// The level of the first release.
pub const FIRST: u16 = 1;

/// From here on an entry counts as a minute of silence at most, however much later than the one before it is.
pub const QUIET_LEAPS: u16 = 2;

/// From here on there are hashes and sets.
pub const COLLECTIONS: u16 = 3;

/// From here on there are lists and sorted sets.
pub const LISTS: u16 = 4;

/// From here on there are transactions, and clients reach the databases other than 0.
pub const TRANSACTIONS: u16 = 5;

/// From here on there are scripts, watches, streams and the rest of Redis's data.
pub const SCRIPTS: u16 = 6;

/// From here on the replies that a partition keeps are bounded in bytes, and scripts are charged for the work that they do.
pub const BOUNDS: u16 = 7;

/// The newest level that this version knows.
pub const NEWEST: u16 = BOUNDS;

/// What a process is told that does not know the level of its cluster. `who`: the process, as its reader knows it.
pub fn too_old(who: &str, known: u16, needed: u16) -> String {
    format!(
        "{who} knows feature levels up to {known}, and the cluster is at level {needed}: install the version of Ringfort that \
         the other nodes have, and start it again"
    )
}
