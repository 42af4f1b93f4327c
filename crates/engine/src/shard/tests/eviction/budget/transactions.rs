//! Expiry, eviction and the budget while distributed transactions hold slots.

use super::driver::{Part, Tried};
use super::*;

const EXEC_OOM: &str =
    "-EXECABORT Transaction discarded because of: OOM command not allowed when used memory > 'maxmemory'.";

impl Nodes {
    fn leader(&mut self, partition: usize) -> &mut Group {
        &mut self.partitions[partition].groups[0]
    }

    fn keys_of(&mut self, partition: usize) -> usize {
        self.leader(partition).store().unwrap().len()
    }

    /// Lets `ticks` pass in partition 0, with a search for expired keys after each.
    fn expire_for(&mut self, ticks: usize) {
        for _ in 0..ticks {
            self.tick(1);
            let now = self.partitions[0].now;
            self.leader(0).expire(now);
            self.settle();
        }
    }

    /// Stores `count` keys of 1,000 bytes in the slot of `{held}` of partition 0.
    fn fill_one_slot(&mut self, count: usize, options: &[&[u8]]) {
        for n in 0..count {
            self.write(
                0,
                Command::Set,
                &[&[format!("{{held}}{n}").as_bytes(), &[b'v'; 1000]], options].concat(),
            );
        }
        assert_eq!(refused(&self.answers()), 0);
    }
}

/// A part that stores `bytes` without announcing them.
fn padding(attempt: u64, partition: usize, bytes: u64) -> Part {
    let (key, offset) = (attempt.to_string(), bytes.to_string());
    Part::new(attempt, partition, 100, &[(Command::SetRange, &[key.as_bytes(), offset.as_bytes(), b"v"])])
}

#[test]
fn keys_that_expire_in_a_stuck_slot_are_not_proposed_and_hold_up_nothing() {
    let mut nodes = Nodes::new(Policy::NoEviction);
    nodes.leader(0).cx.limits.turn_steps = 8;
    nodes.fill_one_slot(50, &[b"PX", b"100"]);
    nodes.write(0, Command::Set, &[b"free", b"v", b"PX", b"150"]);
    let stuck = Part::reading(1, 0, "held");
    nodes.hold(&stuck);
    let index = nodes.leader(0).raft().last_index();
    nodes.expire_for(30);
    assert_eq!((nodes.keys_of(0), nodes.leader(0).raft().last_index()), (50, index + 1));
    assert!(!nodes.leader(0).expiry.is_behind());

    nodes.end(&stuck, None);
    nodes.expire_for(50);
    assert_eq!(nodes.keys_of(0), 0);
}

#[test]
fn keys_expire_in_a_slot_that_is_never_free() {
    let mut nodes = Nodes::new(Policy::NoEviction);
    nodes.fill_one_slot(5, &[b"PX", b"30"]);
    nodes.hold(&Part::reading(0, 0, "held"));
    for attempt in 1..6 {
        let next = Part::reading(attempt, 0, "held");
        nodes.ask_for_hold(&next);
        nodes.end(&Part::reading(attempt - 1, 0, "held"), None);
        assert!(nodes.is_granted(&next));
        nodes.expire_for(1);
    }
    assert_eq!(nodes.keys_of(0), 0);
}

#[test]
fn eviction_passes_over_a_held_slot() {
    for policy in [Policy::AllKeysLru, Policy::AllKeysRandom, Policy::VolatileTtl] {
        let mut nodes = Nodes::new(policy);
        nodes.fill_one_slot(180, &[b"EX", b"1000"]);
        nodes.hold(&Part::reading(1, 0, "held"));
        for n in 0..150 {
            nodes.write(0, Command::Set, &[format!("{{free}}{n}").as_bytes(), &[b'v'; 1000], b"EX", b"2000"]);
        }
        assert_eq!(refused(&nodes.answers()), 0, "{policy:?}");
        within_budget(nodes.peak_bytes, BUDGET, 1100).unwrap_or_else(|v| panic!("{policy:?}: {v}"));
        assert_eq!(nodes.leader(0).store().unwrap().slot_len(ringfort_testing::slot_of(b"held").0), 180);
    }
}

