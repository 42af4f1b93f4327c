//! Several partitions that share the memory budgets of their nodes.

mod driver;
mod transactions;

use super::*;
use crate::laws::within_budget;
use crate::shard::memory::budget::NodeMemory;
use crate::shard::memory::resident::{Governor, Sample};
use ringfort_store::VALUE_BYTES_MAX;
use ringfort_wire::transaction::put_command;
use std::sync::Arc;

const PARTITIONS: usize = 12;
const BUDGET: u64 = 240_000;
const OOM: &str = "-OOM command not allowed when used memory > 'maxmemory'.";

/// Three nodes with one worker each. Replica 1 leads every partition, and is on node `partition % 3`.
struct Nodes {
    partitions: Vec<Trio>,
    budgets: [Rc<Budget>; 3],
    memories: [Arc<NodeMemory>; 3],
    /// The most bytes that the leaders have held together.
    peak_bytes: u64,
}

impl Nodes {
    fn new(policy: Policy) -> Self {
        let memories: [Arc<NodeMemory>; 3] = Default::default();
        let budgets = memories.clone().map(Budget::new);
        let mut partitions: Vec<Trio> = (0..PARTITIONS).map(|_| Trio::new()).collect();
        for (p, trio) in partitions.iter_mut().enumerate() {
            for (replica, group) in trio.groups.iter_mut().enumerate() {
                group.cx.id = GroupId(p as u16 + 1);
                group.memory = Memory::new(1, group.cx.id);
                group.cx.replicas.peers = (0..3).map(|n| (n as u64 + 1, node(p + n))).collect();
                group.join_budget(&budgets[(p + replica) % 3]);
            }
        }
        let mut nodes = Self { partitions, budgets, memories, peak_bytes: 0 };
        nodes.set_budgets(policy, [BUDGET; 3]);
        nodes
    }

    fn set_budgets(&mut self, policy: Policy, bytes: [u64; 3]) {
        let limit =
            MemoryLimit { quota_bytes: bytes[0] / PARTITIONS as u64, policy, ..MemoryLimit::default() };
        (0..3).for_each(|n| self.set_map_of(n, limit, bytes));
        self.tick(1);
        self.partitions.iter_mut().for_each(|trio| trio.groups[0].follow_limit(&limit));
        self.tick(HEARTBEAT_TICKS);
    }

    fn set_map_of(&self, n: usize, limit: MemoryLimit, bytes: [u64; 3]) {
        self.budgets[n].set(limit, (0..3).map(node).zip(bytes).collect(), &node(n), 1);
    }

    fn write(&mut self, partition: usize, command: Command, args: &[&[u8]]) {
        self.partitions[partition].write(1, 1, args, command);
    }

    /// Lets every leader propose before any message is delivered, again and again until only a tick can help.
    fn settle(&mut self) {
        loop {
            for trio in &mut self.partitions {
                trio.groups[0].propose(trio.now, &mut trio.ports[0]);
            }
            for trio in &mut self.partitions {
                trio.delays_writes = true;
                trio.work_off();
            }
            self.peak_bytes = self.peak_bytes.max(self.bytes());
            for id in self.budgets.iter().filter_map(|budget| budget.take_retry()) {
                self.partitions[usize::from(id.0) - 1].groups[0].retry_held_writes();
            }
            if !self.partitions.iter().any(|trio| trio.groups[0].has_proposable()) {
                return;
            }
        }
    }

    fn tick(&mut self, ticks: usize) {
        for _ in 0..ticks {
            self.partitions.iter_mut().for_each(|trio| trio.tick(1));
            self.settle();
        }
    }

    /// Lets some time pass while the entries of `partition` cannot commit.
    fn tick_without_commits(&mut self, partition: usize) {
        self.partitions[partition].cut = vec![2, 3];
        self.tick(25);
        self.partitions[partition].cut.clear();
        self.tick(2 * HEARTBEAT_TICKS);
    }

    /// Waits until all writes are answered, and takes the answers.
    fn answers(&mut self) -> Vec<String> {
        self.settle();
        for _ in 0..2_000 {
            if self.partitions.iter().all(|trio| trio.groups[0].cx.writes.queue.is_empty()) {
                let replies = self.partitions.iter_mut().flat_map(|trio| trio.ports[0].replies.drain(..));
                return replies.map(|(_, text)| text).collect();
            }
            self.tick(1);
        }
        panic!("writes still wait after 20 s");
    }

