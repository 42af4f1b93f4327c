//! What `ringfort feed` asks of a node's workers, and their answers (`docs/internals/feed.md#recording`).
//!
//! A request is `RINGFORT FEED KEEP|READ|DROP|LAG worker fields`, on a node's own port. The fields are one binary argument,
//! and so is the reply. With W workers, partition p is recorded by worker p mod W.

mod history;
mod reply;
mod unit;

pub use history::{History, StateId};
pub use reply::{Answer, Kept, Progress};
use ringfort_resp::Effects;
pub use unit::{RecordedEntry, Unit, UnitKind};

use crate::ClusterMap;
use crate::codec::{Field as _, Tail as _, fields};
use crate::frame::{Reader, WireError};
use ringfort_ring::PartitionId;

/// The setting that bounds the units of one node, in bytes.
pub const BACKLOG_SIZE: &str = "repl-backlog-size";
/// The name under which the map's settings say `yes` while the cluster has a feed. CONFIG does not know the name.
pub const HAS_FEED: &str = "has-feed";
/// Most feeds that a worker records for.
pub const FEEDS_MAX: usize = 4;
/// Time after which a worker forgets a feed that has sent no [`Request::Keep`].
pub const KEEP_MS: u64 = 10 * 60 * 1000;
/// Longest wait of a [`Request::Read`]. A longer one is capped.
pub const WAIT_MS_MAX: u32 = 2000;
/// Most bytes of entries in one reply. A worker copies that much in about 0.2 ms.
pub const READ_BYTES_MAX: u32 = 1 << 20;
/// Most bytes of a feed's report.
const REPORT_BYTES_MAX: usize = 4 << 10;
/// Most positions in a request: the partitions of every count that a cluster can have had.
const POSITIONS_MAX: usize = 2048;
/// The bit in the size of a read that asks for histories.
const WITH_HISTORIES: u32 = 1 << 31;

/// The point in a partition's log up to which a feed has all units.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The number of splits after which the partition had this number.
    pub splits: u8,
    /// The partition.
    pub partition: PartitionId,
    /// The incarnation of its group.
    pub incarnation: u32,
    /// The index of the last entry that the feed has.
    pub index: u64,
}

/// Where a read of one partition starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cursor {
    /// The entries after this position are wanted.
    pub after: Position,
    /// The bytes of the next entry that this connection has received as [pieces](Answer::Piece); usually 0.
    pub offset: u32,
}

fields!(Position { splits, partition, incarnation, index });
fields!(Cursor { after, offset });

/// What a feed asks of one worker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Record for [`KEEP_MS`] more. The reply is [`Kept`], followed by the feed's previous report.
    Keep {
        /// A random number that names the feed.
        feed: u64,
        /// The units up to these positions may be dropped, and so may those of fewer splits than any of them has.
        /// Positions of other workers do no harm.
        positions: Vec<Position>,
        /// What the feed says of itself, as JSON.
        report: Vec<u8>,
    },
    /// Return units. The reply has one [`Answer`] for each cursor, in their order.
    Read {
        /// How long the worker may wait while no partition has anything new.
        wait_ms: u32,
        /// Most bytes of entries, which go to the first cursors first.
        bytes: u32,
        /// One for each partition to read.
        cursors: Vec<Cursor>,
        /// Whether the feed can decode the [`History`] that may precede an answer.
        with_histories: bool,
    },
    /// Forget a feed at once. The reply is [`Kept`].
    Drop {
        /// The feed.
        feed: u64,
    },
    /// From an import with `--state`, for the status and the metrics of its own cluster. It makes nothing record.
    Lag {
        /// The number of the import's folder.
        state: u32,
        /// How far the cluster is behind the import's source.
        lag_ms: u64,
    },
}

impl ClusterMap {
    /// Whether a feed has asked the nodes to record within the last [`KEEP_MS`].
    pub fn has_feed(&self) -> bool {
        self.settings.get(HAS_FEED).is_some_and(|mark| mark == "yes")
    }
}

impl Position {
    /// Appends the splits (1), the partition (2), the incarnation (4) and the index (8).
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.put(out);
    }

    /// Reads a position, or fails if too few bytes are left.
    pub fn decode(r: &mut Reader<'_>) -> Result<Self, WireError> {
        Self::get(r)
    }
}

impl Request {
    /// Parses the arguments after `FEED`, and returns the worker too. The caller must check that it exists.
    pub fn parse(args: &[&[u8]]) -> Option<(u16, Self)> {
        let [verb, worker, fields] = *args else { return None };
        let worker = str::from_utf8(worker).ok()?.parse().ok()?;
        Some((worker, Self::decode(verb, &mut Reader::new(fields, "request of a feed")).ok()?))
    }

