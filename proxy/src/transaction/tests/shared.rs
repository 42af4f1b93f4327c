//! Batches with shared holds.

use super::*;
use Command::{Hold, KeepAlive, Order, RunShared};
use ringfort_wire::distributed::{Decision, OrderedBatch, Orders, SharedGrant, put_grant_time};

const SETS: &str = "MULTI;SET @1a x;SET @2a x;EXEC";
const SHARES: &str = "Share 1 of 1, Share 2 of 1";
const ALL_OK: SharedGrant = SharedGrant { keeps_replies: false, is_contended: false };
const KEEPS_REPLIES: SharedGrant = SharedGrant { keeps_replies: true, ..ALL_OK };

impl Bench {
    fn sharing(commands: &str) -> Self {
        let mut bench = Self::at_level(level::SHARED_HOLDS);
        bench.submit(1, commands);
        assert_eq!(bench.start_groups(), SHARES);
        bench
    }

    fn answer_bytes(&mut self, step: Command, partition: u16, answer: &[u8]) -> String {
        let (origin, _) = self.unanswered.remove(self.newest(step, partition));
        self.coordinator.answer(origin, Some(answer), self.now_us);
        self.output()
    }

    fn grant(&mut self, partition: u16, grant: SharedGrant) -> String {
        let mut answer = GRANTED.to_vec();
        put_grant_time(&mut answer, 1000 + u64::from(partition));
        grant.put(&mut answer);
        self.answer_bytes(Hold, partition, &answer)
    }

    /// Commits the open `Order` of partition 1 behind the `earlier` batches, each with its one other partition.
    fn commit_behind(&mut self, earlier: &[(u64, u16)]) -> String {
        let Step::Order { id, moment_ms, decision, .. } = self.step(Order, 1) else { unreachable!() };
        assert_eq!(moment_ms, 1002, "the moment is that of the latest grant");
        let mut answer = Committed.to_vec();
        for (number, partition) in earlier {
            let (id, mut other) = (AttemptId::new(0, *number), Vec::new());
            Decision::put(&mut other, PartitionId(*partition), Writes::new(&[]));
            Orders::put(&mut answer, OrderedBatch { id, moment_ms }, Decision::new(&other));
        }
        Orders::put(&mut answer, OrderedBatch { id, moment_ms }, decision);
        self.answer_bytes(Order, 1, &answer)
    }

    fn has_run(&mut self, partition: u16, reply: &[u8]) -> String {
        self.answer(RunShared, partition, StepAnswer::Tried { reply, writes: Writes::new(&[]), work: 0 })
    }
}

#[test]
fn known_replies_leave_with_the_decision_and_the_batch_runs_behind_earlier_ones() {
    let mut bench = Bench::sharing(SETS);
    assert_eq!([1, 2].map(|p| bench.grant(p, ALL_OK)), ["", "Order 1"]);
    assert_eq!(bench.commit_behind(&[(7, 2), (8, 3), (9, 2)]), "Run 2 [7, 9, 1], *2 +OK +OK");
    assert!(!bench.wait(FORGET_US).contains("Forget"), "the next batch must still learn of this one");
    bench.submit(1, SETS);
    assert_eq!(bench.start_groups(), SHARES);
    assert_eq!(bench.answer(RunShared, 2, None), "", "the client has its reply");
}

#[test]
fn other_replies_come_from_the_partitions_which_then_forget_them() {
    let mut bench = Bench::sharing(PAIR);
    assert_eq!([1, 2].map(|p| bench.grant(p, KEEPS_REPLIES)), ["", "Order 1"]);
    assert_eq!(bench.commit_behind(&[]), "Run 1 [1], Run 2 [1]");
    assert_eq!([bench.has_run(2, b"*1\r\n:2\r\n"), bench.has_run(1, b"*1\r\n:1\r\n")], ["", "*2 :1 :2"]);
    assert_eq!(bench.wait(FORGET_US), "Forget 1, Forget 2");
}

#[test]
fn a_client_that_caches_keys_is_answered_after_the_runs() {
    let mut bench = Bench::sharing(SETS);
    bench.coordinator.has_trackers = true;
    assert_eq!([1, 2].map(|p| bench.grant(p, ALL_OK)), ["", "Order 1"]);
    assert_eq!([bench.commit_behind(&[]), bench.answer(RunShared, 2, Done)], ["Run 2 [1]", "*2 +OK +OK"]);
}

#[test]
fn batches_that_have_met_take_the_lowest_partition_that_serves() {
    let mut bench = Bench::sharing(SETS);
    bench.grant(1, SharedGrant { is_contended: true, ..ALL_OK });
    bench.submit(2, SETS);
    assert_eq!(bench.start_groups(), "Share 0 of 0, Share 1 of 0, Share 2 of 0");
    bench.unreachable.push(0);
    assert_eq!(
        bench.wait(UNREACHABLE_US),
        format!("Release 0, Release 1, Release 2, KeepAlive 0, {SHARES}, KeepAlive 1, KeepAlive 2")
    );
    bench.answer(KeepAlive, 0, Done);
    bench.submit(3, SETS);
    assert!(bench.start_groups().starts_with("Share 0 of 0"));
}

#[test]
fn a_batch_waits_only_under_the_common_home() {
    let mut bench = Bench::sharing(SETS);
    assert_eq!(bench.answer(Hold, 2, BUSY), "Release 1, Release 2, Share 0 of 0, Share 1 of 0, Share 2 of 0");
    assert_eq!([0, 1].map(|p| bench.grant(p, ALL_OK)), [""; 2]);
    assert_eq!(bench.answer(Hold, 2, BUSY), "Wait 2 of 0");
}

#[test]
fn a_refused_batch_and_the_next_ones_in_its_slot_take_exclusive_holds() {
    let mut bench = Bench::sharing(SETS);
    let refusal = StepAnswer::Unshared(Some(slot_of(key(2, 'a').as_bytes())));
    assert_eq!(bench.answer(Hold, 2, refusal), "Release 1, Release 2, Hold 1 #1, Hold 2 #1");
    bench.submit(2, "MULTI;SET @2a x;SET @3a x;EXEC");
    bench.submit(3, "MULTI;SET @1b x;SET @2b x;EXEC");
    assert_eq!(bench.start_groups(), format!("Hold 2 #1, Hold 3 #1, {SHARES}"));
}

#[test]
fn after_a_split_the_first_children_have_the_replies() {
    let mut bench = Bench::sharing(PAIR);
    assert_eq!([1, 2].map(|p| bench.grant(p, KEEPS_REPLIES)), ["", "Order 1"]);
    bench.coordinator.follow_split(&ClusterMap { epoch: 99, ..testing::map(3, 2 * PARTITIONS) });
    assert_eq!(bench.answer(Order, 1, Committed), "Run 2 [1]");
    assert_eq!(
        [bench.has_run(2, b"*1\r\n:1\r\n"), bench.has_run(4, b"*1\r\n:2\r\n")],
        ["Run 4 [1]", "*2 :1 :2"]
    );
}
