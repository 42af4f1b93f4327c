//! Runs `check --transactions` against a mock server whose transactions take keys of one slot, and are correct or have
//! one bug.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringfort_loadgen::check::{self, Options, Report, Transactions};
use ringfort_ordered::OrderedMap;

use crate::server::{Answer, Data, Fault, array, bulk, serve_with};

/// The flaw affects one EXEC in this many.
const ONE_OF: u64 = 3;
/// A run ends once the server has seen this many EXECs, and `ENOUGH_CONFLICTS` of them had a changed watched key.
const ENOUGH_EXECS: u64 = 300;
const ENOUGH_CONFLICTS: u64 = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flaw {
    None,
    /// Closes the connection instead of replying to EXEC, which it may have executed. This is not a bug.
    Cuts,
    /// Aborts every transaction that uses WATCH. This is no violation, but makes the run inconclusive.
    AlwaysConflicts,
    LacksMulti,
    IgnoresWatch,
    /// Skips the last command of a transaction.
    Tears,
    Loses,
    Repeats,
    /// Executes a watched transaction, but replies nil as if it had aborted.
    CommitsButRepliesNil,
}

type Words = Vec<Vec<u8>>;
type Numbers = OrderedMap<Vec<u8>, i64>;

#[derive(Default)]
struct Server {
    /// The accounts and counters of the banks.
    numbers: Numbers,
    others: Data,
    execs: u64,
    conflicts: u64,
}

#[derive(Default)]
struct Session {
    queue: Option<Vec<Words>>,
    watched: Vec<(Vec<u8>, Option<i64>)>,
}

impl Server {
    fn answer(&mut self, session: &mut Session, args: &[Vec<u8>], flaw: Flaw) -> Answer {
        Answer::Reply(match (args[0].as_slice(), &mut session.queue) {
            (b"MULTI" | b"EXEC", _) if flaw == Flaw::LacksMulti => b"-ERR unknown command\r\n".to_vec(),
            (b"EXEC", _) => return self.exec(std::mem::take(session), flaw),
            (b"SELECT", _) => b"-CROSSSLOT Keys in request don't hash to the same slot\r\n".to_vec(),
            (b"LPOP", Some(_)) => b"+QUEUED\r\n".to_vec(),
            (_, Some(queue)) => {
                queue.push(args.to_vec());
                b"+QUEUED\r\n".to_vec()
            }
            (b"MULTI", queue) => {
                *queue = Some(Vec::new());
                b"+OK\r\n".to_vec()
            }
            (b"WATCH", _) => {
                session
                    .watched
                    .extend(args[1..].iter().map(|key| (key.clone(), self.numbers.get(key).copied())));
                b"+OK\r\n".to_vec()
            }
            _ if args[1].contains(&b'{') => execute(&mut self.numbers, args),
            _ => return self.others.execute(args, Fault::None),
        })
    }

    fn exec(&mut self, Session { queue, watched }: Session, flaw: Flaw) -> Answer {
        let queue = queue.expect("MULTI came first");
        let nil = Answer::Reply(b"*-1\r\n".to_vec());
        let is_changed = watched.iter().any(|(key, seen)| self.numbers.get(key) != seen.as_ref());
        self.execs += 1;
        self.conflicts += u64::from(is_changed);
        if (is_changed && flaw != Flaw::IgnoresWatch)
            || (flaw == Flaw::AlwaysConflicts && !watched.is_empty())
        {
            return nil;
        }
        let flaw = if self.execs.is_multiple_of(ONE_OF) { flaw } else { Flaw::None };
        let mut draft = self.numbers.clone();
        let reply = array(queue.iter().map(|args| execute(&mut draft, args)).collect());
        let executed = match flaw {
            Flaw::Cuts if self.execs.is_multiple_of(2) => 0,
            Flaw::Loses => 0,
            Flaw::Tears => queue.len() - 1,
            Flaw::Repeats => 2 * queue.len(),
            _ => queue.len(),
        };
        for args in queue.iter().cycle().take(executed) {
            execute(&mut self.numbers, args);
        }
        match flaw {
            Flaw::Cuts => Answer::Cut,
            Flaw::CommitsButRepliesNil if !watched.is_empty() => nil,
            _ => Answer::Reply(reply),
        }
    }
}

