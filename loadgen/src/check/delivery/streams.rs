//! The consumers of the stream workload, which share one consumer group.

use std::time::Duration;

use ringfort_resp::ErrorClass;
use ringfort_resp::reply::Value;

use super::history::{FinalState, HungWait};
use super::link::{CallError, Link, outcome};
use super::round::{FOREIGN, Round, Topic, draw_timeout, text};
use ringfort_load::rng::Rng;

/// One entry in this many is left pending, and one request in this many claims such entries.
const ONE_IN: u64 = 8;
/// A COUNT that covers every entry of a round.
const ALL: usize = 100_000;

/// Reads, claims and acknowledges entries until the round is over.
pub(super) async fn consume(round: &Round, topic: &Topic, link: &mut Link<'_>, rng: &mut Rng) {
    if create_group(topic, link).await.is_none() {
        return;
    }
    let consumer = rng.next_u64();
    while !round.is_over() {
        let got = if rng.below(ONE_IN) == 0 {
            claim(topic, link, consumer).await
        } else {
            read(topic, link, consumer, draw_timeout(rng)).await
        };
        for (id, item) in got.into_iter().filter(|_| rng.below(ONE_IN) != 0) {
            let answer = link.call(&format!("XACK {} group {id}", topic.name)).await;
            topic.history.borrow_mut().acks.push((item, outcome(&answer), round.now()));
        }
    }
}

/// Creates the consumer group if it is missing. Returns `None` if that failed.
async fn create_group(topic: &Topic, link: &mut Link<'_>) -> Option<()> {
    link.send(&[format!("XGROUP CREATE {} group 0 MKSTREAM", topic.name)]).await.ok()?;
    let deadline = link.deadline();
    match link.conn.as_mut()?.value(deadline).await {
        Ok(Value::Error(text)) if ErrorClass::of_text(&text) == ErrorClass::BusyGroup => Some(()),
        read => link.take(read).ok().map(drop),
    }
}

async fn read(topic: &Topic, link: &mut Link<'_>, consumer: u64, timeout: Duration) -> Vec<(String, usize)> {
    let (key, ms) = (&topic.name, timeout.as_millis());
    let line = format!("XREADGROUP GROUP group {consumer} COUNT 2 BLOCK {ms} STREAMS {key} >");
    let (answer, span) = link.wait(&line, timeout).await;
    let mut history = topic.history.borrow_mut();
    if answer == Err(CallError::TimedOut) {
        history.hung_waits.push(HungWait { span, had_timeout: !timeout.is_zero() });
    }
    let got = answer.ok().and_then(|reply| entries(topic, at(at(&reply, 0)?, 1)?)).unwrap_or_default();
    history.taken.extend(got.iter().map(|&(_, item)| (item, span)));
    got
}

async fn claim(topic: &Topic, link: &mut Link<'_>, consumer: u64) -> Vec<(String, usize)> {
    let line = format!("XAUTOCLAIM {} group {consumer} 200 0 COUNT 10", topic.name);
    let (answer, span) = link.wait(&line, Duration::ZERO).await;
    let got = answer.ok().and_then(|reply| entries(topic, at(&reply, 1)?)).unwrap_or_default();
    topic.history.borrow_mut().claimed.extend(got.iter().map(|&(_, item)| (item, span)));
    got
}

pub(super) async fn final_state(topic: &Topic, link: &mut Link<'_>) -> Option<FinalState> {
    let key = &topic.name;
    let items = |list: &Value| Some(entries(topic, list)?.into_iter().map(|(_, item)| item).collect());
    // An outage may have kept the consumers from creating the group. Creating it here does not hide a lost group,
    // because a new one delivers every entry again.
    create_group(topic, link).await?;
    let all = link.call(&format!("XRANGE {key} - +")).await.ok()?;
    // Consume the rest of the stream, so that every entry without an XACK is pending.
    link.call(&format!("XREADGROUP GROUP group last STREAMS {key} >")).await.ok()?;
    let claimed = link.call(&format!("XAUTOCLAIM {key} group last 0 0 COUNT {ALL}")).await.ok()?;
    Some(FinalState::Stream { entries: items(&all)?, pending: items(at(&claimed, 1)?)? })
}

/// Parses a list of stream entries into their IDs and item numbers.
fn entries(topic: &Topic, list: &Value) -> Option<Vec<(String, usize)>> {
    let decode = |entry| Some((text(at(entry, 0)?)?, topic.item(at(at(entry, 1)?, 1)?)));
    let all = list.elements()?.iter().map(|entry| decode(entry).unwrap_or(("0", FOREIGN)));
    Some(all.map(|(id, item)| (id.to_owned(), item)).collect())
}

fn at(array: &Value, place: usize) -> Option<&Value> {
    array.elements()?.get(place)
}