#[test]
fn a_volatile_policy_refuses_writes_while_all_its_victims_are_held() {
    let mut nodes = Nodes::new(Policy::VolatileLru);
    nodes.fill_one_slot(100, &[b"EX", b"1000"]);
    let stuck = Part::reading(1, 0, "held");
    nodes.hold(&stuck);
    assert!(refused(&nodes.fill(0..1, 200, 1000)) > 50);
    within_budget(nodes.peak_bytes, BUDGET, 1100).unwrap();
    let index = nodes.leader(0).raft().last_index();
    nodes.tick(20);
    assert_eq!(nodes.leader(0).raft().last_index(), index, "nothing is proposed in vain");

    nodes.end(&stuck, None);
    nodes.tick(10);
    assert_eq!(refused(&nodes.fill(0..1, 50, 1000)), 0);
}

#[test]
fn writes_into_a_slot_that_is_never_free_stay_within_the_budget() {
    let mut nodes = Nodes::new(Policy::AllKeysLru);
    nodes.fill_one_slot(200, &[]);
    let mut holder = Part::reading(1, 0, "held");
    nodes.hold(&holder);
    for attempt in 2..8 {
        for n in 0..30 {
            nodes.write(0, Command::Set, &[format!("{{held}}{attempt}-{n}").as_bytes(), &[b'v'; 1000]]);
        }
        let next = Part::reading(attempt, 0, "held");
        nodes.ask_for_hold(&next);
        nodes.tick(90);
        nodes.end(&std::mem::replace(&mut holder, next), None);
    }
    within_budget(nodes.peak_bytes, BUDGET, 1100).unwrap();
}

#[test]
fn writes_wait_for_eviction_again_when_a_full_partition_gets_a_victim() {
    let mut nodes = Nodes::new(Policy::VolatileLru);
    nodes.fill_one_slot(1, &[]);
    assert!(refused(&nodes.fill(0..1, 300, 1000)) > 0);
    nodes.write(0, Command::Expire, &[b"{held}0", b"1000"]);
    nodes.settle();
    nodes.fill(0..1, 100, 3000);
    within_budget(nodes.peak_bytes, BUDGET, 3100).unwrap();
}

#[test]
fn a_transaction_that_holds_all_the_victims_gets_its_other_holds() {
    let mut nodes = Nodes::new(Policy::AllKeysLru);
    nodes.fill_one_slot(215, &[]);
    nodes.hold(&Part::storing(1, 0, "{held}new", 22_000));
    nodes.tick(HEARTBEAT_TICKS);
    let [home, mut later] =
        [(2, 1), (1, 4)].map(|(attempt, partition)| Part::storing(attempt, partition, "k", 1000));
    later.is_home = false;
    [&home, &later].into_iter().for_each(|part| nodes.ask_for_hold(part));
    nodes.settle();
    assert!(nodes.is_granted(&later) && !nodes.is_granted(&home));
}

#[test]
fn holds_do_not_queue_for_a_slot_that_has_all_the_victims() {
    let mut nodes = Nodes::new(Policy::AllKeysLru);
    nodes.fill_one_slot(210, &[]);
    let [first, second] =
        [1, 2].map(|attempt| Part::storing(attempt, 0, &format!("{{held}}new{attempt}"), 30_000));
    nodes.hold(&first);
    nodes.ask_for_hold(&second);
    nodes.tick(80);
    let answer = String::from_utf8(nodes.take_answer(&second).expect("the hold is refused")).unwrap();
    assert!(answer.starts_with(&format!("{EXEC_OOM} Node n")), "{answer}");

    let tried = nodes.try_part(&first);
    nodes.end(&first, Some(&tried));
    nodes.tick(10);
    assert_eq!(nodes.transact(vec![vec![second]]), [Ok(1)]);
}

