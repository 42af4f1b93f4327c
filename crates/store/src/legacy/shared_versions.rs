//! The watch versions of feature levels 5 and 6, which all keys of a partition share.
//!
//! A fixed table holds log indexes. A change writes the index of its entry into two cells, which are chosen by the hash
//! of the key's name. The lower of a key's two cells is therefore never before its last change. No change is missed,
//! and a false positive needs changes of other keys in both cells.
//!
//! The encoding, all little endian:
//!
//! | offset | size | field |
//! | --- | --- | --- |
//! | 0 | 8 | log index at which tracking started |
//! | 8 | 16 × 24 | the [`DatabaseReset`] of each database |
//! | 392 | n × 10 | cell number (2) and log index (8) of each cell that is set, ordered by cell |

use crate::Name;
use crate::keyspace::watch_versions::{DatabaseReset, OldVersion, Presence, take_u64};

/// Cells per partition. With 100 other keys changed between WATCH and EXEC, one EXEC in 400 fails needlessly.
const CELLS_LEN: usize = 4096;
/// Databases in the encoding, which is older than databases 16 to 31.
const DATABASES_LEN: usize = 16;

/// The table of log indexes at which keys last changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SharedVersions {
    /// Log index at which tracking started. Changes up to this index are unknown.
    started: u64,
    resets: [DatabaseReset; DATABASES_LEN],
    indexes: Vec<u64>,
}

impl SharedVersions {
    pub(crate) fn new(started: u64) -> Self {
        Self { started, resets: Default::default(), indexes: vec![0; CELLS_LEN] }
    }

    pub(crate) fn record_change(&mut self, name: Name<'_>, index: u64, mut save: impl FnMut(OldVersion)) {
        for cell in cells(name) {
            if self.indexes[cell] != index {
                save(OldVersion::Shared { cell, index: self.indexes[cell] });
            }
            self.indexes[cell] = index;
        }
    }

    pub(crate) fn set_cell(&mut self, cell: usize, index: u64) {
        self.indexes[cell] = index;
    }

    pub(crate) fn reset_mut(&mut self, database: u8) -> Option<&mut DatabaseReset> {
        self.resets.get_mut(usize::from(database))
    }

    /// An upper bound on the log index of a key's last change. `None` for a database that the table does not cover.
    pub(crate) fn last_change(&self, name: Name<'_>, presence: Presence) -> Option<u64> {
        let reset = self.resets.get(usize::from(name.database))?;
        let [one, other] = cells(name).map(|cell| self.indexes[cell]);
        Some(one.min(other).max(self.started).max(reset.last_change(presence)))
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.started.to_le_bytes());
        for reset in self.resets {
            reset.encode(out);
        }
        for (cell, index) in (0_u16..).zip(&self.indexes).filter(|(_, index)| **index != 0) {
            out.extend_from_slice(&cell.to_le_bytes());
            out.extend_from_slice(&index.to_le_bytes());
        }
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut versions = Self::new(take_u64(&mut bytes)?);
        for reset in &mut versions.resets {
            *reset = DatabaseReset::decode(&mut bytes)?;
        }
        let (set, rest) = bytes.as_chunks::<10>();
        for &[low, high, ref index @ ..] in set {
            *versions.indexes.get_mut(usize::from(u16::from_le_bytes([low, high])))? =
                u64::from_le_bytes(*index);
        }
        rest.is_empty().then_some(versions)
    }
}

/// The two cells of a key. This mapping is part of the stored format.
pub(crate) fn cells(name: Name<'_>) -> [usize; 2] {
    let hash = name.hash();
    [hash, hash >> 32].map(|bits| (bits % CELLS_LEN as u64) as usize)
}
