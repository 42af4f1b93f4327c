//! One round of a delivery check: it creates topics, runs their senders and receivers, and checks the histories.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use ringfort_resp::reply::Value;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

use super::history::{CheckResult, FinalState, Span, TopicHistory, WriteOutcome};
use super::link::{Link, outcome};
use super::{Mechanism, channels, queues, streams};
use crate::check::history::Time;
use crate::check::{Shared, VERIFY_MAX, join};
use ringfort_load::rng::Rng;

/// Length of a round: long enough for a blocking command or a subscription to span several faults.
const LENGTH: Duration = Duration::from_secs(30);
const TOPICS: usize = 4;
const RECEIVERS: usize = 2 * TOPICS;
/// A sender's largest batch. With the pauses it sends about 50 items a second, so that receivers are mostly blocked.
const BATCH_MAX: usize = 4;
const PAUSE_MS_MAX: u64 = 100;
/// Timeouts of blocking commands. Some expire just as an item arrives; 0 never expires.
const TIMEOUTS_MS: [u64; 4] = [20, 100, 1000, 0];
/// Pause between two attempts at the final reads.
const READ_AGAIN: Duration = Duration::from_millis(200);
/// The item number for a value that does not belong to its topic.
pub(super) const FOREIGN: usize = usize::MAX;

pub(super) struct Round {
    pub(super) shared: Rc<RefCell<Shared>>,
    pub(super) mechanism: Mechanism,
    pub(super) topics: [Topic; TOPICS],
    end: Instant,
    /// Receivers still running. Senders must outlast them, because a command without a timeout needs an item to end.
    waiters: Cell<usize>,
}

pub(super) struct Topic {
    pub(super) name: String,
    pub(super) history: RefCell<TopicHistory>,
    /// When the topic's sender finished; `None` while it is running.
    pub(super) closed: Cell<Option<Time>>,
}

/// Runs rounds until the check is over.
pub(super) async fn run_all(shared: Rc<RefCell<Shared>>, mechanism: Mechanism, name: &'static str) {
    let mut seeds = Rng::new(shared.borrow().options.seed, u64::from(u32::MAX) + mechanism as u64);
    for number in 0_u64.. {
        let round = Rc::new(Round::new(&shared, mechanism, &format!("{name}.{number}")));
        let mut rng = || Rng::new(seeds.next_u64(), 0);
        let mut tasks = Vec::new();
        tasks.extend((0..RECEIVERS).map(|id| spawn_local(Rc::clone(&round).receive(id, rng()))));
        tasks.extend((0..TOPICS).map(|id| spawn_local(Rc::clone(&round).send(id, rng()))));
        join(tasks).await;
        join((0..TOPICS).map(|id| spawn_local(Rc::clone(&round).close(id, name))).collect()).await;
        if shared.borrow().is_over() {
            return;
        }
    }
}

pub(super) fn draw_timeout(rng: &mut Rng) -> Duration {
    Duration::from_millis(TIMEOUTS_MS[rng.index(TIMEOUTS_MS.len())])
}

impl Round {
    fn new(shared: &Rc<RefCell<Shared>>, mechanism: Mechanism, name: &str) -> Self {
        let grace = shared.borrow().options.timeout.as_nanos() as Time;
        let topics = std::array::from_fn(|n| Topic {
            name: format!("rfcheck:{}:{{{n}.{name}}}", shared.borrow().report.run),
            history: RefCell::new(TopicHistory { grace, ..TopicHistory::default() }),
            closed: Cell::new(None),
        });
        let waiters = Cell::new(RECEIVERS);
        Self { shared: Rc::clone(shared), mechanism, topics, end: Instant::now() + LENGTH, waiters }
    }

    pub(super) fn now(&self) -> Time {
        self.shared.borrow().now()
    }

    pub(super) fn is_over(&self) -> bool {
        self.end <= Instant::now() || self.shared.borrow().is_over()
    }

    async fn receive(self: Rc<Self>, id: usize, mut rng: Rng) {
        // Receivers of the same topic start at different targets.
        let (topic, mut link) = (&self.topics[id * TOPICS / RECEIVERS], Link::new(&self.shared, id));
        while !self.is_over() {
            match self.mechanism {
                Mechanism::Lists | Mechanism::SortedSets | Mechanism::Moves | Mechanism::HangUps => {
                    queues::pop(&self, topic, &mut link, &mut rng).await;
                }
                Mechanism::Channels | Mechanism::ShardChannels => {
                    channels::listen(&self, topic, &mut link, &mut rng).await
                }
                Mechanism::Streams => streams::consume(&self, topic, &mut link, &mut rng).await,
            }
        }
        self.waiters.set(self.waiters.get() - 1);
    }

