//! Records what was sent to one topic and received from it, and checks that history. It does no I/O and reads no clock.
//!
//! Items are identified by their sequence number. An acknowledged item must be delivered before all items with higher
//! numbers. An item whose send has an unknown outcome may arrive at any later time, or never.

use ringfort_ordered::{OrderedMap, OrderedSet};

use crate::check::history::{Time, Violations};

/// A blocked client that gets nothing while this many items are sent has been starved: clients are served first come,
/// first served, and a topic has far fewer receivers than this.
pub(super) const PASSED_MAX: usize = 64;

/// The timestamp of the final reads: later than every client operation.
const FINAL_READ_TIME: Time = Time::MAX / 2;

/// The time from the invocation of a request to its completion.
#[derive(Debug, Clone, Copy)]
pub(super) struct Span {
    pub(super) begun: Time,
    pub(super) ended: Time,
}

/// The outcome of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    Done,
    Refused,
    Unknown,
}

/// The items that one connection received, from the confirmation of its subscription to its end.
#[derive(Debug)]
pub(super) struct Subscription {
    pub(super) span: Span,
    pub(super) items: Vec<usize>,
}

/// A blocking command that the client abandoned because no reply arrived in time.
#[derive(Debug, Clone, Copy)]
pub(super) struct HungWait {
    pub(super) span: Span,
    /// Whether the command had a timeout of its own, in which case the server owed a reply.
    pub(super) had_timeout: bool,
}

/// The history of a topic.
#[derive(Debug, Default)]
pub(super) struct TopicHistory {
    /// How long a server may take to deliver an item, or to execute a command whose client has given up.
    pub(super) grace: Time,
    /// Outcome and time of each send, indexed by item number.
    pub(super) sent: Vec<(WriteOutcome, Span)>,
    /// Items that were popped, moved, or read by a consumer group as new entries.
    pub(super) taken: Vec<(usize, Span)>,
    /// Pops with an unknown outcome. Each may have removed one item permanently.
    pub(super) unknown_pops: Vec<Span>,
    /// Abandoned pops. Each may have removed one item and put it back.
    pub(super) abandoned_pops: Vec<Span>,
    pub(super) hung_waits: Vec<HungWait>,
    pub(super) subscriptions: Vec<Subscription>,
    /// Pending stream entries that XAUTOCLAIM delivered again.
    pub(super) claimed: Vec<(usize, Span)>,
    /// The item, outcome and completion time of each XACK.
    pub(super) acks: Vec<(usize, WriteOutcome, Time)>,
}

/// What the final reads of a topic returned.
#[derive(Debug)]
pub(super) enum FinalState {
    Queue { left: Vec<usize> },
    Moves { moved: Vec<usize>, left: Vec<usize> },
    Channel,
    Stream { entries: Vec<usize>, pending: Vec<usize> },
}

/// The result of checking a topic.
#[derive(Debug, Default)]
pub(super) struct CheckResult {
    pub(super) violations: Violations,
    /// Items that were missing or late for a reason that the guarantees allow.
    pub(super) excused: usize,
    pub(super) complaints: Vec<String>,
}

impl TopicHistory {
    pub(super) fn check(&self, final_state: &FinalState) -> CheckResult {
        let mut result = CheckResult::default();
        match final_state {
            FinalState::Queue { left } => self.check_queue(left, &mut result),
            FinalState::Moves { moved, left } => {
                self.check_kept(&[moved.as_slice(), left].concat(), moved, &mut result);
            }
            FinalState::Channel => {
                self.subscriptions.iter().for_each(|one| self.check_subscription(one, &mut result));
            }
            FinalState::Stream { entries, pending } => {
                self.check_kept(entries, entries, &mut result);
                self.check_acks(entries, pending, &mut result);
            }
        }
        for HungWait { span, .. } in self.hung_waits.iter().filter(|wait| self.was_owed_a_reply(wait)) {
            result.violations.stale += 1;
            result
                .complaints
                .push(format!("a blocking command sent at {:.3} s never returned", span.begun as f64 / 1e9));
        }
        result
    }

