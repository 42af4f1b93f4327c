//! The handshake of every link of the peer port, and the frames by which an empty cluster forms.
//!
//! ```text
//!  the side that connects                       the node that it connects to
//!     Hello, with a nonce if it has a secret ->
//!                                            <- Challenge: a nonce                (only with a secret)
//!     Proof: MAC("connects", Hello, nonce)   ->                                   (only with a secret)
//!                                            <- HelloAck, with MAC("answers", Hello, nonce, HelloAck) if it has one
//!                                            or HelloRefuse: a sentence
//! ```
//!
//! MAC is HMAC-SHA-256 under the peer secret, over the label and the listed parts, each with an 8-byte length prefix.
//! `Hello` and `HelloAck` stand for their bodies without the proof. A proof is thus valid only for this link,
//! direction, ids and workers, and the secret itself is never sent. Inside TLS, both MACs have the connection's
//! [`ChannelBinding`] as their last part. A node that accepts two secrets answers with the one that the proof matched.
//!
//! Neither side acts on any other frame before it has checked the other's proof, and until then frames are limited to
//! [`HANDSHAKE_BYTES_MAX`]. If only one side has a secret, the link is refused. `docs/internals/links.md` says when a link
//! has TLS.
//!
//! Body of `Hello`:
//!
//! | offset | size | field |
//! | --- | --- | --- |
//! | 0 | 4 | `RGF2`: the protocol and its version |
//! | 4 | 2 | feature level, with its draft ([`level::encode`]); the node refuses another draft than its own |
//! | 6 | 1 | [`Channel`] |
//! | 7 | 16 | cluster id, 0 while the sender knows none |
//! | 23 | 16 | the sender's store id, 0 for a proxy |
//! | 39 | 2 | the sender's worker |
//! | 41 | 2 | the worker that the link is for |
//! | 43 | 4 + n | the sender's node id behind its length; empty for a proxy |
//! | 47 + n | 0 or 32 | nonce; none without a secret |
//!
//! `Challenge`: 32 bytes, a nonce. `Proof`: 32 bytes. Body of `HelloAck`: feature level (2), cluster id (16), store id (16),
//! number of workers (2), node id behind its length (4 + n), proof (32, or none without a secret).

use crate::codec::{Field as _, Tail, fields, framed, variants};
use crate::frame::{self, FrameKind, Reader, WireError};
use crate::secret::{Nonce, PeerSecret};
use ringfort_resp::level;

/// Largest frame of a handshake.
pub const HANDSHAKE_BYTES_MAX: usize = 4096;

/// A value that only the two ends of one TLS connection share (RFC 9266). Somebody in the middle has two connections, so
/// the proofs that are passed between them fail.
pub type ChannelBinding = [u8; 32];

const MAGIC: u32 = u32::from_le_bytes(*b"RGF2");
const CONNECTS: &[u8] = b"ringfort peer 2: connects";
const ANSWERS: &[u8] = b"ringfort peer 2: answers";

/// The refusal that a node with a secret sends to a peer without one.
const LACKS: &str = "the node asks for the peer secret, and the process that connects has none: set peer_secret_file to \
                     the same secret in the config file of every machine, or run as the user who has started the node, with its \
                     cluster's name";
const HAS: &str = "the process that connects has a peer secret, and the node has none: set peer_secret_file to the same \
                   secret in the config file of every machine";
const DIFFERS: &str = "the process that connects has another peer secret than the node: put the same secret into \
                       peer_secret_file on every machine, or start both with the same user, home folder and cluster name";
const UNPROVEN: &str = "the node did not prove that it knows the peer secret: it is not a node of this cluster, or its \
                        peer_secret_file holds another secret";
const ORDER: &str = "the other side does not speak this version of the peer protocol";

/// Whether the reason for a refusal, in the words of this or an earlier version, is that the two sides share no secret.
pub fn is_about_secret(refusal: &str) -> bool {
    [LACKS, HAS, DIFFERS]
        .iter()
        .filter_map(|text| text.split_once(':'))
        .any(|(cause, _)| refusal.starts_with(cause))
}

/// The purpose of a link. Each kind uses its own connections, so that none delays another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum Channel {
    /// Raft messages between two nodes' workers.
    Raft = 1,
    /// Requests of a proxy's worker to a node's worker.
    Requests = 2,
    /// One snapshot from a leader to a follower.
    Snapshot = 3,
    /// Probes and the cluster map.
    Control = 4,
}

variants!(Channel { 1 Raft, 2 Requests, 3 Snapshot, 4 Control });

