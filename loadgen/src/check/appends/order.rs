//! Checks that a server has the order of one Redis: pipelines keep their order over all keys, no write takes effect behind
//! a failed one, and MSET, DEL, MGET and EXISTS are atomic.
//!
//! A reordering shows only to a client that looks at that very moment. So in each round a few clients send their pipelines at
//! full speed, and `--rate` only lengthens the pause between two rounds.
//!
//! Some clients send pipelines of every shape. The others form a *crowd*, which uses every target and only a few popular keys.
//! Most of its pipelines have so many writes that a proxy of Ringfort sends them as one batch, and those batches share their
//! holds (`docs/internals/shared-holds.md`).

use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use serde::Serialize;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

use super::client::{are_done, close, count_outcomes, exchange};
use super::request::{Mix, Request};
use super::{LISTS, LISTS_IN_FIRST_DATABASE, Round, SharedRound};
use crate::check::Shared;
use crate::check::client::CONNECT_MAX;
use crate::serial::Outcome;
use ringfort_load::conn::Conn;
use ringfort_load::rng::Rng;

/// The clients that send pipelines of every shape.
const CLIENTS: usize = 6;
/// The clients of the crowd, unless there are more targets.
const CROWD: usize = 12;
/// Pipelines of each client in one round, which then has about 1,400 operations.
const PIPELINES: usize = 8;
/// Least number of requests in a pipeline of the crowd. It has fewer than twice as many.
const CROWD_DEPTH_MIN: usize = 6;
/// Most requests of a shallow pipeline, whose writes a proxy of Ringfort mostly sends one by one.
const SHALLOW_MAX: usize = 6;
/// Most requests of a deep pipeline. It is sent in one write of a few kilobytes, so that it has arrived whole before any of
/// its commands can fail.
const DEEP_MAX: usize = 64;
/// Pause after a failure, and the least one between two rounds.
const PAUSE: Duration = Duration::from_millis(20);
/// Sets the clients' random numbers apart from those of the other workloads.
const FIRST_STREAM: u64 = 1 << 48;

/// What the check of the order has counted. Its violations are in the [`Report`](crate::check::Report).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Order {
    /// Pipelines with several writes, of which every command succeeded.
    pub pipelines: u64,
    /// Pipelines with several writes and only popular keys, of which every command succeeded.
    pub popular_pipelines: u64,
    /// MSETs, DELs, MGETs and EXISTS over several slots that succeeded outside MULTI.
    pub multikey_commands: u64,
    /// Transactions that were committed.
    pub transactions: u64,
    /// Writes that were sent behind one that failed, or whose outcome is unknown.
    pub writes_behind_failures: u64,
}

impl Order {
    /// Whether each kind of request has succeeded, so that the check could have failed.
    pub fn is_conclusive(&self) -> bool {
        self.pipelines > self.popular_pipelines
            && self.popular_pipelines > 0
            && self.multikey_commands > 0
            && self.transactions > 0
    }

    fn count(&mut self, requests: &[Request], outcomes: &[Outcome], is_of_crowd: bool) {
        let (mut writes, mut has_failed) = (0, false);
        for (request, outcome) in requests.iter().zip(outcomes) {
            let is_done = matches!(outcome, Outcome::Done(_));
            self.transactions += u64::from(is_done && request.is_transaction);
            self.multikey_commands += u64::from(is_done && !request.is_transaction && request.has_group());
            if request.is_write() {
                writes += 1;
                self.writes_behind_failures += u64::from(has_failed);
                has_failed |= !is_done;
            }
        }
        if writes > 1 && are_done(outcomes) {
            self.pipelines += 1;
            self.popular_pipelines += u64::from(is_of_crowd);
        }
    }
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pipelines, popular_pipelines, multikey_commands, transactions, writes_behind_failures } =
            self;
        write!(
            f,
            "order: pipelines {pipelines}, commands with several keys {multikey_commands}, transactions \
             {transactions}, writes behind a failed one {writes_behind_failures}, pipelines on popular keys \
             {popular_pipelines}"
        )
    }
}

