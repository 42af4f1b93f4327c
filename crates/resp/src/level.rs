//! Feature levels, which let a cluster upgrade node by node while all replicas still compute the same results.
//!
//! A level fixes the meaning of commands, log entries, snapshots, the cluster map and frames.
//!
//! A cluster has one level, stored in its map, and every process supports all levels up to its [`NEWEST`]:
//!
//! - Data is written in the format of the cluster's level, and can be read at any level from 1 on.
//! - A log entry carries its level, and is always executed by the rules of that level. Replies are replicated state, so
//!   even a corrected error text needs a new level.
//! - The meta group raises the level when every member and every connected proxy supports the new one (`ringfort
//!   upgrade`). Until then, each process can be rolled back. Afterwards, a process that does not support the level is
//!   refused.
//!
//! | level | since | what it added |
//! | --- | --- | --- |
//! | 1 | 0.1.0 | everything in commit `34473f5` |
//! | 2 | 0.2.0 | a clock that jumps ahead expires no session; 0.1.0 can no longer open the map |
//! | 3 | 0.2.0 | hashes and sets; snapshots that hold them, and databases other than 0 ([`COLLECTIONS`]) |
//! | 4 | 0.2.0 | lists and sorted sets, SORT, DUMP and RESTORE ([`LISTS`]) |
//! | 5 | 0.2.0 | MULTI, EXEC and WATCH; SELECT, MOVE, SWAPDB and COPY to another database; ports of workers in the map ([`TRANSACTIONS`]) |
//! | 6 | 0.2.0 | scripts and functions; blocking commands, pub/sub and tracking; streams, bitmaps, HyperLogLog, geo, expiring fields ([`SCRIPTS`]) |
//! | 7 | 0.3.0 | kept replies are bounded in bytes; scripts are charged for the work that they do; memory budgets of nodes; databases 16 to 31; snapshots in ranges; exact WATCH; writes that a leader accepts before their commit; one partition for PUBLISH; DELEX, DIGEST, MSETEX, `XREAD +` and all conditions of SET; negative cursors are refused; transactions over any keys; locks; databases that follow an import; users and their rights; encrypted links; five replicas; changes of durability; the times of slow commands ([`BOUNDS`]) |
//! | 8 | 0.4.0 | RESTORE reads both widths of a listpack entry's trailing length; Sentinel ports name replicas; imports claim their databases, answer probes and record or refuse their cut-over; imports store their place; the fence of a cut-over; a cluster can be recovered without a majority of its meta group; the key `leaders`; flushes, swaps and any patterns of SORT in transactions; holds by key; implied tags; the setting `repl-backlog-size`; holds are renewed; XDELEX, XACKDEL, XNACK, INCREX and the options of Redis 8; users' rules that name commands of newer servers; a transaction judges expiry at one moment; partitions split; a put-back restores its key's expiry |
//! | 9 | 0.5.0 | messages follow the order of their commits; scripts report the keys that they have read; partitions keep their history; databases that are loading; a cut-over records what it has not checked; lost partitions restart on running nodes; RESTORE derives the lag of old streams; the setting `leave-slow-nodes`; the keys `lost_partitions` and `sharded`; flushes carry their time, and scripts report them; queries for the whole cluster; nodes without a plain port; the settings `flush-undo-seconds` and `tcp-keepalive`; larger batches for SCAN in scripts; errors name the options of newer servers; JSON documents and Bloom filters |
//! | 10 | 0.6.0 | expiry follows the clocks of the majority, and a partition's time can return; ports serve under access leases; CLIENT KILL and CLIENT PAUSE reach all proxies; partitions keep the runs whose messages are unconfirmed; functions cannot write to their library's variables; a script cannot use a count of PUBLISH that it does not get; powers and logarithms round as in glibc; JSON's largest integers, JSON.CLEAR and SORT in scripts follow Redis; a cache that empties lost partitions refuses locks; `Follow` and snapshots carry the databases of restores; keys of 1 MiB; a Bloom filter's last layer gets the capacity that fits; the `bf-*` settings; JSON paths have `in`, `nin` and `size`; imported JSON writes keep their source's meaning; RESTORE refuses numbers that would lose digits; a filled key is reserved for its blocked clients; a put-back leaves a deleted key alone; reads tell their versions; large JSON documents change in place; segments of the log have padding; nodes report their memory and the use of their partitions; `maxmemory` and `partitions` can be `"auto"`; replicas are exchanged within their zones |
//! | 11 | 0.7.0 | every cluster has a peer secret; a script on a cluster port cannot read a part of the keys as if it were all; a cluster port that leads nothing reports all keyspace events; replies and scripts fit the smallest node; powers and logarithms are rounded correctly |
//!
//! # Adding a rule
//!
//! To change what an entry does, add a rule with the [`NEWEST`] level to `rules.rs`, name it in that level's row, and raise
//! [`DRAFT`]. If that level is final, add a row and raise [`NEWEST`] first. Replicated code asks its [`Rules`](crate::Rules),
//! and keeps the old behaviour for the earlier ones.
//!
//! The constants here serve the rows of commands and settings, and running code that must wait for a level above
//! [`OLDEST_SERVED`].
//!
//! # Drafts
//!
//! Between two releases the newest level may still change, so that no code has to be kept for levels that were never
//! released. During that time the level has a draft number, [`DRAFT`]. Log entries, snapshots and cluster maps of that
//! level store the number, and the handshake sends it. Data and peers of another draft are refused, because the same
//! entry could have a different result there.