fn execute(numbers: &mut Numbers, args: &[Vec<u8>]) -> Vec<u8> {
    let old = numbers.get(&args[1]).copied();
    let operand = args.get(2).map_or(1, |n| String::from_utf8_lossy(n).parse().expect("a number"));
    let new = match args[0].as_slice() {
        b"GET" => return old.map_or_else(|| b"$-1\r\n".to_vec(), |n| bulk(n.to_string().as_bytes())),
        b"DEL" => return format!(":{}\r\n", u8::from(numbers.remove(&args[1]).is_some())).into_bytes(),
        b"SET" => operand,
        b"DECRBY" => old.unwrap_or(0) - operand,
        _ => old.unwrap_or(0) + operand,
    };
    numbers.insert(args[1].clone(), new);
    if args[0] == b"SET" { b"+OK\r\n".to_vec() } else { format!(":{new}\r\n").into_bytes() }
}

fn serve(server: Arc<Mutex<Server>>, flaw: Flaw) -> String {
    serve_with(move |session, args| server.lock().expect("no thread panicked").answer(session, args, flaw))
}

fn check(flaw: Flaw) -> (Report, Transactions) {
    let server = Arc::default();
    let options = Options { keys: 64, ..Options::new(serve(Arc::clone(&server), flaw)) };
    let enough = async {
        while server.lock().is_ok_and(|seen| seen.execs < ENOUGH_EXECS || seen.conflicts < ENOUGH_CONFLICTS) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let report = check::run(&Options { has_transactions: true, ..options }, enough).expect("the server runs");
    assert_eq!(server.lock().expect("no thread panicked").numbers, Numbers::new(), "the banks are removed");
    let transactions = report.transactions.expect("they are enabled");
    (report, transactions)
}

#[test]
fn correct_transactions_are_clean() {
    let (report, transactions) = check(Flaw::None);
    assert!(report.is_clean() && report.failed + report.unknown + report.reads_failed == 0, "{report:?}");
    assert!(transactions.is_conclusive() && transactions.conflicts >= ENOUGH_CONFLICTS, "{transactions}");
    assert!(
        transactions.cross_slot.is_none() && report.left_out == ["transactions over several slots"],
        "{report:?}"
    );
}

#[test]
fn unanswered_transactions_may_be_done_or_not() {
    let (report, transactions) = check(Flaw::Cuts);
    assert!(report.is_clean() && report.unknown > 0 && transactions.is_conclusive(), "{report:?}");
}

#[test]
fn half_a_transfer_is_flagged() {
    let (report, _) = check(Flaw::Tears);
    assert!(report.stale > 0 && report.violations[0].contains("the sum of the accounts"), "{report:?}");
}

#[test]
fn an_exec_over_a_changed_key_is_flagged() {
    let (report, _) = check(Flaw::IgnoresWatch);
    assert!(report.stale > 0 && report.violations.iter().any(|v| v.contains("watched keys")), "{report:?}");
}

#[test]
fn lost_transfers_are_flagged() {
    let (report, _) = check(Flaw::Loses);
    assert!(report.lost > 0 && report.duplicated == 0, "{report:?}");
}

#[test]
fn surplus_transfers_are_flagged() {
    for flaw in [Flaw::Repeats, Flaw::CommitsButRepliesNil] {
        let (report, _) = check(flaw);
        assert!(report.duplicated > 0 && report.lost == 0, "{flaw:?}: {report:?}");
    }
}

#[test]
fn a_run_without_commits_is_no_pass() {
    for flaw in [Flaw::LacksMulti, Flaw::AlwaysConflicts] {
        let check = "check --transactions --duration 200ms --keys 64 --quiet --target".split(' ');
        let output = crate::run(check.chain([&*serve(Arc::default(), flaw)]));
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(
            text.contains("PROBLEM not every kind of transaction") && !text.contains("VIOLATION"),
            "{text}"
        );
        assert_eq!(output.status.code(), Some(1), "{text}");
    }
}
