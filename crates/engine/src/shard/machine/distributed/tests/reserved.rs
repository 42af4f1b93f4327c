//! Keys that are reserved for blocked clients. Those clients wait for `b`, and pop from its left end.

use super::*;
use crate::shard::machine::awaited::AwaitStep;
use ringfort_store::{KeyId, ListEnds, Name};

const B: Name<'_> = Name { key: b"b", database: 0 };
const REFUSED: &str = "-EXECABORT";

fn as_claim(mut body: Vec<u8>) -> Vec<u8> {
    CommandBody::mark_claim(&mut body);
    body
}

fn batch(texts: &[&str]) -> Vec<u8> {
    let mut body = exec(&[], texts);
    CommandBody::mark_batch(&mut body);
    body
}

impl Partition {
    fn awaited() -> Self {
        let mut p = Self::new();
        p.mark(B);
        p
    }

    fn mark(&mut self, name: Name<'_>) {
        self.step(self.leader.mark_step(name, ListEnds { left: true, right: false }));
    }

    fn step(&mut self, step: AwaitStep) {
        let mut body = Vec::new();
        step.encode(&mut body);
        self.log(&[op(OpKind::Await, &body)]);
    }

    fn is_reserved(&self) -> bool {
        self.leader.awaited().reservation(KeyId::of(B)).is_some()
    }

    fn claim(&mut self, text: &str) -> String {
        self.send(&as_claim(command(text)))
    }

    /// Logs commands in one entry, and returns their answers in the order in which they were given.
    fn together(&mut self, bodies: &[Vec<u8>]) -> Vec<String> {
        let mut answers = self.log(&bodies.iter().map(|body| op(OpKind::Command, body)).collect::<Vec<_>>());
        answers.extend(self.late());
        answers
    }
}

#[test]
fn a_claim_comes_before_the_commands_that_follow_a_fill() {
    for (taker, reply) in [
        (command("LPOP b"), "$-1"),
        (command("DEL f b"), ":0"),
        (command("PEXPIRE b 0"), ":0"),
        (command("LPUSH b z"), ":1"),
        (command("FLUSHALL"), "+OK"),
        (command("EVAL return~redis.call('del','b') 1 {b}x"), ":0"),
        (exec(&[], &["DEL b"]), "*1|:0"),
        (hold(1, "f b"), "Granted"),
    ] {
        let mut p = Partition::awaited();
        p.write("RPUSH b a");
        assert_eq!(p.send(&taker), WAITS);
        assert!(p.claim("BLPOP b 0").ends_with("$1|a"));
        assert_eq!(p.late(), [reply]);
    }
}

#[test]
fn every_kind_of_fill_reserves_the_key() {
    let many: String = (0..3000).map(|n| format!(" {n} {n}")).collect();
    for fill in [
        command("LPUSH b a"),
        command("ZINCRBY b 1 a"),
        command(&format!("ZADD b{many}")),
        command(&format!("RPUSH b{many}")),
        command("XADD b * f v"),
        command("RENAME {b}l b"),
        command("COPY {b}l b"),
        command("SORT {b}l STORE b"),
        command("LMOVE {b}l b LEFT LEFT"),
        command("ZUNIONSTORE b 1 {b}z"),
        command("SWAPDB 0 1"),
        command("EVAL return~redis.call('rpush','b',1) 1 b"),
        in_database(1, "MOVE b 0"),
        exec(&[], &["RPUSH b a", "DEL b", "RPUSH b a"]),
    ] {
        let mut p = Partition::in_slices(64);
        p.together(&[command("RPUSH {b}l 1"), command("ZADD {b}z 1 a"), in_database(1, "RPUSH b a")]);
        p.mark(B);
        let reply = p.send(&fill);
        assert!(p.is_reserved(), "{reply}");
    }
}

