//! The proxies that a node knows, and the node's end of their links.

use super::{HEARTBEAT_INTERVAL, NODE_TIMEOUT, send};
use crate::link::Link;
use crate::system::{until_next, wall_us};
use core::cell::{Cell, RefCell};
use core::time::Duration;
use ringfort_session::{Event, EventKind, NodeFrame, ProxyAnswer, ProxyIdentity, Query, QueryFrame};
use ringfort_wire::FrameKind;
use std::io;
use std::rc::Rc;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

/// How long a query waits for a proxy. Later queries do not wait for it at all until it has answered.
const PROXY_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long a running proxy may take to register again: twice its pause between two attempts.
const REGISTRATION_WAIT: Duration = Duration::from_secs(1);
/// How long the link of a silent proxy stays open.
const SILENCE_MAX: Duration = Duration::from_secs(3600);
/// How long after its last answer a proxy is named whose link has ended without an announced stop, s.
const LOST_KEPT_S: u64 = 600;
/// Most proxies that a node knows. At the limit it forgets the lost ones, and then refuses others.
const PROXIES_MAX: usize = 4096;
/// Most queries that wait for one proxy. For further ones it counts as silent.
const QUEUED_MAX: usize = 256;
const IDENTITY_BYTES_MAX: usize = 1024;

/// An encoded query, and where its answer goes.
type Request = (Rc<[u8]>, oneshot::Sender<ProxyAnswer>);

/// The proxies that have a link to this node, or have recently lost it.
#[derive(Debug)]
pub struct ProxyRegistry {
    proxies: RefCell<Vec<Rc<KnownProxy>>>,
    /// When this node started, or a proxy last lost its link. A proxy that lives registers soon after.
    incomplete_at: Cell<Instant>,
}

impl Default for ProxyRegistry {
    fn default() -> Self {
        Self { proxies: RefCell::default(), incomplete_at: Instant::now().into() }
    }
}

#[derive(Debug)]
struct KnownProxy {
    identity: ProxyIdentity,
    /// Closed once the link has ended.
    requests: mpsc::Sender<Request>,
    /// When the proxy last answered, s since 1970.
    heard_s: Cell<u64>,
    /// When the unanswered frame was sent, if there is one.
    asked_at: Cell<Option<Instant>>,
}

impl ProxyRegistry {
    /// Takes over a link on which a proxy has sent `hello`, until the proxy stops.
    ///
    /// # Errors
    /// The link has ended, or the proxy is refused.
    pub async fn register(&self, link: Link, hello: &[u8]) -> io::Result<()> {
        let identity = serde_json::from_slice(&hello[..hello.len().min(IDENTITY_BYTES_MAX)])?;
        let (requests, queue) = mpsc::channel(QUEUED_MAX);
        let proxy =
            Rc::new(KnownProxy { identity, requests, heard_s: now_s().into(), asked_at: None.into() });
        self.insert(&proxy)?;
        if let Err(error) = proxy.relay(link, queue).await {
            self.incomplete_at.set(Instant::now());
            self.record_if_lost(&proxy.identity).await;
            return Err(error);
        }
        self.proxies.borrow_mut().retain(|known| !Rc::ptr_eq(known, &proxy));
        Ok(())
    }

    /// Records the loss of a proxy whose link has failed, unless it registers again: this node may have been paused.
    async fn record_if_lost(&self, proxy: &ProxyIdentity) {
        let failed_ms = wall_us() / 1000;
        sleep(2 * REGISTRATION_WAIT).await;
        let is_linked =
            |known: &Rc<KnownProxy>| known.identity.port_id == proxy.port_id && !known.requests.is_closed();
        // The loss of a node's proxy port is that of the node, which has its own event.
        if !proxy.is_in_node && !self.proxies.borrow().iter().any(is_linked) {
            Event::trouble(EventKind::Node, format!("proxy {} is lost", proxy.name), failed_ms).record();
        }
    }

    fn insert(&self, new: &Rc<KnownProxy>) -> io::Result<()> {
        let mut proxies = self.proxies.borrow_mut();
        let is_full = proxies.len() >= PROXIES_MAX;
        proxies.retain(|known| {
            let is_replaced = known.is_silent() && (is_full || known.identity.name == new.identity.name);
            known.identity.port_id != new.identity.port_id && !is_replaced
        });
        if proxies.len() >= PROXIES_MAX {
            return Err(io::Error::other("too many proxies"));
        }
        proxies.push(Rc::clone(new));
        Ok(())
    }