    async fn send(self: Rc<Self>, id: usize, mut rng: Rng) {
        let (topic, mut link) = (&self.topics[id], Link::new(&self.shared, id));
        // Senders outlast blocked receivers. Subscribers instead outlast the publisher, to receive its last message.
        let ends_last = !matches!(self.mechanism, Mechanism::Channels | Mechanism::ShardChannels);
        while !self.is_over() || (ends_last && self.waiters.get() > 0) {
            sleep(Duration::from_millis(rng.below(PAUSE_MS_MAX))).await;
            let (first, begun) = (topic.history.borrow().sent.len(), self.now());
            let items = first..=first + rng.index(BATCH_MAX);
            let lines: Vec<_> = items.map(|item| topic.command(self.mechanism, item)).collect();
            let sent = link.send(&lines).await;
            for _ in lines {
                let outcome = outcome(&match sent {
                    Ok(()) => link.answer(Duration::ZERO).await,
                    Err(error) => Err(error),
                });
                topic.history.borrow_mut().sent.push((outcome, Span { begun, ended: self.now() }));
                let report = &mut self.shared.borrow_mut().report;
                *match outcome {
                    WriteOutcome::Done => &mut report.acknowledged,
                    WriteOutcome::Refused => &mut report.failed,
                    WriteOutcome::Unknown => &mut report.unknown,
                } += 1;
            }
        }
        topic.closed.set(Some(self.now()));
    }

    /// Checks a topic's history, and then deletes its keys unless they are to be kept.
    async fn close(self: Rc<Self>, id: usize, mechanism_name: &'static str) {
        let (topic, mut link) = (&self.topics[id], Link::new(&self.shared, id));
        let (sent, delivered) = {
            let history = topic.history.borrow();
            (history.acknowledged().count(), history.delivered())
        };
        // Skip the final reads if nothing was sent: a server that lacks the commands would fail them too.
        let result = if sent + delivered == 0 {
            Some(CheckResult::default())
        } else {
            self.check(topic, &mut link).await
        };
        if !self.shared.borrow().options.keep {
            // Cleanup is best effort.
            let _ = link.call(&format!("DEL {} {}", topic.name, queues::destination(topic))).await;
        }
        let shared = &mut *self.shared.borrow_mut();
        shared.report.keys_unread += u64::from(result.is_none());
        let CheckResult { violations, excused, complaints } = result.unwrap_or_default();
        shared.history.add_violations(&topic.name, violations, &complaints);
        let counts = shared.report.deliveries.0.entry(mechanism_name).or_default();
        counts.sent += sent;
        counts.delivered += delivered;
        counts.excused += excused;
    }

    /// Reads the topic's final state and checks the history. Retries while an item is missing, because an abandoned pop
    /// may still be putting it back. Returns `None` if no read succeeded.
    async fn check(&self, topic: &Topic, link: &mut Link<'_>) -> Option<CheckResult> {
        let (mut result, mut deadline) = (None, Instant::now() + VERIFY_MAX);
        while Instant::now() < deadline {
            let final_state = match self.mechanism {
                Mechanism::Channels | Mechanism::ShardChannels => {
                    return Some(topic.history.borrow().check(&FinalState::Channel));
                }
                Mechanism::Streams => streams::final_state(topic, link).await,
                mechanism => queues::final_state(mechanism, topic, link).await,
            };
            if let Some(final_state) = final_state {
                if result.insert(topic.history.borrow().check(&final_state)).violations.lost == 0 {
                    break;
                }
                // After the first successful read, wait only one request timeout for missing items.
                deadline = deadline.min(link.deadline());
            }
            sleep(READ_AGAIN).await;
        }
        result
    }
}

impl Topic {
    fn command(&self, mechanism: Mechanism, item: usize) -> String {
        let name = &self.name;
        match mechanism {
            Mechanism::Lists | Mechanism::Moves | Mechanism::HangUps => format!("RPUSH {name} {name}{item}"),
            Mechanism::SortedSets => format!("ZADD {name} {item} {name}{item}"),
            Mechanism::Channels => format!("PUBLISH {name} {name}{item}"),
            Mechanism::ShardChannels => format!("SPUBLISH {name} {name}{item}"),
            Mechanism::Streams => format!("XADD {name} * item {name}{item}"),
        }
    }

    /// Parses the number of an item. Returns [`FOREIGN`] if the value is not from this topic.
    pub(super) fn item(&self, value: &Value) -> usize {
        text(value).and_then(|text| text.strip_prefix(&self.name)?.parse().ok()).unwrap_or(FOREIGN)
    }
}

pub(super) fn text(value: &Value) -> Option<&str> {
    std::str::from_utf8(value.as_bytes()?).ok()
}
