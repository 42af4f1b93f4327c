//! Replays a cache trace as an application would send it, with a write after each miss, and counts the misses.
//!
//! Requests go out in batches, so the write that follows a miss is one batch late. Two rules keep each key's requests in
//! the order of the trace all the same:
//!
//! - If a key misses twice in a batch, the second read does not count, and is sent again after the write.
//! - A batch ends before a write to a key that the batch reads.

mod columns;
mod lines;
#[cfg(test)]
mod tests;
mod totals;
mod trace;

pub use lines::Input;
pub use trace::Trace;

use std::collections::{HashSet, VecDeque};
use std::io;
use std::num::NonZeroU32;
use std::time::Duration;

use ringfort_client::Endpoint;
use ringfort_client::routes::Pool;
use ringfort_ordered::OrderedMap;
use ringfort_resp::{ErrorClass, write_command};
use serde::Serialize;
use tokio::time::Instant;

use crate::conn::Conn;
use crate::reply::Reply;
use crate::rng::Rng;
use crate::routes::Routes;
use crate::{LATE_MIN, LATE_ONE_OF};
use trace::{Operation, Request};

/// Maximum size of a batch of several requests. The batch must fit into the sockets' buffers, because no reply is read
/// while it is sent, and a server may stop reading until its replies are read.
const BATCH_BYTES_MAX: usize = 64 * 1024;
/// An upper bound for the bytes of a command beside its key and value.
const FRAMING_BYTES: usize = 72;
/// Timeout for connecting, for sending a batch and for each reply.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Number of redirections after which a request counts as an error.
const REDIRECTS_MAX: u8 = 5;

/// How a trace is replayed.
#[derive(Debug, Default, Serialize)]
pub struct Options {
    /// The trace's name, for reports.
    pub trace: String,
    /// The text before every key.
    pub key_prefix: String,
    /// Whether each request goes to the node that serves its key.
    #[serde(skip)]
    pub is_cluster: bool,
    /// Maximum number of commands in a batch.
    pub pipeline: usize,
    /// Number of requests at the start whose hits and misses do not count.
    pub warmup: u64,
    /// Number of requests per second.
    pub rate: Option<NonZeroU32>,
}

/// The results of a replay.
#[derive(Debug, Default, Serialize)]
pub struct ReplaySummary {
    /// Requests taken from the trace, the warm-up included.
    pub requests: u64,
    /// Reads after the warm-up that found their key.
    pub hits: u64,
    /// Reads after the warm-up that did not find their key.
    pub misses: u64,
    /// The sum of the sizes that the trace states for the hits.
    pub hit_bytes: u64,
    /// The sum of the sizes that the trace states for the misses.
    pub missed_bytes: u64,
    /// Deletions and conditional writes after the warm-up that did not find their key.
    pub missed_writes: u64,
    /// Error replies, also in the warm-up.
    pub errors: u64,
    /// The first error reply.
    pub first_error: Option<String>,
    /// Duration in seconds.
    pub seconds: f64,
}

impl ReplaySummary {
    /// Whether the replay has taken clearly longer than `rate` allows.
    pub fn has_missed(&self, rate: NonZeroU32) -> bool {
        let due_s = self.requests as f64 / f64::from(rate.get());
        self.seconds > due_s * (1.0 + 1.0 / LATE_ONE_OF as f64) + LATE_MIN.as_secs_f64()
    }
}

/// Why a replay stopped before the end of its trace.
#[derive(Debug)]
pub enum ReplayError {
    /// The trace cannot be read.
    Trace(io::Error),
    /// No connection can be opened.
    Connect(io::Error),
    /// The server at this address has failed.
    Server(String, io::Error),
}

/// A request that has not been answered yet.
struct Pending {
    request: Request,
    is_warmup: bool,
    redirects: u8,
}

/// The replay of one trace against one server or cluster.
pub struct Replay<'a> {
    options: &'a Options,
    endpoint: &'a Endpoint,
    trace: Trace,
    /// The requests that precede the rest of the trace: at most those of one batch, and one more.
    queue: VecDeque<Pending>,
    /// The slot map, which is empty unless the target is a cluster.
    routes: Routes,
    conns: Pool<Conn>,
    rng: Rng,
    summary: ReplaySummary,
}

