//! Matches the requests of proxies with their replies, and checks that the reply to a write never changes.

use super::Invariants;
use crate::laws;
use ringfort_wire::hello::Channel;
use ringfort_wire::many::{self, ReadMany};
use ringfort_wire::request::{Request, RequestKind, Status};
use ringfort_wire::{FrameKind, GroupId, Reply, Version, frame};
use std::iter::once;
use twox_hash::XxHash3_64;

impl Invariants {
    /// Records the writes and reads that a node receives from a proxy.
    pub(crate) fn record_requests(&mut self, conn: usize, life: u64, mut bytes: &[u8]) {
        while let Ok(Some(f)) = frame::next(bytes, Channel::Requests) {
            bytes = &bytes[f.consumed..];
            if f.kind == FrameKind::Request
                && let Ok(request) = Request::decode(f.body)
            {
                if request.kind == RequestKind::Write {
                    let write = (GroupId(request.partition.0 + 1), request.session, request.seq);
                    self.asked.insert((conn, life, request.id), write);
                } else if let Some(logs) = &mut self.logs {
                    logs.follow_read((conn, life, request.id), &request);
                    logs.follow_parts((conn, life, request.id), once((request.partition, request.command)));
                }
            } else if f.kind == FrameKind::ReadMany
                && let (Ok(bundle), Some(logs)) = (ReadMany::decode(f.body), &mut self.logs)
            {
                logs.follow_parts((conn, life, bundle.id), many::parts(bundle.parts));
            }
        }
    }

    /// Checks a reply to a proxy. A write always gets the same reply, however often it is sent and whichever replica
    /// answers.
    pub(crate) fn check_reply(&mut self, conn: usize, life: u64, reply: &Reply<'_>) -> Result<(), String> {
        if let Some(logs) = &mut self.logs {
            logs.follow_reply((conn, life, reply.id), reply.status);
            if let (Some(observer), Status::Done(bytes)) = (&mut logs.pipelines, reply.status) {
                // A reply with a version never starts like the answers to a bundle.
                let parts = many::answers(bytes).map(|answer| answer.map(|answer| answer.reply));
                let replies = Version::split(bytes).map(|_| Some(bytes)).into_iter().chain(parts);
                observer
                    .check_replies((conn, life, reply.id), replies)
                    .map_err(|violation| violation.to_string())?;
            }
        }
        let Some((group, session, seq)) = self.asked.remove(&(conn, life, reply.id)) else { return Ok(()) };
        let Status::Done(bytes) = reply.status else { return Ok(()) };
        // A reply that is no longer stored cannot be compared.
        if session == 0 || bytes.starts_with(b"-ERR outcome unknown") {
            return Ok(());
        }
        let hash = XxHash3_64::oneshot(bytes);
        let first = *self.told.entry((group, session, seq)).or_insert(hash);
        laws::stable_reply(session, seq, first, hash).map_err(|v| format!("{v} in {group}"))
    }
}
