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
//! [`Rules`](crate::Rules) has what each level changes in replicated code, and the table of commands has the level of each
//! command.
//!
//! | level | version | mainly |
//! | --- | --- | --- |
//! | 1 | 0.1.0 | strings |
//! | 2 to 6 | 0.2.0 | the other data types, transactions, scripts and pub/sub |
//! | 7 | 0.3.0 | bounds on replies and work, memory budgets, transactions over several slots, and users |
//! | 8 | 0.4.0 | splits, implied tags and the commands of Redis 8 |
//! | 9 | 0.5.0 | the order of messages, JSON documents and Bloom filters |
//! | 10 | 0.6.0 | the majority's clock, access leases, and one order of all commands |
//! | 11 | 0.7.0 | a peer secret on every link, shared holds, commands that fit the smallest node, and correctly rounded powers |
//!
//! # Adding a rule
//!
//! To change what an entry does, add a rule with the [`NEWEST`] level to `rules.rs`, and raise [`DRAFT`]. If that level is
//! final, raise [`NEWEST`] first. Replicated code asks its `Rules`, and keeps the old behaviour for the earlier ones.
//!
//! Running code that must wait for a level above [`OLDEST_SERVED`] gets a constant here, until that level is the oldest.
//!
//! # Drafts
//!
//! Between two releases the newest level may still change, so that no code has to be kept for levels that were never
//! released. During that time the level has a draft number, [`DRAFT`]. Log entries, snapshots and cluster maps of that
//! level store the number, and the handshake sends it. Data and peers of another draft are refused, because the same
//! entry could have a different result there.

/// The level of the first release.
pub const FIRST: u16 = 1;

/// The first level with scripts.
pub const SCRIPTS: u16 = 6;

/// The first level that bounds kept replies and the work of scripts.
pub const BOUNDS: u16 = 7;

/// The first level whose snapshots hold fencing tokens.
pub const LOCKS: u16 = 7;

/// The first level whose maps hold users.
pub const USERS: u16 = 7;

/// The oldest level at which a process serves, and which its peers must know.
///
/// Data of lower levels is still replayed by their rules. A cluster that finds itself below this level raises itself.
pub const OLDEST_SERVED: u16 = 10;

/// The newest level that this version knows.
pub const NEWEST: u16 = 11;

/// The draft number of [`NEWEST`]. Raise it with every change of `apply` or of a format at that level. Set it to 0 to declare
/// the level final; nothing else has to change.
pub const DRAFT: u8 = 6;

/// The newest level that will not change any more.
pub const NEWEST_FINAL: u16 = if DRAFT == 0 { NEWEST } else { NEWEST - 1 };

/// From this level on, a cluster port that leads nothing reports the keyspace events of all partitions.
pub const FOLLOWER_EVENTS: u16 = 11;

/// From this level on, workers report any counter to the proxies, each under a number of its own.
pub const NUMBERED_COUNTERS: u16 = 11;

/// From this level on, every link needs the peer secret. A process at the end of a link without it counts as one level lower.
pub const PEER_SECRETS: u16 = 11;

/// From this level on, proxies let batches share their holds.
pub const SHARED_HOLDS: u16 = 11;

/// From this level on, what stays within a partition is one operation, and a cluster may have a single partition.
pub const ONE_PARTITION: u16 = 11;

/// From this level on, nodes report late replies, and leave out of an answer what the proxy has from an earlier attempt.
pub const KNOWN_BLOCKS: u16 = 11;

/// From this level on, nodes send pulses to a few keepers in place of messages to all, and groups without work rest.
pub const PULSE: u16 = 11;

/// A proxy that knows this level is told which commands have done much work.
pub const COSTS: u16 = 11;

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