    /// Passes the query in `body` to the proxies. Sends their answers on `link`, and then the node's `own`.
    ///
    /// # Errors
    /// The query is invalid, or the link has ended.
    pub async fn answer(
        &self,
        link: &mut Link,
        body: &[u8],
        own: impl FnOnce(&QueryFrame) -> String,
    ) -> io::Result<()> {
        let frame: QueryFrame = serde_json::from_slice(body)?;
        if matches!(frame.query, Query::Disconnect(_)) || frame.query.controls_clients() {
            // The node would report success without having asked a proxy that is about to register.
            sleep_until(self.incomplete_at.get() + REGISTRATION_WAIT).await;
        }
        let own = own(&frame);
        let deadline = Instant::now() + PROXY_TIMEOUT;
        let mut reply = async |part: NodeFrame| {
            timeout(NODE_TIMEOUT, send(link, FrameKind::ClusterAnswer, &serde_json::to_vec(&part)?)).await?
        };
        for (proxy, answer) in self.pass_on(&frame, &body.into()) {
            let answer = match timeout_at(deadline, answer).await {
                Ok(Ok(answer)) => answer,
                _ => ProxyAnswer::Silent(proxy.heard_s.get()),
            };
            reply(NodeFrame::Proxy(proxy.identity.clone(), answer)).await?;
        }
        reply(NodeFrame::Own(own)).await
    }

    fn pass_on(
        &self,
        frame: &QueryFrame,
        body: &Rc<[u8]>,
    ) -> Vec<(Rc<KnownProxy>, oneshot::Receiver<ProxyAnswer>)> {
        let mut proxies = self.proxies.borrow_mut();
        proxies.retain(|proxy| {
            !proxy.requests.is_closed() || now_s().abs_diff(proxy.heard_s.get()) < LOST_KEPT_S
        });
        let is_asked = |proxy: &&Rc<KnownProxy>| match frame.query {
            _ if frame.except_port == Some(proxy.identity.port_id) => false,
            Query::ClientList | Query::Kill(_) if proxy.identity.is_cluster_port => false,
            // CLIENT LIST does not wait for every node, so it reaches the nodes' proxy ports like other proxies.
            Query::ClientList => true,
            Query::Activity | Query::ProxyActivity | Query::Disconnect(_) => !proxy.identity.is_in_node,
            // A proxy that has lost its link for good has died, and CLIENT LIST does not show it.
            Query::Kill(_) | Query::Pause(_) | Query::Unpause => !proxy.requests.is_closed(),
            Query::LargestKeys => false,
        };
        let ask = |proxy: &Rc<KnownProxy>| {
            let (sender, answer) = oneshot::channel();
            if !proxy.is_silent() {
                // A full queue drops the sender, which ends the wait for the answer.
                let _ = proxy.requests.try_send((Rc::clone(body), sender));
            }
            (Rc::clone(proxy), answer)
        };
        proxies.iter().filter(is_asked).map(ask).collect()
    }
}

impl KnownProxy {
    fn is_silent(&self) -> bool {
        self.requests.is_closed() || self.asked_at.get().is_some_and(|at| at.elapsed() >= PROXY_TIMEOUT)
    }

    /// Sends queries and heartbeats, one at a time. Returns `Ok` if the proxy announces its stop.
    async fn relay(&self, mut link: Link, mut queue: mpsc::Receiver<Request>) -> io::Result<()> {
        let last_frame = loop {
            let mut body = Vec::new();
            let (query, asker) = tokio::select! {
                biased;
                kind = link.read_frame(&mut body) => break kind?,
                request = queue.recv() => request.unzip(),
                // The heartbeats to all proxies share one wake-up.
                () = sleep(until_next(HEARTBEAT_INTERVAL)) => (None, None),
            };
            if asker.as_ref().is_some_and(oneshot::Sender::is_closed) {
                continue;
            }
            self.asked_at.set(Some(Instant::now()));
            send(&mut link, FrameKind::ClusterQuery, query.as_deref().unwrap_or_default()).await?;
            let kind = timeout(SILENCE_MAX, link.read_frame(&mut body)).await??;
            if kind != FrameKind::ClusterAnswer {
                break kind;
            }
            self.asked_at.set(None);
            self.heard_s.set(now_s());
            if let Some(asker) = asker {
                // The asker may have given up.
                let _ = asker.send(serde_json::from_slice(&body)?);
            }
        };
        if last_frame == FrameKind::ProxyHello {
            Ok(())
        } else {
            Err(io::Error::other("a frame of another kind"))
        }
    }
}

fn now_s() -> u64 {
    wall_us() / 1_000_000
}
