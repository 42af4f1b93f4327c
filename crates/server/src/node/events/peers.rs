//! Notices that another node is lost or back, and learns what keeps it from leading.
//!
//! Raft's links cannot tell: two followers exchange nothing, and a planned stop closes a link as a crash does. So each node
//! posts its *condition*, which is a few words such as `is stopping`, and empty for a fit node. While the boards do not vouch for
//! a node, the others subscribe to that directly. Only the failure of such a link makes it lost.

use super::now_ms;
use crate::node::control::Control;
use crate::node::direct_link::{DirectLink, Role};
use ringfort_engine::worker::SlowReason;
use ringfort_net::link::Link;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::NodeId;
use ringfort_session::{Event, EventKind};
use ringfort_wire::hello::HelloAck;
use ringfort_wire::pulse::Topic;
use ringfort_wire::{ClusterMap, FrameKind, frame};
use std::cell::RefCell;
use std::convert::Infallible;
use std::io;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Time between two reports of the condition.
const REPORT_MS: u64 = 1000;
/// A silence that explains a change of leaders, although the node is not lost yet.
const OVERDUE: Duration = Duration::from_millis(1400);
/// A link without a report for so long has failed.
const SILENCE_MAX: Duration = Duration::from_millis(2500);
/// How long a node that has never reported may take to start, before it is called lost.
const START_MS: u64 = 15_000;
const RECONNECT_PAUSE: Duration = Duration::from_millis(500);
/// How long after its end a problem still explains a change of leaders.
const EXPLAINS_FOR: Duration = Duration::from_secs(3);

const STOPPING: &str = "is stopping";
const LOST: &str = "is lost";

/// The other members, as far as they have joined.
#[derive(Default)]
pub(super) struct Peers(OrderedMap<NodeId, (Rc<RefCell<Peer>>, DirectLink)>);

#[derive(Default)]
struct Peer {
    /// `None` before the first report.
    condition: Option<String>,
    reported: Option<Instant>,
    /// The last problem that has ended, and when.
    past_problem: Option<(String, Instant)>,
    /// The run and the version of the last note about its folder.
    folder_note: (u64, u64),
}

impl Peers {
    /// Follows the members of a new map.
    pub(super) fn follow(&mut self, map: &ClusterMap, own: &NodeId) {
        self.0.retain(|node, _| map.node(node).is_some());
        for node in map.nodes.iter().filter(|node| node.store_id != 0 && node.id != *own) {
            self.0.entry(node.id.clone()).or_default();
        }
    }

    /// Takes the reports of the members that the boards vouch for, and listens to the others.
    pub(super) fn read_notes(&mut self, map: &ClusterMap, control: &Rc<Control>) {
        let (role, all) = (Role::of(&control.shared, map), control.shared.pulse.heard());
        for (node, (peer, link)) in &mut self.0 {
            let listen = || listen(Rc::clone(control), node.clone(), Rc::clone(peer));
            let Some(heard) = link.follow(role, all.get(node), SILENCE_MAX, listen) else { continue };
            let mut peer = peer.borrow_mut();
            if let Some(note) = heard.note(Topic::Condition) {
                peer.handle_report(node, &String::from_utf8_lossy(&note.body));
            }
            if let Some(note) = heard.note(Topic::Folder)
                && std::mem::replace(&mut peer.folder_note, (heard.run(), note.version)) != peer.folder_note
            {
                control.receive_folder_note(&note.body);
            }
        }
    }

    /// The members that are lost or stopping.
    pub(super) fn absent(&self) -> OrderedSet<NodeId> {
        let absent = self
            .0
            .iter()
            .filter(|(_, (peer, _))| matches!(peer.borrow().condition.as_deref(), Some(LOST | STOPPING)));
        absent.map(|(node, _)| node.clone()).collect()
    }

    /// The number of members that wait for a CPU.
    pub(super) fn waiting_for_cpu(&self) -> usize {
        let condition = slowness(SlowReason::Cpu);
        self.0.values().filter(|(peer, _)| peer.borrow().condition.as_ref() == Some(&condition)).count()
    }

    pub(super) fn are_all_lost(&self) -> bool {
        self.0.values().all(|(peer, _)| peer.borrow().condition.as_deref() == Some(LOST))
    }

    /// What keeps a node from leading, or has just done so.
    pub(super) fn problem_of(&self, node: &NodeId, control: &Control) -> Option<String> {
        if *node == control.node {
            return Some(control.condition()).filter(|condition| !condition.is_empty());
        }
        let peer = self.0.get(node)?.0.borrow();
        let past = peer.past_problem.clone().filter(|(_, ended)| ended.elapsed() < EXPLAINS_FOR);
        let is_silent = control.shared.pulse.has_board()
            && control.shared.pulse.heard().get(node).is_some_and(|heard| !heard.is_heard());
        match peer.condition.as_deref()? {
            gone @ (LOST | STOPPING) => Some(gone.to_owned()),
            // A node's last note counts as a report until all keepers have missed it, which may take a second.
            _ if peer.reported?.elapsed() > OVERDUE || is_silent => Some("does not answer".to_owned()),
            "" => past.map(|(problem, _)| problem),
            problem => Some(problem.to_owned()),
        }
    }
}

