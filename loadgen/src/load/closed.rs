//! The closed loop: each client sends a batch, and waits for its replies before it sends the next.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use ringfort_resp::internal::{ErrorClass, Rejection};

use super::in_flight::InFlight;
use super::node_binding::NodeBinding;
use super::stats::SharedCounts;
use super::workload::{Generator, Op, first_key};
use crate::conn::{self, Stream};
use crate::routes::Routes;

/// Pause after a broken connection, and in `fill` also after an error reply.
const BACK_OFF: Duration = Duration::from_millis(50);
/// Buffer space reserved for one read.
const READ_BYTES: usize = 64 * 1024;
/// Time without progress after which `fill` gives up.
const STALLED_MAX: Duration = Duration::from_secs(30);

/// One client of a closed loop, or of `fill`.
pub(super) struct Client<'a> {
    target: &'a str,
    generator: Generator,
    pipeline: usize,
    counts: &'a SharedCounts,
    in_flight: InFlight,
    /// Encoded commands that have not been written yet.
    out: Vec<u8>,
    /// Received bytes that have not been processed yet.
    buf: Vec<u8>,
}

impl<'a> Client<'a> {
    pub(super) fn new(
        target: &'a str,
        generator: Generator,
        pipeline: usize,
        counts: &'a SharedCounts,
    ) -> Self {
        Self {
            target,
            generator,
            pipeline,
            counts,
            in_flight: InFlight::default(),
            out: Vec::new(),
            buf: Vec::new(),
        }
    }

    /// Sends the workload until `deadline`. Operations lost to a broken connection are counted, and not retried.
    pub(super) async fn run(&mut self, mut binding: Option<NodeBinding>, deadline: Instant) {
        let mut stream = None;
        while Instant::now() < deadline {
            // In a cluster, fetch the slot map again before each new connection.
            if stream.is_none()
                && let Some(binding) = &mut binding
            {
                let Ok(renewed) = binding.renewed(self.target).await else {
                    tokio::time::sleep(BACK_OFF).await;
                    continue;
                };
                *binding = renewed;
            }
            let address = binding.as_ref().map_or(self.target, NodeBinding::address);
            let Ok(connected) = connected(&mut stream, address).await else {
                tokio::time::sleep(BACK_OFF).await;
                continue;
            };
            self.generate(binding.as_ref());
            let is_idle = self.in_flight.is_empty();
            match self.exchange(connected).await {
                // The batch was empty, because this node serves none of the keys. Reconnect to pick another node.
                Ok(_) if is_idle => {
                    stream = None;
                    tokio::time::sleep(BACK_OFF).await;
                }
                // The slot map is outdated. Other error replies are only counted.
                Ok(Some(error)) if binding.is_some() && ErrorClass::of_text(&error) == ErrorClass::Moved => {
                    stream = None
                }
                Ok(_) => {}
                Err(_) => {
                    self.give_up();
                    stream = None;
                    tokio::time::sleep(BACK_OFF).await;
                }
            }
        }
    }

    /// Counts the operations in flight as unanswered.
    pub(super) fn give_up(&mut self) {
        let mut counts = self.counts.lock();
        counts.broken += self.in_flight.clear(&self.generator);
        // A server often sends its reason just before it closes the connection.
        if let Some(error) = self.in_flight.take_error() {
            counts.note_error(&error);
        }
    }

    /// Writes the keys in the range `keys`. A batch is retried until all of its writes succeed.
    pub(super) async fn fill(mut self, is_cluster: bool, keys: std::ops::Range<u64>) -> io::Result<()> {
        let mut nodes = Nodes { routes: is_cluster.then(Routes::default), streams: BTreeMap::new() };
        let mut next = keys.start;
        let mut progress = Instant::now();
        while next < keys.end {
            let batch = self.pipeline * nodes.len();
            let end = keys.end.min(next + batch as u64);
            let problem = match self.write(next..end, &mut nodes).await {
                Ok(None) => {
                    next = end;
                    progress = Instant::now();
                    continue;
                }
                Ok(Some(refusal)) if is_final(&refusal) => return Err(io::Error::other(refusal)),
                Ok(Some(refusal)) => io::Error::other(refusal),
                Err(error) => {
                    nodes.streams.clear();
                    error
                }
            };
            self.in_flight.clear(&self.generator);
            if progress.elapsed() > STALLED_MAX {
                return Err(problem);
            }
            tokio::time::sleep(BACK_OFF).await;
            if let Some(routes) = &mut nodes.routes
                && let Ok(renewed) = routes.renewed(self.target).await
            {
                *routes = renewed;
            }
        }
        Ok(())
    }

