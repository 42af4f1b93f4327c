//! The replies and reports that a worker sends on the links of proxies.

use super::PortTable;
use crate::shard::{Group, Origin};
use crate::worker::replies::{LargeReply, LinkReplies};
use bytes::Bytes;
use ringfort_ring::PartitionId;
use ringfort_store::KEYS_BYTES_MAX;
use ringfort_wire::distributed::{HoldReport, WAITING_REQUESTS_MAX};
use ringfort_wire::request::{Reply, Status};
use ringfort_wire::working::{Overdue, Working};
use std::collections::VecDeque;

const REPLY_TOO_LARGE: &[u8] = b"-ERR the reply is too large; ask for fewer keys at once\r\n";

/// A proxy's link.
#[derive(Debug, Default)]
pub(in crate::worker) struct Link {
    /// The newest feature level that the proxy knows.
    pub(in crate::worker) level: u16,
    /// Received bytes that do not form a whole frame yet.
    pub(in crate::worker) input: Vec<u8>,
    /// Replies that wait to be sent.
    pub(in crate::worker) replies: LinkReplies,
    /// Number of unanswered requests, which is the credit in use.
    pub(in crate::worker) unanswered: usize,
    /// Requests by which the proxy may exceed its credit, because so many were reported to wait for slots.
    pub(in crate::worker) extra_credit: usize,
    /// The last attempt to split for which the other end has nothing open.
    pub(in crate::worker) quiet_attempt: u64,
}

impl Link {
    /// The link of a proxy that knows feature levels up to `level`.
    pub(in crate::worker) fn new(level: u16) -> Self {
        let mut link = Self { level, ..Self::default() };
        link.replies.reports_late_replies = level >= ringfort_resp::level::KNOWN_BLOCKS;
        link
    }
}

impl PortTable {
    pub(super) fn link_reply_large(&mut self, link: u64, id: u64, pieces: impl Into<VecDeque<Bytes>>) {
        let Some(state) = self.links.get_mut(link) else { return };
        if state.replies.is_flushed() {
            self.touched_links.push(link);
        }
        state.replies.put_large(LargeReply::new(id, pieces));
        state.unanswered = state.unanswered.saturating_sub(1);
    }

    pub(super) fn link_reply(&mut self, link: u64, reply: &Reply<'_>) {
        let Some(state) = self.links.get_mut(link) else { return };
        if state.replies.is_flushed() {
            self.touched_links.push(link);
        }
        match reply.status {
            // A reply that fits in no frame becomes an error, so that it brings down neither the node nor the link.
            Status::Done(bytes) | Status::Refused(bytes) if bytes.len() > KEYS_BYTES_MAX => {
                let reply = Reply { id: reply.id, status: Status::Refused(REPLY_TOO_LARGE) };
                state.replies.put(&reply, &self.limits);
            }
            _ => state.replies.put(reply, &self.limits),
        }
        state.unanswered = state.unanswered.saturating_sub(1);
        self.has_congested_links |= state.replies.is_congested(&self.limits);
    }

    /// The replies queued for `origin`, if it is a link that makes enough progress to be waited for.
    pub(super) fn progressing_link(&self, origin: Origin) -> Option<&LinkReplies> {
        let Origin::Link { link, .. } = origin else { return None };
        self.links.get(link).map(|state| &state.replies).filter(|replies| replies.may_be_awaited())
    }

