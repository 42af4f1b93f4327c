//! The checker for a FIFO queue, which is a list written with LPOP and RPUSH of unique jobs, and read with LRANGE.

use ringfort_resp::reply::array_elements;
use ringfort_resp::write_command;

use super::elements::{decode_name, encode_name, text};
use super::history::{Outcome, Phase, Violations};
use ringfort_load::reply::Reply;
use ringfort_load::rng::Rng;

/// A key is replaced after this many writes, because each reply is compared with all of its jobs.
const WRITES_MAX: usize = 512;
/// Maximum length of a short queue. It is half as long on average, and often empty.
const SHORT_LEN: u64 = 4;
/// Maximum length of a long queue.
const LONG_LEN: u64 = 24;
/// Padding of the jobs in a long queue. Eight such jobs are too large for the compact encoding.
const PADDING_BYTES: usize = 1024;
/// One queue in this many is long.
const LONG_ONE_OF: u32 = 5;

/// The history of one queue, which any client may push to and pop from.
///
/// For each job it records two observations. The first reply that proves it was *pushed* is its acknowledgement, or a
/// read that shows it. The first reply that proves it is *gone* is a read without it, or a pop that returns this job, a
/// later job or nil.
///
/// | seen | counted as |
/// | --- | --- |
/// | a job appears twice in a read, is popped twice, or appears although its push was rejected | **duplicated** |
/// | a job is popped or read after it was gone: it was overtaken, or a view was outdated | **stale** |
/// | the order of jobs contradicts the order of their pushes, or an earlier read | **stale** |
/// | in the final read, a job is neither present nor popped, or is both | **lost** |
/// | a value that no client pushed | **lost** |
///
/// Each pop with an unknown outcome excuses one missing job at the front.
#[derive(Debug)]
pub(super) struct Queue {
    object: u32,
    rng: Rng,
    padding: String,
    len_max: u64,
    /// The length if every write succeeded. It only steers the choice between push and pop.
    len: u64,
    /// A logical clock that ticks at each invocation and completion. Only their order matters, and no two are equal.
    clock: u64,
    writes: Vec<Write>,
    jobs: Vec<Job>,
    unknown_pops: u64,
    violations: Violations,
}

#[derive(Debug, Clone, Copy)]
enum Write {
    Push { job: usize },
    Pop(Call),
}

/// The invocation of an operation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Call {
    /// Time of the invocation on the queue's logical clock.
    pub(super) invoked: u64,
    pub(super) batch: u64,
}

/// An operation whose reply proves something about a job, and the logical time of that reply.
#[derive(Debug, Clone, Copy)]
struct Observation {
    call: Call,
    at: u64,
}

#[derive(Debug)]
struct Job {
    push: Call,
    pushed: Option<Observation>,
    gone: Option<Observation>,
    /// The job that a read showed directly behind this one.
    next: Option<usize>,
    state: JobState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum JobState {
    Open,
    Refused,
    Popped,
    /// Already counted as duplicated, and no longer checked.
    Unchecked,
}

impl Observation {
    /// Whether `later` must see this observation's effect: it was invoked after the reply, or later in the same batch.
    fn precedes(self, later: Call) -> bool {
        self.at < later.invoked || (self.call.batch == later.batch && self.call.invoked < later.invoked)
    }
}

impl Job {
    fn is_pushed_before(&self, call: Call) -> bool {
        self.pushed.is_some_and(|observation| observation.precedes(call))
    }

