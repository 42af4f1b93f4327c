//! The replication ids that a feed's folder has had.
//!
//! A folder that has gone back gives its offsets other bytes than before. So each process draws an id of its own, and a former id
//! counts only up to the offset at which this folder has left it. All ids of a folder begin alike, so that the feed also
//! recognises a reader whose id it has forgotten.

use ringfort_wire::frame::{Reader, WireError};
use twox_hash::XxHash3_64;

use super::Checkpoint;

/// The digits that the ids of one folder share, out of 40.
const SHARED_DIGITS: usize = 20;
/// Most former ids. A reader that has missed more restarts copies afresh.
const FORMER_MAX: usize = 32;

/// The oldest first. Each batch stores them, so they are hashed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct FormerIds(Vec<FormerId>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FormerId {
    hash: u64,
    end: u64,
}

impl Checkpoint {
    /// Whether a reader that has `id` up to `offset` has a start of the present stream.
    pub fn continues(&self, id: &[u8], offset: u64) -> bool {
        // The last id of the previous stream ends exactly at the first offset.
        let is_former = self.former.end_of(id).is_some_and(|end| offset <= end && end > self.first_offset);
        self.is_open() && offset >= self.first_offset && (self.id.as_bytes() == id || is_former)
    }

    /// Whether this folder has once sent `id` up to `offset`, and no longer knows that.
    pub(crate) fn has_forgotten(&self, id: &[u8], offset: u64) -> bool {
        let is_own = self.id.get(..SHARED_DIGITS).is_some_and(|shared| id.starts_with(shared.as_bytes()));
        let oldest = self.former.0.first().filter(|_| self.former.0.len() == FORMER_MAX);
        let end = self.former.end_of(id).or_else(|| oldest.map(|oldest| oldest.end));
        is_own && id != self.id.as_bytes() && Some(offset) > end
    }

    /// Ends the present id at `offset`, and makes the next one from a `random` id.
    pub(super) fn replace_id(&mut self, random: String, offset: u64) {
        let rest = random.get(SHARED_DIGITS..).filter(|rest| !rest.is_empty());
        let related = self.id.get(..SHARED_DIGITS).zip(rest).map(|(shared, rest)| format!("{shared}{rest}"));
        let former = std::mem::replace(&mut self.id, related.unwrap_or(random));
        if !former.is_empty() {
            self.former.0.push(FormerId { hash: XxHash3_64::oneshot(former.as_bytes()), end: offset });
            self.former.0.drain(..self.former.0.len().saturating_sub(FORMER_MAX));
        }
    }
}

impl FormerIds {
    fn end_of(&self, id: &[u8]) -> Option<u64> {
        let hash = XxHash3_64::oneshot(id);
        self.0.iter().find(|former| former.hash == hash).map(|former| former.end)
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.0.len() as u8);
        out.extend(self.0.iter().flat_map(|former| [former.hash, former.end]).flat_map(u64::to_le_bytes));
    }

    pub(super) fn decode(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let all = (0..r.u8()?).map(|_| Ok(FormerId { hash: r.u64()?, end: r.u64()? }));
        all.collect::<Result<_, _>>().map(Self)
    }
}
