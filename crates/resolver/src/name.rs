//! What is known about one host name. No I/O: the time is an argument.

use crate::LOOKUP_WAIT_MAX;
use core::net::SocketAddr;
use core::time::Duration;
use std::io;
use std::time::Instant;

/// A lookup that takes this long is reported. A working name server answers within milliseconds.
pub const SLOW_LOOKUP: Duration = Duration::from_secs(1);
/// Age at which the result of a lookup is refreshed by its next use. A burst of connections shares one lookup.
const REFRESH_AGE: Duration = Duration::from_millis(250);
/// How long after its start a refresh is waited for, so that a working name server yields the current address.
const REFRESH_WAIT: Duration = Duration::from_millis(50);
/// Maximum number of addresses kept per name.
const ADDRESSES_MAX: usize = 64;

/// How a lookup went.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    Quick,
    Slow(Duration),
    Failed(String),
}

/// The cached addresses and the lookup state of one host name.
#[derive(Debug, Default)]
pub(crate) struct Name {
    /// The last good answer, with the address that worked last in front. Empty until a lookup succeeds.
    addresses: Vec<SocketAddr>,
    /// When the last lookup ended, and how.
    last: Option<(Instant, Outcome)>,
    /// When the lookup that is queued or running was requested.
    pending_since: Option<Instant>,
    /// When the name was last asked for. `None`: it was only prefetched.
    pub(crate) used_at: Option<Instant>,
    /// The kind of problem that the log has last reported. `None`: no problem.
    logged: Option<core::mem::Discriminant<Outcome>>,
}

impl Name {
    /// Returns whether the caller has to start a lookup: none is pending, and the last one has not just ended.
    pub(crate) fn request(&mut self, now: Instant) -> bool {
        let is_due = !self.is_pending() && self.last.as_ref().is_none_or(|(at, _)| *at + REFRESH_AGE <= now);
        if is_due {
            self.pending_since = Some(now);
        }
        is_due
    }

    /// Records the result of the pending lookup. A failure keeps the last good answer.
    pub(crate) fn finish(&mut self, result: io::Result<Vec<SocketAddr>>, now: Instant) {
        let took = self.pending_since.take().map_or(Duration::ZERO, |since| now - since);
        let outcome = match result {
            Ok(found) if found.is_empty() => Outcome::Failed("the name has no address".to_owned()),
            Ok(mut found) => {
                found.truncate(ADDRESSES_MAX);
                let worked = self.addresses.first().copied();
                self.addresses = found;
                worked.into_iter().for_each(|worked| self.prefer(worked));
                if took < SLOW_LOOKUP { Outcome::Quick } else { Outcome::Slow(took) }
            }
            Err(error) => {
                let text = error.to_string().to_lowercase();
                Outcome::Failed(text.trim_start_matches("failed to lookup address information: ").to_owned())
            }
        };
        self.last = Some((now, outcome));
    }

    /// Moves an address to the front, so that the next connection tries it first.
    pub(crate) fn prefer(&mut self, address: SocketAddr) {
        if let Some(index) = self.addresses.iter().position(|known| known.ip() == address.ip()) {
            self.addresses[..=index].rotate_right(1);
        }
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.pending_since.is_some()
    }

    pub(crate) fn has_result(&self) -> bool {
        self.last.is_some()
    }

    /// How long a caller with this deadline should wait for the pending lookup. `None` means that it should use the
    /// [answer](Self::answer) now.
    pub(crate) fn wait_until(&self, deadline: Instant, now: Instant) -> Option<Instant> {
        let since = self.pending_since?;
        let until = deadline.min(since + if self.has_result() { REFRESH_WAIT } else { LOOKUP_WAIT_MAX });
        (now < until).then_some(until)
    }

    /// The last good answer, with `port` in each address.
    ///
    /// # Errors
    /// No lookup has succeeded yet. The kind is `TimedOut` while the first one is still running.
    pub(crate) fn answer(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        match &self.last {
            None => Err(io::Error::new(io::ErrorKind::TimedOut, unanswered(host))),
            Some((_, Outcome::Failed(why))) if self.addresses.is_empty() => {
                Err(io::Error::other(format!("the lookup of {host} failed: {why}")))
            }
            Some(_) => {
                let mut addresses = self.addresses.clone();
                addresses.iter_mut().for_each(|address| address.set_port(port));
                Ok(addresses)
            }
        }
    }

