//! What a feed stores with each batch, so that its next process continues the same stream.
//!
//! | what | fields, little-endian |
//! | --- | --- |
//! | checkpoint | version (1), id, first offset (8), dialect, hash of the libraries (8), time (8), gaps (8), last gap, proof, bookmarks |
//! | proof, from version 2 on | whether the cluster has gone back (1); count (1), and each former id's hash (8) and end (8); count (2), and the histories |
//! | bookmark | position (15), sent units (4), count (4), and that many places: index (8), unit (4) |
//!
//! A field without a size follows its length (4).

use ringfort_ordered::OrderedSet;
use ringfort_ring::PartitionCount;
use ringfort_wire::feed::{History, Position, StateId};
use ringfort_wire::frame::{Reader, WireError, put_bytes};

use super::ids::FormerIds;

/// The state of a feed after a batch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Checkpoint {
    /// The replication id; empty before the first stream.
    pub id: String,
    /// The offset at which the stream began. Offsets go on from one stream to the next.
    pub first_offset: u64,
    /// The Unix time in ms before which all changes are in the stream.
    pub complete_ms: u64,
    /// The number of streams that have ended.
    pub gaps: u64,
    /// Why the last one has.
    pub last_gap: String,
    pub(super) dialect: Vec<u8>,
    /// Of the function libraries that were sent last.
    pub(super) libraries_hash: u64,
    /// One for each partition, or none if the stream has ended.
    pub(super) bookmarks: Vec<Bookmark>,
    /// Whether the stream has ended because its readers may have writes that the cluster lacks.
    pub(super) has_gone_back: bool,
    pub(super) former: FormerIds,
    /// What is known of each partition's log. It outlasts the stream, as the readers' data does.
    pub(super) histories: Vec<History>,
}

/// Which units of a partition were sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Bookmark {
    /// All entries up to here were sent.
    pub(super) after: Position,
    /// So many units of the next entry were sent too.
    pub(super) sent_units: u32,
    /// So were these, as parts of transactions.
    pub(super) ahead: OrderedSet<Place>,
}

/// Names a unit within its partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) index: u64,
    pub(super) unit: u32,
}

impl Checkpoint {
    /// The positions up to which the nodes may drop their units. Empty if the stream has ended.
    pub fn positions(&self) -> Vec<Position> {
        self.bookmarks.iter().map(|bookmark| bookmark.after).collect()
    }

    /// The latest known state of each partition. No reader has a later one.
    pub(crate) fn state_ids(&self) -> Vec<StateId> {
        self.histories.iter().map(History::state_id).collect()
    }

    /// Whether more may follow under this id.
    pub fn is_open(&self) -> bool {
        !self.bookmarks.is_empty()
    }

    /// Appends the encoding.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let has_proof =
            self.has_gone_back || self.former != FormerIds::default() || !self.histories.is_empty();
        out.push(1 + u8::from(has_proof));
        put_bytes(out, self.id.as_bytes());
        out.extend_from_slice(&self.first_offset.to_le_bytes());
        put_bytes(out, &self.dialect);
        out.extend([self.libraries_hash, self.complete_ms, self.gaps].into_iter().flat_map(u64::to_le_bytes));
        put_bytes(out, self.last_gap.as_bytes());
        if has_proof {
            out.push(self.has_gone_back.into());
            self.former.encode(out);
            out.extend_from_slice(&(self.histories.len() as u16).to_le_bytes());
            self.histories.iter().for_each(|history| history.encode(out));
        }
        self.bookmarks.iter().for_each(|bookmark| bookmark.encode(out));
    }

    /// Reads a checkpoint, or fails if it is malformed or of another version.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let r = &mut Reader::new(bytes, "checkpoint of a feed");
        let has_proof = match r.u8()? {
            1 => false,
            2 => true,
            _ => return Err(r.malformed()),
        };
        let checkpoint = Self {
            id: r.text()?.to_owned(),
            first_offset: r.u64()?,
            dialect: r.bytes()?.to_vec(),
            libraries_hash: r.u64()?,
            complete_ms: r.u64()?,
            gaps: r.u64()?,
            last_gap: r.text()?.to_owned(),
            has_gone_back: has_proof && r.u8()? != 0,
            former: if has_proof { FormerIds::decode(r)? } else { FormerIds::default() },
            histories: (0..if has_proof { r.u16()? } else { 0 })
                .map(|_| History::decode(r))
                .collect::<Result<_, _>>()?,
            bookmarks: std::iter::from_fn(|| (!r.is_empty()).then(|| Bookmark::decode(r)))
                .collect::<Result<_, _>>()?,
        };
        let positions = checkpoint.positions();
        let is_complete = |count: PartitionCount| {
            count.iter().zip(&positions).all(|(p, at)| (at.partition, at.splits) == (p, positions[0].splits))
        };
        let count = u16::try_from(positions.len()).ok().and_then(PartitionCount::new);
        if positions.is_empty() || count.is_some_and(is_complete) {
            Ok(checkpoint)
        } else {
            Err(r.malformed())
        }
    }
}

impl Bookmark {
    pub(super) fn at(after: Position) -> Self {
        Self { after, sent_units: 0, ahead: OrderedSet::new() }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.after.encode(out);
        out.extend_from_slice(&self.sent_units.to_le_bytes());
        out.extend_from_slice(&(self.ahead.len() as u32).to_le_bytes());
        for place in &self.ahead {
            out.extend_from_slice(&place.index.to_le_bytes());
            out.extend_from_slice(&place.unit.to_le_bytes());
        }
    }

    fn decode(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let (after, sent_units) = (Position::decode(r)?, r.u32()?);
        let ahead = (0..r.u32()?).map(|_| Ok(Place { index: r.u64()?, unit: r.u32()? }));
        Ok(Self { after, sent_units, ahead: ahead.collect::<Result<_, WireError>>()? })
    }
}
