//! The value of a lock, and the state from which a partition issues fencing tokens.

use ringfort_resp::lock::OWNER_BYTES_MAX;
use ringfort_ring::UNSHARDED_DATABASES;

use super::element::Malformed;

/// The first byte of a lock's value. [`Kind`](crate::record::Kind) has no number left, so further types must share that of
/// locks and differ in this byte.
const TYPE: u8 = 0;

/// Tokens per millisecond of log time. A partition grants far fewer locks, so its tokens do not run ahead of its clock.
const TOKENS_PER_MS: u64 = 1000;
/// The largest token that a clock can cause, that of the year 2219. It leaves 2^50 further tokens below 2^53, up to which
/// Lua and JavaScript count exactly.
const TIMED_TOKEN_MAX: u64 = 7 << 50;

/// The number of databases that SWAPDB can exchange.
const SWAPPABLE: usize = UNSHARDED_DATABASES.start as usize;

/// A lock. Its lease is the expiry of its key.
///
/// | offset | size | field |
/// | --- | --- | --- |
/// | 0 | 1 | [`TYPE`] |
/// | 1 | 8 | token, little endian |
/// | 9 | 4 | grants, little endian |
/// | 13 | rest | owner |
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lock<'a> {
    pub(crate) token: u64,
    /// How many LOCK.ACQUIRE commands were answered with the token, without those that have been taken back.
    pub(crate) grants: u32,
    pub(crate) owner: &'a [u8],
}

impl<'a> Lock<'a> {
    /// The bytes of a value that precede the owner.
    pub(crate) const HEAD_BYTES: usize = 13;

    /// # Errors
    /// The value is not that of a lock.
    pub(crate) fn decode(value: &'a [u8]) -> Result<Self, Malformed> {
        match value.split_first_chunk::<{ Lock::HEAD_BYTES }>() {
            Some((&[TYPE, token @ .., g0, g1, g2, g3], owner)) if owner.len() <= OWNER_BYTES_MAX => {
                Ok(Self {
                    token: u64::from_le_bytes(token),
                    grants: u32::from_le_bytes([g0, g1, g2, g3]),
                    owner,
                })
            }
            _ => Err(Malformed),
        }
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        [&[TYPE][..], &self.token.to_le_bytes(), &self.grants.to_le_bytes(), self.owner].concat()
    }
}

/// What a partition knows of the tokens that it has issued. It is replicated state that no flush resets, and not part of
/// the store's own digest or snapshot: the owner of the store must [keep](crate::Store::lock_tokens) it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LockTokens {
    last: u64,
    /// For each database, the last token when SWAPDB last exchanged it. No token up to that one holds a lock there.
    revoked: [u64; SWAPPABLE],
}

impl LockTokens {
    /// Size of the encoding: the last token, then the revoked one of each database, in little endian.
    pub const BYTES: usize = 8 * (1 + SWAPPABLE);

    /// The last token that was issued; 0 if the partition has never granted a lock.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// Appends the encoding.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend([self.last].iter().chain(&self.revoked).flat_map(|token| token.to_le_bytes()));
    }

    /// Decodes what [`LockTokens::encode`] wrote; `None` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let ([last, revoked @ ..], []) = bytes.as_chunks::<8>() else { return None };
        let revoked = <[[u8; 8]; SWAPPABLE]>::try_from(revoked).ok()?.map(u64::from_le_bytes);
        let last = u64::from_le_bytes(*last);
        revoked.iter().all(|token| *token <= last).then_some(Self { last, revoked })
    }

    /// Issues the next token. The count makes it grow whatever the clocks do, and the time makes it grow even if the
    /// group has lost its last writes.
    pub(crate) fn issue(&mut self, now_ms: u64) -> u64 {
        let timed = now_ms.saturating_mul(TOKENS_PER_MS).min(TIMED_TOKEN_MAX);
        self.last = self.last.saturating_add(1).max(timed);
        self.last
    }

    /// The log time that would have caused the last token.
    pub fn last_ms(&self) -> u64 {
        self.last / TOKENS_PER_MS
    }

    /// Leaves out the tokens up to the log time `time_ms`, which a lost state of the partition may have issued.
    pub fn skip_to(&mut self, time_ms: u64) {
        let is_unused = self.last == 0;
        self.issue(time_ms);
        if is_unused {
            self.revoked.fill(self.last);
        }
    }

    /// Whether a token was issued, other than those that were skipped or are revoked everywhere.
    pub fn is_in_use(&self) -> bool {
        self.revoked.iter().any(|revoked| *revoked < self.last)
    }

    /// Ends all present locks of a database that is being swapped. Otherwise a second swap would bring an old token back
    /// after a newer one has held the same name.
    pub(crate) fn revoke(&mut self, database: u8) {
        if let Some(revoked) = self.revoked.get_mut(usize::from(database)) {
            *revoked = self.last;
        }
    }

    pub(crate) fn is_revoked(&self, database: u8, token: u64) -> bool {
        self.revoked.get(usize::from(database)).is_some_and(|revoked| token <= *revoked)
    }
}
