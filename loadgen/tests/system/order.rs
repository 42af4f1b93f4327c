//! Runs `check --order` against a mock server that is correct, or has one bug.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringfort_loadgen::check::{self, Options, Order, Report};
use ringfort_ordered::OrderedMap;

use crate::server::{Answer, Data, Fault, array, bulk, serve, serve_with};

/// The flaw affects one plain write in this many.
const ONE_OF: u64 = 25;
/// A run ends after this many plain writes, which take a few rounds.
const ENOUGH_WRITES: u64 = 1500;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flaw {
    None,
    /// Closes the connection before or after a write. This is not a bug.
    Cuts,
    /// Has no memory for a write, and goes on like Redis. This is not a bug.
    LacksMemory,
    /// Refuses a write, and executes those behind it.
    GoesOnAfterRefusal,
    /// Drops a write with an error that leaves its outcome open, and executes those behind it.
    GoesOnAfterUnknown,
    /// Sets only the first two keys of an MSET.
    Tears,
    /// Answers a SET at once, but shows its value only after the next one of that key.
    DelaysSets,
    /// Lets the last key of an MSET keep its value, as if that key had ordered two of them differently.
    ReordersMSets,
}

type Words = Vec<Vec<u8>>;

#[derive(Default)]
struct Server {
    /// The lists, by database and key. A string is a list of one value.
    keys: OrderedMap<(u8, Vec<u8>), Words>,
    /// The reply that a GET of each key would have got before its last SET.
    overwritten: OrderedMap<Vec<u8>, Vec<u8>>,
    others: Data,
    writes: u64,
}

#[derive(Default)]
struct Session {
    database: u8,
    queue: Option<Vec<Words>>,
}

impl Server {
    fn answer(&mut self, session: &mut Session, args: &[Vec<u8>], flaw: Flaw) -> Answer {
        match (args[0].as_slice(), &mut session.queue) {
            (b"MULTI", queue) => *queue = Some(Vec::new()),
            (b"EXEC", queue) => {
                let queue = queue.take().expect("MULTI came first");
                return Answer::Reply(array(queue.iter().map(|args| self.execute(session, args)).collect()));
            }
            (_, Some(queue)) => queue.push(args.to_vec()),
            (name, _) if name != b"SELECT" && !String::from_utf8_lossy(&args[1]).contains(":order") => {
                return self.others.execute(args, Fault::None);
            }
            (b"RPUSH" | b"MSET" | b"SET", _) => return self.write(session, args, flaw),
            (b"GET", _) if flaw == Flaw::DelaysSets => {
                return Answer::Reply(
                    self.overwritten.get(&args[1]).cloned().unwrap_or_else(|| b"$-1\r\n".to_vec()),
                );
            }
            _ => return Answer::Reply(self.execute(session, args)),
        }
        Answer::Reply(b"+OK\r\n".to_vec())
    }

    fn write(&mut self, session: &mut Session, args: &[Vec<u8>], flaw: Flaw) -> Answer {
        self.writes += 1;
        let error = |text: &str| Answer::Reply(format!("-{text}\r\n").into_bytes());
        match if self.writes.is_multiple_of(ONE_OF) { flaw } else { Flaw::None } {
            Flaw::Cuts => {
                if self.writes.is_multiple_of(2) {
                    self.execute(session, args);
                }
                Answer::Cut
            }
            Flaw::LacksMemory => error("OOM command not allowed when used memory > 'maxmemory'."),
            Flaw::GoesOnAfterRefusal => error("TRYAGAIN later"),
            Flaw::GoesOnAfterUnknown => error("ERR outcome unknown"),
            _ if flaw == Flaw::Tears && args[0] == b"MSET" => {
                Answer::Reply(self.execute(session, &args[..5]))
            }
            _ if flaw == Flaw::ReordersMSets && args[0] == b"MSET" => {
                let last = args.len() - 2;
                let exists = self.keys.contains_key(&(0, args[last].clone()));
                Answer::Reply(self.execute(session, if exists { &args[..last] } else { args }))
            }
            _ if args[0] == b"SET" => {
                let old = self.execute(session, &[b"GET".to_vec(), args[1].clone()]);
                self.overwritten.insert(args[1].clone(), old);
                Answer::Reply(self.execute(session, args))
            }
            _ => Answer::Reply(self.execute(session, args)),
        }
    }

