//! The secret that a cluster's nodes and proxies share, and the proofs by which they show that they know it.

use hmac::{Hmac, KeyInit as _, Mac as _};
use ringfort_resp::level::PEER_SECRETS;
use sha2::Sha256;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering::Relaxed};

/// Shortest secret, bytes.
const SECRET_BYTES_MIN: usize = 16;
/// Longest secret, bytes.
pub const SECRET_BYTES_MAX: usize = 4096;
/// Length of a proof.
const PROOF_BYTES: usize = 32;
/// Length of the random number that each side gives for one proof.
pub const NONCE_BYTES: usize = 32;

/// A random number for one proof; never used twice.
pub type Nonce = [u8; NONCE_BYTES];

/// The peer secret. It never leaves the process, and is not shown.
#[derive(Clone)]
pub struct PeerSecret {
    mac: Hmac<Sha256>,
    /// A second secret that peers may prove instead, while the cluster changes from one to the other.
    also: Option<Box<Self>>,
    /// The highest feature level that the cluster is known to have, or 0. All clones share it. Unless the secret is
    /// [optional](Self::optional), it starts at [`PEER_SECRETS`].
    level: Arc<AtomicU16>,
}

impl core::fmt::Debug for PeerSecret {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("PeerSecret(..)")
    }
}

impl PeerSecret {
    /// Reads the secret from a file's contents, ignoring one trailing line ending.
    ///
    /// # Errors
    /// The secret is too short or too long.
    pub fn new(file: &[u8]) -> Result<Self, String> {
        let bytes = file.strip_suffix(b"\n").unwrap_or(file);
        let bytes = bytes.strip_suffix(b"\r").unwrap_or(bytes);
        if !(SECRET_BYTES_MIN..=SECRET_BYTES_MAX).contains(&bytes.len()) {
            return Err(format!(
                "the peer secret has {} bytes: use {SECRET_BYTES_MIN} to {SECRET_BYTES_MAX} random ones, for example by \
                 `openssl rand -hex 32`",
                bytes.len()
            ));
        }
        let mac = Hmac::new_from_slice(bytes).map_err(|error| error.to_string())?;
        Ok(Self { mac, also: None, level: Arc::new(PEER_SECRETS.into()) })
    }

    /// Makes a node accept links from peers that prove `other` too. Its own links still prove this secret.
    #[must_use]
    pub fn accepting(self, other: Self) -> Self {
        Self { also: Some(Box::new(other)), ..self }
    }

    /// Marks a secret that no config names, and that the processes of a cluster below [`PEER_SECRETS`] may therefore lack.
    #[must_use]
    pub fn optional(self) -> Self {
        Self { level: Arc::default(), ..self }
    }

    /// Records that the cluster has reached a feature level.
    pub fn note_level(&self, level: u16) {
        self.level.fetch_max(level, Relaxed);
    }

    /// Whether this process must not connect without the secret.
    pub fn is_required(&self) -> bool {
        self.level.load(Relaxed) >= PEER_SECRETS
    }

    /// Whether a node accepts links without the secret. One that knows no cluster does not, so a new cluster is never open.
    pub fn is_waived(&self) -> bool {
        (1..PEER_SECRETS).contains(&self.level.load(Relaxed))
    }

    /// The secrets that a peer may prove.
    pub(crate) fn accepted(&self) -> impl Iterator<Item = &Self> {
        core::iter::once(self).chain(self.also.as_deref())
    }

    /// HMAC-SHA-256 of `label` and `parts`, each with a length prefix.
    pub(crate) fn prove(&self, label: &[u8], parts: &[&[u8]]) -> [u8; PROOF_BYTES] {
        self.over(label, parts).finalize().into_bytes().into()
    }

    /// Whether `proof` equals [`Self::prove`] of `label` and `parts`. Compares in constant time.
    pub(crate) fn is_proof(&self, label: &[u8], parts: &[&[u8]], proof: &[u8]) -> bool {
        self.over(label, parts).verify_slice(proof).is_ok()
    }

    fn over(&self, label: &[u8], parts: &[&[u8]]) -> Hmac<Sha256> {
        let mut mac = self.mac.clone();
        for part in core::iter::once(&label).chain(parts) {
            // Without the length, bytes could move from one part to the next and give the same MAC.
            mac.update(&(part.len() as u64).to_le_bytes());
            mac.update(part);
        }
        mac
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &[u8] = b"0123456789abcdef";

    #[test]
    fn a_line_end_does_not_count_and_a_short_secret_is_refused() {
        let proof = PeerSecret::new(SECRET).unwrap().prove(b"x", &[]);
        for file in [&b"0123456789abcdef\n"[..], b"0123456789abcdef\r\n"] {
            assert!(PeerSecret::new(file).unwrap().is_proof(b"x", &[], &proof));
        }
        assert!(!PeerSecret::new(b"0123456789abcdef\n\n").unwrap().is_proof(b"x", &[], &proof));
        for file in [&b""[..], b"0123456789abcde\n", &vec![b'x'; SECRET_BYTES_MAX + 1]] {
            assert!(PeerSecret::new(file).unwrap_err().contains("use 16 to 4096 random ones"));
        }
    }

    #[test]
    fn a_proof_fits_its_secret_label_and_parts_only() {
        let secret = PeerSecret::new(SECRET).unwrap();
        let proof = secret.prove(b"label", &[b"ab", b"c"]);
        assert!(secret.is_proof(b"label", &[b"ab", b"c"], &proof));
        assert!(!secret.is_proof(b"label", &[b"a", b"bc"], &proof), "other borders");
        assert!(!secret.is_proof(b"other", &[b"ab", b"c"], &proof));
        assert!(!secret.is_proof(b"label", &[b"ab", b"c"], &proof[..31]));
        assert!(!secret.is_proof(b"label", &[b"ab", b"c"], &[]));
        let other = PeerSecret::new(b"0123456789abcdeF").unwrap();
        assert!(!other.is_proof(b"label", &[b"ab", b"c"], &proof));
    }

    #[test]
    fn is_hmac_sha256() {
        // RFC 4231, test case 1.
        let secret = PeerSecret::new(&[0x0b; 20]).unwrap();
        let mut mac = secret.mac.clone();
        mac.update(b"Hi There");
        let bytes: [u8; 32] = mac.finalize().into_bytes().into();
        assert_eq!(bytes[..8], [0xb0, 0x34, 0x4c, 0x61, 0xd8, 0xdb, 0x38, 0x53]);
    }

    #[test]
    fn debug_shows_nothing_of_it() {
        assert_eq!(format!("{:?}", PeerSecret::new(SECRET).unwrap()), "PeerSecret(..)");
    }
}
