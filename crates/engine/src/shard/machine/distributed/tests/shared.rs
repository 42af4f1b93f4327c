//! Shared holds: who waits for whom, the order of runs, and what keeps a batch from sharing.

use super::units::{recording, take_units};
use super::*;
use crate::shard::machine::awaited::AwaitStep;
use ringfort_store::{ListEnds, Name};
use ringfort_wire::distributed::OrderedBatch;

const OTHER_HOME: PartitionId = PartitionId(8);

fn share_with(id: u64, number: u8, home: PartitionId, may_wait: bool, texts: &[&str]) -> Vec<u8> {
    let commands = &queued(texts);
    Step::Share {
        id: attempt(id),
        number,
        home,
        may_wait,
        known_fence: u64::MAX,
        growth: 1,
        seed: id,
        commands,
    }
    .encode()
}

fn share(id: u64, texts: &[&str]) -> Vec<u8> {
    share_with(id, 1, HOME, true, texts)
}

fn run_at(ids: &[u64], moment_ms: u64) -> Vec<u8> {
    Step::RunShared { batches: ids.iter().map(|id| OrderedBatch { id: attempt(*id), moment_ms }).collect() }
        .encode()
}

fn forget(id: u64) -> Vec<u8> {
    Step::Forget { ids: vec![attempt(id)], is_from_finisher: false }.encode()
}

impl Partition {
    /// Runs batches, and returns the replies of the last one.
    fn run_shared(&mut self, ids: &[u64]) -> String {
        match self.send(&run_at(ids, 0)) {
            waits if waits == WAITS => self.late.remove(0),
            answer => answer,
        }
    }

    /// Commits a batch with a part in partition 9, and returns the batches that must run there.
    fn order(&mut self, id: u64) -> Vec<u64> {
        let (mut others, mut answer) = (Vec::new(), Vec::new());
        Decision::put(&mut others, PartitionId(9), Writes::new(&[]));
        let step = Step::Order { id: attempt(id), index: 0, moment_ms: 0, decision: Decision::new(&others) };
        assert_eq!(self.send(&step.encode()), "Committed");
        answer.extend(self.leader.run_step(attempt(id), PartitionId(9), Writes::new(&[])).encode());
        let Ok(Step::RunShared { batches }) = Step::decode(&answer) else { panic!("the batch has no place") };
        batches.iter().map(|batch| batch.id.number()).collect()
    }

    fn turn_now(&self, text: &str) -> ReadTurn {
        self.turn_of(&self.leader.queue_read(&command(text)))
    }
}

#[test]
fn batches_share_a_key_and_run_once_in_the_order_of_their_home() {
    for steps in [1, 2048] {
        let mut p = Partition::in_slices(steps);
        for id in 1..=3 {
            assert_eq!(p.send(&share(id, &[&format!("APPEND b {id}"), "GET b"])), "Granted");
        }
        assert_eq!(p.run_shared(&[3, 1]), "*2|:2|$2|31");
        assert_eq!(p.run_shared(&[3]), "*2|:1|$1|3");
        assert_eq!(p.run_shared(&[3, 1, 2]), "*2|:3|$3|312");
        p.send(&forget(3));
        assert_eq!((p.run_shared(&[3]), p.peek("GET b")), ("Done".into(), "$3|312".into()));
    }
}

#[test]
fn a_home_names_the_earlier_batches_until_they_are_forgotten() {
    let mut p = Partition::new();
    p.send(&share(1, &["SET b 1"]));
    p.send(&share(2, &["SET b 2"]));
    p.send(&share(3, &[]));
    assert_eq!([2, 1, 2].map(|id| p.order(id)), [vec![2], vec![2, 1], vec![2]]);
    p.send(&forget(2));
    assert_eq!((p.order(3), p.peek("GET b")), (vec![1, 3], "$1|1".into()));
}

#[test]
fn replies_that_are_all_ok_are_not_kept() {
    let mut p = Partition::new();
    p.send(&share(1, &["SET b 1", "MSET f 1 n 2"]));
    assert_eq!((p.run_shared(&[1]), p.peek("MGET b n")), ("Done".into(), "*2|$1|1|$1|2".into()));
    assert!(!p.leader.has_transactions());
}

#[test]
fn a_write_waits_for_earlier_readers_and_later_batches_pass_it() {
    let mut p = Partition::new();
    p.send(&share(1, &["GET b"]));
    assert_eq!(p.write("APPEND b w"), WAITS);
    assert_eq!(p.send(&share(2, &["APPEND b 2"])), "Granted");
    assert_eq!(p.run_shared(&[1]), "*1|$-1");
    assert_eq!((p.late(), p.run_shared(&[2])), (vec![":1".to_owned()], "*1|:2".into()));
}

#[test]
fn a_batch_passes_no_write_that_waits_for_anything_else() {
    for blocker in [hold_keys(1, "{b}x"), share_with(1, 1, OTHER_HOME, true, &["GET {b}x"])] {
        let mut p = Partition::new();
        p.send(&blocker);
        assert_eq!(p.write("MSET {b}x 1 b 1"), WAITS);
        assert!(p.send(&share_with(2, 1, HOME, false, &["GET b"])).starts_with("Busy"));
        assert_eq!(p.send(&share(2, &["GET b"])), WAITS);
        p.send(&release(1, ALL_HOLDS));
        assert_eq!(p.late(), ["+OK", "Granted"]);
    }
}