/// The level of the first release.
pub const FIRST: u16 = 1;

/// The level that adds hashes and sets.
pub const COLLECTIONS: u16 = 3;

/// The level that adds lists and sorted sets.
pub const LISTS: u16 = 4;

/// The level that adds transactions, and lets clients use databases other than 0.
pub const TRANSACTIONS: u16 = 5;

/// The level that adds scripts, blocking commands, pub/sub, tracking, streams and the remaining data types.
pub const SCRIPTS: u16 = 6;

/// The level of version 0.3.0, which bounds kept replies and the work of scripts.
pub const BOUNDS: u16 = 7;

/// The oldest level at which a process serves, and which its peers must know.
///
/// Data of lower levels is still replayed by their rules. A cluster that finds itself below this level raises itself.
pub const OLDEST_SERVED: u16 = 9;

/// The newest level that this version knows.
pub const NEWEST: u16 = 11;

/// The draft number of [`NEWEST`]. Raise it with every change of `apply` or of a format at that level. Set it to 0 to declare
/// the level final; nothing else has to change.
pub const DRAFT: u8 = 2;

/// The newest level that will not change any more.
pub const NEWEST_FINAL: u16 = if DRAFT == 0 { NEWEST } else { NEWEST - 1 };

/// A leader may acknowledge a write before its commit.
pub const ACCEPTANCE: u16 = BOUNDS;
/// A connection can have its commands executed in the order in which it sent them.
pub const CONNECTION_ORDER: u16 = BOUNDS;
/// Transactions and scripts may use keys of several slots.
pub const DISTRIBUTED: u16 = BOUNDS;
/// Databases can follow an import.
pub(crate) const IMPORTS: u16 = BOUNDS;
/// The LOCK commands.
pub const LOCKS: u16 = BOUNDS;
/// The setting `client-output-buffer-limit`.
pub const OUTPUT_LIMITS: u16 = BOUNDS;
/// Scripts of one millisecond get distinct answers from TIME.
pub(crate) const SCRIPT_TIME: u16 = BOUNDS;
/// MODULE, and the subcommands of MEMORY that describe the server.
pub(crate) const SERVER_COMMANDS: u16 = BOUNDS;
/// DELEX, DIGEST, MSETEX and all conditions of SET.
pub(crate) const STRING_CONDITIONS: u16 = BOUNDS;
/// Users and their rights.
pub const USERS: u16 = BOUNDS;