    /// The items that were acknowledged to their sender.
    pub(super) fn acknowledged(&self) -> impl DoubleEndedIterator<Item = (usize, Span)> {
        let all = self.sent.iter().enumerate();
        all.filter_map(|(item, &(outcome, span))| (outcome == WriteOutcome::Done).then_some((item, span)))
    }

    pub(super) fn delivered(&self) -> usize {
        self.taken.len() + self.subscriptions.iter().map(|one| one.items.len()).sum::<usize>()
    }

    fn check_queue(&self, left: &[usize], result: &mut CheckResult) {
        let seen =
            self.first_seen(self.taken.iter().copied().chain(in_sequence(left, FINAL_READ_TIME)), result);
        let missing = self.unexcused(self.missing(&seen), &self.unknown_pops, &seen, result);
        result.violations.lost += self.complain(&missing, "neither delivered nor still queued", result);
        let late = self.unexcused(self.overtaken(&seen), &self.abandoned_pops, &seen, result);
        result.violations.stale += self.complain(&late, "overtaken", result);
    }

    /// Checks a topic whose deliveries keep the item on the server (BLMOVE, streams), so that no failure excuses a
    /// loss. `all` must contain every acknowledged item, and `passed` every delivered one.
    fn check_kept(&self, all: &[usize], passed: &[usize], result: &mut CheckResult) {
        let kept = self.first_seen(in_sequence(all, 0), result);
        let taken = self.first_seen(self.taken.iter().copied(), result);
        let passed: OrderedSet<_> = passed.iter().collect();
        let mut gone = self.missing(&kept);
        gone.extend(taken.keys().filter(|item| !passed.contains(item)));
        result.violations.lost +=
            self.complain(&gone, "missing from the key although acknowledged or delivered", result);
        let late = &self.overtaken(&kept) | &self.overtaken(&taken);
        result.violations.stale += self.complain(&late, "overtaken", result);
    }

    fn check_subscription(&self, Subscription { span, items }: &Subscription, result: &mut CheckResult) {
        let seen = self.first_seen(in_sequence(items, 0), result);
        let last = seen.keys().next_back();
        let mut missed = self.missing(&seen);
        // A subscriber is owed a message that was published after it subscribed, if it received a later one or stayed
        // connected for the whole grace period.
        missed.retain(|item| {
            let (_, sent) = self.sent[*item];
            span.begun < sent.begun && (Some(item) < last || sent.ended + self.grace <= span.ended)
        });
        result.violations.lost +=
            self.complain(&missed, "missed by a subscriber who stayed connected", result);
        result.violations.stale += self.complain(&self.overtaken(&seen), "overtaken", result);
    }

    /// Checks that stream entries stay pending exactly until their XACK. `pending` must have been read after the group
    /// consumed the whole stream.
    fn check_acks(&self, entries: &[usize], pending: &[usize], result: &mut CheckResult) {
        let mut dropped: OrderedSet<usize> = entries.iter().copied().collect();
        let mut acked = OrderedMap::new();
        for &(item, outcome, at) in
            self.acks.iter().filter(|(_, outcome, _)| *outcome != WriteOutcome::Refused)
        {
            dropped.remove(&item);
            if outcome == WriteOutcome::Done {
                acked.entry(item).or_insert(at);
            }
        }
        dropped.retain(|item| !pending.contains(item));
        result.violations.lost += self.complain(&dropped, "no longer pending without an XACK", result);
        let asked = self.taken.iter().chain(&self.claimed).map(|(item, span)| (item, span.begun));
        let asked = asked.chain(pending.iter().map(|item| (item, FINAL_READ_TIME)));
        let again = asked.filter(|(item, begun)| acked.get(item).is_some_and(|at| at < begun));
        let again = again.map(|(&item, _)| item).collect();
        result.violations.duplicated += self.complain(&again, "delivered after an XACK", result);
    }

