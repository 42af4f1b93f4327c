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
//!
//! # Drafts
//!
//! Between two releases the newest level may still change, so that no code is kept for levels that nobody ran. Meanwhile it has
//! a draft number, [`DRAFT`]. Log entries, snapshots and cluster maps of that level store the number, and the handshake sends
//! it. Data and peers of another draft are refused, because the same entry could have another result there.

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

/// The draft number of [`NEWEST`]. Raise it with every change of `apply` or of a format at that level. Set it to 0 to declare
/// the level final; nothing else has to change.
pub const DRAFT: u8 = 1;

/// The newest level that will not change any more.
pub const NEWEST_FINAL: u16 = if DRAFT == 0 { NEWEST } else { NEWEST - 1 };

/// The draft of `level` that this build has; 0 if the level is final.
#[inline]
pub const fn draft_of(level: u16) -> u8 {
    if level == NEWEST { DRAFT } else { 0 }
}

/// Encodes a level for a binary format: the level in the low byte, its draft in the high byte.
///
/// Version 0.2.0 reads the result as a level above its own. So it accepts such a peer and refuses such data, as it should.
#[inline]
pub const fn encode(level: u16) -> u16 {
    level | (draft_of(level) as u16) << 8
}

/// Decodes what [`encode`] wrote. A level above [`NEWEST`] is returned unchanged, for the caller to judge.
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
    /// The message for stored data. The caller names the file or entry before it.
    pub fn data_message(self) -> String {
        let (theirs, ours) = self.names();
        format!(
            "it was written with {theirs} of feature level {}, and this build of Ringfort has {ours}: run the build that \
             wrote it, or start a new cluster with empty data folders",
            self.level
        )
    }

    /// The message with which a node refuses a link. Both ends of the link log it.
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

/// What a process is told that does not know the level of its cluster. `who`: the process, as its reader knows it.
pub fn too_old(who: &str, known: u16, needed: u16) -> String {
    format!(
        "{who} knows feature levels up to {known}, and the cluster is at level {needed}: install the version of Ringfort that \
         the other nodes have, and start it again"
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