    /// Stops waiting for the slow links that hold up the clients of others in one of these groups.
    pub(in crate::worker) fn free_bystanders<'a>(&mut self, groups: impl Iterator<Item = &'a Group>) {
        if !self.has_congested_links {
            return;
        }
        for group in groups {
            if let Some(Origin::Link { link, .. }) = group.awaited_origin(self)
                && group.has_bystanders(self)
                && let Some(state) = self.links.get_mut(link)
            {
                state.replies.note_others_waiting();
            }
        }
    }

    /// Measures the progress of every link, and checks whether any is still congested.
    pub(in crate::worker) fn check_progress(&mut self) {
        self.has_congested_links = false;
        for link in self.links.keys() {
            let Some(state) = self.links.get_mut(link) else { continue };
            state.replies.check_progress(&self.limits);
            self.has_congested_links |= state.replies.is_congested(&self.limits);
        }
    }

    /// Reports to the proxies that a partition is running a long command.
    pub(in crate::worker) fn report_working(
        &mut self,
        partition: PartitionId,
        overdue: Option<Overdue>,
        is_killable: bool,
    ) {
        let working = match overdue {
            Some(_) if !is_killable => Working::Unkillable(partition),
            Some(overdue) => Working::Overdue(partition, overdue),
            None => Working::Partition(partition),
        };
        // Report even to a link without requests: a lane that is between two attempts has none here, but its
        // deadlines must be extended too.
        for link in self.links.keys() {
            self.report(link, working);
        }
    }

    /// Sends a report of held slots. Returns `false` if the link is congested.
    pub(in crate::worker) fn report_holds(&mut self, link: u64, report: &HoldReport) -> bool {
        let Some(state) = self.links.get_mut(link) else { return false };
        let is_sent = state.replies.put_report(&self.limits, |out| report.encode(out));
        if is_sent {
            state.extra_credit = WAITING_REQUESTS_MAX.min(state.extra_credit + report.waiting.len());
            self.touched_links.push(link);
        }
        is_sent
    }

    /// Sends a report, unless the link is congested. The replies that it concerns follow in any case.
    pub(in crate::worker) fn report(&mut self, link: u64, working: Working) {
        if let Some(state) = self.links.get_mut(link)
            && state.replies.put_working(working, &self.limits)
        {
            self.touched_links.push(link);
        }
    }

    /// Reports to the proxies which of their requests only wait for other replies to be sent.
    pub(in crate::worker) fn report_sending(&mut self) {
        for link in self.links.keys() {
            let Some(state) = self.links.get_mut(link) else {
                continue;
            };
            for working in state.replies.delayed() {
                if state.replies.put_working(working, &self.limits)
                    && self.touched_links.last() != Some(&link)
                {
                    self.touched_links.push(link);
                }
            }
        }
    }

    /// Records that the proxy has consumed a part of a large reply, so that the next may follow.
    pub(in crate::worker) fn part_taken(&mut self, link: u64) {
        if let Some(state) = self.links.get_mut(link) {
            state.replies.part_taken();
            self.touched_links.push(link);
        }
    }

    /// Drops the rest of a large reply that the proxy no longer wants, so that the next reply may follow.
    pub(in crate::worker) fn drop_rest(&mut self, link: u64, id: u64) {
        if let Some(state) = self.links.get_mut(link) {
            state.replies.drop_rest(id);
            self.touched_links.push(link);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::limits::Limits;
    use crate::worker::leaders::Leaders;
    use ringfort_ring::NodeId;
    use std::sync::Arc;

    /// Drains a link's output, and returns its length.
    fn flush(ports: &mut PortTable, link: u64) -> usize {
        let replies = &mut ports.links.get_mut(link).unwrap().replies;
        let mut sent = 0;
        while let (output @ [_, ..], _) = replies.output(&Limits::USUAL) {
            let count = output.len();
            replies.sent(count);
            sent += count;
        }
        sent
    }

    #[test]
    fn a_small_reply_is_sent_by_the_turn_while_a_part_of_a_bulk_reply_waits() {
        let mut ports = PortTable::new(0, Limits::USUAL, Arc::new(Leaders::new(NodeId("n1".into()))));
        let link = ports.links.insert(Link::default());
        let value = Bytes::from(vec![b'v'; 32 * Limits::USUAL.large_reply_bytes]);
        ports.link_reply_large(link, 1, [Bytes::from_static(b"head"), value, Bytes::from_static(b"\r\n")]);
        assert_eq!(std::mem::take(&mut ports.touched_links), [link]);
        assert_eq!(flush(&mut ports, link), 0, "it waits until it is let");
        for id in 2..4 {
            ports.link_reply(link, &Reply { id, status: Status::Done(b"+OK\r\n") });
            assert_eq!(std::mem::take(&mut ports.touched_links), [link]);
            assert_ne!(flush(&mut ports, link), 0);
        }
        // What the proxy has taken makes room for the next part.
        ports.part_taken(link);
        assert_eq!(ports.touched_links, [link]);
    }
}
