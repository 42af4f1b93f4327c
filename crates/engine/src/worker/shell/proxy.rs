//! Runs one worker of the node's proxy on this worker's thread.
//!
//! The proxy reads from the node's replicas directly ([`LocalReplicas`](ringfort_proxy::LocalReplicas)). Everything else
//! takes its usual way through lanes and links, except that the links to this node's workers are buffers in memory.
//! Credit bounds the requests in those buffers, as it does on a socket.

use super::Shell;
use crate::clock::Clock as _;
use ringfort_ordered::OrderedMap;
use ringfort_proxy::server::{NewWorker, ProxyWorker};
use ringfort_resp::level;
use ringfort_session::link::LinkId;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Context;

/// Bytes of replies in a worker's inbox at which the other workers keep further ones, as they would for a full socket.
const QUEUED_BYTES_MAX: usize = 1 << 20;

/// What a worker receives for its proxy, or from that of any worker.
#[derive(Debug)]
pub(super) enum ProxyInput {
    Start(NewWorker),
    /// Frames from the proxy of this worker. The first ones, which may be none, open the link.
    Requests(u16, Vec<u8>),
    /// Frames for the receiver's proxy from this worker.
    Replies(u16, Vec<u8>),
    /// The proxy of this worker has closed its link.
    Closed(u16),
    /// A worker has dropped the link of the receiver's proxy.
    Dropped,
}

/// A worker's proxy, and its ends of the links in memory.
#[derive(Debug, Default)]
pub(super) struct HostedProxy {
    worker: Option<ProxyWorker>,
    /// The proxy's link to worker 0 of this node, while its links in memory are up.
    link: Option<LinkId>,
    /// For each worker of this node, the bytes from it that do not form a whole frame yet.
    input: Vec<Vec<u8>>,
    /// The id in this worker's core of the link from each worker's proxy.
    served: OrderedMap<u16, u64>,
}

impl Shell {
    /// Lets the proxy read its clients, and passes their commands on, before the core's turn.
    pub(super) fn proxy_receive(&self, proxy: &mut HostedProxy) {
        while let Some(input) = self.inbox.proxy_queue.pop() {
            self.take_proxy_input(proxy, input);
        }
        let Some(worker) = &mut proxy.worker else { return };
        let now_us = worker.receive();
        if proxy.link.is_none()
            && let Some(first) = worker.local_link()
        {
            self.open_local_links(proxy, first, now_us);
        }
        self.proxy_turn(proxy, now_us);
    }

    /// Passes the core's replies to the proxies, and lets this worker's proxy answer its clients, after the core's turn.
    pub(super) fn proxy_send(&self, proxy: &mut HostedProxy, cx: &mut Context<'_>) {
        let mut next = 0;
        while let Some((&to, &link)) = proxy.served.range(next..).next() {
            next = to + 1;
            let Some(queued) = self.inboxes.get(usize::from(to)).map(|inbox| &inbox.proxy_reply_bytes) else {
                continue;
            };
            if QUEUED_BYTES_MAX <= queued.load(Relaxed) {
                continue;
            }
            let replies = self.take_link_output(link);
            if !replies.is_empty() {
                queued.fetch_add(replies.len(), Relaxed);
                self.send_local(proxy, to, ProxyInput::Replies(self.worker, replies));
            }
        }
        let Some(now_us) = proxy.worker.as_ref().map(ProxyWorker::now_us) else { return };
        if self.proxy_turn(proxy, now_us) {
            self.inbox.turns.request();
        }
        if proxy.worker.as_mut().is_some_and(|worker| worker.send(now_us, cx).is_ready()) {
            self.close_local_links(proxy);
            proxy.worker = None;
        }
    }

    pub(super) fn publish_port_commands(&self, proxy: &HostedProxy) {
        let commands = proxy.worker.as_ref().map_or(0, |worker| worker.core().executed());
        self.shared.published_by(self.worker).port_commands.store(commands, Relaxed);
    }

    /// Runs a turn of the proxy, and sends its frames for this node. Returns whether this worker's core has got any.
    fn proxy_turn(&self, proxy: &mut HostedProxy, now_us: u64) -> bool {
        let Some(worker) = &proxy.worker else { return false };
        worker.core().serve_local_reads(now_us, &mut *self.core.borrow_mut());
        worker.core().turn(now_us);
        let mut has_own = false;
        for to in 0..self.shared.workers {
            let (Some(worker), Some(first)) = (&proxy.worker, proxy.link) else { break };
            let mut requests = Vec::new();
            worker.core().take_link_output(LinkId { worker: to, ..first }, &mut requests);
            if !requests.is_empty() {
                has_own |= to == self.worker;
                self.send_local(proxy, to, ProxyInput::Requests(self.worker, requests));
            }
        }
        has_own
    }

