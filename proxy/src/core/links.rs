//! The links to the nodes: tracks which are up, hands out their output and decodes the frames that arrive.

use super::Proxy;
use crate::upstream::WantedLink;
use ringfort_session::Answer;
use ringfort_session::link::LinkId;
use ringfort_wire::distributed::HoldReport;
use ringfort_wire::hello::Channel;
use ringfort_wire::request::ReplyPart;
use ringfort_wire::worker_report::{WorkerReport, level10};
use ringfort_wire::working::Working;
use ringfort_wire::{FrameKind, Reply, WireError, frame};

impl Proxy {
    /// The links that the shell should keep open.
    pub fn wanted_links(&self) -> Vec<WantedLink> {
        self.upstream.wanted_links()
    }

    /// Whether [`Proxy::wanted_links`] may have changed since the last call.
    pub(crate) fn take_links_changed(&mut self) -> bool {
        self.upstream.take_links_changed()
    }

    /// Marks a link as up after its handshake. The node has `workers` workers. Returns `false` if the link is unusable
    /// and should be closed.
    pub fn link_up(&mut self, link: LinkId, workers: u16, now_us: u64) -> bool {
        self.set_now(now_us);
        let is_used = self.upstream.link_up(link, workers);
        if is_used {
            self.hub.link_up(link, self.upstream.node_id(link).clone(), workers);
        }
        is_used
    }

    /// Handles the loss of a link. Its unsent output is dropped, and its unanswered requests are retried.
    pub fn link_down(&mut self, link: LinkId, now_us: u64) {
        self.set_now(now_us);
        self.upstream.link_down(link);
        self.hub.link_down(link);
    }

    /// Moves the frames to send on a link to the end of `out`.
    pub fn take_link_output(&mut self, link: LinkId, out: &mut Vec<u8>) {
        if let Some(output) = self.upstream.link_output(link) {
            if out.is_empty() {
                core::mem::swap(out, output);
            } else {
                out.append(output);
            }
        }
    }

    /// Links with frames to send.
    pub fn links_with_output(&self) -> Vec<LinkId> {
        self.upstream.links_with_output().collect()
    }

    /// Resets a link's silence timer, because bytes arrived. They need not complete a frame.
    pub(crate) fn link_received(&mut self, link: LinkId, now_us: u64) {
        self.set_now(now_us);
        self.upstream.link_received(link);
    }

    /// Handles the complete frames at the start of `bytes`, and returns their total length.
    ///
    /// # Errors
    /// A frame is malformed, or does not belong on a link for requests. The caller should drop the link.
    pub fn link_data(&mut self, link: LinkId, bytes: &[u8], now_us: u64) -> Result<usize, WireError> {
        let mut consumed = 0;
        self.link_received(link, now_us);
        while let Some(frame) = frame::next(&bytes[consumed..], Channel::Requests)? {
            match frame.kind {
                FrameKind::Reply => self.link_reply(link, &Reply::decode(frame.body)?, now_us),
                FrameKind::ReplyPart => {
                    drop(self.link_part(link, &ReplyPart::decode(frame.body)?, now_us)?)
                }
                FrameKind::Leads => self.link_leads(link, frame.body, now_us)?,
                FrameKind::HubEvent => self.link_hub_event(link, frame.body, now_us)?,
                FrameKind::WorkerReport => self.link_report(link, WorkerReport::decode(frame.body)?),
                FrameKind::WorkerStats => self.link_report(link, level10::decode(frame.body)?),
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

    /// Handles a worker's report of its counters and sizes.
    pub fn link_report(&mut self, link: LinkId, report: WorkerReport) {
        self.upstream.handle_worker_report(link, report);
    }

    /// Handles a [`Working`](ringfort_wire::FrameKind::Working) frame, in which a leader reports progress.
    ///
    /// # Errors
    /// The frame is malformed. The caller should drop the link.
    pub fn link_working(&mut self, link: LinkId, body: &[u8], now_us: u64) -> Result<(), WireError> {
        if HoldReport::is_in(body) {
            return HoldReport::decode(body).map(|report| self.follow_hold_report(link, report, now_us));
        }
        let working = Working::decode(body)?;
        self.set_now(now_us);
        if let Working::Accepted(request) = working {
            self.answer_accepted(link, request);
            return Ok(());
        }
        if let Working::Timing(timing) = working {
            self.shared.add_link_timing(link, timing);
            return Ok(());
        }
        if let Working::Request(request) | Working::Late(request) = working {
            self.follow_awaited_reply(link, request, matches!(working, Working::Late(_)));
        }
        if let Working::Cost(cost) = working {
            self.shared.add_cost(cost);
            return Ok(());
        }
        for (origin, error) in self.upstream.working(link, working) {
            self.deliver(origin, Answer::Copied(error));
        }
        Ok(())
    }
}