    /// Whether the server should have answered this blocking command: it had a timeout, or many items passed it by.
    fn was_owed_a_reply(&self, HungWait { span, had_timeout }: &HungWait) -> bool {
        // Ignore the last items: they may have been sent at the very end of an outage.
        let has_passed = |sent: Span| span.begun < sent.begun && sent.ended + self.grace / 5 < span.ended;
        *had_timeout || self.acknowledged().filter(|&(_, sent)| has_passed(sent)).count() >= PASSED_MAX
    }

    /// Returns when each item was first seen. Reports items that were never sent, were rejected, or appear twice.
    fn first_seen(
        &self,
        observations: impl Iterator<Item = (usize, Span)>,
        result: &mut CheckResult,
    ) -> FirstSeen {
        let mut first = FirstSeen::new();
        let [mut foreign, mut refused, mut twice] = [const { OrderedSet::new() }; 3];
        for (item, span) in observations {
            match self.sent.get(item) {
                None => foreign.insert(item),
                Some((WriteOutcome::Refused, _)) => refused.insert(item),
                Some(_) if first.contains_key(&item) => twice.insert(item),
                Some(_) => first.insert(item, span).is_none(),
            };
        }
        result.violations.lost += self.complain(&foreign, "seen but never sent", result);
        result.violations.duplicated += self.complain(&refused, "seen although rejected", result);
        result.violations.duplicated += self.complain(&twice, "seen twice", result);
        first
    }

    fn missing(&self, seen: &FirstSeen) -> OrderedSet<usize> {
        self.acknowledged().map(|(item, _)| item).filter(|item| !seen.contains_key(item)).collect()
    }

    /// Returns the acknowledged items whose delivery was requested only after a later item had been delivered.
    fn overtaken(&self, seen: &FirstSeen) -> OrderedSet<usize> {
        let (mut late, mut earliest) = (OrderedSet::new(), Time::MAX);
        for (&item, span) in seen.iter().rev() {
            if earliest < span.begun && self.sent[item].0 == WriteOutcome::Done {
                late.insert(item);
            }
            earliest = earliest.min(span.ended);
        }
        late
    }

    /// Removes from `items` one item for each of `pops` that could have taken it. That requires that the item was sent
    /// in time for the pop, and that no later item was delivered more than the grace period before the pop.
    fn unexcused(
        &self,
        mut items: OrderedSet<usize>,
        pops: &[Span],
        seen: &FirstSeen,
        result: &mut CheckResult,
    ) -> OrderedSet<usize> {
        for pop in pops {
            let could_have_taken = |item: &usize| {
                self.sent[*item].1.begun <= pop.ended + self.grace
                    && seen.range(item..).all(|(_, later)| pop.begun <= later.ended + self.grace)
            };
            if let Some(item) = items.iter().copied().find(could_have_taken) {
                items.remove(&item);
                result.excused += 1;
            }
        }
        items
    }

    /// Adds a description of the violation `what` if `items` is not empty, and returns the number of items.
    fn complain(&self, items: &OrderedSet<usize>, what: &str, result: &mut CheckResult) -> u64 {
        if let Some(&first) = items.first() {
            let sent = self.sent.get(first).map(|(_, span)| span.begun as f64 / 1e9);
            let which = sent.map(|at| format!(", first number {first}, sent at {at:.3} s"));
            result.complaints.push(format!("{} {what}{}", items.len(), which.unwrap_or_default()));
        }
        items.len() as u64
    }
}

/// When each item was first seen, by item number.
type FirstSeen = OrderedMap<usize, Span>;

/// Gives `items` consecutive timestamps from `from`, as if they had been seen one after the other.
fn in_sequence(items: &[usize], from: Time) -> impl Iterator<Item = (usize, Span)> {
    items.iter().zip(from..).map(|(&item, at)| (item, Span { begun: at, ended: at }))
}
