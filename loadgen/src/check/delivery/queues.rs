//! The receivers of the queue workloads, which block on lists and sorted sets.

use std::io;
use std::time::Duration;

use ringfort_resp::reply::Value;
use tokio::time::sleep;

use super::Mechanism;
use super::history::{FinalState, HungWait, Span};
use super::link::{Answer, CallError, Link};
use super::round::{FOREIGN, Round, Topic, draw_timeout, text};
use ringfort_load::rng::Rng;

/// A proxy waits for a pop in flight until at least a second after the command's timeout. This is a little less.
const POP_LATE: Duration = Duration::from_millis(900);
/// In the hang-up workload, the client disconnects during one blocking command in this many.
const HANG_UP_ONE_IN: u64 = 4;
/// Longest time that a client stays blocked before it disconnects, in milliseconds.
const HANG_UP_MS_MAX: u64 = 30;

/// Sends one blocking pop and records its outcome. It names `own` and, except for BLMOVE, some other topics too.
pub(super) async fn pop(round: &Round, own: &Topic, link: &mut Link<'_>, rng: &mut Rng) {
    let is_named =
        |topic: &&Topic| topic.name == own.name || (round.mechanism != Mechanism::Moves && rng.below(2) == 0);
    let mut topics: Vec<&Topic> = round.topics.iter().filter(is_named).collect();
    let first = rng.index(topics.len());
    topics.rotate_left(first);
    let keys = topics.iter().map(|topic| topic.name.as_str()).collect::<Vec<_>>().join(" ");
    let timeout = draw_timeout(rng);
    let seconds = timeout.as_secs_f64();
    let line = match round.mechanism {
        Mechanism::Moves => format!("BLMOVE {keys} {} LEFT RIGHT {seconds}", destination(own)),
        Mechanism::SortedSets => format!("BZPOPMIN {keys} {seconds}"),
        _ => format!("BLPOP {keys} {seconds}"),
    };
    let (answer, span) = if round.mechanism == Mechanism::HangUps && rng.below(HANG_UP_ONE_IN) == 0 {
        let begun = round.now();
        let answer = hang_up(round, link, &line, Duration::from_millis(rng.below(HANG_UP_MS_MAX))).await;
        (answer, Span { begun, ended: round.now() })
    } else {
        link.wait(&line, timeout).await
    };
    let error = match answer {
        Ok(Value::Null) if !may_have_abandoned_a_pop(span, timeout) => return,
        Ok(Value::Null) => CallError::Refused,
        Ok(reply) => {
            let (topic, item) = job(&reply, &topics).unwrap_or((own, FOREIGN));
            return record_job(&topics, topic, item, span, timeout);
        }
        Err(error) => error,
    };
    if error == CallError::TimedOut {
        own.history.borrow_mut().hung_waits.push(HungWait { span, had_timeout: !timeout.is_zero() });
    }
    // The pop may have taken an item from any of its keys, so it is recorded in each topic.
    for topic in topics {
        let mut history = topic.history.borrow_mut();
        history.abandoned_pops.push(span);
        history.unknown_pops.extend((error != CallError::Refused).then_some(span));
    }
}

/// Records that a blocking pop on `topics` has returned `item` of `served`.
pub(super) fn record_job(topics: &[&Topic], served: &Topic, item: usize, span: Span, timeout: Duration) {
    served.history.borrow_mut().taken.push((item, span));
    if may_have_abandoned_a_pop(span, timeout) {
        // A command pops at most one job from each key, so it has put none back into the key that served it.
        for other in topics.iter().filter(|topic| topic.name != served.name) {
            other.history.borrow_mut().abandoned_pops.push(span);
        }
    }
}

/// Whether a command has taken so long that its proxy may have answered it with a pop still in flight.
fn may_have_abandoned_a_pop(span: Span, timeout: Duration) -> bool {
    let taken = Duration::from_nanos(span.ended - span.begun);
    !timeout.is_zero() && taken >= timeout + POP_LATE
}

/// Sends the blocking command `line` on a separate connection, closes that for writing, and keeps reading, so that a
/// job already on the wire is not lost. An EOF without a reply means that no job was taken, provided that a PING on
/// `link` shows that the server process survived.
async fn hang_up(round: &Round, link: &mut Link<'_>, line: &str, after: Duration) -> Answer {
    link.call("PING").await.map_err(|_| CallError::Refused)?;
    let mut quitter = Link::new(&round.shared, link.target);
    quitter.send(&[line]).await?;
    sleep(after).await;
    let conn = quitter.conn.as_mut().ok_or(CallError::Unknown)?;
    conn.close_for_writing().await.map_err(|_| CallError::Unknown)?;
    match conn.value(link.deadline()).await {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            Err(if link.call("PING").await.is_ok() { CallError::Refused } else { CallError::Unknown })
        }
        read => quitter.take(read),
    }
}

/// Extracts the topic and the item from the reply to a blocking pop on `topics`.
fn job<'a>(reply: &Value, topics: &[&'a Topic]) -> Option<(&'a Topic, usize)> {
    let (topic, value) = match reply.elements() {
        Some([key, value, ..]) => (topics.iter().find(|topic| text(key) == Some(&topic.name))?, value),
        _ => (topics.first()?, reply),
    };
    Some((topic, topic.item(value)))
}

/// The list to which BLMOVE moves the jobs of `topic`. It has the topic's hash slot.
pub(super) fn destination(topic: &Topic) -> String {
    format!("{}:moved", topic.name)
}

pub(super) async fn final_state(
    mechanism: Mechanism,
    topic: &Topic,
    link: &mut Link<'_>,
) -> Option<FinalState> {
    let command = if mechanism == Mechanism::SortedSets { "ZRANGE" } else { "LRANGE" };
    let mut read = async |key: &str| {
        let reply = link.call(&format!("{command} {key} 0 -1")).await.ok()?;
        Some(reply.elements()?.iter().map(|value| topic.item(value)).collect())
    };
    Some(if mechanism == Mechanism::Moves {
        // Read the destination first. A late move between the two reads then makes a job look missing, which triggers
        // another read, instead of duplicated.
        FinalState::Moves { moved: read(&destination(topic)).await?, left: read(&topic.name).await? }
    } else {
        FinalState::Queue { left: read(&topic.name).await? }
    })
}