    /// Writes `count` new keys with values of `value_bytes` to the given partitions in turn, all at once.
    fn fill(&mut self, partitions: std::ops::Range<usize>, count: usize, value_bytes: usize) -> Vec<String> {
        let (value, round) =
            (vec![b'v'; value_bytes], self.partitions[0].groups[0].cx.writes.queue.last_batch());
        for (n, partition) in partitions.cycle().take(count).enumerate() {
            self.write(partition, Command::Set, &[format!("{round}-{n}").as_bytes(), &value]);
        }
        self.answers()
    }

    /// Opens a session in each partition, and runs a script there that stores nothing. Returns the sessions.
    fn open_sessions(&mut self) -> Vec<u64> {
        for trio in &mut self.partitions {
            trio.groups[0].write(OpKind::OpenSession, Trio::submission(1, &[]), &mut trio.ports[0]);
        }
        let id = |answer: &String| answer.trim_matches(|c: char| !c.is_ascii_digit()).parse().unwrap();
        let sessions = self.answers().iter().map(id).collect();
        for _ in 0..8 {
            (0..PARTITIONS).for_each(|partition| self.write(partition, Command::Eval, &[b"return 1", b"0"]));
            self.answers();
        }
        sessions
    }

    /// Sends the first write of each of the first sessions, as a proxy does: again for as long as it is deferred.
    fn write_in_sessions(&mut self, sessions: &[u64], body: &[u8]) -> Vec<String> {
        for _ in 0..10 {
            for (trio, &session) in self.partitions.iter_mut().zip(sessions) {
                let write = Submission { session, seq: 1, ..Trio::submission(1, body) };
                trio.groups[0].write(OpKind::Command, write, &mut trio.ports[0]);
            }
            let answers = self.answers();
            if answers.iter().all(|answer| answer != "Gap(0)") {
                return answers;
            }
        }
        panic!("a write is deferred for ever");
    }

    fn bytes_of(&self, partition: usize) -> u64 {
        bytes(&self.partitions[partition])[0]
    }

    fn bytes(&self) -> u64 {
        (0..PARTITIONS).map(|partition| self.bytes_of(partition)).sum()
    }

    fn evicted_keys(&self) -> u64 {
        self.partitions.iter().map(|trio| trio.groups[0].evicted_keys()).sum()
    }
}

fn node(n: usize) -> NodeId {
    NodeId(format!("n{}", n % 3 + 1))
}

fn refused(answers: &[String]) -> usize {
    answers.iter().filter(|answer| answer.starts_with(OOM)).count()
}

#[test]
fn a_follower_without_real_memory_bounds_the_data_of_all_replicas() {
    for policy in [Policy::NoEviction, Policy::AllKeysLru] {
        let (mut nodes, mut governor) = (Nodes::new(policy), Governor::default());
        // On n2, which does not lead the partition, the data takes three times its size. Its reserve starts at 210,000 bytes.
        let mut fill = |nodes: &mut Nodes, factor: u64, round: u64| {
            let sample = Sample { now_ms: round * 1000, resident: factor * nodes.bytes(), limit: BUDGET };
            nodes.memories[1].observe(&mut governor, sample);
            nodes.tick(2 * HEARTBEAT_TICKS);
            nodes.fill(0..1, 5, 1000)
        };
        let answers: Vec<_> = (0..40).flat_map(|round| fill(&mut nodes, 3, round)).collect();
        assert!((60_000..80_000).contains(&nodes.peak_bytes), "{policy:?}: {}", nodes.peak_bytes);
        let last =
            if policy.evicts() { "+OK".into() } else { format!("{OOM} Node n2 has used up its budget.") };
        assert_eq!(answers.last(), Some(&last));
        nodes.tick(2 * HEARTBEAT_TICKS);
        assert_eq!(bytes(&nodes.partitions[0]), [nodes.bytes(); 3], "the replicas agree");

        let answers: Vec<_> = (40..60).flat_map(|round| fill(&mut nodes, 1, round)).collect();
        assert!(refused(&answers) == 0 && nodes.bytes() > 150_000, "the room returns with the memory");
    }
}

