//! Stamps, by which a hub puts the keyspace events of several partitions into the order of their connection
//! (`docs/internals/message-order.md#keyspace-events`). They need feature level 11.
//!
//! A stamp travels [behind the arguments](CommandBody::add_stamp) of a write, and changes nothing that is replicated.

use crate::frame::Reader;
use crate::request::CommandBody;
use ringfort_resp::{Command, Protocol};

/// The place of a write among those of its connection: id (8), parts (2), the number of previous ids (2), those ids (8 each),
/// and the ranks (4 each).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Stamp<'a> {
    /// Names the command or transaction. It is random, and never 0.
    pub id: u64,
    /// The number of partitions that *announce* the id once they have sent its events; 0 if this write does not.
    pub parts: u16,
    /// The ids whose events come first, one for each connection that has lately written.
    pub previous: &'a [[u8; 8]],
    /// The order of the events within the id: one rank for the whole write, or one for each of its keys.
    pub ranks: &'a [[u8; 4]],
}

impl<'a> Stamp<'a> {
    /// Returns the encoded stamp.
    pub fn encode(&self) -> Vec<u8> {
        let counts = [self.parts, self.previous.len() as u16].map(u16::to_le_bytes);
        [
            &self.id.to_le_bytes(),
            counts.as_flattened(),
            self.previous.as_flattened(),
            self.ranks.as_flattened(),
        ]
        .concat()
    }

    /// Decodes a stamp; `None` if it is malformed.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let mut r = Reader::new(bytes, "stamp");
        let (id, parts, count) = (r.u64().ok()?, r.u16().ok()?, r.u16().ok()?);
        let (previous, ranks) = r.rest().split_at_checked(8 * usize::from(count))?;
        Some(Self { id, parts, previous: previous.as_chunks().0, ranks: ranks.as_chunks().0 })
    }

    /// Encodes an *announcement*: a command among the writes of a transaction that has only this stamp, and no reply.
    pub fn announcement(&self) -> Vec<u8> {
        let mut command = Vec::new();
        CommandBody::encode(
            &mut command,
            Command::Ping as u16,
            Protocol::Resp2,
            core::iter::empty::<&[u8]>(),
        );
        CommandBody::add_stamp(&mut command, &self.encode());
        command
    }

    /// Whether an encoded write of a transaction is an [announcement](Self::announcement).
    #[inline]
    pub fn is_announcement(command: &[u8]) -> bool {
        command.starts_with(&(Command::Ping as u16).to_le_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamp_hides_between_the_arguments_and_the_rights() {
        let (stamp, mut command) =
            (Stamp { id: 7, parts: 2, previous: &[[1; 8]], ranks: &[[2; 4]; 3] }, Vec::new());
        CommandBody::encode(&mut command, Command::Eval as u16, Protocol::Resp2, [b"a", b"0"].iter());
        CommandBody::append_rights(&mut command, 0, b"rights");
        CommandBody::add_stamp(&mut command, &stamp.encode());
        let body = CommandBody::decode(&command).unwrap();
        assert_eq!(
            (&body.args().unwrap()[..], body.rights()),
            (&[&b"a"[..], b"0"][..], Some(&b"rights"[..]))
        );
        assert_eq!(body.stamp().and_then(Stamp::decode), Some(stamp));
    }
}
