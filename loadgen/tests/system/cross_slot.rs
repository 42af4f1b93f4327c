//! Runs `check --transactions` against a mock server whose transactions take any keys, and are correct or have one bug.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringfort_loadgen::check::{self, Options, Report, Transactions};
use ringfort_ordered::OrderedMap;

use crate::server::{Answer, Data, Fault, array, bulk, serve_with};

/// The flaw affects one EXEC in this many. It spares the banks in one slot.
const ONE_OF: u64 = 5;
/// A run ends after this many EXECs over several slots, which is more than one round of lists takes.
const ENOUGH_EXECS: u64 = 700;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flaw {
    None,
    /// Answers TRYAGAIN, or leaves the outcome unknown by an error or a closed connection. This is not a bug.
    Fails,
    /// Refuses every transaction on lists. This is no violation, but makes the run inconclusive.
    RefusesLists,
    /// Skips the last write of a transaction.
    Tears,
    ExecutesRefused,
    /// Answers a transaction that only reads from an earlier state.
    ReadsOldState,
}

type Words = Vec<Vec<u8>>;
/// The lists and the banks, by database and key. A number is a list of one value.
type Keys = OrderedMap<(u8, Vec<u8>), Vec<i64>>;

#[derive(Default)]
struct Server {
    keys: Keys,
    /// The keys before the last EXEC that the flaw affected.
    old_keys: Keys,
    others: Data,
    execs: u64,
}

#[derive(Default)]
struct Session {
    database: u8,
    queue: Option<Vec<Words>>,
    watched: Vec<(Vec<u8>, Option<Vec<i64>>)>,
}

impl Server {
    fn answer(&mut self, session: &mut Session, args: &[Vec<u8>], flaw: Flaw) -> Answer {
        match (args[0].as_slice(), &mut session.queue) {
            (b"EXEC", _) => return self.exec(session, flaw),
            (_, Some(queue)) => queue.push(args.to_vec()),
            (b"MULTI", queue) => *queue = Some(Vec::new()),
            (b"WATCH", _) => {
                let seen = |key: &Vec<u8>| (key.clone(), self.keys.get(&(0, key.clone())).cloned());
                session.watched.extend(args[1..].iter().map(seen));
            }
            _ if args[0] == b"SELECT" || names(args, "bank") || names(args, "appends") => {
                return Answer::Reply(execute(&mut self.keys, &mut session.database, args));
            }
            _ => return self.others.execute(args, Fault::None),
        }
        Answer::Reply(b"+OK\r\n".to_vec())
    }

    fn exec(&mut self, session: &mut Session, flaw: Flaw) -> Answer {
        let error = |text: &str| Answer::Reply(format!("-{text}\r\n").into_bytes());
        let mut queue = session.queue.take().expect("MULTI came first");
        if session.watched.drain(..).any(|(key, seen)| self.keys.get(&(0, key)) != seen.as_ref()) {
            return Answer::Reply(b"*-1\r\n".to_vec());
        }
        let is_cross_slot = !names(&queue[0], "{");
        self.execs += u64::from(is_cross_slot);
        if flaw == Flaw::RefusesLists && queue.iter().any(|args| names(args, "appends")) {
            return error("TRYAGAIN later");
        }
        let flaw = if is_cross_slot && self.execs.is_multiple_of(ONE_OF) { flaw } else { Flaw::None };
        let is_write =
            |args: &Words| ![&b"SELECT"[..], b"LRANGE", b"GET", b"MGET"].contains(&args[0].as_slice());
        let last_write = queue.iter().rposition(is_write);
        let mut run = |keys: &mut Keys, queue: &[Words]| {
            Answer::Reply(array(
                queue.iter().map(|args| execute(keys, &mut session.database, args)).collect(),
            ))
        };
        match (flaw, last_write, self.execs % 3) {
            (Flaw::Fails, _, 0) => error("TRYAGAIN later"),
            (Flaw::Fails, _, 1) => error("ERR outcome unknown"),
            (Flaw::Fails | Flaw::ExecutesRefused, ..) => {
                run(&mut self.keys, &queue);
                if flaw == Flaw::Fails { Answer::Cut } else { error("TRYAGAIN later") }
            }
            (Flaw::Tears, Some(last), _) => {
                let answer = run(&mut self.keys.clone(), &queue);
                queue.remove(last);
                run(&mut self.keys, &queue);
                answer
            }
            (Flaw::ReadsOldState, None, _) if queue[0][0] != b"GET" => run(&mut self.old_keys, &queue),
            (Flaw::ReadsOldState, ..) => {
                self.old_keys = self.keys.clone();
                run(&mut self.keys, &queue)
            }
            _ => run(&mut self.keys, &queue),
        }
    }
}