#[test]
fn the_room_that_a_hold_claims_is_taken_on_all_nodes_until_it_ends() {
    for is_committed in [false, true] {
        let mut nodes = Nodes::new(Policy::NoEviction);
        let part = Part::storing(1, 0, "k", 200_000);
        nodes.hold(&part);
        // Partition 1 is led from another node, and partition 0 has the claim itself.
        assert!((55..70).contains(&refused(&nodes.fill(1..2, 100, 1000))));
        assert_eq!(refused(&nodes.fill(0..1, 5, 1000)), 5);

        let tried = nodes.try_part(&part);
        assert!(matches!(tried, Tried::Writes(_)), "the hold was admitted: {tried:?}");
        nodes.end(&part, is_committed.then_some(&tried));
        assert_eq!(refused(&nodes.fill(1..2, 100, 1000)), if is_committed { 100 } else { 0 });
        within_budget(nodes.peak_bytes, BUDGET, 0).unwrap();
    }
}

#[test]
fn a_full_node_refuses_only_the_transactions_that_need_memory() {
    let mut nodes = Nodes::new(Policy::NoEviction);
    nodes.write(1, Command::Set, &[b"large", &[b'v'; 100_000]]);
    nodes.answers();
    nodes.fill(0..1, 200, 1000);
    let refused = Part::storing(1, 2, "k", 10);
    nodes.hold(&refused);
    // Another entry comes between the hold and its `Try`.
    nodes.hold(&Part::reading(2, 2, "other"));
    let Tried::Error(error) = nodes.try_part(&refused) else { panic!("the `Try` passes") };
    assert!(error.starts_with(&format!("{EXEC_OOM} Node n")), "{error}");
    nodes.end(&refused, None);

    let deleting = Part::new(3, 1, 0, &[(Command::Expire, &[b"large", b"100"]), (Command::Del, &[b"large"])]);
    assert_eq!(nodes.transact(vec![vec![Part::reading(3, 0, "k"), deleting]]), [Ok(1)]);
    assert_eq!(nodes.transact(vec![vec![Part::storing(4, 2, "k", 50_000)]]), [Ok(1)]);
}

#[test]
fn a_release_overtakes_the_writes_that_wait_for_its_room() {
    let mut nodes = Nodes::new(Policy::NoEviction);
    let part = Part::storing(1, 0, "k", 300_000);
    nodes.hold(&part);
    nodes.write(0, Command::Set, &[b"other", b"v"]);
    nodes.tick(2);
    assert!(nodes.leader(0).has_writes_waiting_for_memory());
    nodes.end(&part, None);
    assert_eq!(nodes.answers(), ["+OK"]);
    assert_eq!(nodes.leader(0).cx.writes.queue.bytes(), 0);
}

#[test]
fn the_release_of_a_finisher_overtakes_too() {
    let mut nodes = Nodes::new(Policy::NoEviction);
    nodes.hold(&Part::storing(1, 0, "k", 300_000));
    nodes.write(0, Command::Set, &[b"other", b"v"]);
    nodes.tick(2);
    assert!(nodes.leader(0).has_writes_waiting_for_memory());
    let (now, mut requests) = (nodes.partitions[0].now, Vec::new());
    for ms in [0, 1000] {
        nodes.leader(0).finish_transactions(ms, now, |request, _| requests.push(request));
    }
    nodes.leader(0).finisher_answered(requests[0], Some(ringfort_wire::distributed::StepAnswer::Aborted));
    nodes.settle();
    assert_eq!(nodes.answers(), ["K", "+OK"], "the `Release`, and then the write");
}

#[test]
fn writes_that_wait_for_a_slot_keep_their_room() {
    let mut nodes = Nodes::new(Policy::NoEviction);
    let part = Part::reading(1, 0, "held");
    nodes.hold(&part);
    for key in [b"{held}1", b"{held}2", b"{held}3"] {
        nodes.write(0, Command::SetRange, &[key, b"59999", b"v"]);
    }
    nodes.settle();
    assert!(refused(&nodes.fill(0..1, 100, 1000)) > 30, "the waiting writes are counted");
    nodes.write(0, Command::Del, &[b"missing"]);
    nodes.answers();
    nodes.end(&part, None);
    assert_eq!(nodes.answers(), [":60000"; 3]);
    within_budget(nodes.peak_bytes, BUDGET, 0).unwrap();
}

