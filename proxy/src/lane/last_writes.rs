//! Tracks a client's latest writes, so that its reads see them.

use super::WriteNumber;

/// A client's latest write in each partition, sorted by partition.
#[derive(Debug, Default)]
pub(crate) struct LastWrites(Vec<(u16, WriteNumber)>);

impl LastWrites {
    /// The number of the latest write to partition `p`; 0 for none.
    pub(crate) fn get(&self, p: u16) -> WriteNumber {
        self.find(p).map_or(0, |at| self.0[at].1)
    }

    pub(crate) fn insert(&mut self, p: u16, number: WriteNumber) {
        match self.find(p) {
            Ok(at) => self.0[at].1 = number,
            Err(at) => self.0.insert(at, (p, number)),
        }
    }

    /// Forgets all writes, but keeps the allocation.
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    fn find(&self, p: u16) -> Result<usize, usize> {
        self.0.binary_search_by_key(&p, |&(partition, _)| partition)
    }
}
