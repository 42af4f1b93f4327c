//! One client of a check: it chooses operations, sends them and records their outcomes in the history.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use ringfort_client::routes::Pool;
use ringfort_resp::reply::Value;
use ringfort_resp::{ErrorClass, Rejection};
use tokio::time::{Instant, sleep, sleep_until};

use super::bank_client::BankClient;
use super::history::{Kind, ObjectId, Operation, Outcome, Sender};
use super::plan::EntryId;
use super::{Shared, appends};
use ringfort_load::conn::Conn;
use ringfort_load::reply::Reply;
use ringfort_load::rng::Rng;

/// Pause after a failure. It is short because it limits how precisely the end of an outage is measured.
pub(super) const BACK_OFF: Duration = Duration::from_millis(5);
/// Timeout of one connection attempt.
pub(super) const CONNECT_MAX: Duration = Duration::from_secs(1);
/// A client that falls this far behind its target rate drops the backlog instead of catching up.
const BEHIND_MAX: Duration = Duration::from_secs(1);
/// With transactions enabled, one batch in this many is replaced by a transaction on a bank. Of the others, one in
/// this many goes to the list-append workload, if that runs.
const TRANSACTION_ONE_IN: u64 = 4;

/// Whether an error reply (without its `-`) says that a write did not take effect and never will. After any other
/// error the outcome is unknown.
pub(super) fn is_refusal(text: &[u8]) -> bool {
    matches!(
        ErrorClass::of_text(text),
        ErrorClass::ClusterDown
            | ErrorClass::CrossSlot
            | ErrorClass::ExecAbort
            | ErrorClass::Misconf
            | ErrorClass::TryAgain
            | ErrorClass::Loading
            | ErrorClass::Moved
            | ErrorClass::ReadOnly
            | ErrorClass::OutOfMemory { .. }
            | ErrorClass::Rejected(Rejection::TooManyClients)
    )
}

/// Runs client number `id` until the run is over.
pub(super) async fn run(shared: Rc<RefCell<Shared>>, id: u16) {
    let (rng, due) = {
        let shared = shared.borrow();
        (Rng::new(shared.options.seed, u64::from(id)), Instant::from_std(shared.start))
    };
    let mut client = Client {
        target: usize::from(id),
        conns: Pool::new(usize::MAX),
        retrying: Vec::new(),
        shared,
        id,
        rng,
        due,
    };
    while client.run_batch().await {}
    for entry in client.retrying {
        let mut shared = client.shared.borrow_mut();
        let bucket = shared.plan.bucket(entry);
        shared.outages.release(bucket);
    }
}

struct Client {
    shared: Rc<RefCell<Shared>>,
    id: u16,
    rng: Rng,
    /// Open connections by address. Without cluster mode there is at most one.
    conns: Pool<Conn>,
    /// Index of the target to connect to, modulo the number of targets.
    target: usize,
    /// Plan entries whose last write failed. This client retries them to detect the end of the outage.
    retrying: Vec<EntryId>,
    /// When the next batch is due at the target rate.
    due: Instant,
}

/// An operation to send.
#[derive(Debug, Clone, Copy)]
enum PlannedOp {
    Write(EntryId),
    Read(ObjectId),
}

impl Client {
    /// Sends one batch and receives its replies. Returns `false` when the run is over.
    async fn run_batch(&mut self) -> bool {
        if self.shared.borrow().is_over() {
            return false;
        }
        let has_banks = !self.shared.borrow().banks.counters.is_empty();
        // A client that is timing an outage must keep retrying its write, so it sends no transaction.
        if has_banks && self.retrying.is_empty() && self.rng.below(TRANSACTION_ONE_IN) == 0 {
            self.transact().await;
            return true;
        }
        let has_lists = self.shared.borrow().round.as_ref().is_some_and(|round| round.borrow().has_room());
        if has_lists && self.retrying.is_empty() && self.rng.below(TRANSACTION_ONE_IN) == 0 {
            self.append_and_read().await;
            return true;
        }
        let (address, batch) = self.choose();
        self.pace(batch.len()).await;
        // Start the outage clock before connecting: time without a connection counts as outage too.
        let begun = self.start_outage_clock(&batch);
        let all_succeeded = match self.connected(&address).await {
            Some(mut conn) => {
                let (is_alive, all_succeeded) = self.exchange(&mut conn, &batch, begun).await;
                if is_alive {
                    self.conns.put(&address, conn);
                } else {
                    super::refresh_routes(&self.shared).await;
                }
                all_succeeded
            }
            None => {
                self.fail_all(&batch);
                super::refresh_routes(&self.shared).await;
                false
            }
        };
        if !all_succeeded {
            sleep(BACK_OFF).await;
        }
        true
    }

    async fn transact(&mut self) {
        self.pace(1).await;
        let bank = self.shared.borrow_mut().banks.pick(&mut self.rng);
        let address = self.shared.borrow().address(bank, self.target);
        if let Some(mut conn) = self.connected(&address).await {
            let mut bank_client = BankClient { shared: &self.shared, conn: &mut conn, client: self.id, bank };
            if bank_client.transact(&mut self.rng).await {
                self.conns.put(&address, conn);
                return;
            }
            self.target += 1;
        }
        super::refresh_routes(&self.shared).await;
        sleep(BACK_OFF).await;
    }