#[test]
fn writes_that_found_no_room_get_none_by_waiting_for_a_slot() {
    let mut nodes = Nodes::new(Policy::NoEviction);
    let part = Part::reading(1, 0, "held");
    nodes.hold(&part);
    assert!(refused(&nodes.fill(1..2, 300, 1000)) > 0);
    for n in 0..20 {
        nodes.write(0, Command::SetRange, &[format!("{{held}}{n}").as_bytes(), b"19999", b"v"]);
    }
    assert_eq!(nodes.answers(), [""; 0]);
    nodes.write(1, Command::FlushAll, &[]);
    nodes.answers();
    nodes.tick(30);
    assert_eq!(refused(&nodes.fill(0..1, 1, 1)), 0, "the room is back");
    nodes.end(&part, None);
    assert_eq!(nodes.answers(), vec![format!("{OOM} Node n1 has used up its budget."); 20]);
}

#[test]
fn many_transactions_at_once_stay_within_the_budget() {
    for policy in [Policy::NoEviction, Policy::AllKeysLru] {
        for is_announced in [true, false] {
            let mut nodes = Nodes::new(policy);
            let part = |n: u64, partition: u64| match is_announced {
                true => Part::storing(n, partition as usize % PARTITIONS, &n.to_string(), 8_000),
                false => padding(n, partition as usize % PARTITIONS, 8_000),
            };
            let outcomes =
                nodes.transact((0..40).map(|n| vec![part(n, n), part(n, n + 1 + n % 7)]).collect());
            within_budget(nodes.peak_bytes, BUDGET, 3 * 8_100).unwrap_or_else(|v| panic!("{policy:?}: {v}"));
            let errors: Vec<_> = outcomes.iter().filter_map(|outcome| outcome.as_ref().err()).collect();
            assert!(errors.iter().all(|error| error.starts_with(EXEC_OOM)), "{errors:?}");
            assert!(
                errors.len() <= if policy.evicts() { 0 } else { 30 },
                "{policy:?} {is_announced}: {}",
                errors.len()
            );
        }
    }
}

#[test]
fn eviction_frees_for_a_transaction_what_it_frees_for_a_plain_write() {
    let bytes_after = |write: &dyn Fn(&mut Nodes)| {
        let mut nodes = Nodes::new(Policy::AllKeysLru);
        nodes.fill(0..PARTITIONS, 400, 500);
        write(&mut nodes);
        nodes.tick(30);
        nodes.bytes()
    };
    let plain = bytes_after(&|nodes| nodes.write(0, Command::Set, &[b"k", &[b'v'; 80_000]]));
    for part in [Part::storing(1, 0, "k", 80_000), padding(1, 0, 80_000)] {
        let bytes = bytes_after(&|nodes| assert!(nodes.transact(vec![vec![part.clone()]])[0].is_ok()));
        assert!(bytes.abs_diff(plain) < BUDGET / 16, "{bytes} beside {plain}");
    }
    let slow = bytes_after(&|nodes| {
        let part = Part::storing(1, 0, "k", 80_000);
        nodes.hold(&part);
        nodes.tick(30);
        let tried = nodes.try_part(&part);
        nodes.send_end(&part, Some(&tried));
        nodes.tick_without_commits(0);
    });
    assert!(slow.abs_diff(plain) < BUDGET / 16, "{slow} beside {plain}");
}

#[test]
fn a_large_transaction_finds_its_room_in_a_few_attempts() {
    let script = b"for i = 1, 5 do redis.call('setrange', '{k}' .. i, 8e6, 'v') end";
    let part = Part::new(1, 0, 100, &[(Command::Eval, &[script, b"1", b"k"])]);
    for policy in [Policy::NoEviction, Policy::AllKeysLru] {
        let mut nodes = Nodes::new(policy);
        nodes.set_budgets(policy, [44 << 20; 3]);
        assert_eq!(nodes.transact(vec![vec![part.clone()]]), [Ok(3)], "{policy:?}");
    }

    let mut nodes = Nodes::new(Policy::NoEviction);
    let outcome = nodes.transact(vec![vec![part]]).remove(0);
    assert!(outcome.as_ref().is_err_and(|error| error.starts_with(EXEC_OOM)), "{outcome:?}");
    assert_eq!(refused(&nodes.fill(0..PARTITIONS, 100, 1000)), 0);
}