#[test]
fn one_partition_can_use_the_whole_budget() {
    let mut nodes = Nodes::new(Policy::NoEviction);
    let answers = nodes.fill(0..1, 300, 1000);
    assert!((BUDGET..BUDGET + 1100).contains(&nodes.bytes()), "{}", nodes.bytes());
    assert_eq!(answers.last().unwrap(), &format!("{OOM} Node n1 has used up its budget."));
    assert!(answers.is_sorted_by_key(|answer| answer != "+OK"), "nothing is refused while there is room");

    assert_eq!(refused(&nodes.fill(1..PARTITIONS, 11, 1)), 11, "even an empty partition has no room");
    nodes.write(0, Command::FlushAll, &[]);
    nodes.answers();
    assert_eq!(refused(&nodes.fill(1..PARTITIONS, 200, 1000)), 0, "the room is free for all at once");
    assert!(nodes.partitions.iter().all(|trio| trio.groups[0].status().limit.quota_bytes == BUDGET / 12));
}

#[test]
fn leaders_that_see_the_same_room_stay_within_the_budget() {
    for policy in [Policy::NoEviction, Policy::AllKeysLru, Policy::AllKeysRandom] {
        for value_bytes in [500, 5_000, 50_000] {
            let mut nodes = Nodes::new(policy);
            let answers = nodes.fill(0..PARTITIONS, (3 * BUDGET as usize / value_bytes).max(24), value_bytes);
            let value = value_bytes as u64 + 50;
            within_budget(nodes.peak_bytes, BUDGET, 3 * value).unwrap_or_else(|v| panic!("{policy:?}: {v}"));
            assert!(BUDGET * 9 / 10 <= nodes.peak_bytes, "{policy:?} {value_bytes}: {}", nodes.peak_bytes);
            assert_eq!(refused(&answers) == 0, policy.evicts(), "{policy:?} {value_bytes}");
        }
    }
}

#[test]
fn short_commands_that_store_much_stay_within_the_budget() {
    let script: &[u8] = b"return redis.call('setbit', KEYS[1], 400000, 1)";
    for policy in [Policy::NoEviction, Policy::AllKeysLru] {
        for is_script in [false, true] {
            let mut nodes = Nodes::new(policy);
            for n in 0..26 {
                let key = n.to_string();
                match is_script {
                    true => nodes.write(n % PARTITIONS, Command::Eval, &[script, b"1", key.as_bytes()]),
                    false => nodes.write(n % PARTITIONS, Command::SetBit, &[key.as_bytes(), b"400000", b"1"]),
                }
            }
            let answers = nodes.answers();
            within_budget(nodes.peak_bytes, BUDGET, 3 * 50_100).unwrap_or_else(|v| panic!("{policy:?}: {v}"));
            assert_eq!(refused(&answers) == 0, policy.evicts(), "{policy:?} {answers:?}");
        }
    }
}

#[test]
fn a_transaction_that_pads_far_beyond_the_room_is_refused_whole() {
    for policy in [Policy::NoEviction, Policy::AllKeysLru] {
        let mut nodes = Nodes::new(policy);
        nodes.fill(0..PARTITIONS, 100, 1000);
        let (before, offset, mut commands) = (nodes.bytes(), (4 * VALUE_BYTES_MAX).to_string(), Vec::new());
        for key in [b"a", b"b", b"c"] {
            put_command(&mut commands, |out| {
                out.extend(body(Command::SetBit, &[key, offset.as_bytes(), b"1"]))
            });
        }
        nodes.write(0, Command::Exec, &[&[], &commands]);
        nodes.write(0, Command::Del, &[b"missing"]);
        nodes.tick_without_commits(0);
        let answers = nodes.answers();
        assert!(answers[0].starts_with("-EXECABORT Transaction discarded because of: OOM"), "{answers:?}");
        nodes.tick(30);
        assert_eq!(nodes.bytes(), before, "{policy:?}");
    }
}

/// A script that stores `bytes`, and returns how often it has run.
fn storing(bytes: u64) -> Vec<u8> {
    let script =
        b"local runs = redis.call('incr', '{k}runs') redis.call('setrange', 'k', ARGV[1], 'v') return runs";
    body(Command::Eval, &[script, b"1", b"k", bytes.to_string().as_bytes()])
}

#[test]
fn scripts_that_store_much_without_warning_stay_within_the_budget() {
    for policy in [Policy::NoEviction, Policy::AllKeysLru] {
        let mut nodes = Nodes::new(policy);
        let sessions = nodes.open_sessions();
        let answers = nodes.write_in_sessions(&sessions, &storing(100_000));
        within_budget(nodes.peak_bytes, BUDGET, 3 * 100_100).unwrap_or_else(|v| panic!("{policy:?}: {v}"));
        let stored = answers.iter().filter(|answer| *answer == ":1").count();
        assert_eq!(stored + refused(&answers), PARTITIONS, "{answers:?}");
        assert!(stored >= if policy.evicts() { PARTITIONS } else { 3 }, "{policy:?}: {answers:?}");
    }
}