    /// Writes each key in `keys` to the node that serves it. Returns the first error reply, if there is one.
    async fn write(&mut self, keys: std::ops::Range<u64>, nodes: &mut Nodes) -> io::Result<Option<String>> {
        let mut parts: BTreeMap<&str, (Vec<u8>, Vec<Op>)> = BTreeMap::new();
        let mut command = Vec::new();
        for key in keys {
            command.clear();
            let op = self.generator.at(key, &mut command);
            let address = match &nodes.routes {
                None => self.target,
                Some(routes) => routes
                    .of_key(first_key(&command))
                    .ok_or_else(|| io::Error::other("the cluster's map has a gap"))?,
            };
            let (out, ops) = parts.entry(address).or_default();
            out.extend_from_slice(&command);
            ops.push(op);
        }
        for (address, (out, ops)) in parts {
            if !nodes.streams.contains_key(address) {
                nodes.streams.insert(address.to_owned(), conn::open_stream(address).await?);
            }
            let Some(stream) = nodes.streams.get_mut(address) else { continue };
            self.out = out;
            for op in ops {
                self.in_flight.add(op, 0);
            }
            let refusal = tokio::time::timeout(STALLED_MAX, self.exchange(stream)).await??;
            if refusal.is_some() {
                return Ok(refusal);
            }
        }
        Ok(None)
    }

    /// Generates a batch. In a cluster, it uses only keys of the client's node.
    fn generate(&mut self, binding: Option<&NodeBinding>) {
        self.out.clear();
        for _ in 0..self.pipeline {
            let op = match binding {
                None => Some(self.generator.next(&mut self.out)),
                Some(binding) => self.generator.next_in(&mut self.out, |key| binding.has(key)),
            };
            let Some(op) = op else { return };
            self.in_flight.add(op, 0);
        }
    }

    /// Sends the pending commands, and reads replies until no operation is in flight. Returns the first error reply.
    ///
    /// # Errors
    /// The connection is unusable. The unanswered operations stay recorded as in flight.
    async fn exchange(&mut self, stream: &mut Stream) -> io::Result<Option<String>> {
        let sent = Instant::now();
        self.buf.clear();
        loop {
            // A reply can trigger more commands, as in a read-modify-write, so write in every iteration.
            if !self.out.is_empty() {
                stream.write_all(&self.out).await?;
                self.out.clear();
            }
            if self.in_flight.is_empty() {
                break;
            }
            self.buf.reserve(READ_BYTES);
            if stream.read_buf(&mut self.buf).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let now_ns = sent.elapsed().as_nanos() as u64;
            let Self { in_flight, buf, generator, out, counts, .. } = self;
            let taken = in_flight.take(buf, now_ns, generator, out, &mut counts.lock())?;
            buf.drain(..taken);
        }
        let error = self.in_flight.take_error();
        if let Some(error) = &error {
            self.counts.lock().note_error(error);
        }
        Ok(error)
    }
}

/// Whether this error reply is permanent, so that retrying the write is pointless.
fn is_final(refusal: &str) -> bool {
    matches!(
        ErrorClass::of_text(refusal),
        ErrorClass::Rejected(Rejection::UnknownCommand) | ErrorClass::WrongType
    )
}

/// The servers to which `fill` writes, and its connections to them.
struct Nodes {
    /// The slot map, in cluster mode.
    routes: Option<Routes>,
    streams: BTreeMap<String, Stream>,
}

impl Nodes {
    fn len(&self) -> usize {
        self.routes.as_ref().map_or(1, |routes| routes.addresses().len().max(1))
    }
}

async fn connected<'a>(stream: &'a mut Option<Stream>, target: &str) -> io::Result<&'a mut Stream> {
    match stream {
        Some(stream) => Ok(stream),
        None => Ok(stream.insert(conn::open_stream(target).await?)),
    }
}