impl<'a> Replay<'a> {
    /// Prepares a replay, without connecting yet.
    pub fn new(options: &'a Options, endpoint: &'a Endpoint, trace: Trace) -> Self {
        Self {
            options,
            endpoint,
            trace,
            queue: VecDeque::new(),
            routes: Routes::default(),
            conns: Pool::new(usize::MAX),
            rng: Rng::new(1, 0),
            summary: ReplaySummary::default(),
        }
    }

    /// Replays the whole trace, and calls `progress` after each batch. It blocks its runtime while it reads the trace.
    pub async fn run(
        mut self,
        mut progress: impl FnMut(&ReplaySummary),
    ) -> Result<ReplaySummary, ReplayError> {
        self.conn(&self.endpoint.address).await.map_err(ReplayError::Connect)?;
        if self.options.is_cluster {
            self.routes = Routes::fetch([self.endpoint.clone()]).await.map_err(ReplayError::Connect)?;
        }
        let start = Instant::now();
        loop {
            let batch = self.take_batch().map_err(ReplayError::Trace)?;
            if batch.is_empty() {
                return Ok(self.summary);
            }
            if let Some(rate) = self.options.rate {
                let due = Duration::from_secs(self.summary.requests) / rate.get();
                std::thread::sleep(due.saturating_sub(start.elapsed()));
            }
            let addresses = self.send(&batch).await?;
            self.receive(batch, addresses).await?;
            self.summary.seconds = start.elapsed().as_secs_f64();
            progress(&self.summary);
        }
    }

    fn take_batch(&mut self) -> io::Result<Vec<Pending>> {
        let mut batch: Vec<Pending> = Vec::new();
        let mut bytes = 0;
        while batch.len() < self.options.pipeline {
            let Some(pending) = self.take_request()? else { break };
            let Request { key, value_bytes, .. } = &pending.request;
            bytes += FRAMING_BYTES + key.len() + if pending.is_read() { 0 } else { *value_bytes as usize };
            let may_set_key =
                |other: &Pending| other.request.operation == Operation::GetOrSet && other.request.key == *key;
            let must_wait = !pending.is_read() && batch.iter().any(may_set_key);
            if must_wait || (bytes > BATCH_BYTES_MAX && !batch.is_empty()) {
                self.queue.push_front(pending);
                break;
            }
            batch.push(pending);
        }
        Ok(batch)
    }

    fn take_request(&mut self) -> io::Result<Option<Pending>> {
        if let Some(pending) = self.queue.pop_front() {
            return Ok(Some(pending));
        }
        let Some(mut request) = self.trace.read()? else { return Ok(None) };
        request.key.splice(..0, self.options.key_prefix.bytes());
        self.summary.requests += 1;
        Ok(Some(Pending { request, is_warmup: self.summary.requests <= self.options.warmup, redirects: 0 }))
    }

    /// Sends each request to its server, and returns the address of each request.
    async fn send(&mut self, batch: &[Pending]) -> Result<Vec<String>, ReplayError> {
        let address_of = |key| self.routes.of_key(key).unwrap_or(&self.endpoint.address).to_owned();
        let addresses: Vec<_> = batch.iter().map(|pending| address_of(&pending.request.key)).collect();
        let mut commands: OrderedMap<&str, Vec<u8>> = OrderedMap::new();
        for (pending, address) in batch.iter().zip(&addresses) {
            encode_request(&pending.request, &mut self.rng, commands.entry(address).or_default());
        }
        for (address, out) in commands {
            let failed = |cause| ReplayError::Server(address.to_owned(), cause);
            let conn = self.conn(address).await.map_err(failed)?;
            conn.send(&out, Instant::now() + WAIT_MAX).await.map_err(failed)?;
        }
        Ok(addresses)
    }

