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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_split_from_its_reply() {
        let (version, mut bytes) = (Version { changed: 7, index: u64::MAX - 1 }, Vec::new());
        version.put(&mut bytes);
        assert_eq!(bytes.len(), Version::BYTES);
        assert!((0..Version::BYTES).all(|len| Version::split(&bytes[..len]).is_none()));
        bytes.extend_from_slice(b":1\r\n");
        assert_eq!(Version::split(&bytes), Some((version, &b":1\r\n"[..])));
        assert_eq!(Version::split(b"-TRYAGAIN a refusal has no version\r\n"), None);
    }

    #[test]
    fn a_reply_is_quiet_since_the_indexes_from_its_last_change_to_its_own() {
        let quiet_since =
            |version: Version| Vec::from_iter((0..10).filter(|heard| version.is_quiet_since(*heard)));
        assert_eq!(quiet_since(Version { changed: 3, index: 5 }), [3, 4, 5]);
        assert!(quiet_since(Version { changed: 6, index: 5 }).is_empty());
        assert!(quiet_since(Version::AHEAD_OF_HOLD).is_empty());
    }
}