/// The first frame of a link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hello {
    /// Feature level of the sender.
    pub feature_level: u16,
    /// What the link is for.
    pub channel: Channel,
    /// The cluster, 0 while the sender knows none.
    pub cluster_id: u128,
    /// The sender's node id; empty for a proxy.
    pub node: String,
    /// The sender's store id; 0 for a proxy.
    pub store_id: u128,
    /// The sender's worker.
    pub worker: u16,
    /// The worker that the link is for.
    pub to_worker: u16,
    /// The sender's nonce; `None` when it has no peer secret. [`Initiator`] sets it.
    pub nonce: Option<Nonce>,
}

fields!(Hello { feature_level, channel, cluster_id, store_id, worker, to_worker, node; ..nonce });

impl Tail<'_> for Option<Nonce> {
    fn put_tail(&self, out: &mut Vec<u8>) {
        out.extend(self.iter().flatten());
    }

    fn get_tail(r: &mut Reader<'_>) -> Result<Self, WireError> {
        (!r.is_empty()).then(|| r.array()).transpose()
    }
}

impl Hello {
    /// Appends the frame.
    pub fn encode(&self, out: &mut Vec<u8>) {
        frame::put(out, FrameKind::Hello, |out| {
            MAGIC.put(out);
            Self { feature_level: level::encode(self.feature_level), ..self.clone() }.put(out);
        });
    }

    /// Reads a frame's body.
    ///
    /// # Errors
    /// It is malformed, or the sender speaks something else, such as another draft of a feature level.
    pub fn decode(body: &[u8]) -> Result<Self, WireError> {
        Self::decode_fields(body)?.decode_level().map_err(|_| WireError::Malformed("hello"))
    }

    fn decode_level(self) -> Result<Self, level::OtherDraft> {
        Ok(Self { feature_level: level::decode(self.feature_level)?, ..self })
    }

    /// Reads a frame's body, and leaves the feature level encoded.
    fn decode_fields(body: &[u8]) -> Result<Self, WireError> {
        let mut r = Reader::new(body, "hello");
        if r.u32()? == MAGIC { Self::get(&mut r) } else { Err(r.malformed()) }
    }
}

/// The answer to [`Hello`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HelloAck {
    /// Feature level of the answering node.
    pub feature_level: u16,
    /// The cluster, 0 while the node knows none.
    pub cluster_id: u128,
    /// The id of the node's data folder.
    pub store_id: u128,
    /// The node's number of workers. Partition p is on worker p mod `workers`.
    pub workers: u16,
    /// The id of the answering node.
    pub node: String,
}

fields!(HelloAck { feature_level, cluster_id, store_id, workers, node });

/// The handshake of the side that connects.
#[derive(Debug)]
pub struct Initiator<'a> {
    secret: Option<&'a PeerSecret>,
    hello: Vec<u8>,
    challenge: Option<Nonce>,
    binding: Option<ChannelBinding>,
}

impl<'a> Initiator<'a> {
    /// Starts a handshake and appends its first frame. `nonce` must be random, and is used only with a secret.
    pub fn new(hello: Hello, secret: Option<&'a PeerSecret>, nonce: Nonce, out: &mut Vec<u8>) -> Self {
        let start = out.len() + frame::FRAME_HEADER_BYTES;
        Hello { nonce: secret.map(|_| nonce), ..hello }.encode(out);
        Self { secret, hello: out[start..].to_vec(), challenge: None, binding: None }
    }

    /// Ties both proofs to the TLS connection that carries the handshake, if there is one.
    #[must_use]
    pub fn bound_to(self, binding: Option<ChannelBinding>) -> Self {
        Self { binding, ..self }
    }

    /// Handles a frame and appends any response to `out`. Returns the node's answer once the handshake is complete.
    ///
    /// # Errors
    /// Either side refused the link, for the reason given. The caller should close it.
    pub fn take(
        &mut self,
        kind: FrameKind,
        body: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<Option<HelloAck>, String> {
        match (kind, self.secret) {
            (FrameKind::HelloRefuse, _) => Err(String::from_utf8_lossy(body).into_owned()),
            (FrameKind::Challenge, Some(secret)) if self.challenge.is_none() => {
                let nonce = Nonce::try_from(body).map_err(|_| ORDER)?;
                let proof = secret.prove(CONNECTS, &bound(&[&self.hello, &nonce], &self.binding));
                frame::put(out, FrameKind::Proof, |out| out.extend_from_slice(&proof));
                self.challenge = Some(nonce);
                Ok(None)
            }
            (FrameKind::HelloAck, secret) => {
                let mut r = Reader::new(body, "hello answer");
                let ack = HelloAck::get(&mut r).map_err(|_| ORDER)?;
                if let Some(secret) = secret {
                    // A node that skipped the challenge has proved nothing, and must not bypass the secret.
                    let nonce = self.challenge.as_ref().ok_or(UNPROVEN)?;
                    let (body, proof) = body.split_at(body.len() - r.rest().len());
                    if !secret.is_proof(ANSWERS, &bound(&[&self.hello, nonce, body], &self.binding), proof) {
                        return Err(UNPROVEN.to_owned());
                    }
                }
                Ok(Some(ack))
            }
            _ => Err(ORDER.to_owned()),
        }
    }
}

/// The handshake of the node that accepts a connection.
#[derive(Debug)]
pub struct Responder<'a> {
    /// The node's secret, and after the proof the accepted secret that it matched.
    secret: Option<&'a PeerSecret>,
    nonce: Nonce,
    /// The hello and its encoded body, which the proofs cover.
    hello: Option<(Hello, Vec<u8>)>,
    binding: Option<ChannelBinding>,
}

