//! Sends the operations of the list-append workload, and replaces and checks its rounds.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use ringfort_resp::ErrorClass;
use ringfort_resp::reply::Value;
use tokio::time::{Instant, sleep};

use super::request::Request;
use super::{OPERATIONS_WANTED, Round, SharedRound};
use crate::check::client::{CONNECT_MAX, call};
use crate::check::history::Violations;
use crate::check::{Report, Shared, VERIFY_MAX};
use crate::serial::Outcome;
use ringfort_load::conn::Conn;
use ringfort_load::rng::Rng;

/// How often [`run_rounds`] checks whether a round is full, and whether its last operations have ended.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Pause between two attempts at the final reads or deletions.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Sends `count` random operations as one pipeline. After `false` the connection must be closed: it is broken, or may
/// have another database selected.
pub(in crate::check) async fn run_batch(
    shared: &RefCell<Shared>,
    conn: &mut Conn,
    count: usize,
    rng: &mut Rng,
) -> bool {
    let Some(round) = shared.borrow().round.clone() else { return true };
    let requests: Vec<_> = (0..count).map(|_| Request::draw(&mut round.borrow_mut(), rng)).collect();
    let outcomes = exchange(shared, conn, &round, &requests).await;
    let Shared { report, banks, .. } = &mut *shared.borrow_mut();
    count_outcomes(report, &requests, &outcomes);
    for (request, outcome) in requests.iter().zip(&outcomes) {
        if let (Outcome::Done(_), Some(counts)) = (outcome, &mut banks.answered.cross_slot) {
            counts.list_transactions += u64::from(request.is_transaction);
            counts.list_commands += u64::from(!request.is_transaction);
        }
    }
    are_done(&outcomes)
}

pub(super) fn count_outcomes(report: &mut Report, requests: &[Request], outcomes: &[Outcome]) {
    for (request, outcome) in requests.iter().zip(outcomes) {
        *match (request.is_write(), outcome) {
            (true, Outcome::Done(_)) => &mut report.acknowledged,
            (true, Outcome::NotExecuted) => &mut report.failed,
            (true, Outcome::Unknown) => &mut report.unknown,
            (false, Outcome::Done(_)) => &mut report.reads,
            (false, _) => &mut report.reads_failed,
        } += 1;
    }
}

/// Starts and checks one round after the other, until the run is over.
pub(in crate::check) async fn run_rounds(shared: Rc<RefCell<Shared>>) {
    let run = shared.borrow().report.run.clone();
    shared.borrow_mut().round = Some(Round::new(&run, 0));
    for number in 1.. {
        let Some(round) = shared.borrow().round.clone() else { return };
        while round.borrow().history.len() < OPERATIONS_WANTED && !shared.borrow().is_over() {
            sleep(POLL_INTERVAL).await;
        }
        let next = (!shared.borrow().is_over()).then(|| Round::new(&run, number));
        shared.borrow_mut().round = next;
        // Wait for the clients that still use the round. A read may show their appends, so the history needs them.
        while Rc::strong_count(&round) > 1 {
            sleep(POLL_INTERVAL).await;
        }
        close(&shared, &round).await;
    }
}

/// Reads the keys of a round a final time, checks its history, and deletes the keys unless they are to be kept.
pub(super) async fn close(shared: &RefCell<Shared>, round: &SharedRound) {
    let reads = Request::read_all(&round.borrow());
    let conn = repeat_until_done(shared, round, &reads).await;
    let (violations, complaints) = round.borrow().check();
    {
        let shared = &mut *shared.borrow_mut();
        shared.history.add_violations(&round.borrow().prefix, violations, &complaints);
        shared.report.keys_unread += if conn.is_none() { reads.len() as u64 } else { 0 };
    }
    if let Some(mut conn) = conn.filter(|_| !shared.borrow().options.keep) {
        let deletions = Request::delete_all(&round.borrow());
        if !are_done(&exchange(shared, &mut conn, round, &deletions).await) {
            repeat_until_done(shared, round, &deletions).await;
        }
    }
}

/// Sends a pipeline until all its requests succeed. Returns the connection on which they did, or `None` after [`VERIFY_MAX`].
async fn repeat_until_done(
    shared: &RefCell<Shared>,
    round: &SharedRound,
    requests: &[Request],
) -> Option<Conn> {
    let (targets, deadline) = (shared.borrow().options.targets.clone(), Instant::now() + VERIFY_MAX);
    for target in targets.iter().cycle().take_while(|_| Instant::now() < deadline) {
        if let Ok(mut conn) = Conn::connect(target, CONNECT_MAX).await
            && are_done(&exchange(shared, &mut conn, round, requests).await)
        {
            return Some(conn);
        }
        sleep(RETRY_PAUSE).await;
    }
    None
}

/// Sends requests as one pipeline, adds them to the round's history, and returns their outcomes.
pub(super) async fn exchange(
    shared: &RefCell<Shared>,
    conn: &mut Conn,
    round: &SharedRound,
    requests: &[Request],
) -> Vec<Outcome> {
    let mut out = Vec::new();
    requests.iter().for_each(|request| request.encode(&round.borrow(), &mut out));
    let now_us = || shared.borrow().now() / 1000;
    // Real time orders the batches of a connection, so each batch can count as a connection of its own.
    let batch = shared.borrow_mut().next_batch();
    let (invoked, mut is_broken, mut outcomes) = (now_us(), false, Vec::new());
    for request in requests {
        // The first call sends the whole pipeline, and the others only read their replies.
        let unsent = std::mem::take(&mut out);
        let replies =
            if is_broken { Vec::new() } else { call(shared, conn, &unsent, request.replies()).await };
        is_broken = replies.is_empty();
        let decoded = request.decode(&mut round.borrow_mut(), &replies, invoked, now_us());
        let mut operation = decoded.unwrap_or_else(|complaint| {
            let stale = Violations { stale: 1, ..Violations::default() };
            shared.borrow_mut().history.add_violations(&round.borrow().prefix, stale, &[complaint]);
            // A read counts as done, or the final reads would be repeated for a key that stays wrong.
            let outcome = if request.is_write() { Outcome::Unknown } else { Outcome::Done(now_us()) };
            request.unanswered(invoked, outcome)
        });
        outcomes.push(operation.outcome);
        // One Redis too goes on after a write for which it has no memory.
        if round.borrow().is_ordered && !replies.iter().any(is_out_of_memory) {
            operation = operation.in_pipeline(batch);
        }
        round.borrow_mut().history.push(operation.on_connection(batch));
    }
    outcomes
}

fn is_out_of_memory(reply: &Value) -> bool {
    matches!(reply.as_error().map(ErrorClass::of_text), Some(ErrorClass::OutOfMemory { .. }))
}

pub(super) fn are_done(outcomes: &[Outcome]) -> bool {
    outcomes.iter().all(|outcome| matches!(outcome, Outcome::Done(_)))
}