#[test]
fn only_a_fill_that_stays_reserves_the_key() {
    let mut p = Partition::awaited();
    p.send(&exec(&[], &["RPUSH b a", "LPOP b", "RPUSH f a"]));
    let writes = p.prepare(1, "b", &["RPUSH b a"]);
    p.write("SET f 1");
    assert!(!p.is_reserved(), "a Try changes nothing");
    assert_eq!(p.write("DEL b"), WAITS);
    p.send(&run(1, &writes));
    assert!(p.is_reserved() && p.late().is_empty());
    p.step(AwaitStep::Release { id: KeyId::of(B), index: p.index });
    assert_eq!(p.late(), [":1"]);
}

#[test]
fn a_reservation_ends_only_by_a_release_that_knows_its_last_fill() {
    let (mut p, id) = (Partition::awaited(), KeyId::of(B));
    p.write("XADD b 1 f v");
    let index = p.index;
    for text in ["XADD b 2 f v", "XLEN b", "XADD b 3 f v", "XLEN b"] {
        assert_eq!(p.write(text), WAITS);
    }
    p.step(AwaitStep::Release { id, index });
    p.step(AwaitStep::Release { id, index });
    assert_eq!(p.late(), ["$3|2-0"]);
    p.step(AwaitStep::Unmark(id));
    assert_eq!(p.late(), [":2", "$3|3-0", ":3"]);
}

#[test]
fn commands_of_the_same_entry_pass_if_they_take_nothing() {
    let script =
        |call: &str| command(&format!("EVAL redis.call('incr','{{b}}n');return~redis.call({call}) 1 b"));
    let mut p = Partition::in_slices(4);
    p.mark(B);
    let pushes = [command("RPUSH b 1"), command("LPUSH b 2"), script("'rpush','b',3"), script("'lpop','b'")];
    assert_eq!(p.together(&pushes), [":1", ":2", WAITS, WAITS, ":3"]);
    assert_eq!(p.peek("GET {b}n"), "$1|1", "the second script is undone");
    p.claim("BLMPOP 0 1 b LEFT COUNT 3");
    assert_eq!((p.late(), p.peek("GET {b}n")), (vec!["$-1".to_owned()], "$1|2".to_owned()));

    p.write("XGROUP CREATE b g 0 MKSTREAM");
    let adds = ["XADD b 1 f v", "XADD b MAXLEN = 2 2 f v", "XADD b MAXLEN 2 3 f v"].map(command);
    assert_eq!(p.together(&adds), ["$3|1-0", "$3|2-0", WAITS]);
}

#[test]
fn a_script_does_not_deliver_the_entries_of_blocked_consumers() {
    let mut p = Partition::awaited();
    p.write("XGROUP CREATE b g 0 MKSTREAM");
    p.claim("XREADGROUP GROUP g c STREAMS b >");
    let read = command("EVAL return~redis.call('xreadgroup','group','g','c','streams','b','>') 1 b");
    assert_eq!(p.together(&[command("XADD b 1 f v"), read]), ["$3|1-0", WAITS]);
    assert!(p.claim("XREADGROUP GROUP g d BLOCK 0 STREAMS b >").contains("1-0"));
}

#[test]
fn a_batch_is_refused_if_it_uses_a_key_that_it_has_filled() {
    for (texts, reply) in [
        (&["RPUSH b a", "DEL b"][..], REFUSED),
        (&["RPUSH b a", "GET f", "LLEN b"], REFUSED),
        (&["LPUSH b a", "LPUSH b c"], REFUSED),
        (&["RPUSH b a", "EVAL redis.call('del','b') 1 b"], REFUSED),
        (&["XADD b 1 f v", "XADD b MAXLEN 1 2 f v"], REFUSED),
        (&["DEL b", "RPUSH b a", "RPUSH b c", "DEL f"], "*4|:0|:1|:2|:0"),
        (&["RPUSH f a", "DEL f"], "*2|:1|:1"),
        (&["RPUSH b a", "EVAL return~redis.call('rpush','b',1) 1 b"], "*2|:1|:2"),
    ] {
        let mut p = Partition::awaited();
        p.send(&hold(1, "f b"));
        let tried = shown(&p.try_exec(1, 1, &batch(texts)));
        p.send(&release(1, ALL_HOLDS));
        let logged = p.send(&batch(texts));
        assert!(tried.starts_with(reply) && logged.starts_with(reply), "{texts:?}: {tried}, {logged}");
        assert!(reply != REFUSED || p.peek("EXISTS b") == ":0" && !p.is_reserved());
    }
}

