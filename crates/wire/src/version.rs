//! The version of what a read has seen, by which a proxy keeps the reads of a pipeline in order (`docs/internals/order.md`).
//!
//! A read that [asks for it](crate::request::CommandBody::mark_for_version) gets its version in front of its reply: the
//! byte `V`, with which no RESP reply begins, and two log indexes of 8 bytes each. A refusal has none.

const MARK: u8 = b'V';

/// The span of a partition's log over which a read would have had the same reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Version {
    /// No later entry has changed what the read has seen. It may be too high, and above `index`.
    pub changed: u64,
    /// The last entry that was applied when the read ran.
    pub index: u64,
}

impl Version {
    /// Size of an encoded version, in bytes.
    pub const BYTES: usize = 17;

    /// The version of a read that has run just before a hold which is granted by now. Other keys of its slot may have changed
    /// since that grant, so no index of the log has the state that such reads see together.
    pub const AHEAD_OF_HOLD: Self = Self { changed: u64::MAX, index: 0 };

    /// Whether the read would have had the same reply at every index from `heard` up to its own.
    #[inline]
    pub fn is_quiet_since(self, heard: u64) -> bool {
        self.changed <= heard && heard <= self.index
    }

    /// Appends the version. The reply must follow.
    #[inline]
    pub fn put(self, out: &mut Vec<u8>) {
        let mut head = [MARK; Self::BYTES];
        head[1..9].copy_from_slice(&self.changed.to_le_bytes());
        head[9..].copy_from_slice(&self.index.to_le_bytes());
        out.extend_from_slice(&head);
    }

    /// Splits a reply into its version and the reply proper; `None` if it has no version.
    #[inline]
    pub fn split(reply: &[u8]) -> Option<(Self, &[u8])> {
        let (changed, rest) = reply.strip_prefix(&[MARK])?.split_first_chunk()?;
        let (index, rest) = rest.split_first_chunk()?;
        Some((Self { changed: u64::from_le_bytes(*changed), index: u64::from_le_bytes(*index) }, rest))
    }
}