/// Runs and checks one round after the other, until the run is over.
pub(in crate::check) async fn check_order(shared: Rc<RefCell<Shared>>) {
    let (seed, rate) = (shared.borrow().options.seed, shared.borrow().options.rate);
    let client =
        |id: usize| Client { id, rng: Rng::new(seed, FIRST_STREAM + id as u64), target: id, conn: None };
    let crowd = CROWD.max(shared.borrow().options.targets.len());
    let mut clients: Vec<_> = (0..CLIENTS + crowd).map(client).collect();
    for number in (0_u64..).take_while(|_| !shared.borrow().is_over()) {
        let (round, start) = (Round::ordered(&shared.borrow().report.run, number), Instant::now());
        let run = |client: Client| spawn_local(client.run(Rc::clone(&shared), Rc::clone(&round)));
        for task in clients.drain(..).map(run).collect::<Vec<_>>() {
            clients.push(task.await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic())));
        }
        close(&shared, &round).await;
        let due_s = rate.map_or(0.0, |rate| round.borrow().history.len() as f64 / rate);
        sleep(PAUSE).await;
        while start.elapsed().as_secs_f64() < due_s && !shared.borrow().is_over() {
            sleep(PAUSE).await;
        }
    }
}

struct Client {
    /// The clients from [`CLIENTS`] on are the crowd.
    id: usize,
    rng: Rng,
    /// Index of the target to connect to, modulo the number of targets.
    target: usize,
    conn: Option<Conn>,
}

impl Client {
    /// Sends this client's pipelines of one round.
    async fn run(mut self, shared: Rc<RefCell<Shared>>, round: SharedRound) -> Self {
        // After a few failures all clients would otherwise use the one target that has never failed.
        if self.target != self.id {
            (self.target, self.conn) = (self.id, None);
        }
        for _ in (0..PIPELINES).take_while(|_| !shared.borrow().is_over()) {
            self.conn = self.send_pipeline(&shared, &round).await;
            if self.conn.is_none() {
                self.target += 1;
                sleep(PAUSE).await;
            }
        }
        self
    }

    /// Returns the connection, unless a request has failed: it may then be broken, or have another database selected.
    async fn send_pipeline(&mut self, shared: &RefCell<Shared>, round: &SharedRound) -> Option<Conn> {
        let address = shared.borrow().target(self.target).to_owned();
        let mut conn = match self.conn.take() {
            Some(conn) => conn,
            None => Conn::connect(&address, CONNECT_MAX).await.ok()?,
        };
        let is_of_crowd = self.id >= CLIENTS;
        let draw = if is_of_crowd { draw_on_popular_keys } else { draw_pipeline };
        let requests = draw(&mut round.borrow_mut(), &mut self.rng);
        let outcomes = exchange(shared, &mut conn, round, &requests).await;
        let report = &mut shared.borrow_mut().report;
        count_outcomes(report, &requests, &outcomes);
        report.order.get_or_insert_default().count(&requests, &outcomes, is_of_crowd);
        are_done(&outcomes).then_some(conn)
    }
}

/// Draws a pipeline. Its shape varies, because a server may treat runs of reads, of writes and of one slot differently.
fn draw_pipeline(round: &mut Round, rng: &mut Rng) -> Vec<Request> {
    let writes_percent = [0, 10, 50, 100][rng.index(4)];
    let mix = match rng.below(8) {
        0 => Mix { writes_percent, groups_percent: 0, lists: 1 },
        1 => Mix { writes_percent, groups_percent: 0, lists: LISTS_IN_FIRST_DATABASE },
        2 => Mix { writes_percent, groups_percent: 40, lists: LISTS.len() },
        _ => Mix { writes_percent, groups_percent: 40, lists: LISTS_IN_FIRST_DATABASE },
    };
    let depth_max = if rng.below(4) == 0 { DEEP_MAX } else { SHALLOW_MAX };
    let depth = 1 + rng.index(depth_max);
    (0..depth).map(|_| Request::draw_from(mix, rng.below(8) == 0, round, rng)).collect()
}

/// Draws a pipeline of the crowd. One that only overwrites strings may be answered before it is executed.
fn draw_on_popular_keys(round: &mut Round, rng: &mut Rng) -> Vec<Request> {
    let (writes_percent, registers_percent) = [(100, 100), (100, 50), (70, 50), (0, 70)][rng.index(4)];
    let mix = Mix { writes_percent, groups_percent: 0, lists: LISTS_IN_FIRST_DATABASE };
    let depth = CROWD_DEPTH_MIN + rng.index(CROWD_DEPTH_MIN);
    let draw = |_| match rng.below(100) < registers_percent {
        true => Request::draw_on_register(writes_percent, round, rng),
        false => Request::draw_from(mix, false, round, rng),
    };
    (0..depth).map(draw).collect()
}