    /// A sentence about a slow or failed lookup. `None`: the name server works.
    pub(crate) fn problem(&self, host: &str, now: Instant) -> Option<String> {
        let is_overdue = self.pending_since.is_some_and(|since| since + SLOW_LOOKUP <= now);
        let what = match &self.last {
            Some((_, Outcome::Failed(why))) => format!("the lookup of {host} failed: {why}"),
            Some((_, Outcome::Slow(took))) => {
                return Some(format!("the lookup of {host} is slow: it took {:.1} s", took.as_secs_f64()));
            }
            _ if is_overdue => unanswered(host),
            _ => return None,
        };
        Some(if self.addresses.is_empty() { what } else { format!("{what}; its last address is used") })
    }

    /// Logs the start of a problem, a change from slow to failed or back, and its end: each once, not at every retry.
    pub(crate) fn log_change(&mut self, host: &str, now: Instant) {
        let problem = self.problem(host, now);
        let kind = problem.as_ref().map(|_| match &self.last {
            Some((_, failed @ Outcome::Failed(_))) => core::mem::discriminant(failed),
            _ => core::mem::discriminant(&Outcome::Slow(Duration::ZERO)),
        });
        if core::mem::replace(&mut self.logged, kind) == kind {
            return;
        }
        match problem {
            Some(problem) => tracing::warn!("{problem}; check the name and the name servers"),
            None => tracing::info!("the lookup of {host} works again"),
        }
    }
}

fn unanswered(host: &str) -> String {
    format!("the lookup of {host} is slow: no name server has answered yet")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resolver::now;

    const SECOND: Duration = Duration::from_secs(1);

    fn at(last_bytes: &[u8]) -> Vec<SocketAddr> {
        last_bytes.iter().map(|&last| ([127, 0, 0, last], 7).into()).collect()
    }

    fn known(last_bytes: &[u8], start: Instant) -> Name {
        let mut name = Name::default();
        assert!(name.request(start));
        name.finish(Ok(at(last_bytes)), start);
        name
    }

    #[test]
    fn only_the_first_lookup_is_waited_for() {
        let (start, mut name) = (now(), Name::default());
        let deadline = start + 9 * SECOND;
        assert!(name.request(start) && !name.request(start + SECOND), "one lookup at a time");
        assert_eq!(name.wait_until(deadline, start + SECOND), Some(deadline));
        assert_eq!(name.answer("a", 7).unwrap_err().kind(), io::ErrorKind::TimedOut);
        name.finish(Ok(at(&[1])), start + 5 * SECOND);
        assert_eq!(name.problem("a", deadline).unwrap(), "the lookup of a is slow: it took 5.0 s");

        assert!(!name.request(start + 5 * SECOND), "the answer is fresh");
        let later = start + 6 * SECOND;
        assert!(name.request(later));
        assert_eq!(name.wait_until(deadline, later), Some(later + REFRESH_WAIT));
        assert_eq!(name.wait_until(deadline, later + REFRESH_WAIT), None);
        assert_eq!(name.answer("a", 7).unwrap(), at(&[1]));
    }

    #[test]
    fn the_last_good_answer_outlives_failures_until_a_new_one_comes() {
        let start = now();
        let mut name = known(&[1], start);
        for (n, failure) in (1..).zip([Err(io::Error::other("No such name")), Ok(Vec::new())]) {
            assert!(name.request(start + n * SECOND));
            name.finish(failure, start + n * SECOND);
            assert_eq!(name.answer("a", 7).unwrap(), at(&[1]));
            let problem = name.problem("a", start).unwrap();
            assert!(
                problem.starts_with("the lookup of a failed: ") && problem.ends_with("is used"),
                "{problem}"
            );
        }
        name.finish(Ok(at(&[2])), start + 3 * SECOND);
        assert_eq!((name.answer("a", 7).unwrap(), name.problem("a", start)), (at(&[2]), None));
    }

    #[test]
    fn a_refresh_that_does_not_end_is_a_problem() {
        let start = now();
        let mut name = known(&[1], start);
        assert!(name.request(start + SECOND));
        assert_eq!(name.problem("a", start + SECOND), None);
        assert!(name.problem("a", start + 2 * SECOND).unwrap().contains("no name server has answered"));
    }

    #[test]
    fn the_address_that_worked_stays_first() {
        let mut name = known(&[1, 2, 3], now());
        name.prefer(at(&[3])[0]);
        assert_eq!(name.answer("a", 7).unwrap(), at(&[3, 1, 2]));
        name.finish(Ok(at(&[4, 3])), now());
        assert_eq!(name.answer("a", 7).unwrap(), at(&[3, 4]));
    }
}