#[test]
fn a_script_gets_all_the_room_and_the_overdraft_but_no_more() {
    for policy in [Policy::NoEviction, Policy::AllKeysLru] {
        let mut nodes = Nodes::new(policy);
        let sessions = nodes.open_sessions();
        nodes.fill(1..PARTITIONS, 200, 1000);
        let script = b"for i = 1, 5 do redis.call('setrange', '{k}' .. i, 8e6, 'v') end";
        let answers = nodes.write_in_sessions(&sessions[..1], &body(Command::Eval, &[script, b"1", b"k"]));
        assert!(answers[0].starts_with(OOM) && answers[0].contains("Nothing was changed"), "{answers:?}");
        assert_eq!((nodes.bytes_of(0), nodes.evicted_keys()), (0, 0));

        let sessions = nodes.open_sessions();
        assert_eq!(nodes.write_in_sessions(&sessions[..1], &storing(5_000_000)), [":1"], "{policy:?}");
    }
}

#[test]
fn nothing_is_evicted_for_a_script_that_may_still_be_undone() {
    let mut nodes = Nodes::new(Policy::AllKeysLru);
    nodes.fill(1..PARTITIONS, 100, 1000);
    let script =
        b"redis.call('setrange', 'k', 5e6, 'v') for i = 1, 1e5 do end redis.call('setrange', 'k', 4e7, 'v')";
    nodes.write(0, Command::Eval, &[script, b"1", b"k"]);
    let trio = &mut nodes.partitions[0];
    trio.groups[0].propose(trio.now, &mut trio.ports[0]);
    for _ in 0..30 {
        for trio in &mut nodes.partitions {
            trio.tick(1);
            trio.groups[0].propose(trio.now, &mut trio.ports[0]);
        }
    }
    assert!(nodes.partitions[0].groups[0].is_busy());
    assert!(nodes.answers()[0].contains("Nothing was changed"));
    assert_eq!(nodes.evicted_keys(), 0);
}

#[test]
fn a_script_without_a_session_is_told_to_try_again() {
    let mut nodes = Nodes::new(Policy::NoEviction);
    let script: &[u8] = b"return redis.call('setrange', 'k', 9e6, 'v')";
    let answers = [(); 2].map(|()| {
        nodes.write(0, Command::Eval, &[script, b"1", b"k"]);
        nodes.answers().remove(0)
    });
    assert!(answers[0].starts_with("-TRYAGAIN") && answers[1] == ":9000001", "{answers:?}");
}

#[test]
fn the_node_with_the_least_room_decides() {
    let mut nodes = Nodes::new(Policy::NoEviction);
    nodes.set_budgets(Policy::NoEviction, [BUDGET, BUDGET, BUDGET / 4]);
    let answers = nodes.fill(0..1, 200, 1000);
    within_budget(nodes.peak_bytes, BUDGET / 4, 1100).unwrap();
    assert_eq!(answers.last().unwrap(), &format!("{OOM} Node n3 has used up its budget."));

    // A node that is gone restricts nobody.
    nodes.partitions[0].cut = vec![3];
    nodes.tick(110);
    assert_eq!(refused(&nodes.fill(0..1, 100, 1000)), 0);
}

#[test]
fn a_list_in_use_grows_at_the_expense_of_unused_keys_elsewhere() {
    for policy in [Policy::AllKeysLru, Policy::AllKeysLfu] {
        let mut nodes = Nodes::new(policy);
        nodes.fill(1..PARTITIONS, 500, 500);
        for _ in 0..150 {
            nodes.write(0, Command::RPush, &[b"queue", &[b'j'; 1000]]);
        }
        assert_eq!(nodes.answers().last().unwrap(), ":150", "{policy:?}");
        assert!((BUDGET * 9 / 10..BUDGET * 11 / 10).contains(&nodes.bytes()), "{}", nodes.bytes());
    }
}

#[test]
fn a_large_list_stays_while_its_writer_waits_for_the_first_eviction() {
    for policy in [Policy::AllKeysLru, Policy::AllKeysLfu] {
        let mut nodes = Nodes::new(policy);
        nodes.fill(1..PARTITIONS, 200, 100);
        (0..44).for_each(|_| nodes.write(0, Command::RPush, &[b"queue", &[b'j'; 5000]]));
        assert_eq!(nodes.answers().last().unwrap(), ":44", "{policy:?}");
        assert_ne!(nodes.evicted_keys(), 0);
    }
}