    /// Sends a batch of the list-append workload, which never runs in cluster mode.
    async fn append_and_read(&mut self) {
        let count = 1 + self.rng.index(usize::from(self.shared.borrow().options.pipeline));
        self.pace(count).await;
        let address = self.shared.borrow().target(self.target).to_owned();
        if let Some(mut conn) = self.connected(&address).await {
            if appends::run_batch(&self.shared, &mut conn, count, &mut self.rng).await {
                self.conns.put(&address, conn);
                return;
            }
            self.target += 1;
        }
        sleep(BACK_OFF).await;
    }

    /// Chooses the next batch and its address: the writes to retry, plus random operations up to a random length.
    fn choose(&mut self) -> (String, Vec<PlannedOp>) {
        let shared = self.shared.borrow();
        // In a cluster the batch goes to the node of its first operation. Rotate, so that every write is retried.
        if !self.retrying.is_empty() {
            self.retrying.rotate_left(1);
        }
        let len = 1 + self.rng.index(usize::from(shared.options.pipeline));
        let mut batch: Vec<_> = self.retrying.iter().copied().map(PlannedOp::Write).collect();
        while batch.len() < len {
            let is_read = self.rng.below(100) < u64::from(shared.options.reads_percent);
            batch.push(if is_read {
                PlannedOp::Read(shared.plan.pick_read(&shared.history, &mut self.rng))
            } else {
                PlannedOp::Write(shared.plan.pick_write(self.id, &mut self.rng))
            });
        }
        let address = |op: &PlannedOp| {
            let object = match *op {
                PlannedOp::Write(entry) => shared.plan.current(entry),
                PlannedOp::Read(object) => object,
            };
            shared.address(object, self.target)
        };
        let first = address(&batch[0]);
        if shared.routes.is_some() {
            batch.retain(|op| address(op) == first);
        }
        (first, batch)
    }

    /// Waits until the next batch is due, and advances the schedule by `n` operations.
    async fn pace(&mut self, n: usize) {
        let interval = {
            let options = &self.shared.borrow().options;
            let Some(rate) = options.rate else { return };
            Duration::from_secs_f64(n as f64 * f64::from(options.clients) / rate)
        };
        let now = Instant::now();
        if now > self.due + BEHIND_MAX {
            self.due = now;
        }
        sleep_until(self.due).await;
        self.due += interval;
    }

    /// Starts the outage clock for the writes in a batch, and returns the current time.
    fn start_outage_clock(&self, batch: &[PlannedOp]) -> u64 {
        let mut shared = self.shared.borrow_mut();
        let now = shared.now();
        for op in batch {
            if let PlannedOp::Write(entry) = *op {
                let bucket = shared.plan.bucket(entry);
                shared.outages.begin(bucket, now);
            }
        }
        now
    }

    /// Takes the open connection to `address`, or makes one attempt to connect.
    async fn connected(&mut self, address: &str) -> Option<Conn> {
        if let Some(conn) = self.conns.take(address) {
            return Some(conn);
        }
        match Conn::connect(address, CONNECT_MAX).await {
            Ok(conn) => Some(conn),
            Err(error) => {
                self.target += 1;
                let mut shared = self.shared.borrow_mut();
                shared.report.connections_broken += 1;
                shared.count_error(&format!("connect: {error}"));
                None
            }
        }
    }

    /// Handles a batch that could not be sent. Nothing enters the history, but the outage clocks keep running.
    fn fail_all(&mut self, batch: &[PlannedOp]) {
        for op in batch {
            if let PlannedOp::Write(entry) = *op {
                self.fail(entry);
            }
        }
    }

    /// Sends a batch and records its replies. Returns whether the connection is still usable, and whether every
    /// operation succeeded.
    async fn exchange(&mut self, conn: &mut Conn, batch: &[PlannedOp], begun: u64) -> (bool, bool) {
        let mut out = Vec::new();
        let operations = self.begin(batch, &mut out);
        let deadline = Instant::now() + self.shared.borrow().options.timeout;
        let mut broken = conn.send(&out, deadline).await.err();
        let mut all_succeeded = true;
        for (op, operation) in batch.iter().zip(&operations) {
            // Once the connection has broken, the remaining operations of the batch have an unknown outcome.
            let reply = match broken {
                Some(_) => None,
                None => match conn.reply(deadline).await {
                    Ok(reply) => Some(reply),
                    Err(error) => {
                        broken = Some(error);
                        None
                    }
                },
            };
            all_succeeded &= self.end(*op, operation, reply, begun);
        }
        if let Some(error) = &broken {
            self.target += 1;
            let mut shared = self.shared.borrow_mut();
            shared.report.connections_broken += 1;
            shared.count_error(&format!("connection: {error}"));
        }
        (broken.is_none(), all_succeeded)
    }

