mod exact_watch;

use super::super::next_seed;
use super::super::out_of_memory::EVICTION_LAG_BYTES;
use super::watch::WATCH_MS;
use super::*;
use ringfort_cluster::meta::recover::INCARNATION_SHIFT;
use ringfort_resp::{level, reply};
use ringfort_store::{MemoryLimit, Policy};
use ringfort_wire::entry::{EntryBuilder, Op, OpKind};
use ringfort_wire::transaction::{WatchedKey, WatchedVersion, put_command};

const NIL: &str = "*-1\r\n";

/// A partition that runs with a given slice size.
struct Partition {
    machine: PartitionMachine,
    index: u64,
    now_ms: u64,
    steps: usize,
    turns: usize,
}

fn command(text: &str) -> Vec<u8> {
    let (words, mut body) = (text.split(' ').collect::<Vec<_>>(), Vec::new());
    let spec = ringfort_resp::commands::lookup(words[0].as_bytes()).unwrap();
    CommandBody::encode(&mut body, spec.command as u16, Protocol::Resp2, words[1..].iter());
    body
}

fn command_in(database: u8, text: &str) -> Vec<u8> {
    let mut body = command(text);
    CommandBody::mark_database(&mut body, database);
    body
}

fn exec(looks: &[u8], texts: &[&str]) -> Vec<u8> {
    let (mut commands, mut body) = (Vec::new(), Vec::new());
    texts.iter().for_each(|text| put_command(&mut commands, |out| out.extend(command(text))));
    CommandBody::encode(&mut body, Command::Exec as u16, Protocol::Resp2, [looks, &commands].iter());
    body
}

impl Partition {
    fn new(steps: usize) -> Self {
        Self { machine: PartitionMachine::new(0, 16383), index: 0, now_ms: 1000, steps, turns: 0 }
    }

    fn log(&mut self, kind: OpKind, body: &[u8]) -> String {
        self.index += 1;
        let (reply, stops) = self.machine.apply_whole(self.index, self.now_ms, self.steps, kind, body);
        self.turns += stops;
        String::from_utf8(reply).unwrap()
    }

    fn write(&mut self, body: &[u8]) -> String {
        self.log(OpKind::Command, body)
    }

    fn read(&mut self, body: &[u8]) -> String {
        let mut out = Vec::new();
        let prepared = self.machine.prepare_watch(self.now_ms, false, body);
        let begin = || self.machine.read_begin(self.now_ms, false, self.steps, body, &mut out);
        match prepared.map_or_else(begin, |outcome| (outcome, None)) {
            (ReadOutcome::Untracked, _) => {
                self.log(OpKind::Track, &PartitionMachine::track_body(body));
            }
            (ReadOutcome::Expired(keys), _) => {
                let body = [&keys[0].expires_at_ms.to_le_bytes(), &keys[0].key[..]].concat();
                self.log_at(level::NEWEST, OpKind::Expire, keys[0].database, &body);
            }
            (_, task) => {
                if let Some(mut task) = task {
                    out.extend(std::iter::repeat(()).find_map(|()| self.machine.resume(&mut task)).unwrap());
                }
                return String::from_utf8(out).unwrap();
            }
        }
        assert_eq!(out, b"");
        self.read(body)
    }

    fn watch(&mut self, key: &str) -> Vec<u8> {
        self.watch_in(0, key)
    }

    fn watch_in(&mut self, database: u8, key: &str) -> Vec<u8> {
        let answer = self.read(&command_in(database, &format!("WATCH {key}")));
        let number = reply::integer(reply::array_elements(answer.as_bytes()).unwrap()[0]).unwrap();
        let (seen, mut watched) = (WatchedVersion::from_number(number.cast_unsigned()), Vec::new());
        WatchedKey { seen, database, key: key.as_bytes() }.encode(&mut watched);
        watched
    }

    /// Applies an entry of one operation at a feature level.
    fn log_at(&mut self, level: u16, kind: OpKind, database: u8, body: &[u8]) {
        let mut builder = EntryBuilder::default();
        builder.push(&Op { kind, database, session: 0, seq: 0, acked: 0, body });
        self.index += 1;
        self.machine.apply(self.index, &builder.finish(level, self.now_ms, 0), |_, _| {}).unwrap();
    }
}

#[test]
fn a_change_that_is_taken_back_is_seen_also_from_a_snapshot() {
    let mut p = Partition::new(usize::MAX);
    p.write(&command("MSET a 1 b 1"));
    let (a, b) = (p.watch("a"), p.watch("b"));
    p.write(&exec(b"", &["SET a 2", "SET a 1"]));
    p.machine.pass_through_snapshot();
    assert_eq!(p.read(&exec(&a, &["GET a"])), NIL);
    assert_eq!(p.read(&exec(&b, &["GET b"])), "*1\r\n$1\r\n1\r\n");
    assert_eq!(p.write(&exec(&a, &["INCR b"])), NIL);
    assert_eq!(p.write(&exec(&b, &["INCR b"])), "*1\r\n:2\r\n");
}

#[test]
fn expiry_is_a_change_only_after_the_watch() {
    let mut p = Partition::new(usize::MAX);
    p.write(&exec(b"", &["SET early v PX 10", "SET late v PX 30", "SET read v PX 30"]));
    p.now_ms += 20;
    let (early, late) = (p.watch("early"), p.watch("late"));
    p.now_ms += 20;
    assert_eq!(p.write(&exec(&early, &[])), "*0\r\n");
    assert_eq!(p.write(&exec(&late, &[])), NIL);
    assert_eq!(p.read(&exec(b"", &["GET read", "TTL late"])), "*2\r\n$-1\r\n:-2\r\n");
    assert_eq!(p.machine.store.len(), 0, "what was seen gone cannot come back");
}

