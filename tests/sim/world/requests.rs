//! Checks that nodes answer every request of a proxy or a hub.

use super::World;
use crate::laws::answered_request;
use crate::net::Use;
use ringfort_ordered::OrderedMap;
use ringfort_wire::hello::Channel;
use ringfort_wire::request::ReplyPart;
use ringfort_wire::{FrameKind, Reply, Request, frame};

/// The arrival time of each unanswered request, by its connection, the life of that connection, and its id.
pub(super) type Unanswered = OrderedMap<(usize, u64, u64), u64>;

impl World {
    /// Records the requests and replies in a packet that has arrived at either end of a connection.
    pub(super) fn follow_requests(&mut self, conn: usize, mut bytes: &[u8]) {
        if !matches!(self.conns[conn].what, Use::Requests { .. } | Use::Hub { .. }) {
            return;
        }
        let life = self.conns[conn].life;
        while let Ok(Some(f)) = frame::next(bytes, Channel::Requests) {
            bytes = &bytes[f.consumed..];
            match f.kind {
                FrameKind::Request => {
                    self.unanswered.insert((conn, life, Request::decode(f.body).unwrap().id), self.now)
                }
                FrameKind::Reply => self.unanswered.remove(&(conn, life, Reply::decode(f.body).unwrap().id)),
                FrameKind::ReplyPart => {
                    self.unanswered.remove(&(conn, life, ReplyPart::decode(f.body).unwrap().id))
                }
                _ => None,
            };
        }
    }

    /// Checks that no request on a connection that is still up has waited for `healthy_us`.
    pub(super) fn check_requests(&self, healthy_us: u64) -> Result<(), String> {
        for (&(conn, life, id), since) in &self.unanswered {
            if self.conns[conn].life == life {
                answered_request(self.now - since, healthy_us)
                    .map_err(|violation| format!("{violation}: {id} on connection {conn}"))?;
            }
        }
        Ok(())
    }
}