#[test]
fn a_large_key_stays_while_its_reader_waits_for_the_first_evictions() {
    let mut nodes = Nodes::new(Policy::AllKeysLru);
    nodes.write(0, Command::Set, &[b"large", &vec![b'v'; 190_000]]);
    for _ in 0..6 {
        nodes.fill(0..PARTITIONS, 60, 300);
        nodes.partitions[0].read(1, 2, b"large");
    }
    assert!(nodes.bytes_of(0) > 190_000 && nodes.evicted_keys() > 200);
}

#[test]
fn a_hand_that_starts_among_much_used_keys_makes_room_in_time() {
    for policy in [Policy::VolatileLru, Policy::VolatileLfu] {
        let mut nodes = Nodes::new(policy);
        for n in (0..5).flat_map(|_| 0..100).chain(100..200) {
            nodes.write(n % PARTITIONS, Command::Set, &[&[n as u8], &[b'v'; 2000], b"EX", b"9999"]);
        }
        assert_eq!(refused(&nodes.answers()), 0, "{policy:?}");
        within_budget(nodes.peak_bytes, BUDGET, 3 * 2050).unwrap();
    }
}

#[test]
fn large_keys_go_before_the_small_keys_of_other_partitions() {
    let mut nodes = Nodes::new(Policy::AllKeysLru);
    nodes.fill(2..3, 100, 100);
    let small_bytes = nodes.bytes_of(2);
    for _ in 0..30 {
        nodes.fill(0..2, 6, 2000);
        nodes.tick(10);
    }
    assert!(nodes.evicted_keys() > 60);
    // Some go while the first writes wait. Regardless of size, over half of them would go.
    assert!(nodes.bytes_of(2) > small_bytes * 3 / 4);
}

#[test]
fn keys_without_an_expiry_take_the_room_of_expiring_keys_elsewhere() {
    let mut nodes = Nodes::new(Policy::VolatileLru);
    for n in 0..200 {
        nodes.write(1 + n % 11, Command::Set, &[n.to_string().as_bytes(), &[b'v'; 1000], b"EX", b"9999"]);
    }
    nodes.answers();
    assert_eq!(refused(&nodes.fill(0..1, 200, 1000)), 0);
    assert!(refused(&nodes.fill(0..1, 100, 1000)) > 50);
    assert_eq!((nodes.evicted_keys(), nodes.bytes_of(0)), (200, nodes.bytes()));
}

#[test]
fn a_lowered_budget_evicts_in_all_partitions_and_no_more_than_it_must() {
    let mut nodes = Nodes::new(Policy::AllKeysLru);
    nodes.fill(0..PARTITIONS, 1200, 100);
    assert_eq!(nodes.evicted_keys(), 0);
    nodes.set_budgets(Policy::AllKeysLru, [BUDGET / 4; 3]);
    nodes.tick(100);
    assert!((BUDGET / 4 * 9 / 10..=BUDGET / 4).contains(&nodes.bytes()), "{}", nodes.bytes());
    assert!((0..PARTITIONS).all(|p| nodes.bytes_of(p).abs_diff(nodes.bytes() / 12) < 500));
}

#[test]
fn a_key_in_constant_use_is_evicted_if_nothing_else_can_be() {
    let mut nodes = Nodes::new(Policy::AllKeysLru);
    for _ in 0..400 {
        nodes.write(0, Command::Append, &[b"log", &[b'x'; 1000]]);
    }
    for _ in 0..200 {
        nodes.partitions[0].read(1, 2, b"log");
        nodes.tick(1);
    }
    assert_eq!((refused(&nodes.answers()), nodes.evicted_keys()), (0, 1));
    within_budget(nodes.peak_bytes, BUDGET, 1100).unwrap();
}

#[test]
fn the_consumer_of_a_full_queue_waits_only_once() {
    let mut nodes = Nodes::new(Policy::NoEviction);
    for round in 0..10 {
        let ticks = nodes.partitions[0].ticks;
        for _ in 0..if round == 0 { 300 } else { 3 } {
            nodes.write(0, Command::RPush, &[b"queue", &[b'j'; 1000]]);
        }
        nodes.write(0, Command::LPop, &[b"queue"]);
        assert_ne!(refused(&nodes.answers()), 0);
        assert_eq!(nodes.partitions[0].ticks == ticks, round != 0);
        nodes.tick(1);
    }
}