#[test]
fn so_is_the_expiry_of_a_field() {
    let mut p = Partition::new(usize::MAX);
    p.write(&exec(b"", &["HSET h a 1 b 2 c 3", "HPEXPIRE h 10 FIELDS 1 a", "HPEXPIRE h 30 FIELDS 1 b"]));
    p.watch("other");
    p.now_ms += 20;
    let look = p.watch("h");
    assert_eq!(p.write(&exec(&look, &[])), "*0\r\n");
    p.now_ms += 20;
    assert_eq!(p.read(&exec(&look, &[])), NIL);
    assert_eq!(p.read(&exec(b"", &["HLEN h"])), "*1\r\n:1\r\n");
    assert_eq!(p.machine.store.expired_fields(), 2, "what was seen gone cannot come back");
    assert_eq!(p.write(&exec(&look, &[])), NIL);
}

#[test]
fn a_key_that_a_subcommand_saw_gone_cannot_come_back() {
    for line in ["XINFO STREAM k", "OBJECT ENCODING k", "MEMORY USAGE k"] {
        let mut p = Partition::new(usize::MAX);
        p.write(&command("SET k v PX 10"));
        p.now_ms += 20;
        p.read(&exec(b"", &[line]));
        assert_eq!(p.machine.store.len(), 0, "{line}");
    }
}

#[test]
fn a_watch_fails_when_its_versions_or_its_log_are_gone() {
    let mut p = Partition::new(usize::MAX);
    let old = p.watch("k");
    for _ in 0..2 {
        p.now_ms += WATCH_MS;
        assert_eq!(p.read(&exec(&old, &[])), "*0\r\n");
        p.write(&command("SET other 1"));
    }
    assert!(!p.machine.store.is_tracking());
    let new = p.watch("k");
    assert_eq!(p.write(&exec(&old, &[])), NIL);
    assert_eq!(p.write(&exec(&new, &[])), "*0\r\n");
    p.index = 1 << INCARNATION_SHIFT;
    assert_eq!(p.write(&exec(&new, &[])), NIL);
}

#[test]
fn memory_is_checked_once_for_all_commands() {
    let mut p = Partition::new(usize::MAX);
    p.log(OpKind::Limit, &MemoryLimit { quota_bytes: 2, ..MemoryLimit::default() }.encode());
    assert_eq!(p.write(&exec(b"", &["INCR a", "INCR b"])), "*2\r\n:1\r\n:1\r\n");
    let refused = p.write(&exec(b"", &["DEL a", "INCR b"]));
    assert!(refused.starts_with("-EXECABORT Transaction discarded because of: OOM"), "{refused}");
    assert_eq!(p.write(&exec(b"", &["DEL a", "GET b"])), "*2\r\n:1\r\n$1\r\n1\r\n");
}

#[test]
fn where_a_transaction_stops_changes_nothing() {
    let fill: Vec<String> = (0..600).map(|n| format!("SADD s m{n}")).collect();
    let mut writes: Vec<&str> = fill.iter().map(String::as_str).collect();
    writes.extend(["SUNIONSTORE t s s", "INCR s", "SPOP t", "SORT t ALPHA STORE l"]);
    let reads = ["SCARD s", "SORT_RO t ALPHA", "GET s", "LRANGE l 0 -1"];
    let [whole, sliced] = [usize::MAX, 1].map(|steps| {
        let mut p = Partition::new(steps);
        let replies = (p.write(&exec(b"", &writes)), p.read(&exec(b"", &reads)));
        assert_eq!(p.turns > 600, steps == 1);
        (replies, p.machine.digest())
    });
    assert_eq!(whole, sliced);
}

#[test]
fn each_command_draws_for_itself() {
    let mut p = Partition::new(usize::MAX);
    p.write(&command("SADD s a b c d e f g h"));
    let drawn = p.write(&exec(b"", &["SRANDMEMBER s"; 8]));
    assert!(reply::array_elements(drawn.as_bytes()).unwrap().windows(2).any(|two| two[0] != two[1]));
}

#[test]
fn replies_have_a_bound_and_the_writes_around_it_are_not_done() {
    let mut p = Partition::new(1000);
    p.write(&command("SETRANGE k 20000000 v"));
    let error =
        "-EXECABORT Transaction discarded because of: ERR the replies of the transaction are too large";
    assert!(p.write(&exec(b"", &["SET a 1", "GET k", "GET k", "GET k", "DEL k"])).starts_with(error));
    assert!(p.read(&exec(b"", &["GET k", "GET k", "GET k"])).starts_with(error));
    assert_eq!(p.write(&exec(b"", &["EXISTS a", "EXISTS k"])), "*2\r\n:0\r\n:1\r\n");
}

#[test]
fn a_lowered_limit_tears_no_transaction() {
    let mut p = Partition::new(usize::MAX);
    p.write(&command("SETRANGE large 16777216 v"));
    for n in 0..=EVICTION_LAG_BYTES >> 24 {
        p.write(&command(&format!("COPY large {n}")));
    }
    let limit = MemoryLimit { quota_bytes: 2, policy: Policy::AllKeysLru, ..MemoryLimit::default() };
    p.log(OpKind::Limit, &limit.encode());
    assert_eq!(p.write(&exec(b"", &["DEL 0", "SET k v"])), "*2\r\n:1\r\n+OK\r\n");
}