/// Whether the key of a command contains `part`.
fn names(args: &[Vec<u8>], part: &str) -> bool {
    String::from_utf8_lossy(&args[1]).contains(part)
}

fn execute(keys: &mut Keys, database: &mut u8, args: &[Vec<u8>]) -> Vec<u8> {
    let number = |arg: &Vec<u8>| String::from_utf8_lossy(arg).parse::<i64>().expect("a number");
    let digits = |n: &i64| bulk(n.to_string().as_bytes());
    let get =
        |key: &Vec<u8>| keys.get(&(0, key.clone())).map_or_else(|| b"$-1\r\n".to_vec(), |n| digits(&n[0]));
    let key = (*database, args[1].clone());
    let integer = match args[0].as_slice() {
        b"SELECT" => {
            *database = number(&args[1]) as u8;
            return b"+OK\r\n".to_vec();
        }
        b"GET" | b"LPOP" => return get(&args[1]),
        b"MGET" => return array(args[1..].iter().map(get).collect()),
        b"LRANGE" => return array(keys.get(&key).into_iter().flatten().map(digits).collect()),
        b"DEL" => i64::from(keys.remove(&key).is_some()),
        b"RPUSH" => {
            let list = keys.entry(key).or_default();
            list.push(number(&args[2]));
            list.len() as i64
        }
        name => {
            let (value, operand) =
                (&mut keys.entry(key).or_insert_with(|| vec![0])[0], args.get(2).map_or(1, number));
            *value = match name {
                b"SET" => operand,
                b"DECRBY" => *value - operand,
                _ => *value + operand,
            };
            *value
        }
    };
    format!(":{integer}\r\n").into_bytes()
}

fn check(flaw: Flaw) -> (Report, Transactions) {
    let server = Arc::new(Mutex::new(Server::default()));
    let served = Arc::clone(&server);
    let target =
        serve_with(move |session, args| served.lock().expect("no panic").answer(session, args, flaw));
    let options = Options { keys: 64, ..Options::new(target) };
    let enough = async {
        while server.lock().is_ok_and(|server| server.execs < ENOUGH_EXECS) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let report = check::run(&Options { has_transactions: true, ..options }, enough).expect("the server runs");
    assert_eq!(server.lock().expect("no thread panicked").keys, Keys::new(), "the keys are removed");
    let transactions = report.transactions.expect("they are enabled");
    (report, transactions)
}

fn complains(report: &Report, key: &str, text: &str) -> bool {
    report.violations.iter().any(|violation| violation.contains(key) && violation.contains(text))
}

#[test]
fn correct_transactions_are_clean_even_if_some_fail() {
    for flaw in [Flaw::None, Flaw::Fails] {
        let (report, transactions) = check(flaw);
        assert!(report.is_clean() && report.left_out.is_empty(), "{report:?}");
        assert_eq!([report.failed > 0, report.unknown > 0], [flaw == Flaw::Fails; 2], "{report:?}");
        assert!(transactions.is_conclusive() && transactions.cross_slot.is_some(), "{transactions:?}");
    }
}

#[test]
fn a_run_without_commits_on_lists_is_no_pass() {
    let (report, transactions) = check(Flaw::RefusesLists);
    assert!(report.is_clean() && !transactions.is_conclusive(), "{report:?} {transactions:?}");
}

#[test]
fn half_a_transaction_is_flagged() {
    let (report, _) = check(Flaw::Tears);
    assert!(report.stale > 0 && complains(&report, ":bank", "the sum of the accounts"), "{report:?}");
}

#[test]
fn a_refused_transaction_that_ran_is_flagged() {
    let (report, _) = check(Flaw::ExecutesRefused);
    assert!(
        report.duplicated > 0 && complains(&report, ":appends", "reported as not executed"),
        "{report:?}"
    );
}

#[test]
fn a_stale_transaction_is_flagged_with_its_cycle() {
    let (report, _) = check(Flaw::ReadsOldState);
    assert!(report.stale > 0 && complains(&report, ":appends", "a cycle of"), "{report:?}");
}
