//! The clients of one thread: what they send and when, and how the replies count. It moves no bytes itself.
//!
//! Each client has a *link*, a connection with its pipeline, to every node. Operations are drawn without regard to
//! nodes, so the keys have the same distribution as on a single server.
//!
//! - In a closed loop, a client draws operations until it has a full batch for one node. It sends that batch, and
//!   waits for the replies. What it has drawn for other nodes waits for a later batch.
//! - In an open loop, operations are sent when they are due, and latency counts from that time. A closed loop slows
//!   down with the server, and so misses the requests that users would have sent during a stall ("coordinated
//!   omission", Tene 2013).
//!
//! An operation that gets no reply counts as if it had waited until the run gives up on replies.

use std::io;
use std::sync::Arc;

use ringfort_resp::{ErrorClass, Rejection};

use super::generator::Generator;
use super::pipeline::{Answer, Op, Pipeline};
use super::program::Program;
use super::router::Router;
use super::stats::{Sample, Wait};
use super::{DRAIN_MAX, LATE_MIN, Options};

/// Maximum number of unsent bytes on a link of an open loop. Further operations count as not sent.
const UNSENT_BYTES_MAX: usize = 4 << 20;
/// Maximum number of unanswered operations on a link of an open loop.
const UNANSWERED_MAX: usize = 1_000_000;
/// Number of redirections after which an operation counts as an error.
const REDIRECTS_MAX: u8 = 5;
/// Number of operations of a link that stand for all its waiting ones in a [`Sample`].
const WAITS_MAX: usize = 100;

/// A client's connection to a node.
#[derive(Debug, Clone, Copy)]
pub(super) struct Link {
    /// The client's index within its thread.
    pub(super) client: usize,
    pub(super) node: usize,
}

/// The state of one thread's clients. All times are nanoseconds since the start of the warm-up.
#[derive(Debug)]
pub(super) struct Traffic {
    program: Arc<Program>,
    clients: Vec<Client>,
    /// `None` for a single server, which is node 0.
    pub(super) router: Option<Router>,
    /// The size of a closed loop's batch; `None` for an open loop.
    batch: Option<usize>,
    warmup_ns: u64,
    /// When a run stops drawing operations.
    end_ns: u64,
    /// The lowest latency so far, which distance alone may cause.
    fastest_ns: u64,
    /// An operation whose node is not known yet.
    unrouted: Pipeline,
    /// The links that have got something to send.
    pub(super) ready: Vec<Link>,
    /// What has happened since the last sample.
    sample: Sample,
    pub(super) fill: Fill,
}

/// How a fill is getting on.
#[derive(Debug, Default)]
pub(super) struct Fill {
    /// When the last write succeeded.
    pub(super) progress_ns: u64,
    /// The latest error reply, or why a connection failed.
    pub(super) problem: Option<String>,
    /// Whether repeating the writes is pointless.
    pub(super) is_hopeless: bool,
}

#[derive(Debug)]
struct Client {
    generator: Generator,
    /// By node.
    queues: Vec<Queues>,
    /// Number of operations that are due and have not ended.
    in_flight: usize,
    /// The failed writes of a fill. They count as in flight.
    retries: Vec<Op>,
}

/// The operations of one link.
#[derive(Debug, Default)]
struct Queues {
    /// The operations that are not due yet.
    drawn: Pipeline,
    due: Pipeline,
}

impl Traffic {
    pub(super) fn new(
        options: &Options,
        program: &Arc<Program>,
        generators: Vec<Generator>,
        router: Option<Router>,
    ) -> Self {
        let client = |generator| Client { generator, queues: Vec::new(), in_flight: 0, retries: Vec::new() };
        Self {
            program: Arc::clone(program),
            clients: generators.into_iter().map(client).collect(),
            router,
            batch: options.rate.is_none().then_some(options.pipeline),
            warmup_ns: options.warmup.as_nanos() as u64,
            end_ns: (options.warmup + options.duration).as_nanos() as u64,
            fastest_ns: u64::MAX,
            unrouted: Pipeline::default(),
            ready: Vec::new(),
            sample: Sample::new(program.names().len()),
            fill: Fill::default(),
        }
    }

    pub(super) fn clients(&self) -> usize {
        self.clients.len()
    }