impl<'a> Responder<'a> {
    /// Starts a handshake. `nonce` must be random, and is used only with a secret.
    pub fn new(secret: Option<&'a PeerSecret>, nonce: Nonce) -> Self {
        Self { secret, nonce, hello: None, binding: None }
    }

    /// Ties both proofs to the TLS connection that carries the handshake, if there is one.
    #[must_use]
    pub fn bound_to(self, binding: Option<ChannelBinding>) -> Self {
        Self { binding, ..self }
    }

    /// Handles a frame and appends any response to `out`. Returns the hello once it is authenticated; the caller then
    /// calls [`Self::accept`] or [`refuse`].
    ///
    /// # Errors
    /// The link is refused, for the reason given. The caller should send the refusal in `out` and close the link.
    pub fn take(&mut self, kind: FrameKind, body: &[u8], out: &mut Vec<u8>) -> Result<Option<Hello>, String> {
        // Check the draft only after the proof, so that an unauthenticated peer learns nothing about this build.
        let proven = self.try_take(kind, body, out).map_err(str::to_owned);
        proven
            .and_then(|hello| {
                hello.map(Hello::decode_level).transpose().map_err(|other| other.link_message())
            })
            .inspect_err(|error| refuse(error, out))
    }

    fn try_take(
        &mut self,
        kind: FrameKind,
        body: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<Option<Hello>, &'static str> {
        match (kind, &self.hello, self.secret) {
            (FrameKind::Hello, None, secret) => {
                let hello = Hello::decode_fields(body).map_err(|_| ORDER)?;
                match (secret, hello.nonce) {
                    (Some(_), None) => return Err(LACKS),
                    (None, Some(_)) => return Err(HAS),
                    (None, None) => return Ok(Some(hello)),
                    (Some(_), Some(_)) => {}
                }
                frame::put(out, FrameKind::Challenge, |out| out.extend_from_slice(&self.nonce));
                self.hello = Some((hello, body.to_vec()));
                Ok(None)
            }
            (FrameKind::Proof, Some((hello, bytes)), Some(secret)) => {
                let parts = bound(&[bytes, &self.nonce], &self.binding);
                let matched = secret.accepted().find(|secret| secret.is_proof(CONNECTS, &parts, body));
                self.secret = Some(matched.ok_or(DIFFERS)?);
                Ok(Some(hello.clone()))
            }
            _ => Err(ORDER),
        }
    }

    /// Appends the answer that opens the link.
    pub fn accept(&self, ack: &HelloAck, out: &mut Vec<u8>) {
        let mut body = Vec::new();
        ack.put(&mut body);
        frame::put(out, FrameKind::HelloAck, |out| {
            out.extend_from_slice(&body);
            if let (Some(secret), Some((_, hello))) = (self.secret, &self.hello) {
                let parts = bound(&[hello, &self.nonce, &body], &self.binding);
                out.extend_from_slice(&secret.prove(ANSWERS, &parts));
            }
        });
    }
}

/// Returns what a proof covers: `parts`, and then the channel binding if the link has TLS.
fn bound<'a>(parts: &[&'a [u8]], binding: &'a Option<ChannelBinding>) -> Vec<&'a [u8]> {
    parts.iter().copied().chain(binding.iter().map(|binding| &binding[..])).collect()
}

/// Appends the answer that refuses a link.
pub fn refuse(why: &str, out: &mut Vec<u8>) {
    frame::put(out, FrameKind::HelloRefuse, |out| out.extend_from_slice(why.as_bytes()));
}

/// A node's answer to a probe, from which a new cluster is formed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeAck {
    /// The node's id.
    pub node: String,
    /// The id of the node's data folder.
    pub store_id: u128,
    /// Hash of the membership in its config file.
    pub config_hash: u64,
    /// The cluster map it has, as JSON; empty when its data folder is empty.
    pub map: Vec<u8>,
}

framed!(ProbeAck { store_id, config_hash, node, map });

/// A cluster tells a member that has not joined yet where to find it. The member's own file may list none of its nodes.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Invitation {
    /// The cluster's name.
    pub name: String,
    /// The cluster's id.
    pub cluster_id: u128,
    /// The nodes of the meta group, with their peer addresses.
    pub voters: Vec<(ringfort_ring::NodeId, String)>,
}

#[cfg(test)]
mod tests;
