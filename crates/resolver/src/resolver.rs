//! Looks host names up in the background, and keeps the answers.
//!
//! The operating system's lookup blocks for five seconds per silent name server and cannot be cancelled. It therefore
//! runs on a detached thread, which delays neither a worker nor the exit of the process. The result is kept even if the
//! caller has given up, so that its next attempt finds it.
//!
//! # Invariants
//! - A name has at most one lookup in flight, and the process at most [`THREADS_MAX`].
//! - A good answer is replaced only by another good answer.

use crate::name::Name;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;
use parking_lot::{Condvar, Mutex};
use ringfort_ordered::OrderedMap;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Notify;

/// How long a caller that cannot retry waits for the first lookup of a name. Three silent name servers take glibc 30 s.
pub const LOOKUP_WAIT_MAX: Duration = Duration::from_secs(35);
/// Maximum number of concurrent lookups. Further ones are queued.
const THREADS_MAX: usize = 16;
/// Maximum number of cached names; the least recently used one is evicted. A cluster has at most 256 nodes with three
/// names each.
const NAMES_MAX: usize = 1024;
/// A name that was not used for this long is not reported any more, because nothing refreshes it.
const REPORT_AGE_MAX: Duration = Duration::from_secs(30);

type Lookup = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// Turns `HOST:PORT` into socket addresses. An IP address needs no lookup, lock or thread.
pub struct Resolver(Arc<Shared>);

/// A name whose lookup is slow or fails.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LookupProblem {
    /// The host name.
    pub host: String,
    /// A description of the problem, which includes the host name.
    pub text: String,
}

struct Shared {
    lookup: Box<Lookup>,
    state: Mutex<State>,
    /// Wakes the threads that wait, at the end of each lookup.
    finished: Condvar,
    /// Wakes the tasks that wait, at the end of each lookup.
    finished_async: Notify,
}

#[derive(Default)]
struct State {
    names: OrderedMap<String, Name>,
    /// Names whose lookup waits for a thread.
    queue: VecDeque<String>,
    threads: usize,
}

/// The two forms of `HOST:PORT`.
enum Address<'a> {
    Ip(SocketAddr),
    Named(&'a str, u16),
}

/// What a caller does next.
enum Step {
    Return(io::Result<Vec<SocketAddr>>),
    WaitUntil(Instant),
}

impl Resolver {
    /// Creates a resolver that calls `lookup` with a host name. The function may block; the ports of its result are ignored.
    pub fn new(lookup: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Self {
        Self(Arc::new(Shared {
            lookup: Box::new(lookup),
            state: Mutex::default(),
            finished: Condvar::new(),
            finished_async: Notify::new(),
        }))
    }

    /// Starts the lookup of an address that will be needed, so that slow lookups run side by side.
    pub fn prefetch(&self, address: &str) {
        if let Ok(Address::Named(host, _)) = Address::parse(address) {
            self.request(host);
        }
    }

    /// Resolves `HOST:PORT` to at least one socket address. Waits up to `wait` for the first lookup of a name. After
    /// that, it returns the last good answer if a refresh is slow or fails.
    ///
    /// # Errors
    /// `InvalidInput`: the address is malformed. `TimedOut`: the first lookup is still running. Otherwise every lookup so
    /// far has failed. The text contains the name.
    pub async fn resolve(&self, address: &str, wait: Duration) -> io::Result<Vec<SocketAddr>> {
        let (host, port) = match Address::parse(address)? {
            Address::Ip(address) => return Ok(vec![address]),
            Address::Named(host, port) => (host, port),
        };
        let deadline = now() + wait;
        self.request(host);
        loop {
            // Subscribe before the check, or a lookup that ends between the two would wake nobody.
            let finished = self.0.finished_async.notified();
            let step = self.0.state.lock().step(host, port, deadline);
            match step {
                Step::Return(result) => return result,
                Step::WaitUntil(until) => drop(tokio::time::timeout_at(until.into(), finished).await),
            }
        }
    }

    /// [`Resolver::resolve`] for a thread that may block.
    ///
    /// # Errors
    /// The address is malformed, its first lookup is still running, or every lookup has failed.
    pub fn resolve_blocking(&self, address: &str, wait: Duration) -> io::Result<Vec<SocketAddr>> {
        let (host, port) = match Address::parse(address)? {
            Address::Ip(address) => return Ok(vec![address]),
            Address::Named(host, port) => (host, port),
        };
        let deadline = now() + wait;
        self.request(host);
        let mut state = self.0.state.lock();
        loop {
            match state.step(host, port, deadline) {
                Step::Return(result) => return result,
                Step::WaitUntil(until) => drop(self.0.finished.wait_until(&mut state, until)),
            }
        }
    }

    /// Records that `address` was reached at `worked`, which is tried first from now on.
    pub fn prefer(&self, address: &str, worked: SocketAddr) {
        if let Ok(Address::Named(host, _)) = Address::parse(address)
            && let Some(name) = self.0.state.lock().names.get_mut(host)
        {
            name.prefer(worked);
        }
    }

    /// The recently used names whose lookup is slow or fails, in alphabetical order.
    pub fn problems(&self) -> Vec<LookupProblem> {
        let (state, now) = (self.0.state.lock(), now());
        let recent =
            state.names.iter().filter(|(_, name)| name.used_at.is_some_and(|at| now < at + REPORT_AGE_MAX));
        recent
            .filter_map(|(host, name)| {
                Some(LookupProblem { text: name.problem(host, now)?, host: host.clone() })
            })
            .collect()
    }

    /// Queues a lookup unless one is pending or has just ended.
    fn request(&self, host: &str) {
        let (state, now) = (&mut *self.0.state.lock(), now());
        if !state.names.contains_key(host) && !state.make_room() {
            return;
        }
        let name = state.names.entry(host.to_owned()).or_default();
        if !name.request(now) {
            return;
        }
        if name.has_result() {
            state.queue.push_back(host.to_owned());
        } else {
            // Callers are waiting for a first lookup, so it goes ahead of the refreshes.
            state.queue.push_front(host.to_owned());
        }
        if state.threads < THREADS_MAX {
            let shared = Arc::clone(&self.0);
            match std::thread::Builder::new().name("lookup".to_owned()).spawn(move || shared.run()) {
                Ok(_detached) => state.threads += 1,
                // A running thread will take the name from the queue.
                Err(_) if state.threads > 0 => {}
                Err(error) => {
                    state.queue.clear();
                    name.finish(Err(error), now);
                }
            }
        }
    }
}

impl core::fmt::Debug for Resolver {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Resolver").finish_non_exhaustive()
    }
}