/// From this level on, a transaction renews its holds, and a session goes on past its writes that wait for them.
pub const LONG_HOLDS: u16 = 8;

/// From this level on, a flush carries the time at which its client sent it.
pub const FLUSH_TIMES: u16 = 9;

/// From this level on, the patterns of SORT may name keys of any slot.
pub(crate) const SORT_PATTERNS: u16 = 8;

/// XDELEX, XACKDEL, XNACK and INCREX, the options that Redis 8 added to older commands, and the order of deliveries
/// that XREADGROUP CLAIM needs.
pub const REDIS_8_COMMANDS: u16 = 8;

/// From this level on, a user's rules may name the commands and categories that only newer servers have.
pub(crate) const NEWER_ACL_NAMES: u16 = 8;

/// From this level on, a transaction over several slots judges expiry at the time of its latest grant.
pub const ONE_MOMENT: u16 = 8;

/// From this level on, an import can store its place in the partitions, and continue after its restart.
pub(crate) const IMPORT_PLACES: u16 = 8;

/// CONFIG SET can change `repl-backlog-size`.
pub const BACKLOG_SIZE: u16 = 8;

/// From this level on, proxies register with the nodes, which pass queries for the whole cluster on to them.
pub(crate) const CLUSTER_QUERIES: u16 = 9;

/// CONFIG SET can change `tcp-keepalive`.
pub const KEEPALIVE: u16 = 9;

/// From this level on, partitions can split.
pub const SPLITS: u16 = 8;

/// From this level on, the messages of scripts and transactions have stamps, by which they keep the order of the commits.
pub(crate) const MESSAGE_ORDER: u16 = 9;

/// From this level on, a script reports its flushes in front of its reply. A node that knows it keeps events.
pub(crate) const EVENTS: u16 = 9;

/// The setting `leave-slow-nodes`.
pub const SLOW_NODES: u16 = 9;

/// JSON documents and Bloom filters.
pub const JSON_AND_BLOOM: u16 = 9;

/// From this level on, expiry follows the clocks of the majority, and its time can return after a wrong clock.
pub const MAJORITY_CLOCK: u16 = 10;

/// Nodes that know this level report their folders' progress to each other, whatever the cluster's level.
pub const FOLDER_EVIDENCE: u16 = 10;

/// From this level on, a change of users or functions is answered only when no process can use the old state.
pub const ACCESS_LEASES: u16 = 10;

/// From this level on, CLIENT KILL and CLIENT PAUSE reach all proxies.
pub const CLUSTER_CLIENTS: u16 = 10;

/// From this level on, a cluster port that leads nothing reports the keyspace events of all partitions.
pub const FOLLOWER_EVENTS: u16 = 11;

/// From this level on, workers report any counter to the proxies, each under a number of its own.
pub const NUMBERED_COUNTERS: u16 = 11;

/// From this level on, a subscriber that may have missed an acknowledged message is disconnected.
pub const MESSAGE_GAPS: u16 = 10;

/// From this level on, JSON's largest integers and powers, JSON.CLEAR and SORT in scripts give the results of Redis, and a
/// cache that empties lost partitions refuses locks.
pub const RESULT_CORRECTIONS: u16 = 10;

/// From this level on, the databases of a restore answer `LOADING` until it has ended.
pub const RESTORE_CLAIMS: u16 = 10;

/// The settings `bf-error-rate`, `bf-initial-size` and `bf-expansion-factor`.
pub const BLOOM_DEFAULTS: u16 = 10;

/// From this level on, JSON paths have `in`, `nin` and `size`, and imported writes can have the meaning of another server.
pub const JSON_OPERATORS: u16 = 10;

/// From this level on, reads report their versions, and a proxy has the order of one Redis by default.
pub const ONE_ORDER: u16 = 10;
/// Zeros may follow the last write of a segment of the log.
pub const PADDED_LOG: u16 = 10;
/// From this level on, `maxmemory` and the partitions can follow the nodes, and budgets and leaders follow the use.
pub const AUTOMATIC_RING: u16 = 10;