#[test]
fn batches_of_two_homes_share_only_reads() {
    let mut p = Partition::new();
    p.send(&share(1, &["GET b", "SET f 1"]));
    assert_eq!(p.send(&share_with(2, 1, OTHER_HOME, true, &["GET b"])), "Granted");
    assert_eq!(p.send(&share_with(3, 1, OTHER_HOME, true, &["GET f"])), WAITS);
    assert_eq!(p.send(&share_with(4, 1, OTHER_HOME, true, &["DEL b"])), WAITS);
    p.run_shared(&[1]);
    assert_eq!(p.late(), ["Granted"; 2]);
}

#[test]
fn exclusive_and_shared_holds_take_turns_in_their_order() {
    let mut p = Partition::new();
    p.send(&share(1, &["INCR b"]));
    assert_eq!(p.send(&hold(2, "b")), WAITS);
    assert_eq!([3, 4].map(|id| p.send(&share(id, &["INCR b"]))), [WAITS; 2]);
    assert_eq!(p.send(&hold(5, "b")), WAITS);
    p.run_shared(&[1]);
    assert_eq!(p.late(), ["Granted"]);
    p.send(&run(2, &[]));
    assert_eq!(p.late(), ["Granted"; 2]);
    assert_eq!((p.run_shared(&[4]), p.late()), ("*1|:2".into(), vec![]));
    p.send(&release(3, ALL_HOLDS));
    assert_eq!(p.late(), ["Granted"]);
}

#[test]
fn a_read_waits_only_for_earlier_batches_that_write_its_keys() {
    let mut p = Partition::new();
    p.send(&share(1, &["SET b 1", "GET f"]));
    let (get, all) = (p.leader.queue_read(&command("GET b")), p.leader.queue_read(&command("DBSIZE")));
    assert_eq!(
        [p.turn_of(&get), p.turn_of(&all), p.turn_now("GET f")],
        [ReadTurn::Wait, ReadTurn::Wait, ReadTurn::Now]
    );
    p.send(&share(2, &["SET b 2"]));
    p.run_shared(&[1]);
    assert_eq!([p.turn_of(&get), p.turn_of(&all)], [ReadTurn::At(p.now_ms), ReadTurn::Now]);
    p.now_ms += PATIENCE_MS;
    assert_eq!([p.turn_now("GET b"), p.turn_now("DBSIZE")], [ReadTurn::Stuck; 2]);
}

#[test]
fn a_new_hold_replaces_one_whose_release_is_late() {
    let mut p = Partition::new();
    p.send(&share(1, &["INCR b"]));
    p.send(&share_with(1, 2, HOME, true, &["INCR b"]));
    p.send(&release(1, 1));
    assert_eq!([p.run_shared(&[1]), p.run_shared(&[1])], ["*1|:1"; 2]);
    assert!(p.leader.holds().is_empty());
}

#[test]
fn large_values_and_blocked_clients_keep_a_batch_from_sharing() {
    let mut p = Partition::new().without_follower();
    p.write("SETRANGE b 1048576 x");
    assert!(p.send(&share(1, &["GET b"])).starts_with("NeedsRoom"));
    assert!(p.send(&share(1, &["GETDEL b"])).starts_with("NeedsRoom"));
    assert!(p.send(&share(1, &["GETRANGE b 0 1"])).starts_with("Unshared(Some"));
    assert_eq!(p.send(&share(1, &["STRLEN b", "APPEND b x"])), "Granted");
    p.send(&hold(2, "f"));
    assert_eq!(p.send(&share(3, &["LPOP f"])), WAITS);
    let mut body = Vec::new();
    AwaitStep::encode(p.leader.mark_step(Name { key: b"f", database: 0 }, ListEnds::default()), &mut body);
    p.log(&[op(OpKind::Await, &body)]);
    p.send(&release(2, ALL_HOLDS));
    assert!(p.late()[0].starts_with("Unshared(Some"));
}

#[test]
fn keys_that_grow_under_a_hold_cost_replies_but_no_write() {
    let mut p = Partition::new().without_follower();
    p.send(&share(1, &["GET b"]));
    p.write("SETRANGE b 20000000 x");
    p.send(&share(2, &["GET b", "GET b", "INCR f", "GETDEL b"]));
    p.run_shared(&[1]);
    p.late();
    let replies = p.run_shared(&[2]);
    let tail = replies.split_once("x|").unwrap().1;
    assert!(
        tail.starts_with("-ERR the key has grown") && tail.contains("|:1|-ERR outcome unknown"),
        "{tail}"
    );
    assert_eq!(p.peek("EXISTS b"), ":0");
}

#[test]
fn a_batch_judges_expiry_at_its_moment() {
    for (moment_ms, expected) in [(5, "*1|:1"), (10, "*1|:0"), (1000, "*1|:0")] {
        let (mut p, start_ms) = (Partition::new(), 1_000_000);
        p.write("SET b 1 PX 8");
        p.send(&share(1, &["EXISTS b"]));
        p.now_ms += if moment_ms < 1000 { 20 } else { 0 };
        p.expire();
        p.send(&run_at(&[1], start_ms + moment_ms));
        assert_eq!(p.late(), [expected]);
    }
}

#[test]
fn a_passed_write_is_recorded_among_the_batches() {
    let mut p = recording(2048, 1 << 20);
    p.send(&share(1, &["SET b 1"]));
    p.write("DEL b");
    p.send(&share(2, &["SET b 2"]));
    p.run_shared(&[1]);
    p.run_shared(&[2]);
    assert_eq!(
        take_units(&mut p),
        ["granted 1", "granted 2", "part 1, set b", "shared 2, del b", "part 2, set b"]
    );
}