impl Shared {
    /// Looks names up until the queue is empty.
    fn run(&self) {
        let mut state = self.state.lock();
        while let Some(host) = state.queue.pop_front() {
            let result = parking_lot::MutexGuard::unlocked(&mut state, || (self.lookup)(&host));
            if let Some(name) = state.names.get_mut(&host) {
                name.finish(result, now());
                name.log_change(&host, now());
            }
            self.finished.notify_all();
            self.finished_async.notify_waiters();
        }
        state.threads -= 1;
    }
}

impl State {
    fn step(&mut self, host: &str, port: u16, deadline: Instant) -> Step {
        let Some(name) = self.names.get_mut(host) else {
            let text =
                format!("the lookup of {host} cannot start: {NAMES_MAX} other names are being looked up");
            return Step::Return(Err(io::Error::other(text)));
        };
        let now = now();
        name.used_at = Some(now);
        name.log_change(host, now);
        match name.wait_until(deadline, now) {
            // Wake up in between, so that the log reports a slow lookup while it is still running.
            Some(until) => Step::WaitUntil(until.min(now + crate::SLOW_LOOKUP)),
            None => Step::Return(name.answer(host, port)),
        }
    }

    /// Makes room for another name. Returns `false` if the table is full of names with a pending lookup.
    fn make_room(&mut self) -> bool {
        if self.names.len() < NAMES_MAX {
            return true;
        }
        let idle = self.names.iter().filter(|(_, name)| !name.is_pending());
        let oldest = idle.min_by_key(|(_, name)| name.used_at).map(|(host, _)| host.clone());
        oldest.and_then(|host| self.names.remove(&host)).is_some()
    }
}

impl<'a> Address<'a> {
    fn parse(text: &'a str) -> io::Result<Self> {
        if let Ok(address) = text.parse() {
            return Ok(Self::Ip(address));
        }
        let (host, port) = text
            .rsplit_once(':')
            .and_then(|(host, port)| Some((host, port.parse().ok()?)))
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "invalid socket address"))?;
        // Redis writes IPv6 addresses without brackets in MOVED and CLUSTER SLOTS.
        Ok(host.parse::<IpAddr>().map_or(Self::Named(host, port), |ip| Self::Ip((ip, port).into())))
    }
}

#[expect(clippy::disallowed_methods, reason = "the one place of this crate that asks for the time")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

#[cfg(test)]
mod tests;