/// From this level on, every link needs the peer secret. A process at the end of a link without it counts as one level lower.
pub const PEER_SECRETS: u16 = 11;

/// Returns this build's draft number for `level`, or 0 if the level is final.
#[inline]
pub const fn draft_of(level: u16) -> u8 {
    if level == NEWEST { DRAFT } else { 0 }
}

/// Encodes a level for a binary format: the level in the low byte, its draft in the high byte.
#[inline]
pub const fn encode(level: u16) -> u16 {
    level | (draft_of(level) as u16) << 8
}

/// Decodes what [`encode`] wrote. A level above [`NEWEST`] is returned still encoded, and the caller decides whether to
/// accept it.
///
/// # Errors
/// The writer had another draft of the level.
#[inline]
pub fn decode(encoded: u16) -> Result<u16, OtherDraft> {
    let [level, draft] = encoded.to_le_bytes();
    let level = u16::from(level);
    if level > NEWEST {
        return Ok(encoded);
    }
    check_draft(level, draft).map(|()| level)
}

/// Checks that this build has the given draft of a level that it knows.
///
/// # Errors
/// This build has another draft.
#[inline]
pub fn check_draft(level: u16, draft: u8) -> Result<(), OtherDraft> {
    if draft == draft_of(level) { Ok(()) } else { Err(OtherDraft { level, draft }) }
}

/// Data or a peer has another draft of a level than this build.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OtherDraft {
    level: u16,
    draft: u8,
}

impl OtherDraft {
    /// Returns the error message for stored data. The caller puts the name of the file or entry before it.
    pub fn data_message(self) -> String {
        let (theirs, ours) = self.names();
        format!(
            "it was written with {theirs} of feature level {}, and this build of Ringfort has {ours}: run the build that \
             wrote it, or start a new cluster with empty data folders",
            self.level
        )
    }

    /// Returns the message with which a node refuses a link. Both ends of the link log it.
    pub fn link_message(self) -> String {
        let (theirs, ours) = self.names();
        format!(
            "the process that connects has {theirs} of feature level {}, and the node has {ours}: run the same build of \
             Ringfort everywhere",
            self.level
        )
    }

    fn names(self) -> (String, String) {
        let name = |draft| if draft == 0 { "the final form".to_owned() } else { format!("draft {draft}") };
        (name(self.draft), name(draft_of(self.level)))
    }
}

/// Returns the error message for a process that supports levels up to `known` in a cluster at level `needed`. `who`
/// names that process for the reader of the message.
pub fn too_old(who: &str, known: u16, needed: u16) -> String {
    let secret = if known == PEER_SECRETS - 1 { " with their peer secret" } else { "" };
    format!(
        "{who} knows feature levels up to {known}, and the cluster is at level {needed}: install the version of Ringfort that \
         the other nodes have, and start it again{secret}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn final_levels_are_encoded_as_their_number() {
        for level in FIRST..=NEWEST_FINAL {
            assert_eq!(encode(level), level);
        }
    }

    #[test]
    fn only_the_own_draft_of_a_known_level_is_decoded() {
        for encoded in 0..=u16::MAX {
            let [level, draft] = encoded.to_le_bytes();
            let is_other_draft = u16::from(level) <= NEWEST && draft != draft_of(level.into());
            assert_eq!(decode(encoded).map(encode).ok(), (!is_other_draft).then_some(encoded));
        }
        assert_eq!(decode(encode(NEWEST)), Ok(NEWEST));
    }

    #[test]
    fn a_refusal_names_both_drafts() {
        let other = check_draft(SCRIPTS, 3).unwrap_err();
        for message in [other.data_message(), other.link_message()] {
            assert!(
                message.contains("draft 3 of feature level 6") && message.contains("the final form"),
                "{message}"
            );
        }
    }
}