    fn is_gone_before(&self, call: Call) -> bool {
        self.state != JobState::Unchecked && self.gone.is_some_and(|observation| observation.precedes(call))
    }
}

impl Queue {
    pub(super) fn new(object: u32) -> Self {
        let (len_max, padding_bytes) =
            if object.is_multiple_of(LONG_ONE_OF) { (LONG_LEN, PADDING_BYTES) } else { (SHORT_LEN, 0) };
        Self {
            object,
            rng: Rng::new(u64::from(object), 4),
            padding: ".".repeat(padding_bytes),
            len_max,
            len: 0,
            clock: 0,
            writes: Vec::new(),
            jobs: Vec::new(),
            unknown_pops: 0,
            violations: Violations::default(),
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.writes.len() >= WRITES_MAX
    }

    pub(super) fn violations(&self) -> Violations {
        self.violations
    }

    /// Advances the logical clock, and returns the time for an operation that starts or ends now.
    pub(super) fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    /// Starts a push or a pop. Appends the command to `out`, and returns the write's number.
    pub(super) fn begin_write(&mut self, key: &str, batch: u64, out: &mut Vec<u8>) -> u32 {
        if self.rng.below(self.len_max + 1) <= self.len {
            write_command(&["LPOP", key], out);
            return self.begin_pop(batch);
        }
        let job = encode_name(self.object, self.jobs.len()) + &self.padding;
        write_command(&["RPUSH", key, &job], out);
        self.begin_push(batch)
    }

    fn begin_push(&mut self, batch: u64) -> u32 {
        let push = Call { invoked: self.tick(), batch };
        self.len += 1;
        self.writes.push(Write::Push { job: self.jobs.len() });
        self.jobs.push(Job { push, pushed: None, gone: None, next: None, state: JobState::Open });
        self.writes.len() as u32 - 1
    }

    fn begin_pop(&mut self, batch: u64) -> u32 {
        let pop = Call { invoked: self.tick(), batch };
        self.len = self.len.saturating_sub(1);
        self.writes.push(Write::Pop(pop));
        self.writes.len() as u32 - 1
    }

    pub(super) fn end_write(&mut self, number: u32, outcome: &Outcome<'_>) -> Option<String> {
        let at = self.tick();
        match (self.writes[number as usize], outcome) {
            (Write::Push { job }, Outcome::Done(_)) => {
                let job = &mut self.jobs[job];
                job.pushed = Some(Observation {
                    call: job.push,
                    at: job.pushed.map_or(at, |observation| observation.at),
                });
            }
            (Write::Push { job }, Outcome::Failed) if self.jobs[job].pushed.is_some() => {
                return self.duplicated(job, "appeared although its push was rejected");
            }
            (Write::Push { job }, Outcome::Failed) => self.jobs[job].state = JobState::Refused,
            (Write::Pop(call), Outcome::Done(reply)) => {
                return self.end_pop(*reply, Observation { call, at });
            }
            (Write::Pop(_), Outcome::Unknown) => self.unknown_pops += 1,
            (Write::Push { .. }, Outcome::Unknown) | (Write::Pop(_), Outcome::Failed) => {}
        }
        None
    }

    fn end_pop(&mut self, reply: Reply<'_>, pop: Observation) -> Option<String> {
        let number = match reply {
            Reply::Null => {
                // The queue was empty, so every job pushed before this pop is gone.
                self.mark_gone(pop.call, &[], pop);
                return None;
            }
            Reply::Bulk(bytes) => std::str::from_utf8(bytes).ok().and_then(|text| self.decode_job(text)),
            _ => None,
        };
        let Some(number) = number else {
            self.violations.lost += 1;
            return Some("LPOP returned a value that no client pushed".to_owned());
        };
        let job = &mut self.jobs[number];
        match job.state {
            JobState::Open => job.state = JobState::Popped,
            JobState::Refused => return self.duplicated(number, "was popped although its push was rejected"),
            JobState::Popped | JobState::Unchecked => return self.duplicated(number, "was popped twice"),
        }
        let (push, is_back) = (job.push, job.is_gone_before(pop.call));
        job.pushed.get_or_insert(pop);
        job.gone.get_or_insert(pop);
        // The queue is FIFO, so every job pushed before the popped one is gone too.
        self.mark_gone(push, &[], pop);
        self.violations.stale += u64::from(is_back);
        is_back.then(|| format!("job {number} was popped after a later one, or after a reply that lacked it"))
    }

    /// Whether this reply, as the final read, shows that an acknowledged push or pop was lost.
    pub(super) fn has_lost_write(&self, reply: Reply<'_>, read: Call) -> bool {
        self.decode(reply).is_none_or(|shown| self.lost(&shown, read) > 0)
    }

    pub(super) fn end_read(&mut self, reply: Reply<'_>, call: Call, phase: Phase) -> Option<String> {
        let read = Observation { call, at: self.tick() };
        let Some(shown) = self.decode(reply) else {
            self.violations.lost += 1;
            return Some("holds a value that no client pushed".to_owned());
        };
        let surplus = self.check_surplus(&shown, read);
        let lost = if phase == Phase::Final { self.lost(&shown, call) } else { 0 };
        if lost > 0 {
            self.violations.lost += lost;
            return Some(format!(
                "{lost} jobs are neither queued nor popped, or are both: the queue holds {shown:?}"
            ));
        }
        self.mark_gone(call, &shown, read);
        let disorder = self.check_order(&shown, call);
        self.violations.stale += u64::from(disorder.is_some());
        surplus.or(disorder)
    }

    fn check_surplus(&mut self, shown: &[usize], read: Observation) -> Option<String> {
        let mut complaint = None;
        for (position, &number) in shown.iter().enumerate() {
            self.jobs[number].pushed.get_or_insert(read);
            let what = if self.jobs[number].state == JobState::Refused {
                "is queued although its push was rejected"
            } else if shown[..position].contains(&number) {
                "appears more than once"
            } else {
                continue;
            };
            complaint = self.duplicated(number, what).or(complaint);
        }
        complaint
    }

    fn check_order(&mut self, shown: &[usize], read: Call) -> Option<String> {
        if let Some(number) = shown.iter().find(|&&number| self.jobs[number].is_gone_before(read)) {
            return Some(format!(
                "job {number} is still queued after it was popped, overtaken or missing from a reply"
            ));
        }
        if shown.iter().any(|&number| self.jobs[number].state == JobState::Unchecked) {
            return None;
        }
        for (position, &number) in shown.iter().enumerate().skip(1) {
            let is_later = |&&ahead: &&usize| self.jobs[number].is_pushed_before(self.jobs[ahead].push);
            if let Some(ahead) = shown[..position].iter().find(is_later) {
                return Some(format!("job {number} is behind job {ahead}, which was pushed after it"));
            }
            let ahead = shown[position - 1];
            let former = self.jobs[ahead].next.replace(number);
            if former.is_some_and(|former| former != number) || self.jobs[number].next == Some(ahead) {
                return Some(format!("job {number} is behind job {ahead}, unlike in an earlier read"));
            }
        }
        None
    }

    /// Counts the acknowledged pushes and pops that had no effect on `shown`, which was read with nothing in flight.
    fn lost(&self, shown: &[usize], read: Call) -> u64 {
        let front = shown.first().map(|&number| &self.jobs[number]);
        let (mut certain, mut maybe_popped) = (0, 0_u64);
        for (number, job) in self.jobs.iter().enumerate().filter(|(_, job)| job.is_pushed_before(read)) {
            match (job.state, shown.contains(&number)) {
                (JobState::Popped, true) => certain += 1,
                // A job that belongs behind the front of the queue cannot have been taken by an unknown pop.
                (JobState::Open, false) if front.is_some_and(|front| front.is_pushed_before(job.push)) => {
                    certain += 1
                }
                (JobState::Open, false) => maybe_popped += 1,
                _ => {}
            }
        }
        certain + maybe_popped.saturating_sub(self.unknown_pops)
    }

    /// Records that all jobs pushed before `call` are gone, except those in `shown`.
    fn mark_gone(&mut self, call: Call, shown: &[usize], observation: Observation) {
        for (number, job) in self.jobs.iter_mut().enumerate() {
            if job.gone.is_none() && job.is_pushed_before(call) && !shown.contains(&number) {
                job.gone = Some(observation);
            }
        }
    }

    /// Counts a job as duplicated, at most once, and describes the violation.
    fn duplicated(&mut self, number: usize, what: &str) -> Option<String> {
        let is_new =
            std::mem::replace(&mut self.jobs[number].state, JobState::Unchecked) != JobState::Unchecked;
        self.violations.duplicated += u64::from(is_new);
        is_new.then(|| format!("job {number} {what}"))
    }

    /// Parses the reply to LRANGE into job numbers. Returns `None` if it contains anything but this queue's jobs.
    fn decode(&self, reply: Reply<'_>) -> Option<Vec<usize>> {
        let Reply::Array(frame) = reply else { return None };
        array_elements(frame)?.into_iter().map(|word| self.decode_job(text(word)?)).collect()
    }

    fn decode_job(&self, text: &str) -> Option<usize> {
        let (object, number) = decode_name(text.strip_suffix(&self.padding)?)?;
        (object == self.object && number < self.jobs.len()).then_some(number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a history, and returns the counts of lost, stale and duplicated operations.
    ///
    /// `;` separates sequential batches, `|` concurrent batches, and `,` the operations of one batch. Jobs are numbered
    /// in the order they are pushed; `pop`, `read` and `last` list the jobs they return. `?` is an unknown outcome and
    /// `!` a rejection.
    fn check(history: &str) -> [u64; 3] {
        let (mut queue, mut batch, mut has_complained) = (Queue::new(1), 0, false);
        for together in history.split(';') {
            let mut begun = Vec::new();
            for operations in together.split('|') {
                batch += 1;
                for operation in operations.split(',') {
                    let words: Vec<&str> = operation.split_whitespace().collect();
                    let number = match words[0] {
                        "push" => queue.begin_push(batch),
                        "pop" => queue.begin_pop(batch),
                        _ => 0,
                    };
                    begun.push((words, number, Call { invoked: queue.tick(), batch }));
                }
            }
            for (words, number, call) in begun {
                has_complained |= end(&mut queue, &words, number, call).is_some();
            }
        }
        assert_eq!(has_complained, queue.violations() != Violations::default(), "{history}");
        let Violations { lost, stale, duplicated } = queue.violations();
        [lost, stale, duplicated]
    }

    fn end(queue: &mut Queue, words: &[&str], number: u32, call: Call) -> Option<String> {
        let jobs: Vec<String> = words[1..].iter().map(|job| format!("00001:{job}")).collect();
        let mut frame = Vec::new();
        write_command(&jobs.iter().map(String::as_bytes).collect::<Vec<_>>(), &mut frame);
        let outcome = match words {
            [_, "?"] => Outcome::Unknown,
            [_, "!"] => Outcome::Failed,
            ["push"] => Outcome::Done(Reply::Integer(1)),
            ["pop"] => Outcome::Done(Reply::Null),
            ["pop", _] => Outcome::Done(Reply::Bulk(jobs[0].as_bytes())),
            ["read", ..] => return queue.end_read(Reply::Array(&frame), call, Phase::Run),
            _ => {
                let is_loss = queue.has_lost_write(Reply::Array(&frame), call);
                let complaint = queue.end_read(Reply::Array(&frame), call, Phase::Final);
                assert_eq!(is_loss, queue.violations().lost > 0);
                return complaint;
            }
        };
        queue.end_write(number, &outcome)
    }

    #[test]
    fn linearizable_histories_are_clean() {
        for history in [
            "pop; push; push; read 0 1; pop 0; last 1",
            "push | push; read 1 0; pop 1; pop 0; last",
            "push; push; pop 1 | pop 0; last",
            "push; read | pop 0; last",
            "push | pop; last 0",
            "push ?; push; read 1; last 1 0",
            "push ?; push !; last",
            "push; push; pop ?; read 0 1; last 1",
        ] {
            assert_eq!(check(history), [0, 0, 0], "{history}");
        }
    }

    #[test]
    fn a_push_or_pop_without_effect_is_lost() {
        for history in [
            "push; last",
            "push; push; pop 1; last",
            "push; pop 0; last 0",
            "push; pop !; last",
            "push ?; read 0; last",
            "push; push; pop ?; last",
            "push; push; pop ?; last 0",
            "push; last 0 7",
            "pop 0",
        ] {
            assert_eq!(check(history), [1, 0, 0], "{history}");
        }
    }

    #[test]
    fn another_order_or_an_old_view_is_stale() {
        for history in [
            "push; push; last 1 0",
            "push, push; last 1 0",
            "push; push; pop 1; pop 0; last",
            "push, push, pop 1, pop 0; last",
            "push; push; pop 1; last 0",
            "push | push; read 0 1; last 1 0",
            "push | push | push; read 0 1 2; last 0 2 1",
            "push; pop; pop 0; last",
            "push, read; last 0",
            "push; pop 0; read 0; last",
        ] {
            assert_eq!(check(history), [0, 1, 0], "{history}");
        }
    }

    #[test]
    fn a_job_that_is_there_twice_or_though_refused_is_duplicated_once() {
        for history in [
            "push; push; read 0 1 0; pop 0; last 1 0",
            "push; pop 0; pop 0; last",
            "push ?; last 0 0",
            "push !; read 0; last 0",
            "push !; pop 0; last",
            "pop 0 | push !; last",
        ] {
            assert_eq!(check(history), [0, 0, 1], "{history}");
        }
    }
}
