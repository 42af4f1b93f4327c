//! Workers that wait for jobs in lists and sorted sets.

use std::io;
use std::time::Duration;

use ringfort_resp::reply::Value;
use tokio::time::sleep;

use super::Way;
use super::ledger::{Remains, Silence, Span};
use super::link::{Answer, Link, Miss};
use super::round::{FOREIGN, Round, Topic, draw_timeout, text};
use crate::rng::Rng;

/// A proxy holds a nil back for a second while a pop is under way. So a nil that comes sooner has left no pop behind.
const NIL_LATE: Duration = Duration::from_millis(900);
/// Where clients hang up, one wait in so many ends that way, after so long at most.
const HANG_UP_ONE_IN: u64 = 4;
const HANG_UP_MS_MAX: u64 = 30;

/// Waits once for a job of `own` or, unless it is moved, of some other topics.
pub(super) async fn pop(round: &Round, own: &Topic, link: &mut Link<'_>, rng: &mut Rng) {
    let is_named = |topic: &&Topic| topic.name == own.name || (round.way != Way::Moves && rng.below(2) == 0);
    let mut topics: Vec<&Topic> = round.topics.iter().filter(is_named).collect();
    let first = rng.index(topics.len());
    topics.rotate_left(first);
    let keys = topics.iter().map(|topic| topic.name.as_str()).collect::<Vec<_>>().join(" ");
    let timeout = draw_timeout(rng);
    let seconds = timeout.as_secs_f64();
    let line = match round.way {
        Way::Moves => format!("BLMOVE {keys} {} LEFT RIGHT {seconds}", destination(own)),
        Way::SortedSets => format!("BZPOPMIN {keys} {seconds}"),
        _ => format!("BLPOP {keys} {seconds}"),
    };
    let (answer, span) = if round.way == Way::HangUps && rng.below(HANG_UP_ONE_IN) == 0 {
        let begun = round.now();
        let answer = hang_up(round, link, &line, Duration::from_millis(rng.below(HANG_UP_MS_MAX))).await;
        (answer, Span { begun, ended: round.now() })
    } else {
        link.wait(&line, timeout).await
    };
    let miss = match answer {
        Ok(Value::Null) if Duration::from_nanos(span.ended - span.begun) < timeout + NIL_LATE => return,
        Ok(Value::Null) => Miss::Refused,
        Ok(reply) => {
            let (topic, item) = job(&reply, &topics).unwrap_or((own, FOREIGN));
            return topic.ledger.borrow_mut().taken.push((item, span));
        }
        Err(miss) => miss,
    };
    if miss == Miss::Silence {
        own.ledger.borrow_mut().silences.push(Silence { span, had_timeout: !timeout.is_zero() });
    }
    for topic in topics {
        let mut ledger = topic.ledger.borrow_mut();
        ledger.abandoned_pops.push(span);
        ledger.unknown_pops.extend((miss != Miss::Refused).then_some(span));
    }
}

/// Waits on a connection of its own, closes that for writing, and reads on: so no job is lost on the wire. An end without a
/// reply means that none was taken, if `link` shows that the server's process has lived through it.
async fn hang_up(round: &Round, link: &mut Link<'_>, line: &str, after: Duration) -> Answer {
    link.call("PING").await.map_err(|_| Miss::Refused)?;
    let mut leaver = Link::new(&round.shared, link.target);
    leaver.send(&[line]).await?;
    sleep(after).await;
    let conn = leaver.conn.as_mut().ok_or(Miss::Unknown)?;
    conn.close_for_writing().await.map_err(|_| Miss::Unknown)?;
    match conn.value(link.deadline()).await {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            Err(if link.call("PING").await.is_ok() { Miss::Refused } else { Miss::Unknown })
        }
        read => leaver.take(read),
    }
}

/// The job in the reply to a wait for `topics`.
fn job<'a>(reply: &Value, topics: &[&'a Topic]) -> Option<(&'a Topic, usize)> {
    let (topic, value) = match reply.elements() {
        Some([key, value, ..]) => (topics.iter().find(|topic| text(key) == Some(&topic.name))?, value),
        _ => (topics.first()?, reply),
    };
    Some((topic, topic.item(value)))
}

/// Where BLMOVE puts the jobs; in the topic's slot.
pub(super) fn destination(topic: &Topic) -> String {
    format!("{}:moved", topic.name)
}

pub(super) async fn remains(way: Way, topic: &Topic, link: &mut Link<'_>) -> Option<Remains> {
    let command = if way == Way::SortedSets { "ZRANGE" } else { "LRANGE" };
    let mut read = async |key: &str| {
        let reply = link.call(&format!("{command} {key} 0 -1")).await.ok()?;
        Some(reply.elements()?.iter().map(|value| topic.item(value)).collect())
    };
    Some(if way == Way::Moves {
        // In this order a late move between the reads makes a job miss, and they are repeated.
        Remains::Moves { moved: read(&destination(topic)).await?, left: read(&topic.name).await? }
    } else {
        Remains::Queue { left: read(&topic.name).await? }
    })
}