impl Peer {
    fn handle_report(&mut self, node: &NodeId, condition: &str) {
        self.reported = Some(Instant::now());
        if self.condition.as_deref() == Some(condition) {
            return;
        }
        let before = self.condition.replace(condition.to_owned()).unwrap_or_default();
        if condition == STOPPING {
            planned_stop(node).record();
        } else if before == LOST || before == STOPPING {
            Event::new(EventKind::Node, format!("node {node} is back"), now_ms()).record();
        }
        if !before.is_empty() {
            self.past_problem = Some((before, Instant::now()));
        }
    }

    fn handle_loss(&mut self, node: &NodeId, error: &io::Error, since_ms: u64) {
        let is_new = match self.condition.as_deref() {
            Some(condition) => condition != LOST && condition != STOPPING,
            None => now_ms().abs_diff(since_ms) >= START_MS,
        };
        if is_new {
            self.condition = Some(LOST.to_owned());
            let why = match error.kind() {
                io::ErrorKind::ConnectionRefused => "nothing listens on its port",
                _ => "it does not answer",
            };
            Event::trouble(EventKind::Node, format!("node {node} {LOST}: {why}"), since_ms).record();
        }
    }
}

fn slowness(reason: SlowReason) -> String {
    format!("has a slow {}", reason.as_str())
}

pub(super) fn planned_stop(node: &NodeId) -> Event {
    Event::new(EventKind::Node, format!("node {node} {STOPPING}, as it was asked to"), now_ms())
}

async fn listen(control: Rc<Control>, node: NodeId, peer: Rc<RefCell<Peer>>) {
    let silence = peer.borrow().reported.map_or(Duration::ZERO, |reported| reported.elapsed());
    let mut failed_ms = now_ms().saturating_sub(silence.as_millis() as u64);
    while let Some(map) = control.shared.map() {
        // A failed link alone proves nothing, because this process may have been paused. A new one must fail too.
        match control.connect(&map, &node).await {
            Ok((link, ack)) => {
                let Err(error) = receive(&control, link, &ack, &node, &peer).await;
                let silence =
                    if error.kind() == io::ErrorKind::TimedOut { SILENCE_MAX } else { Duration::ZERO };
                failed_ms = now_ms().saturating_sub(silence.as_millis() as u64);
                sleep(super::EVENTS_PAUSE).await;
            }
            Err(error) => {
                peer.borrow_mut().handle_loss(&node, &error, failed_ms);
                sleep(RECONNECT_PAUSE).await;
            }
        }
    }
}

/// Takes the reports of a node, until the link fails.
async fn receive(
    control: &Control,
    mut link: Link,
    ack: &HelloAck,
    node: &NodeId,
    peer: &RefCell<Peer>,
) -> io::Result<Infallible> {
    let (mut request, mut report) = (Vec::new(), Vec::new());
    frame::put(&mut request, FrameKind::Condition, |_| ());
    link.write_all(&request).await?;
    loop {
        if timeout(SILENCE_MAX, link.read_frame(&mut report)).await?? == FrameKind::FolderReport {
            control.receive_progress(ack.store_id, &report)?;
            continue;
        }
        peer.borrow_mut().handle_report(node, &String::from_utf8_lossy(&report));
    }
}

impl Control {
    /// Reports this node's condition to a subscriber until the link fails.
    pub(in crate::node) async fn report_condition(&self, mut link: Link) -> anyhow::Result<()> {
        let mut is_stopping = self.events.is_stopping.subscribe();
        loop {
            let mut report = Vec::new();
            frame::put(&mut report, FrameKind::Condition, |out| out.extend(self.condition().as_bytes()));
            self.put_progress(&mut report);
            link.write_all(&report).await?;
            // The reports to all peers share one wake-up.
            let _ =
                timeout(Duration::from_millis(REPORT_MS - now_ms() % REPORT_MS), is_stopping.changed()).await;
        }
    }

    /// Posts this node's condition for the pulse.
    pub(super) fn post_condition(&self) {
        self.shared.pulse.post(Topic::Condition, self.condition().as_bytes());
    }

    fn condition(&self) -> String {
        let workers = self.shared.worker_statuses();
        match self.shared.health.slow_reason() {
            _ if *self.events.is_stopping.borrow() => STOPPING.to_owned(),
            _ if workers.iter().any(|worker| worker.is_disk_full) => "has a full disk".to_owned(),
            _ if self.shared.clock.lock().is_some_and(|clock| clock.is_wrong) => {
                "has a wrong clock".to_owned()
            }
            _ if workers.iter().any(|worker| worker.is_disk_slow) => "has a slow disk".to_owned(),
            Some(reason) => slowness(reason),
            None => String::new(),
        }
    }
}
