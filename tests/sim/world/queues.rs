//! Checks blocking commands through proxies and nodes' ports: BLPOP on three lists, BLMOVE on one, and XREADGROUP on a
//! stream.
//!
//! - No job is delivered twice, or from another queue.
//! - Every acknowledged job is delivered, except one per unknown outcome and per pop in flight in a process that died.
//!   A client that disconnects before its reply is under way loses none.
//! - In queues where jobs are never put back, no job is delivered after one that was pushed later.
//! - No command returns nil before its timeout.
//! - After the last fault, consumers without a timeout drain every queue, and each of them is served. Once they
//!   disconnect, no wait queue remains.

use super::local_clients::LocalClient;
use super::{Event, World};
use crate::laws::one_element;
use crate::options::{SECOND, SPLIT_BIT, has_memory_limit};
use ringfort_resp::reply::Value;

/// Remainder and modulus of the seeds that run this workload.
pub(crate) const QUEUE_SEEDS: (u64, u64) = (8, 13);
const QUEUES: usize = 5;
const MOVED: usize = 3;
const STREAM: usize = 4;
/// The queue of each consumer that waits without a timeout. 0 stands for all the BLPOP lists. The consumer of
/// list 1 has no other key that would wake it, and so hide a lost wait entry.
const STEADY: [usize; 6] = [0, 1, MOVED, MOVED, STREAM, STREAM];
/// Number of consumers. Those beyond `STEADY` pop with timeouts, disconnect at random, and stop when the faults are
/// healed.
const WORKERS: usize = STEADY.len() + 3;
/// Time after healing within which all queues must be drained.
const DONE_US: u64 = 30 * SECOND;

pub(super) fn is_in(seed: u64) -> bool {
    let remainder = seed % (1 << 31) % QUEUE_SEEDS.1;
    // A run has many failovers but few splits, so waiters need more runs to meet those.
    let is_for_splits = seed & SPLIT_BIT != 0 && matches!(remainder, 2 | 4 | 10);
    (remainder == QUEUE_SEEDS.0 || is_for_splits) && !has_memory_limit(seed)
}

/// Returns a queue's family. Queues that are waited on together share one count of excused losses.
fn family(queue: usize) -> usize {
    if queue < MOVED { 0 } else { queue }
}

struct Job {
    queue: usize,
    sent_us: u64,
    is_acknowledged: bool,
    delivered_us: Option<u64>,
}

#[derive(Clone, Copy)]
struct Call {
    local: LocalClient,
    sent_us: u64,
    timeout_us: u64,
}

#[derive(Default)]
pub(super) struct Queues {
    /// All jobs, indexed by their number. Only one push is in flight at a time.
    jobs: Vec<Job>,
    pusher: Option<LocalClient>,
    has_group: bool,
    calls: [Option<Call>; WORKERS],
    /// For each family, the number of jobs that may legitimately be lost.
    excused: [usize; QUEUES],
    /// For each queue, whether a job pushed after healing has been delivered.
    is_drained: [bool; QUEUES],
    /// For each consumer without a timeout, whether it has got such a job.
    is_served: [bool; STEADY.len()],
    is_done: bool,
}

impl Queues {
    /// Excuses the jobs that a dead process may have popped. It had `commands` commands in flight.
    pub(super) fn lose_claims(&mut self, commands: usize) {
        self.excused[0] += commands.max(WORKERS);
    }

    /// Whether a queue, or one of its consumers, has yet to deliver a job that was pushed after healing.
    fn needs_jobs(&self, queue: usize) -> bool {
        !self.is_drained[queue]
            || STEADY.iter().zip(self.is_served).any(|(of, is_served)| *of == queue && !is_served)
    }

    /// Returns the missing jobs of the first family that has lost more than is excused.
    fn lost(&self) -> Option<Vec<usize>> {
        (0..QUEUES).find_map(|of| {
            let is_missing =
                |job: &Job| family(job.queue) == of && job.is_acknowledged && job.delivered_us.is_none();
            let missing: Vec<_> = (0..self.jobs.len()).filter(|n| is_missing(&self.jobs[*n])).collect();
            (self.excused[of] < missing.len()).then_some(missing)
        })
    }
}