    /// Counts the replies to a batch, and queues the requests that they make necessary.
    async fn receive(&mut self, batch: Vec<Pending>, addresses: Vec<String>) -> Result<(), ReplayError> {
        let mut follow_ups = VecDeque::new();
        let mut keys_to_set = HashSet::new();
        for (mut pending, address) in batch.into_iter().zip(addresses) {
            let failed = |cause| ReplayError::Server(address.clone(), cause);
            let conn = self.conn(&address).await.map_err(failed)?;
            match conn.reply(Instant::now() + WAIT_MAX).await.map_err(failed)? {
                Reply::Error(text) => {
                    let text = String::from_utf8_lossy(text).into_owned();
                    follow_ups.extend(self.handle_error(pending, text).map_err(failed)?);
                }
                reply if !pending.is_read() => {
                    let is_missed = matches!(
                        (pending.request.operation, reply),
                        (Operation::Delete, Reply::Integer(0))
                            | (Operation::Replace | Operation::Increment, Reply::Null)
                    );
                    self.summary.missed_writes += u64::from(is_missed && !pending.is_warmup);
                }
                Reply::Null if keys_to_set.contains(&pending.request.key) => follow_ups.push_back(pending),
                Reply::Null => {
                    pending.count(&mut self.summary.misses, &mut self.summary.missed_bytes);
                    if pending.request.operation == Operation::GetOrSet {
                        keys_to_set.insert(pending.request.key.clone());
                        pending.request.operation = Operation::Set;
                        follow_ups.push_back(pending);
                    }
                }
                _ => pending.count(&mut self.summary.hits, &mut self.summary.hit_bytes),
            }
        }
        follow_ups.append(&mut self.queue);
        self.queue = follow_ups;
        Ok(())
    }

    /// Returns the request if it must be sent again. Fails if the rest of the trace would get the same error.
    fn handle_error(&mut self, pending: Pending, text: String) -> io::Result<Option<Pending>> {
        match ErrorClass::of_text(&text) {
            ErrorClass::NoAuth | ErrorClass::Denied => Err(io::Error::other(text)),
            ErrorClass::Moved if !self.options.is_cluster => Err(io::Error::other(text)),
            ErrorClass::Moved if pending.redirects < REDIRECTS_MAX && self.routes.learn(text.as_bytes()) => {
                Ok(Some(Pending { redirects: pending.redirects + 1, ..pending }))
            }
            _ => {
                self.summary.errors += 1;
                self.summary.first_error.get_or_insert(text);
                Ok(None)
            }
        }
    }

    async fn conn(&mut self, address: &str) -> io::Result<&mut Conn> {
        if self.conns.get_mut(address).is_none() {
            self.conns.put(address, Conn::connect(self.endpoint.at(address), WAIT_MAX).await?);
        }
        Ok(self.conns.get_mut(address).expect("a missing connection has been inserted"))
    }
}

impl Pending {
    fn is_read(&self) -> bool {
        matches!(self.request.operation, Operation::Get | Operation::GetOrSet)
    }

    fn count(&self, reads: &mut u64, bytes: &mut u64) {
        if !self.is_warmup {
            *reads += 1;
            *bytes += u64::from(self.request.value_bytes);
        }
    }
}

fn encode_request(
    Request { operation, key, value_bytes, ttl_s }: &Request,
    rng: &mut Rng,
    out: &mut Vec<u8>,
) {
    let (name, flags): (&[u8], &[&[u8]]) = match operation {
        Operation::Get | Operation::GetOrSet => return write_command(&[b"GET".as_slice(), key], out),
        Operation::Delete => return write_command(&[b"DEL".as_slice(), key], out),
        Operation::Set => (b"SET", &[]),
        Operation::Add => (b"SET", &[b"NX"]),
        Operation::Replace => (b"SET", &[b"XX"]),
        Operation::Append => (b"APPEND", &[]),
        // INCR would fail, because the values are not numbers.
        Operation::Increment => (b"SET", &[b"XX", b"KEEPTTL"]),
    };
    // Each value is random, so that a server gains nothing by compressing or sharing values.
    let mut value = vec![0; *value_bytes as usize];
    for chunk in value.chunks_mut(8) {
        chunk.copy_from_slice(&rng.next_u64().to_le_bytes()[..chunk.len()]);
    }
    let ttl = ttl_s.to_string();
    let mut args = [&[name, key, &value], flags].concat();
    if *ttl_s > 0 && !matches!(operation, Operation::Append | Operation::Increment) {
        args.extend([b"EX".as_slice(), ttl.as_bytes()]);
    }
    write_command(&args, out);
}