    /// Whether no operation is in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.clients.iter().all(|client| client.in_flight == 0)
    }

    /// The operations of `link` that are due.
    pub(super) fn pipeline(&mut self, link: Link) -> &mut Pipeline {
        &mut self.clients[link.client].queues(link.node).due
    }

    /// Whether a closed loop is running at `now_ns`. A fill does not count, because it would end once no batch is in flight.
    pub(super) fn measures_closed_loop(&self, now_ns: u64) -> bool {
        self.batch.is_some() && !self.program.is_fill && now_ns < self.end_ns
    }

    /// Starts the next batch of a client of a closed loop, if its last one has ended. `now_ns` reads the clock, so that
    /// the time for encoding does not count as latency.
    pub(super) fn next_batch(&mut self, client: usize, now_ns: impl Fn() -> u64, last_ns: u64) {
        let Some(batch) = self.batch.filter(|_| self.clients[client].in_flight == 0) else { return };
        let is_drawing = self.program.is_fill || last_ns < self.end_ns;
        let mut full = None;
        while is_drawing
            && full.is_none()
            && let Some(op) = self.clients[client].generator.draw()
        {
            let node = self.stage(client, op);
            full = (self.clients[client].queues[node].drawn.operations() >= batch).then_some(node);
        }
        // At the end, the incomplete batches go out too, or the keys of the less busy nodes would fall short.
        let nodes = full.map_or(0..self.clients[client].queues.len(), |node| node..node + 1);
        let now_ns = now_ns();
        for node in nodes {
            self.release(Link { client, node }, now_ns);
        }
    }

    /// Adds an operation of an open loop.
    pub(super) fn add(&mut self, client: usize, due_ns: u64) {
        let Some(op) = self.clients[client].generator.draw() else { return };
        let op = Op { due_ns, ..op };
        let link = Link { client, node: self.stage(client, op) };
        let Queues { drawn, due } = &mut self.clients[client].queues[link.node];
        if due.unsent().len() <= UNSENT_BYTES_MAX && due.operations() < UNANSWERED_MAX {
            return self.release(link, due_ns);
        }
        *drawn = Pipeline::default();
        self.clients[client].generator.finish(op);
        self.count_not_sent(op.operation, due_ns, 1);
    }

    /// Counts `count` operations of an open loop that were due at `due_ns`, and were not sent.
    pub(super) fn count_not_sent(&mut self, operation: u8, due_ns: u64, count: u64) {
        if due_ns >= self.warmup_ns {
            let wait_ns = self.wait_until_give_up_ns(due_ns);
            let counts = &mut self.sample.commands[self.program.name_index(operation)];
            counts.not_sent += count;
            counts.record_wait(wait_ns, count);
        }
    }

    /// Encodes `op` among the drawn operations of its node, and returns that node.
    fn stage(&mut self, client: usize, op: Op) -> usize {
        let client = &mut self.clients[client];
        let Some(router) = &mut self.router else {
            client.queues(0);
            client.generator.write(op, &mut client.queues[0].drawn);
            return 0;
        };
        client.generator.write(op, &mut self.unrouted);
        let node = router.node(self.unrouted.unsent());
        client.queues(node).drawn.append(&mut self.unrouted);
        node
    }

    /// Makes the drawn operations of `link` due.
    fn release(&mut self, link: Link, now_ns: u64) {
        let client = &mut self.clients[link.client];
        let Queues { drawn, due } = &mut client.queues[link.node];
        if drawn.operations() > 0 {
            client.in_flight += drawn.operations();
            drawn.make_due(now_ns);
            due.append(drawn);
            self.ready.push(link);
        }
    }

    /// Sends an operation in flight again, to the node that serves it now. It keeps its due time.
    fn resend(&mut self, client: usize, op: Op, now_ns: u64) {
        self.clients[client].in_flight -= 1;
        let node = self.stage(client, Op { is_follow_up: false, ..op });
        self.release(Link { client, node }, now_ns);
    }

    /// Repeats the failed writes of a fill.
    pub(super) fn retry(&mut self, now_ns: u64) {
        for client in 0..self.clients.len() {
            for op in std::mem::take(&mut self.clients[client].retries) {
                self.resend(client, Op { redirects: 0, ..op }, now_ns);
            }
        }
    }

    /// Consumes the complete replies at the front of `received`.
    ///
    /// # Errors
    /// The connection is unusable.
    pub(super) fn receive(&mut self, link: Link, received: &mut &[u8], now_ns: u64) -> io::Result<()> {
        // Equal operations of one batch enter the histogram together.
        let mut alike: Option<(Op, u64)> = None;
        let outcome = loop {
            let answer = match self.pipeline(link).take_answer(received) {
                Ok(Some(answer)) => answer,
                other => break other.map(drop),
            };
            let op = answer.op;
            if !self.handle(link, answer, now_ns) {
                continue;
            }
            match &mut alike {
                Some((first, count)) if first.due_ns == op.due_ns && first.operation == op.operation => {
                    *count += 1
                }
                _ => self.record(alike.replace((op, 1)), now_ns),
            }
        };
        self.record(alike, now_ns);
        outcome
    }

    /// Returns whether the answer counts as a completed operation.
    fn handle(&mut self, link: Link, answer: Answer<'_>, now_ns: u64) -> bool {
        let op = answer.op;
        if answer.error.as_ref().is_some_and(|error| self.follow_redirect(link.client, op, error, now_ns)) {
            return false;
        }
        let is_measured = self.is_measured(op, now_ns);
        let counts = &mut self.sample.commands[self.program.name_index(op.operation)];
        if is_measured {
            counts.reads += answer.reads;
            counts.errors += u64::from(answer.error.is_some());
        }
        let client = &mut self.clients[link.client];
        if let Some(error) = answer.error {
            if is_measured {
                self.sample.first_error.get_or_insert_with(|| error.clone());
            }
            if self.program.is_fill {
                self.fill.is_hopeless |= is_final(&error, self.router.is_some());
                self.fill.problem = Some(error);
                client.retries.push(op);
                return true;
            }
        } else if client.generator.write_follow_up(&answer, &mut client.queues[link.node].due) {
            self.ready.push(link);
            return false;
        }
        self.fill.progress_ns = now_ns;
        client.generator.finish(op);
        client.in_flight -= 1;
        is_measured
    }

    fn follow_redirect(&mut self, client: usize, op: Op, error: &str, now_ns: u64) -> bool {
        let Some(router) = &mut self.router else { return false };
        if op.redirects >= REDIRECTS_MAX || !router.routes.learn(error.as_bytes()) {
            return false;
        }
        router.is_stale = true;
        self.resend(client, Op { redirects: op.redirects + 1, ..op }, now_ns);
        true
    }

    fn record(&mut self, answered: Option<(Op, u64)>, now_ns: u64) {
        let Some((op, count)) = answered else { return };
        let latency_ns = now_ns.saturating_sub(op.due_ns);
        self.fastest_ns = self.fastest_ns.min(latency_ns);
        self.sample.commands[self.program.name_index(op.operation)].record(latency_ns, count);
        self.sample.last_reply_ns = now_ns;
        if now_ns > self.end_ns + LATE_MIN.as_nanos() as u64 + self.fastest_ns {
            self.sample.late += count;
        }
    }

    /// Whether an operation that ends at `now_ns` lies after the warm-up. In a closed loop, one that lasts beyond the
    /// warm-up takes measured time, and so counts.
    fn is_measured(&self, op: Op, now_ns: u64) -> bool {
        let at_ns = if self.batch.is_some() { now_ns } else { op.due_ns };
        at_ns >= self.warmup_ns
    }

    fn wait_until_give_up_ns(&self, due_ns: u64) -> u64 {
        (self.end_ns + DRAIN_MAX.as_nanos() as u64).saturating_sub(due_ns)
    }

    /// Counts a connection that has broken, or could not be opened at the start.
    pub(super) fn lose(&mut self, link: Link, reason: String, now_ns: u64) {
        self.sample.connections_lost += 1;
        self.sample.first_loss.get_or_insert_with(|| reason.clone());
        self.fill.problem = Some(reason);
        self.give_up(link, now_ns);
        self.reroute(link, now_ns);
    }

    /// For a link without a connection: sends its operations elsewhere if its node serves no slot any more.
    pub(super) fn reroute(&mut self, link: Link, now_ns: u64) {
        let Some(router) = &mut self.router else { return };
        if router.routes.table.first_range_of(link.node).is_some() {
            router.is_stale = true;
            return;
        }
        for op in std::mem::take(self.pipeline(link)).ops() {
            self.resend(link.client, op, now_ns);
        }
    }

    /// Counts all operations in flight as unanswered.
    pub(super) fn give_up_all(&mut self, now_ns: u64) {
        for client in 0..self.clients.len() {
            for node in 0..self.clients[client].queues.len() {
                self.give_up(Link { client, node }, now_ns);
            }
        }
    }

    fn give_up(&mut self, link: Link, now_ns: u64) {
        for op in std::mem::take(self.pipeline(link)).ops() {
            let (is_measured, wait_ns) =
                (self.is_measured(op, now_ns), self.wait_until_give_up_ns(op.due_ns));
            let counts = &mut self.sample.commands[self.program.name_index(op.operation)];
            let client = &mut self.clients[link.client];
            counts.broken += u64::from(is_measured);
            if self.program.is_fill {
                client.retries.push(op);
            } else {
                counts.record_wait(wait_ns, u64::from(is_measured));
                client.generator.finish(op);
                client.in_flight -= 1;
            }
        }
    }

    /// Exchanges what has happened since the last call for `empty`, and adds how long the unanswered operations have
    /// waited. The time does not grow with their number.
    pub(super) fn take_sample(&mut self, empty: &mut Sample, now_ns: u64) {
        std::mem::swap(&mut self.sample, empty);
        for Queues { due, .. } in self.clients.iter().flat_map(|client| &client.queues) {
            let parts = due.operations().min(WAITS_MAX);
            let start = |part: usize| (due.operations() * part / parts) as u64;
            empty.waits.extend((0..parts).map(|part| Wait {
                ns: now_ns.saturating_sub(due.due_ns_at(part, parts)),
                operations: start(part + 1) - start(part),
            }));
        }
    }
}

impl Client {
    fn queues(&mut self, node: usize) -> &mut Queues {
        if self.queues.len() <= node {
            self.queues.resize_with(node + 1, Queues::default);
        }
        &mut self.queues[node]
    }
}

/// Whether a write that got this error would get it again.
fn is_final(error: &str, is_cluster: bool) -> bool {
    match ErrorClass::of_text(error) {
        ErrorClass::Rejected(Rejection::UnknownCommand | Rejection::Syntax)
        | ErrorClass::WrongType
        | ErrorClass::NoAuth
        | ErrorClass::NoPerm => true,
        ErrorClass::Moved => !is_cluster,
        _ => false,
    }
}
