//! The peer port: accepts links, and decides which of them may open.
//!
//! Every link starts with a handshake. Control links are then served on the main thread, and all others go to their worker.

use super::control::Control;
use ringfort_cluster::folders::FolderState;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::failpoint::{self, Point};
use ringfort_engine::worker::shared::LINKS_MAX;
use ringfort_engine::worker::shell::refusals::STARTING;
use ringfort_engine::worker::shell::{AcceptedLink, Input};
use ringfort_net::event;
use ringfort_net::gate::{self, LevelTooLow, VersionTooOld};
use ringfort_net::system::spawn_local;
use ringfort_net::{faults, link, peer};
use ringfort_resp::level;
use ringfort_ring::NodeId;
use ringfort_session::open_files;
use ringfort_wire::hello::{Channel, Hello, HelloAck};
use std::cell::Cell;
use std::collections::VecDeque;
use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::AbortHandle;

/// Time that a new link has to complete its handshake.
const GREETING_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of handshakes in flight. One more aborts the oldest, so stalled connections cannot lock peers out.
const GREETINGS_MAX: usize = 1024;
/// Maximum number of handshakes in flight while the process is short of file descriptors.
const GREETINGS_RESERVED_MAX: usize = 32;
/// Minimum time between two warnings about refused links.
const WARNING_US: u64 = 5_000_000;

/// Why a node refuses a link. The peer gets the text.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error(transparent)]
    OldVersion(VersionTooOld),
    #[error("{}", level::too_old(who, *known, *needed))]
    UnknownLevel { who: String, known: u16, needed: u16 },
    #[error("{STARTING}")]
    Starting,
    #[error("{STARTING}: {0}")]
    OldLevel(LevelTooLow),
    #[error("this is cluster '{0}', not the one that the link is for")]
    OtherCluster(String),
    #[error("worker {0} does not run here")]
    NoSuchWorker(u16),
    #[error("node {0} is not a member")]
    NoMember(NodeId),
    #[error("node {0} is known by another data folder")]
    OtherFolder(NodeId),
    #[error("{LINKS_MAX} links are open here")]
    TooManyLinks,
}

/// The task of an accepted link whose handshake may still be in flight.
struct Greeting {
    task: AbortHandle,
    is_done: Rc<Cell<bool>>,
}

impl Greeting {
    fn is_in_flight(&self) -> bool {
        !self.is_done.get() && !self.task.is_finished()
    }
}

