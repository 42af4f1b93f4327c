//! The subscribers of the pub/sub workload.

use std::io;
use std::time::Duration;

use tokio::time::Instant;

use super::Mechanism;
use super::history::{Span, Subscription};
use super::link::Link;
use super::round::{FOREIGN, Round, Topic, text};
use ringfort_load::rng::Rng;

/// A subscriber disconnects after at most this many messages, so that subscriptions also start during faults.
const MESSAGES_MAX: usize = 2000;
/// How often an idle subscriber checks whether more messages can still arrive.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Subscribes on a new connection, and records messages until the subscription or the topic ends.
pub(super) async fn listen(round: &Round, topic: &Topic, link: &mut Link<'_>, rng: &mut Rng) {
    let line = match (round.mechanism, rng.below(2)) {
        (Mechanism::ShardChannels, _) => format!("SSUBSCRIBE {}", topic.name),
        (_, 0) => format!("PSUBSCRIBE {}*", topic.name),
        _ => format!("SUBSCRIBE {}", topic.name),
    };
    link.conn = None;
    if link.call(&line).await.is_err() {
        return;
    }
    let (begun, wanted, mut items) = (round.now(), 1 + rng.index(MESSAGES_MAX), Vec::new());
    while items.len() < wanted
        && is_more_due(topic, &items, Span { begun, ended: round.now() })
        && let Some(conn) = &mut link.conn
    {
        let read = conn.value(Instant::now() + POLL_INTERVAL).await;
        if read.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::TimedOut) {
            continue;
        }
        let Ok(message) = link.take(read) else { break };
        items.push(match message.elements() {
            // The server ends a shard subscription by itself with this message.
            Some([kind, ..]) if text(kind) == Some("sunsubscribe") => break,
            Some([.., channel, payload]) if text(channel) == Some(&topic.name) => topic.item(payload),
            _ => FOREIGN,
        });
    }
    let span = Span { begun, ended: round.now() };
    topic.history.borrow_mut().subscriptions.push(Subscription { span, items });
}

/// Whether the publisher is still running, or its last message may still arrive.
fn is_more_due(topic: &Topic, items: &[usize], so_far: Span) -> bool {
    let history = topic.history.borrow();
    let is_owed = |(item, sent): (usize, Span)| so_far.begun < sent.begun && !items.contains(&item);
    topic.closed.get().is_none_or(|closed| {
        so_far.ended < closed + history.grace && history.acknowledged().next_back().is_some_and(is_owed)
    })
}
