//! Decodes the frames that a node sends on a link.

use super::Proxy;
use ringfort_session::link::LinkId;
use ringfort_wire::hello::Channel;
use ringfort_wire::internal::{FrameKind, WorkerReport, next_frame};
use ringfort_wire::request::ReplyPart;
use ringfort_wire::{Reply, WireError};

impl Proxy {
    /// Handles the complete frames at the start of `bytes`, and returns their total length.
    ///
    /// # Errors
    /// A frame is malformed, or does not belong on a link for requests. The caller should drop the link.
    pub fn link_data(&mut self, link: LinkId, bytes: &[u8], now_us: u64) -> Result<usize, WireError> {
        let mut consumed = 0;
        self.link_received(link, now_us);
        while let Some(frame) = next_frame(&bytes[consumed..], Channel::Requests)? {
            match frame.kind {
                FrameKind::Reply => self.link_reply(link, &Reply::decode(frame.body)?, now_us),
                FrameKind::ReplyPart => {
                    drop(self.link_part(link, &ReplyPart::decode(frame.body)?, now_us)?)
                }
                FrameKind::Leads => self.link_leads(link, frame.body, now_us)?,
                FrameKind::HubEvent => self.link_hub_event(link, frame.body, now_us)?,
                FrameKind::WorkerStats => self.link_worker_stats(link, frame.body)?,
                FrameKind::Working => self.link_working(link, frame.body, now_us)?,
                kind => return Err(WireError::UnknownKind(kind.number())),
            }
            consumed += frame.consumed;
        }
        Ok(consumed)
    }

    /// Handles a [`Leads`](ringfort_wire::leads::Leads) frame, in which a worker announces the partitions that it leads.
    ///
    /// # Errors
    /// The frame is malformed. The caller should drop the link.
    pub fn link_leads(&mut self, link: LinkId, body: &[u8], now_us: u64) -> Result<(), WireError> {
        self.set_now(now_us);
        self.upstream.handle_leads(link, body)
    }

    /// Handles a frame of [worker stats](ringfort_wire::worker_stats).
    ///
    /// # Errors
    /// The frame is malformed. The caller should drop the link.
    pub fn link_worker_stats(&mut self, link: LinkId, body: &[u8]) -> Result<(), WireError> {
        WorkerReport::decode(body).map(|report| self.upstream.handle_worker_report(link, report))
    }
}
