//! The open loop: requests are sent on schedule whether or not replies have arrived, and latency counts from the
//! scheduled time.
//!
//! A closed loop slows down with the server, so it misses the requests that users would have sent during a stall
//! ("coordinated omission", Tene 2013). Here, request k of a thread is due at `start + k / rate`, and goes to client k
//! modulo the number of clients. The requests of a burst are all due with its first one, and go to the same client.
//!
//! On Linux, a kernel timer wakes the sender, because the runtime's timers have a resolution of only a millisecond. The sender
//! then sends everything that is due. While a connection is down, its requests queue up and their latency keeps
//! growing.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::in_flight::InFlight;
use super::node_binding::NodeBinding;
use super::stats::SharedCounts;
use super::workload::Generator;
use crate::conn::{self, Stream};
use crate::platform::Timer;

/// Minimum sleep of the sender at high rates. Several requests are then sent together, at most this late.
const TICK: Duration = Duration::from_micros(50);
/// Timeout for the initial connections.
const CONNECT_MAX: Duration = Duration::from_secs(5);
/// Pause after a connection broke.
const BACK_OFF: Duration = Duration::from_millis(20);
/// Maximum bytes queued for one connection. Further requests are counted as not sent.
const WAITING_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Maximum number of unanswered requests on one connection.
const UNANSWERED_MAX: usize = 1_000_000;
/// How long to wait for the last replies after the run has ended.
pub(super) const DRAIN_MAX: Duration = Duration::from_secs(2);
/// Buffer space reserved for one read.
const READ_BYTES: usize = 64 * 1024;

/// The clients of one thread of an open loop.
pub(super) struct Clients {
    target: String,
    clients: Vec<Rc<RefCell<Client>>>,
}

#[derive(Debug)]
struct Client {
    generator: Generator,
    /// The node that this client uses, in cluster mode.
    binding: Option<NodeBinding>,
    stream: Option<Rc<Stream>>,
    /// Encoded requests that have not been written to the socket yet.
    out: Vec<u8>,
    /// All unanswered requests, including those still in `out`.
    in_flight: InFlight,
}

impl Clients {
    /// Connects the clients in advance, so that the first requests do not wait. A client that fails is retried later.
    pub(super) async fn connect(target: String, generators: Vec<(Generator, Option<NodeBinding>)>) -> Self {
        let connect = generators.into_iter().map(|(generator, binding)| {
            let target = target.clone();
            tokio::task::spawn_local(async move {
                let (stream, out, in_flight) = (None, Vec::new(), InFlight::default());
                let client = RefCell::new(Client { generator, binding, stream, out, in_flight });
                // Ignore a failure: the client's reader task connects again.
                let _ = tokio::time::timeout(CONNECT_MAX, connect(&client, &target)).await;
                Rc::new(client)
            })
        });
        let clients = super::join(connect.collect()).await;
        Self { target, clients }
    }