#[test]
fn the_holds_of_claims_overtake_what_waits_and_take_turns() {
    let mut p = Partition::awaited();
    p.write("RPUSH b a c");
    assert_eq!([p.write("DEL f b"), p.send(&hold_keys(1, "f b"))], [WAITS; 2]);
    let read = p.leader.queue_read(&command("GET f"));
    assert_eq!([2, 3].map(|id| p.send(&as_claim(hold(id, "f b")))), ["Granted", WAITS]);
    assert_eq!(p.turn_of(&read), ReadTurn::Wait);
    let (_, writes) = p.try_commands(2, &["LPOP b"]);
    p.send(&run(2, &writes));
    assert_eq!(p.late(), ["Granted"]);
    p.step(AwaitStep::RestartHolds(KeyId::of(B)));
    assert_eq!(p.late(), ["Lost"]);
    let (_, writes) = p.try_commands(3, &["LPOP b"]);
    p.send(&run(3, &writes));
    assert_eq!(p.late(), [":0"]);
}

#[test]
fn the_claim_of_another_key_does_not_wait_behind_a_reservation() {
    let mut p = Partition::awaited();
    p.together(&["RPUSH {b}low a", "RPUSH b c", "DEL b"].map(command));
    assert!(p.claim("BLPOP {b}low 0").ends_with("$1|a"));
}

#[test]
fn a_read_waits_for_earlier_reservations_unless_it_is_a_claim() {
    let mut p = Partition::awaited();
    let earlier = p.leader.queue_read(&command("XLEN b"));
    p.write("XADD b 1 f v");
    let reads = [command("XLEN b"), command("GET {b}x"), as_claim(command("XREAD BLOCK 0 STREAMS b 0"))];
    let [later, other, claim] = reads.map(|read| p.leader.queue_read(&read));
    assert_eq!(
        [&earlier, &later, &other].map(|read| p.turn_of(read)),
        [ReadTurn::Now, ReadTurn::Wait, ReadTurn::Now]
    );
    p.write("DEL b");
    assert_eq!(p.turn_of(&claim), ReadTurn::At(p.now_ms));
}

#[test]
fn a_reserved_key_does_not_expire_before_its_claim() {
    let mut p = Partition::awaited();
    p.send(&exec(&[], &["RPUSH b a", "PEXPIRE b 1"]));
    p.now_ms += 100;
    p.expire();
    assert!(p.claim("BLPOP b 0").ends_with("$1|a"));
}

#[test]
fn a_reservation_in_an_unsharded_database_leaves_other_keys_alone() {
    let mut p = Partition::new();
    p.mark(Name { database: UNSHARDED_DATABASE, ..B });
    let replies = ["RPUSH b a", "DEL f", "DEL b"].map(|text| p.send(&in_database(UNSHARDED_DATABASE, text)));
    assert_eq!(replies, [":1", ":0", WAITS]);
}

#[test]
fn full_queues_end_a_reservation_instead_of_refusing_a_write() {
    let mut p = Partition::awaited().without_follower();
    p.write("RPUSH b a");
    assert_eq!(p.write(&format!("RPUSH b {}", "x".repeat(queues::WAITING_BYTES_MAX))), WAITS);
    p.write("RPUSH b c");
    assert_eq!(p.late(), [":2", ":3"]);
}