impl Control {
    /// Accepts links for as long as the node runs.
    pub(super) async fn serve(self: Rc<Self>, listener: TcpListener) {
        // Handshakes in flight, oldest first.
        let mut greetings: VecDeque<Greeting> = VecDeque::new();
        loop {
            match listener.accept().await {
                Ok((stream, _)) => {
                    greetings.retain(Greeting::is_in_flight);
                    let is_short = open_files::is_reserved(&stream);
                    let max = if is_short { GREETINGS_RESERVED_MAX } else { GREETINGS_MAX };
                    while greetings.len() >= max
                        && let Some(oldest) = greetings.pop_front()
                    {
                        oldest.task.abort();
                    }
                    let is_done = Rc::new(Cell::new(false));
                    let task = spawn_local(Rc::clone(&self).take(stream, Rc::clone(&is_done)));
                    greetings.push_back(Greeting { task: task.abort_handle(), is_done });
                    if is_short {
                        // An aborted task closes its socket only when it is next scheduled.
                        tokio::task::yield_now().await;
                    }
                }
                Err(error) => {
                    event!(WARN, %error, "the peer port cannot accept");
                    tokio::time::sleep(ringfort_net::accept::ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn take(self: Rc<Self>, stream: TcpStream, is_greeted: Rc<Cell<bool>>) {
        if let Err(error) = self.answer(stream, &is_greeted).await {
            event!(DEBUG, %error, "a link of the peer port ended");
        }
    }

    /// Runs the handshake, then serves a control link or passes any other link to its worker.
    async fn answer(&self, stream: TcpStream, is_greeted: &Cell<bool>) -> anyhow::Result<()> {
        failpoint::hit(Point::PeerAccept)?;
        let from = stream.peer_addr()?;
        let greeted =
            tokio::time::timeout(GREETING_TIMEOUT, link::accept(stream, self.secret.as_ref())).await?;
        let log_if_refused = |error: &io::Error| {
            if peer::is_refusal(error) {
                self.log_refusal(from, error);
            }
        };
        let (incoming, hello) = greeted.inspect_err(log_if_refused)?;
        is_greeted.set(true);
        faults::greeted(incoming.tcp(), &hello.node).await;
        let admitted = self
            .check_version(&hello)
            .inspect_err(|refusal| self.log_refusal(from, refusal))
            .and_then(|()| self.check_hello(&hello))
            .and_then(|()| self.links.admit(LINKS_MAX).ok_or(Refusal::TooManyLinks));
        let permit = match admitted {
            Ok(permit) => permit,
            Err(refusal) => return Ok(incoming.refuse(&refusal.to_string()).await?),
        };
        let ack = HelloAck {
            feature_level: level::NEWEST,
            cluster_id: self.shared.map().map_or(0, |m| m.cluster_id),
            store_id: self.store_id,
            workers: self.shared.workers,
            node: self.node.0.clone(),
        };
        let link = incoming.accept(&ack).await.inspect_err(log_if_refused)?;
        if hello.channel == Channel::Control {
            let outcome = tokio::select! {
                outcome = self.answer_queries(link, &hello, from) => outcome,
                // The link of an older process must not outlast the upgrade.
                () = self.shared.outgrows(hello.feature_level) => Ok(()),
            };
            drop(permit);
            return outcome;
        }
        let inbox = self.inboxes.borrow().get(usize::from(hello.to_worker)).cloned();
        let Some(inbox) = inbox else { anyhow::bail!("worker {} does not run", hello.to_worker) };
        inbox.push(Input::Link(Box::new(AcceptedLink {
            link: link.detach()?,
            channel: hello.channel,
            level: hello.feature_level,
            permit,
        })));
        Ok(())
    }

    /// Logs a refused link, at most once per [`WARNING_US`].
    fn log_refusal(&self, from: SocketAddr, error: &dyn Display) {
        let now_us = SystemClock.now().boot_us;
        if self.warned_us.get() + WARNING_US <= now_us {
            self.warned_us.set(now_us);
            event!(WARN, node = %self.node, %from, %error, "a link to the peer port is refused");
        }
    }

    /// Checks that a peer is recent enough for this version and for the cluster.
    fn check_version(&self, hello: &Hello) -> Result<(), Refusal> {
        let who = match hello.store_id {
            0 => "the process that connects".to_owned(),
            _ => format!("node {}", hello.node),
        };
        // The peer port opens before the stored map is published.
        let needed = self.shared.level().max(self.stored_level);
        if needed >= level::OLDEST_SERVED && hello.feature_level < needed {
            return Err(Refusal::UnknownLevel { who, known: hello.feature_level, needed });
        }
        gate::check_version(&who, hello.feature_level).map_err(|error| {
            let map = self.shared.map();
            let member = map.as_ref().and_then(|map| map.node(&NodeId(hello.node.clone())));
            if member.is_some_and(|member| member.store_id == hello.store_id) {
                self.shared.note_older_node(SystemClock.now());
            }
            Refusal::OldVersion(error)
        })
    }

    /// Checks whether a link may be opened.
    fn check_hello(&self, hello: &Hello) -> Result<(), Refusal> {
        // Control links must work before there is a map, because nodes use them to form and join the cluster.
        if hello.channel == Channel::Control {
            return Ok(());
        }
        // A node that waits at its start may have the map of a successor, which the peer must then look for.
        let stored = || self.folder.map().ok().flatten().map(std::sync::Arc::new);
        let map = self.shared.map().or_else(stored).ok_or(Refusal::Starting)?;
        if hello.cluster_id != map.cluster_id {
            // This node may be the one with the wrong folder. Its own links go to the nodes of that folder's map, and succeed.
            self.shared.turned_away.notify_one();
            return Err(Refusal::OtherCluster(map.name.clone()));
        }
        if self.inboxes.borrow().is_empty() {
            return Err(Refusal::Starting);
        }
        if usize::from(hello.to_worker) >= self.inboxes.borrow().len() {
            return Err(Refusal::NoSuchWorker(hello.to_worker));
        }
        if hello.channel == Channel::Requests {
            return gate::check_level(map.feature_level).map_err(Refusal::OldLevel);
        }
        // Without incoming links, replicas neither vote nor get votes.
        if self.witness.state.get() != FolderState::Current {
            return Err(Refusal::Starting);
        }
        // Replication links come only from members. A node with another data folder must not speak for the old replicas.
        let id = NodeId(hello.node.clone());
        match map.node(&id) {
            None => Err(Refusal::NoMember(id)),
            Some(member) if member.store_id != hello.store_id => Err(Refusal::OtherFolder(id)),
            Some(_) => Ok(()),
        }
    }
}