#[test]
fn a_partition_that_cannot_commit_does_not_stop_small_writes() {
    let mut nodes = Nodes::new(Policy::NoEviction);
    nodes.partitions[0].cut = vec![2, 3];
    nodes.write(0, Command::Set, &[b"large", &[b'v'; 50_000]]);
    (0..50).for_each(|n| nodes.write(3, Command::Set, &[&[n], b"v"]));
    nodes.tick(3);
    assert_eq!(nodes.partitions[3].answers(1), ["+OK"; 50]);
}

#[test]
fn a_node_that_returns_with_old_sizes_makes_nobody_evict() {
    let mut nodes = Nodes::new(Policy::AllKeysLru);
    nodes.fill(0..1, 200, 1000);
    // The third node misses that the data has moved from partition 0 to partition 3.
    [0, 3].into_iter().for_each(|partition| nodes.partitions[partition].cut = vec![3]);
    nodes.write(0, Command::FlushAll, &[]);
    nodes.answers();
    nodes.tick(110);
    assert_eq!(refused(&nodes.fill(3..4, 200, 1000)), 0);
    nodes.partitions[3].cut.clear();
    nodes.tick(30);
    assert_eq!(nodes.evicted_keys(), 0);
}

#[test]
fn a_follower_with_an_old_maxmemory_makes_nobody_evict() {
    let mut nodes = Nodes::new(Policy::AllKeysLru);
    nodes.fill(0..1, 200, 1000);
    let old = MemoryLimit { quota_bytes: 100, policy: Policy::AllKeysLru, ..MemoryLimit::default() };
    nodes.set_map_of(2, old, [1200; 3]);
    nodes.tick(30);
    assert_eq!(nodes.evicted_keys(), 0);
}

#[test]
fn nothing_is_evicted_for_a_replica_whose_size_is_outdated() {
    let mut nodes = Nodes::new(Policy::AllKeysLru);
    nodes.fill(1..2, 200, 1000);
    // The first node misses that partition 1 is empty, and leads the partition that is written next.
    nodes.partitions[1].cut = vec![3];
    nodes.write(1, Command::FlushAll, &[]);
    nodes.answers();
    nodes.tick(110);
    assert_eq!((refused(&nodes.fill(0..1, 100, 1000)), nodes.evicted_keys()), (0, 0));
}

#[test]
fn a_result_that_may_be_empty_evicts_little() {
    let mut nodes = Nodes::new(Policy::AllKeysLru);
    for n in 0..100 {
        nodes.write(0, Command::SAdd, &[b"set", format!("{n:0>1000}").as_bytes()]);
    }
    nodes.fill(1..PARTITIONS, 240, 500);
    let before = nodes.bytes();
    nodes.write(0, Command::SDiffStore, &[b"nothing", b"set", b"set"]);
    nodes.tick_without_commits(0);
    assert_eq!(nodes.answers(), [":0"]);
    assert!(before - nodes.bytes() < BUDGET / 32, "{before} {}", nodes.bytes());
}

#[test]
fn writes_follow_a_script_that_has_stored_more_than_its_quota() {
    let mut nodes = Nodes::new(Policy::NoEviction);
    nodes.write(0, Command::Eval, &[b"return redis.call('setrange', KEYS[1], 150000, 'x')", b"1", b"k"]);
    assert_eq!(nodes.answers(), [":150001"]);
    assert_eq!(nodes.fill(0..1, 1, 1), ["+OK"]);
}

#[test]
fn a_write_that_waits_for_the_window_is_reported_as_in_progress() {
    let mut nodes = Nodes::new(Policy::NoEviction);
    nodes.partitions[0].cut = vec![2, 3];
    [0, 3].into_iter().for_each(|partition| nodes.write(partition, Command::Set, &[b"k", &[b'v'; 50_000]]));
    nodes.settle();
    // A worker reports to its proxies right after a tick, before the writes have tried again.
    nodes.partitions[3].tick(1);
    assert!(nodes.partitions[3].groups[0].has_writes_waiting_for_memory());
}

#[test]
fn locks_are_not_evicted_and_do_not_outgrow_the_budget() {
    let (mut nodes, mut answers) = (Nodes::new(Policy::AllKeysLru), Vec::new());
    for n in 0..300 {
        nodes.write(0, Command::LockAcquire, &[format!("lock{n}").as_bytes(), &[b'o'; 1000], b"600000"]);
        answers.extend(nodes.answers());
    }
    let granted = answers.len() - refused(&answers);
    assert!((200..240).contains(&granted), "{granted}");
    assert_eq!(nodes.partitions[0].groups[0].store().unwrap().len(), granted);
}