/// Parses the job number, which is the last string in a reply.
fn number_in(reply: &Value) -> Option<usize> {
    match reply.elements() {
        Some(elements) => number_in(elements.last()?),
        None => str::from_utf8(reply.as_bytes()?).ok()?.parse().ok(),
    }
}

impl World {
    /// Lets each consumer handle its reply and block again, then pushes a job.
    pub(super) fn use_queues(&mut self) -> Result<(), String> {
        let after = self.rng.spread(200, 100_000);
        self.after(after, Event::Queues);
        for w in 0..WORKERS {
            self.queues.calls[w] = match self.queues.calls[w] {
                Some(call) if self.is_local_client_paused(call.local) => Some(call),
                Some(call) => self.work(w, call)?,
                None if self.has_stopped(w) => None,
                None => self.open_local_client().map(|local| self.ask_for_job(w, local)),
            };
        }
        self.queues.is_done |=
            !(0..QUEUES).any(|queue| self.queues.needs_jobs(queue)) && self.queues.lost().is_none();
        self.push_job()
    }

    fn has_stopped(&self, w: usize) -> bool {
        self.queues.is_done || self.is_healed && STEADY.len() <= w
    }

    fn push_job(&mut self) -> Result<(), String> {
        if let Some(local) = self.queues.pusher {
            if self.is_local_client_paused(local) {
                return Ok(());
            }
            match (self.local_clients.read(local)?, self.queues.jobs.last_mut()) {
                (Some(reply), Some(job)) => job.is_acknowledged = reply.as_error().is_none(),
                (Some(reply), None) => {
                    self.queues.has_group =
                        reply.as_error().is_none_or(|error| error.starts_with("BUSYGROUP"));
                }
                (None, _) => {
                    if !self.is_local_client_closed(local) {
                        return Ok(());
                    }
                }
            }
            self.close_local_client(local);
        }
        let (queue, number) = (self.rng.index(QUEUES), self.queues.jobs.len());
        self.queues.pusher = if self.queues.needs_jobs(queue) { self.open_local_client() } else { None };
        let Some(local) = self.queues.pusher else { return Ok(()) };
        if !self.queues.has_group {
            self.send_as(local, &format!("XGROUP CREATE q{STREAM} g 0 MKSTREAM"));
            return Ok(());
        }
        self.queues.jobs.push(Job { queue, sent_us: self.now, is_acknowledged: false, delivered_us: None });
        match queue {
            STREAM => self.send_as(local, &format!("XADD q{queue} * job {number}")),
            _ => self.send_as(local, &format!("RPUSH q{queue} {number}")),
        }
        Ok(())
    }

    fn ask_for_job(&mut self, w: usize, local: LocalClient) -> Call {
        let timeout_ms = if w < STEADY.len() { 0 } else { self.rng.spread(1, 2000) };
        let line = match STEADY.get(w) {
            Some(&MOVED) => format!("BLMOVE q{MOVED} {{q{MOVED}}}taken LEFT RIGHT 0"),
            Some(&STREAM) => format!("XREADGROUP GROUP g w{w} COUNT 1 BLOCK 0 STREAMS q{STREAM} >"),
            Some(0) => "BLPOP q0 q1 q2 0".to_owned(),
            Some(queue) => format!("BLPOP q{queue} 0"),
            None => {
                // On a node's port, all keys of a command must be in one slot.
                let most = if matches!(local, LocalClient::Node { .. }) { 1 } else { 4 };
                let keys: Vec<_> =
                    (0..=self.rng.index(most)).map(|_| format!("q{}", self.rng.index(MOVED))).collect();
                format!("BLPOP {} {timeout_ms}e-3", keys.join(" "))
            }
        };
        self.send_as(local, &line);
        Call { local, sent_us: self.now, timeout_us: timeout_ms * 1000 }
    }