    fn execute(&mut self, session: &mut Session, args: &[Vec<u8>]) -> Vec<u8> {
        let database = session.database;
        let key = |name: &Vec<u8>| (database, name.clone());
        let keys = args[1..].iter().map(key);
        let integer = match args[0].as_slice() {
            b"SELECT" => {
                session.database = String::from_utf8_lossy(&args[1]).parse().expect("a database");
                return b"+OK\r\n".to_vec();
            }
            b"MSET" | b"SET" => {
                self.keys.extend(args[1..].chunks(2).map(|pair| (key(&pair[0]), pair[1..].to_vec())));
                return b"+OK\r\n".to_vec();
            }
            name @ (b"MGET" | b"GET") => {
                let get =
                    |key| self.keys.get(&key).map_or_else(|| b"$-1\r\n".to_vec(), |list| bulk(&list[0]));
                let values: Vec<_> = keys.map(get).collect();
                return if name == b"GET" { values.concat() } else { array(values) };
            }
            b"LRANGE" => {
                return array(
                    self.keys.get(&key(&args[1])).into_iter().flatten().map(|it| bulk(it)).collect(),
                );
            }
            b"EXISTS" => keys.filter(|key| self.keys.contains_key(key)).count(),
            b"DEL" => keys.filter_map(|key| self.keys.remove(&key)).count(),
            _ => {
                let list = self.keys.entry(key(&args[1])).or_default();
                list.push(args[2].clone());
                list.len()
            }
        };
        format!(":{integer}\r\n").into_bytes()
    }
}

fn check(flaw: Flaw) -> (Report, Order) {
    let server = Arc::new(Mutex::new(Server::default()));
    let served = Arc::clone(&server);
    let target =
        serve_with(move |session, args| served.lock().expect("no panic").answer(session, args, flaw));
    let options = Options { clients: 1, keys: 8, checks_order: true, ..Options::new(target) };
    let enough = async {
        while server.lock().is_ok_and(|server| server.writes < ENOUGH_WRITES) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let report = check::run(&options, enough).expect("the server runs");
    assert!(server.lock().expect("no thread panicked").keys.is_empty(), "the keys are removed");
    let order = report.order.expect("it is checked");
    (report, order)
}

fn complains(report: &Report, text: &str) -> bool {
    report.stale > 0 && report.violations.iter().any(|violation| violation.contains(text))
}

#[test]
fn one_redis_is_clean_even_if_some_writes_fail() {
    for flaw in [Flaw::None, Flaw::Cuts, Flaw::LacksMemory] {
        let (report, order) = check(flaw);
        assert!(report.is_clean() && order.is_conclusive(), "{flaw:?}: {report:?}");
        assert_eq!(order.writes_behind_failures > 0, flaw != Flaw::None, "{flaw:?}: {report:?}");
    }
}

#[test]
fn a_write_behind_a_failed_one_is_flagged() {
    for flaw in [Flaw::GoesOnAfterRefusal, Flaw::GoesOnAfterUnknown] {
        let (report, _) = check(flaw);
        assert!(complains(&report, "without an earlier write of its pipeline"), "{flaw:?}: {report:?}");
    }
}

#[test]
fn half_an_mset_is_flagged() {
    let (report, _) = check(Flaw::Tears);
    assert!(complains(&report, "only some keys of an MSET"), "{report:?}");
}

#[test]
fn an_old_value_of_a_popular_key_is_flagged() {
    let (report, _) = check(Flaw::DelaysSets);
    assert!(!report.is_clean() && report.violations.iter().any(|text| text.contains(") GET ")), "{report:?}");
}

#[test]
fn popular_keys_that_disagree_about_the_last_mset_are_flagged() {
    let (report, _) = check(Flaw::ReordersMSets);
    assert!(complains(&report, "GET p,q,r,s -> "), "{report:?}");
}

#[test]
fn cluster_ports_are_no_target() {
    let output = crate::run(["check", "--at", &serve(Fault::None), "--cluster", "--order"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("use a proxy"), "{output:?}");
}
