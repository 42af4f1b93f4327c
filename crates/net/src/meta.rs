//! Finds the meta group's leader and sends it a change of the cluster map.

use crate::directory::Directory;
use crate::peer::invalid;
use core::cell::Cell;
use core::time::Duration;
use ringfort_ordered::sort;
use ringfort_wire::hello::Hello;
use ringfort_wire::map::MapNode;
use ringfort_wire::{ClusterMap, FrameKind, MetaAnswer, MetaChange, PeerSecret, frame};
use std::collections::VecDeque;
use std::io;
use tokio::time::timeout;

/// How long a handshake may take before another node is tried. A paused process still accepts connections.
const GREETING_TIMEOUT: Duration = Duration::from_secs(1);
/// How long one node may take to answer, including its wait for disks. An earlier retry would only restart the change.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// Initial pause after a failed attempt. It doubles up to [`PAUSE_MAX`].
const PAUSE: Duration = Duration::from_millis(10);
/// Maximum pause between attempts.
const PAUSE_MAX: Duration = Duration::from_millis(100);

const UNREACHABLE: &str =
    "CLUSTERDOWN the leader of the meta group cannot be reached in time: nothing was changed; try again";
const IN_DOUBT: &str = "ERR outcome unknown: the meta group did not confirm the change in time; it may or may not be made. \
                        Asking for the same again does no harm";

/// Sends a change to the meta group's leader, and returns a map that includes it. Also tries the addresses in `directory`.
///
/// Retries for up to `time`, which is safe because every [`MetaChange`] is idempotent.
///
/// # Errors
/// The text of the error reply: the change was refused, or the leader did not confirm it in time.
pub async fn submit(
    directory: &Directory,
    map: &ClusterMap,
    hello: &Hello,
    secret: Option<&PeerSecret>,
    change: &MetaChange,
    time: Duration,
) -> Result<ClusterMap, String> {
    let mut question = Vec::new();
    frame::put(&mut question, FrameKind::MetaChange, |out| out.extend(change.to_json()));
    let asker = Asker {
        directory,
        map,
        hello,
        secret,
        question,
        is_in_doubt: Cell::new(false),
        refusal: Cell::new(None),
    };
    match timeout(time, asker.ask_all()).await {
        Ok(outcome) => outcome,
        Err(_) if asker.is_in_doubt.get() => Err(IN_DOUBT.to_owned()),
        Err(_) => Err(asker
            .refusal
            .take()
            .map_or_else(|| UNREACHABLE.to_owned(), |why| format!("{UNREACHABLE}, but {why}"))),
    }
}

struct Asker<'a> {
    directory: &'a Directory,
    map: &'a ClusterMap,
    hello: &'a Hello,
    secret: Option<&'a PeerSecret>,
    /// The encoded request frame.
    question: Vec<u8>,
    /// Whether any attempt so far may have applied the change.
    is_in_doubt: Cell<bool>,
    /// The last refusal of a link, as for a missing peer secret.
    refusal: Cell<Option<String>>,
}

impl Asker<'_> {
    /// Tries the nodes of the meta group in turn, starting with the preferred leader, and follows redirects at once.
    async fn ask_all(&self) -> Result<ClusterMap, String> {
        let map = self.map;
        let mut nodes: VecDeque<&MapNode> =
            map.meta.nodes().into_iter().filter_map(|id| map.node(id)).collect();
        sort::by_key(nodes.make_contiguous(), |node| node.id != *map.meta.wanted_leader());
        let mut pause = PAUSE;
        let mut was_named = false;
        loop {
            let Some(node) = nodes.front().copied() else { return Err(UNREACHABLE.to_owned()) };
            nodes.rotate_left(1);
            let answer = timeout(ATTEMPT_TIMEOUT, self.ask(node)).await;
            match answer.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
                Ok(MetaAnswer::Done(map)) => {
                    return ClusterMap::from_json(&map).map_err(|error| format!("ERR {error}"));
                }
                // An earlier attempt may have applied the change despite this refusal.
                Ok(MetaAnswer::Refused(_)) if self.is_in_doubt.get() => return Err(IN_DOUBT.to_owned()),
                Ok(MetaAnswer::Refused(error)) => return Err(error),
                Ok(MetaAnswer::NotLeader(leader)) => {
                    let place = nodes.iter().position(|n| n.id.0 == leader && n.id != node.id);
                    if let Some(place) = place {
                        nodes.swap(0, place);
                    }
                    // Skip the pause only every other time, or two nodes that redirect to each other would cause a busy
                    // loop.
                    was_named = place.is_some() && !was_named;
                    if was_named {
                        continue;
                    }
                }
                Ok(MetaAnswer::Again) => {}
                Err(error) if crate::peer::is_refusal(&error) => {
                    self.refusal.set(Some(format!("node {} has refused the link: {error}", node.id)));
                }
                Err(error) => {
                    tracing::debug!(node = %node.id, %error, "a node of the meta group does not answer");
                }
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    async fn ask(&self, node: &MapNode) -> io::Result<MetaAnswer> {
        let (mut stream, _) = self
            .directory
            .connect_within(GREETING_TIMEOUT, self.map, &node.id, self.hello, self.secret)
            .await?;
        // Set this before sending: a timeout may cancel this future at any await below.
        let was_in_doubt = self.is_in_doubt.replace(true);
        stream.write_all(&self.question).await?;
        let mut body = Vec::new();
        if stream.read_frame(&mut body).await? != FrameKind::MetaAnswer {
            return Err(invalid("the node did not answer the change"));
        }
        let answer = MetaAnswer::decode(&body).map_err(invalid)?;
        // This attempt certainly changed nothing, but an earlier one may have.
        if matches!(answer, MetaAnswer::NotLeader(_) | MetaAnswer::Refused(_)) {
            self.is_in_doubt.set(was_in_doubt);
        }
        Ok(answer)
    }
}