    /// Sends requests from `start` to `deadline`, and then waits briefly for the last replies. `pace` is the rate in
    /// requests per second and the burst size.
    ///
    /// # Errors
    /// The kernel timer could not be created or set.
    pub(super) async fn run(
        self,
        pace: (f64, u32),
        counts: &Arc<SharedCounts>,
        start: Instant,
        deadline: Instant,
    ) -> io::Result<()> {
        let Self { target, clients } = self;
        let readers: Vec<_> = clients
            .iter()
            .map(|client| {
                tokio::task::spawn_local(read(Rc::clone(client), target.clone(), start, Arc::clone(counts)))
            })
            .collect();
        send(&clients, pace, counts, start, deadline).await?;
        let end = Instant::now() + DRAIN_MAX;
        while Instant::now() < end && clients.iter().any(|client| !client.borrow().in_flight.is_empty()) {
            for client in &clients {
                client.borrow_mut().flush();
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        for reader in readers {
            reader.abort();
        }
        counts.lock().broken += clients.iter().map(|client| client.borrow_mut().give_up()).sum::<u64>();
        Ok(())
    }
}

/// Sends each burst of requests when it is due.
async fn send(
    clients: &[Rc<RefCell<Client>>],
    (rate, burst): (f64, u32),
    counts: &SharedCounts,
    start: Instant,
    deadline: Instant,
) -> io::Result<()> {
    let burst = u64::from(burst);
    let rate = rate / burst as f64;
    let pacer = Pacer::new(rate)?;
    let interval_ns = 1e9 / rate;
    let end_ns = deadline.saturating_duration_since(start).as_nanos() as u64;
    let mut number: u64 = 0;
    loop {
        let now_ns = start.elapsed().as_nanos() as u64;
        let mut touched = 0..0;
        let mut not_sent = 0;
        // Due times come from the request's number, not from the clock, so a late wake-up does not shift the schedule.
        let (mut due_ns, first) = ((number as f64 * interval_ns) as u64, number);
        while due_ns <= now_ns && due_ns < end_ns {
            let client = &mut *clients[(number % clients.len() as u64) as usize].borrow_mut();
            not_sent += (0..burst).map(|_| u64::from(!client.add(due_ns))).sum::<u64>();
            number += 1;
            due_ns = (number as f64 * interval_ns) as u64;
            touched = first as usize..number as usize;
        }
        if number > first {
            let mut counts = counts.lock();
            counts.due += (number - first) * burst;
            counts.not_sent += not_sent;
        }
        // Flush only the clients that got a request. A full socket is retried with its next request.
        for at in touched.take(clients.len()) {
            clients[at % clients.len()].borrow_mut().flush();
        }
        if due_ns >= end_ns {
            // All requests are sent, but the run lasts until its deadline.
            tokio::time::sleep_until(deadline.into()).await;
            return Ok(());
        }
        pacer.sleep(Duration::from_nanos(due_ns).saturating_sub(start.elapsed())).await?;
    }
}

impl Client {
    /// Queues the next request. Returns `false` if the backlog is full, or no key of this client's node was found.
    fn add(&mut self, due_ns: u64) -> bool {
        if self.out.len() > WAITING_BYTES_MAX || self.in_flight.len() >= UNANSWERED_MAX {
            return false;
        }
        let op = match &self.binding {
            None => Some(self.generator.next(&mut self.out)),
            Some(binding) if binding.address().is_empty() => None,
            Some(binding) => self.generator.next_in(&mut self.out, |key| binding.has(key)),
        };
        let Some(op) = op else { return false };
        self.in_flight.add(op, due_ns);
        true
    }

    /// Drops a broken connection, and returns the number of requests that stay unanswered.
    fn give_up(&mut self) -> u64 {
        self.stream = None;
        self.out.clear();
        self.in_flight.clear(&self.generator)
    }

    /// Writes as much as the socket accepts. Errors are left for the reader task to detect.
    fn flush(&mut self) {
        let Some(stream) = &self.stream else { return };
        let mut sent = 0;
        while sent < self.out.len() {
            match stream.try_write(&self.out[sent..]) {
                Ok(n) => sent += n,
                Err(_) => break,
            }
        }
        self.out.drain(..sent);
    }
}

/// The reader task of a client: processes replies, and reconnects whenever the connection ends.
async fn read(client: Rc<RefCell<Client>>, target: String, start: Instant, counts: Arc<SharedCounts>) {
    loop {
        let stream = client.borrow().stream.clone();
        let stream = match stream {
            Some(stream) => Ok(stream),
            None => connect(&client, &target).await,
        };
        if let Ok(stream) = stream {
            client.borrow_mut().flush();
            // This returns only when the connection is unusable, and the reason does not matter.
            let _ = take_replies(&client, &stream, start, &counts).await;
            counts.lock().broken += client.borrow_mut().give_up();
        }
        tokio::time::sleep(BACK_OFF).await;
    }
}

/// Connects to the target or, in cluster mode, to the client's node.
async fn connect(client: &RefCell<Client>, target: &str) -> io::Result<Rc<Stream>> {
    let binding = client.borrow().binding.clone();
    let binding = match binding {
        Some(binding) => Some(binding.renewed(target).await?),
        None => None,
    };
    let stream = Rc::new(conn::open_stream(binding.as_ref().map_or(target, NodeBinding::address)).await?);
    let mut client = client.borrow_mut();
    client.binding = binding;
    client.stream = Some(Rc::clone(&stream));
    Ok(stream)
}

async fn take_replies(
    client: &RefCell<Client>,
    stream: &Stream,
    start: Instant,
    counts: &SharedCounts,
) -> io::Result<()> {
    let mut buf = Vec::new();
    loop {
        stream.readable().await?;
        buf.reserve(READ_BYTES);
        match stream.try_read_buf(&mut buf) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
            Err(error) => return Err(error),
        }
        let now_ns = start.elapsed().as_nanos() as u64;
        let mut client = client.borrow_mut();
        let Client { generator, binding, out, in_flight, .. } = &mut *client;
        let mut counts = counts.lock();
        let taken = in_flight.take(&buf, now_ns, generator, out, &mut counts)?;
        if let Some(error) = in_flight.take_error() {
            counts.note_error(&error);
            if binding.as_mut().is_some_and(|binding| binding.is_lost_by(&error)) {
                return Err(io::Error::other("the node no longer serves any slot"));
            }
        }
        drop(counts);
        buf.drain(..taken);
        // Send any follow-up commands, and whatever a full socket did not accept earlier.
        client.flush();
    }
}

/// Makes the sender sleep until its next request is due.
struct Pacer {
    timer: Timer,
    sleep_min: Duration,
}

impl Pacer {
    fn new(rate: f64) -> io::Result<Self> {
        let sleep_min = if rate * TICK.as_secs_f64() > 1.0 { TICK } else { Duration::ZERO };
        Ok(Self { timer: Timer::new()?, sleep_min })
    }

    async fn sleep(&self, time: Duration) -> io::Result<()> {
        self.timer.sleep(time.max(self.sleep_min)).await
    }
}