    /// Takes all that the core has for a link, with at most one part of a bulk reply, so that other replies pass it.
    fn take_link_output(&self, link: u64) -> Vec<u8> {
        let (mut core, mut bytes) = (self.core.borrow_mut(), Vec::new());
        core.link_let_bulk(link);
        while let (output @ [_, ..], _) = core.link_output(link) {
            bytes.extend_from_slice(output);
            let count = output.len();
            core.link_sent(link, count, self.clock.now());
        }
        if core.link_has_bulk(link) {
            self.inbox.turns.request();
        }
        bytes
    }

    fn send_local(&self, proxy: &mut HostedProxy, to: u16, input: ProxyInput) {
        match self.inboxes.get(usize::from(to)) {
            Some(inbox) if to != self.worker => inbox.push_for_proxy(input),
            _ => self.take_proxy_input(proxy, input),
        }
    }

    fn take_proxy_input(&self, proxy: &mut HostedProxy, input: ProxyInput) {
        match input {
            ProxyInput::Start(new) => {
                let (turns, pace) = (Arc::clone(&self.inbox.turns), Rc::clone(&self.pace));
                proxy.worker = Some(ProxyWorker::start(new, turns, pace, Some(self.node.clone())));
            }
            ProxyInput::Requests(from, bytes) => {
                let link = *proxy
                    .served
                    .entry(from)
                    .or_insert_with(|| self.core.borrow_mut().link_open(level::NEWEST));
                let taken = self.core.borrow_mut().link_data(link, &bytes, self.clock.now());
                if let Err(error) = taken {
                    ringfort_net::event!(ERROR, %error, "the link of the node's own proxy is dropped");
                    self.send_local(proxy, from, ProxyInput::Dropped);
                }
            }
            ProxyInput::Replies(from, bytes) => {
                let queued = self.inbox.proxy_reply_bytes.fetch_sub(bytes.len(), Relaxed);
                if QUEUED_BYTES_MAX <= queued && queued - bytes.len() < QUEUED_BYTES_MAX {
                    self.inboxes.iter().for_each(|inbox| inbox.turns.request());
                }
                let (Some(worker), Some(first)) = (&proxy.worker, proxy.link) else { return };
                let input = &mut proxy.input[usize::from(from)];
                match input.is_empty() {
                    true => *input = bytes,
                    false => input.extend_from_slice(&bytes),
                }
                let taken = worker.core().link_data(LinkId { worker: from, ..first }, input, worker.now_us());
                match taken {
                    Ok(count) => *input = input[count..].to_vec(),
                    Err(error) => {
                        ringfort_net::event!(ERROR, %error, "the node's own proxy drops a link");
                        self.close_local_links(proxy);
                    }
                }
            }
            ProxyInput::Closed(from) => {
                if let Some(link) = proxy.served.remove(&from) {
                    self.core.borrow_mut().link_close(link);
                }
            }
            ProxyInput::Dropped => self.close_local_links(proxy),
        }
    }

    fn open_local_links(&self, proxy: &mut HostedProxy, first: LinkId, now_us: u64) {
        let workers = self.shared.workers;
        (proxy.link, proxy.input) = (Some(first), vec![Vec::new(); usize::from(workers)]);
        for to in 0..workers {
            if let Some(worker) = &proxy.worker {
                worker.core().link_up(LinkId { worker: to, ..first }, workers, now_us);
            }
            self.send_local(proxy, to, ProxyInput::Requests(self.worker, Vec::new()));
        }
    }

    /// Closes the proxy's links in memory for good. If the proxy goes on, it connects over sockets, where a link that
    /// fails can be opened again without mixing old and new frames.
    fn close_local_links(&self, proxy: &mut HostedProxy) {
        let Some(first) = proxy.link.take() else { return };
        for to in 0..self.shared.workers {
            if let Some(worker) = &proxy.worker {
                worker.core().link_down(LinkId { worker: to, ..first }, worker.now_us());
            }
            self.send_local(proxy, to, ProxyInput::Closed(self.worker));
        }
        proxy.worker.iter().for_each(ProxyWorker::forget_local_node);
    }
}