    fn begin(&self, batch: &[PlannedOp], out: &mut Vec<u8>) -> Vec<Operation> {
        let shared = &mut *self.shared.borrow_mut();
        let by = Sender { client: self.id, batch: shared.next_batch() };
        let now = shared.now();
        let (history, plan) = (&mut shared.history, &mut shared.plan);
        let mut begin = |op: &PlannedOp| match *op {
            PlannedOp::Write(entry) => {
                let object = plan.object(entry, history);
                history.begin_write(object, by, now, out)
            }
            PlannedOp::Read(object) => history.begin_read(object, by, now, out),
        };
        batch.iter().map(&mut begin).collect()
    }

    /// Records the outcome of an operation, and returns whether it succeeded. `reply` is `None` if none arrived.
    fn end(&mut self, op: PlannedOp, operation: &Operation, reply: Option<Reply<'_>>, begun: u64) -> bool {
        let is_done = {
            let shared = &mut *self.shared.borrow_mut();
            let outcome = outcome_of(shared, operation, reply);
            let now = shared.now();
            shared.end(operation, &outcome, now);
            let is_done = matches!(outcome, Outcome::Done(_));
            if let (true, PlannedOp::Write(entry)) = (is_done, op) {
                shared.outages.succeed(shared.plan.bucket(entry), begun, now);
            }
            is_done
        };
        if let PlannedOp::Write(entry) = op {
            if is_done { self.stop_retrying(entry) } else { self.fail(entry) }
        }
        is_done
    }

    /// Handles a failed write. This client keeps retrying it, unless another one already retries in the same bucket.
    fn fail(&mut self, entry: EntryId) {
        let shared = &mut *self.shared.borrow_mut();
        let bucket = shared.plan.bucket(entry);
        shared.outages.fail(bucket);
        if !self.retrying.contains(&entry) && shared.outages.hold(bucket) {
            self.retrying.push(entry);
        }
    }

    fn stop_retrying(&mut self, entry: EntryId) {
        if let Some(at) = self.retrying.iter().position(|&other| other == entry) {
            self.retrying.swap_remove(at);
            let shared = &mut *self.shared.borrow_mut();
            let bucket = shared.plan.bucket(entry);
            shared.outages.release(bucket);
        }
    }
}

/// Sends `commands` and returns the next `count` replies, or none if the connection broke. Counts the first error reply.
pub(super) async fn call(
    shared: &RefCell<Shared>,
    conn: &mut Conn,
    commands: &[u8],
    count: usize,
) -> Vec<Value> {
    let deadline = Instant::now() + shared.borrow().options.timeout;
    let result = exchange(conn, commands, count, deadline).await;
    let mut shared = shared.borrow_mut();
    let replies = result.unwrap_or_else(|error| {
        shared.report.connections_broken += 1;
        shared.count_error(&format!("connection: {error}"));
        Vec::new()
    });
    if let Some(text) = replies.iter().find_map(Value::as_error) {
        shared.take_error(text.as_bytes());
    }
    replies
}

/// Sends `commands` and returns the next `count` replies.
pub(super) async fn exchange(
    conn: &mut Conn,
    commands: &[u8],
    count: usize,
    deadline: Instant,
) -> io::Result<Vec<Value>> {
    conn.send(commands, deadline).await?;
    let mut replies = Vec::with_capacity(count);
    for _ in 0..count {
        replies.push(conn.value(deadline).await?);
    }
    Ok(replies)
}

/// Derives the outcome of an operation from its reply, which is `None` if none arrived.
fn outcome_of<'a>(shared: &mut Shared, operation: &Operation, reply: Option<Reply<'a>>) -> Outcome<'a> {
    let Some(reply) = reply else { return Outcome::Unknown };
    if let Reply::Error(text) = reply {
        shared.take_error(text);
        let is_unknown_command = matches!(
            ErrorClass::of_text(text),
            ErrorClass::Rejected(Rejection::Syntax | Rejection::UnknownCommand)
        );
        // Only mixed keys use IFEQ and DELIFEQ, which not every server supports. Stop sending them.
        if is_unknown_command && shared.history.kind(operation.object) == Kind::Mixed {
            shared.history.set_lacks_compare();
            return Outcome::Failed;
        }
        return if is_refusal(text) { Outcome::Failed } else { Outcome::Unknown };
    }
    let is_expected = match (operation.is_write(), shared.history.kind(operation.object)) {
        (false, _) => true,
        (true, Kind::Register) => reply == Reply::Simple(b"OK"),
        (true, Kind::Counter | Kind::List | Kind::Set | Kind::Hash) => matches!(reply, Reply::Integer(_)),
        (true, Kind::Queue) => matches!(reply, Reply::Integer(_) | Reply::Bulk(_) | Reply::Null),
        (true, Kind::Leaderboard) => matches!(reply, Reply::Integer(_) | Reply::Bulk(_)),
        (true, Kind::Mixed) => !matches!(reply, Reply::Array(_) | Reply::Other),
    };
    if is_expected {
        return Outcome::Done(reply);
    }
    shared.count_error(&format!("unexpected reply to a write: {reply:?}"));
    Outcome::Unknown
}