    fn decode(verb: &[u8], r: &mut Reader<'_>) -> Result<Self, WireError> {
        if verb.eq_ignore_ascii_case(b"KEEP") {
            let (feed, report) = (r.u64()?, r.bytes()?);
            if report.len() > REPORT_BYTES_MAX {
                return Err(r.malformed());
            }
            Ok(Self::Keep { feed, report: report.to_vec(), positions: decode_rest(r, Position::decode)? })
        } else if verb.eq_ignore_ascii_case(b"READ") {
            let (wait_ms, bytes) = (r.u32()?, r.u32()?);
            let cursors = decode_rest(r, Cursor::get)?;
            let with_histories = bytes & WITH_HISTORIES != 0;
            Ok(Self::Read { wait_ms, bytes: bytes & !WITH_HISTORIES, cursors, with_histories })
        } else if verb.eq_ignore_ascii_case(b"DROP") {
            Ok(Self::Drop { feed: r.u64()? })
        } else if verb.eq_ignore_ascii_case(b"LAG") {
            Ok(Self::Lag { state: r.u32()?, lag_ms: r.u64()? })
        } else {
            Err(r.malformed())
        }
    }

    /// Returns the words of the whole command for `worker`.
    pub fn words(&self, worker: u16) -> [Vec<u8>; 5] {
        let mut fields = Vec::new();
        let out = &mut fields;
        let verb = match self {
            Self::Keep { feed, positions, report } => {
                feed.put(out);
                report.put(out);
                positions.put_tail(out);
                "KEEP"
            }
            Self::Read { wait_ms, bytes, cursors, with_histories } => {
                (*wait_ms, if *with_histories { bytes | WITH_HISTORIES } else { *bytes }).put(out);
                cursors.put_tail(out);
                "READ"
            }
            Self::Drop { feed } => {
                feed.put(out);
                "DROP"
            }
            Self::Lag { state, lag_ms } => {
                (*state, *lag_ms).put(out);
                "LAG"
            }
        };
        ["RINGFORT".into(), "FEED".into(), verb.into(), worker.to_string().into(), fields]
    }
}

/// Reads one item for each of at most [`POSITIONS_MAX`] partitions, until no byte is left.
fn decode_rest<'a, T>(
    r: &mut Reader<'a>,
    decode: impl Fn(&mut Reader<'a>) -> Result<T, WireError>,
) -> Result<Vec<T>, WireError> {
    let mut items = Vec::new();
    while !r.is_empty() {
        if items.len() == POSITIONS_MAX {
            return Err(r.malformed());
        }
        items.push(decode(r)?);
    }
    Ok(items)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::distributed::AttemptId;
    use ringfort_resp::Command;

    const POSITION: Position = Position { splits: 1, partition: PartitionId(2), incarnation: 3, index: 4 };

    #[test]
    fn requests_survive_their_commands_unless_cut_short() {
        for request in [
            Request::Keep { feed: 1, positions: vec![POSITION], report: b"{}".to_vec() },
            Request::Read {
                wait_ms: 1,
                bytes: 2,
                cursors: vec![Cursor { after: POSITION, offset: 5 }],
                with_histories: true,
            },
            Request::Drop { feed: 1 },
            Request::Lag { state: 1, lag_ms: 2 },
        ] {
            let [_, _, verb, worker, fields] = request.words(7);
            assert_eq!(Request::parse(&[&verb, &worker, &fields]), Some((7, request)));
            assert_eq!(Request::parse(&[&verb, &worker, &fields[..fields.len() - 1]]), None);
        }
    }

    #[test]
    fn answers_and_units_survive_their_encoding() {
        let (mut effects, mut units, mut entries, mut reply) = (vec![], vec![], vec![], vec![]);
        ringfort_resp::Effect::put(&mut effects, 3, Command::Set, ["k", "v"]);
        let attempt = AttemptId::new(1, 2);
        let kinds = [
            UnitKind::Plain,
            UnitKind::Granted(attempt),
            UnitKind::Expired(attempt),
            UnitKind::Part { attempt, others: None, home: None },
            UnitKind::Part { attempt, others: Some(vec![PartitionId(9)]), home: None },
            UnitKind::Part { attempt, others: None, home: Some(PartitionId(3)) },
            UnitKind::Part { attempt, others: Some(vec![PartitionId(9)]), home: Some(PartitionId(3)) },
            UnitKind::Shared { holder: attempt, home: PartitionId(3) },
        ];
        let expected = kinds.map(|kind| Unit { kind, effects: Effects::new(&effects) });
        expected.iter().for_each(|unit| unit.encode(&mut units));
        let entry = RecordedEntry { index: 5, time_ms: 6, units: &units };
        entry.encode(&mut entries);
        let progress = Progress { through: 7, unread_since_ms: Some(8), is_leader: true };
        let answers = [
            Answer::Entries { entries: &entries, progress },
            Answer::Piece { bytes: b"abc", total: 9 },
            Answer::Split { first_child: POSITION },
            Answer::Lacks,
            Answer::NoReplica,
            Answer::OtherIncarnation(2),
        ];
        answers.iter().for_each(|answer| answer.encode(&mut reply));
        assert_eq!(Answer::decode_all(&reply).unwrap(), answers);
        assert_eq!(RecordedEntry::decode_all(&entries).collect::<Vec<_>>(), [Ok(entry)]);
        assert_eq!(entry.units().collect::<Vec<_>>(), expected.map(Ok));
        assert_eq!(Effects::decode(&effects[..effects.len() - 1]), None);
    }
}