    fn work(&mut self, w: usize, call: Call) -> Result<Option<Call>, String> {
        let (local, of) = (call.local, STEADY.get(w).copied().map_or(0, family));
        let reply = self.local_clients.read(local)?;
        if let Some(reply) = &reply {
            self.line(|| format!("{local:?} <- {reply:?}"));
        }
        // A node may die within a turn, after producing a reply but before sending it.
        let may_lose_one = of != 0 || matches!(local, LocalClient::Node { .. });
        match &reply {
            None if self.is_local_client_closed(local) => {
                self.queues.excused[of] += usize::from(may_lose_one)
            }
            None if self.queues.is_done => {}
            None if STEADY.len() <= w && self.rng.one_in(8) && !self.has_output_under_way(local) => {}
            None => return Ok(Some(call)),
            // Only the death of its process excuses a pop that was given up.
            Some(Value::Error(error)) if error.contains("is put back") => {}
            Some(Value::Error(error)) => {
                self.queues.excused[of] += usize::from(error.contains("outcome unknown"))
            }
            // Healing cuts a stall short after the node's clock has already jumped to its end, so this nil may be
            // early.
            Some(Value::Null) if call.timeout_us != 0 && self.is_healed && call.sent_us <= self.healed_at => {
            }
            // A node's clock may be fast.
            Some(Value::Null)
                if call.timeout_us == 0 || self.now < call.sent_us + call.timeout_us * 9 / 10 =>
            {
                return Err(format!("queues: {local:?} gets nil before its time"));
            }
            Some(Value::Null) => {}
            Some(reply) => {
                self.deliver_job(number_in(reply).ok_or("queues: a reply without a job")?, w, of, call)?;
                if !self.has_stopped(w) {
                    return Ok(Some(self.ask_for_job(w, local)));
                }
            }
        }
        self.close_local_client(local);
        Ok(None)
    }

    fn deliver_job(&mut self, number: usize, w: usize, of: usize, call: Call) -> Result<(), String> {
        let broken = |law: &str| Err(format!("queues: {:?} gets job {number} {law}", call.local));
        let Some([job, later @ ..]) = self.queues.jobs.get_mut(number..) else { return broken("unpushed") };
        let has_passed =
            |other: &Job| other.queue == of && other.delivered_us.is_some_and(|us| us <= call.sent_us);
        if let Err(violation) =
            one_element(1 + usize::from(job.delivered_us.replace(self.now).is_some()), false)
        {
            return broken(&format!("again: {violation}"));
        } else if family(job.queue) != of {
            return broken("of another queue");
        } else if of != 0 && job.is_acknowledged && later.iter().any(has_passed) {
            return broken("after one that was pushed later");
        }
        let is_after_faults = self.is_healed && self.healed_at + SECOND < job.sent_us;
        self.queues.is_drained[job.queue] |= is_after_faults;
        if let Some(is_served) = self.queues.is_served.get_mut(w) {
            *is_served |= is_after_faults;
        }
        self.report.jobs += 1;
        Ok(())
    }

    /// Whether all jobs are delivered and no client is blocked any more. Fails once the deadline has passed.
    pub(super) fn are_queues_done(&self) -> Result<bool, String> {
        let mut cores =
            self.nodes.iter().flat_map(|node| &node.workers).filter_map(|worker| worker.core.as_ref());
        let has_blocked_clients = cores.any(|core| core.has_blocked_clients());
        let is_done = !is_in(self.options.seed)
            || self.queues.is_done && self.signals.is_idle() && !has_blocked_clients;
        if is_done || self.now < self.healed_at + DONE_US {
            return Ok(is_done);
        }
        let (drained, served, lost) = (self.queues.is_drained, self.queues.is_served, self.queues.lost());
        Err(format!(
            "queues: drained {drained:?}, served {served:?}, lost {lost:?}, lines left: {has_blocked_clients}"
        ))
    }
}
