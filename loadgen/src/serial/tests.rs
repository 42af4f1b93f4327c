use super::*;
use ringfort_load::rng::Rng;

fn append(key: &str, value: u64) -> Step {
    Step::Append { key: key.to_owned(), value, length: None }
}

fn append_at(key: &str, value: u64, length: usize) -> Step {
    Step::Append { key: key.to_owned(), value, length: Some(length) }
}

fn read(key: &str, values: &[u64]) -> Step {
    Step::Read { key: key.to_owned(), values: values.to_vec() }
}

fn done(invoked: u64, completed: u64, steps: &[Step]) -> Operation {
    Operation::new(invoked, Outcome::Done(completed), steps.to_vec())
}

/// An answered operation that overlaps all others of its kind.
fn concurrent(steps: &[Step]) -> Operation {
    done(0, 9, steps)
}

fn unknown(steps: &[Step]) -> Operation {
    Operation::new(0, Outcome::Unknown, steps.to_vec())
}

#[track_caller]
fn assert_finds(history: &[Operation], expected: &[Anomaly]) {
    let violations = check(history);
    let found: Vec<_> = violations.iter().map(|violation| violation.anomaly).collect();
    assert_eq!(found, expected, "{violations:#?}");
}

#[test]
fn an_unknown_transaction_may_take_effect_late_or_never() {
    let both = unknown(&[append("x", 1), read("x", &[77]), append_at("y", 2, 77)]);
    let none = done(1, 2, &[read("x", &[]), read("y", &[])]);
    assert_finds(&[both.clone(), none.clone()], &[]);
    assert_finds(&[both, none, done(3, 4, &[read("x", &[1]), read("y", &[2])])], &[]);
    assert_finds(&[], &[]);
}

#[test]
fn values_and_lengths_need_appends() {
    assert_finds(&[concurrent(&[append("y", 1)]), concurrent(&[read("x", &[1])])], &[Anomaly::Garbage]);
    assert_finds(&[concurrent(&[append_at("x", 1, usize::MAX)])], &[Anomaly::Garbage]);
}

#[test]
fn a_refused_append_must_not_be_read() {
    let refused = Operation::new(0, Outcome::NotExecuted, vec![append("x", 1)]);
    assert_finds(&[refused, concurrent(&[read("x", &[1])])], &[Anomaly::AbortedRead]);
}

#[test]
fn an_append_takes_effect_once() {
    assert_finds(&[unknown(&[append("x", 1)]), concurrent(&[read("x", &[1, 1])])], &[Anomaly::Duplicate]);
}

#[test]
fn an_append_that_was_acknowledged_or_read_must_stay() {
    let empty = done(10, 11, &[read("x", &[])]);
    assert_finds(&[concurrent(&[append("x", 1)]), empty.clone()], &[Anomaly::LostAppend]);
    let history = [unknown(&[append("x", 1)]), concurrent(&[read("x", &[1])]), empty];
    assert_finds(&history, &[Anomaly::LostAppend]);
}

#[test]
fn reads_and_lengths_must_agree_on_the_order() {
    let [one, two] = [1, 2].map(|value| concurrent(&[append("x", value)]));
    let [forward, backward] = [[1, 2], [2, 1]].map(|values| concurrent(&[read("x", &values)]));
    let [one_first, two_first] = [1, 2].map(|value| concurrent(&[append_at("x", value, 1)]));
    assert_finds(&[one, two.clone(), forward, backward.clone()], &[Anomaly::IncompatibleOrder]);
    assert_finds(&[one_first.clone(), two, backward], &[Anomaly::IncompatibleOrder]);
    assert_finds(&[one_first, two_first], &[Anomaly::IncompatibleOrder]);
}

#[test]
fn a_transaction_takes_effect_as_a_whole() {
    let two_keys = unknown(&[append("x", 1), append("y", 2)]);
    let history = [two_keys, done(1, 2, &[read("x", &[1])]), done(3, 4, &[read("y", &[])])];
    assert_finds(&history, &[Anomaly::HalfApplied]);
    for seen in [&[1][..], &[2], &[2, 1], &[1, 3, 2]] {
        let one_key = unknown(&[append("x", 1), append("x", 2)]);
        let history = [one_key, unknown(&[append("x", 3)]), concurrent(&[read("x", seen)])];
        assert_finds(&history, &[Anomaly::HalfApplied]);
    }
}

#[test]
fn a_transaction_sees_its_own_appends_and_no_others() {
    for steps in [
        [append("x", 1), read("x", &[])],
        [read("x", &[]), read("x", &[2])],
        [read("x", &[]), append_at("x", 1, 2)],
        [append_at("x", 1, 1), append_at("x", 3, 1)],
        [append_at("x", 1, 0), read("y", &[])],
    ] {
        assert_finds(&[unknown(&[append("x", 2)]), concurrent(&steps)], &[Anomaly::Internal]);
    }
}

#[test]
fn cycles_of_dependencies_are_found() {
    let write_cycle =
        [[append_at("x", 1, 1), append_at("y", 1, 2)], [append_at("x", 2, 2), append_at("y", 2, 1)]];
    let circular_reads = [[append("x", 1), read("y", &[2])], [append("y", 2), read("x", &[1])]];
    let write_skew = [[read("x", &[]), append("y", 1)], [read("y", &[]), append("x", 2)]];
    let fractured_read = [[append("x", 1), append("y", 2)], [read("x", &[1]), read("y", &[])]];
    for pair in [write_cycle, circular_reads, write_skew, fractured_read] {
        assert_finds(&pair.map(|steps| concurrent(&steps)), &[Anomaly::Cycle]);
    }
}

#[test]
fn real_time_orders_operations_unless_they_overlap() {
    let history = |invoked| [done(0, 5, &[append_at("x", 1, 2)]), done(invoked, 9, &[append_at("x", 2, 1)])];
    assert_finds(&history(5), &[]);
    assert_finds(&history(6), &[Anomaly::Cycle]);
    let from_the_future =
        [done(0, 1, &[read("x", &[1])]), Operation::new(2, Outcome::Unknown, vec![append("x", 1)])];
    assert_finds(&from_the_future, &[Anomaly::Cycle]);
}

#[test]
fn a_connection_orders_its_answered_operations_on_one_key() {
    let (write, stale) = (concurrent(&[append("x", 1)]), concurrent(&[read("x", &[])]).on_connection(1));
    assert_finds(&[write.clone().on_connection(2), stale.clone()], &[]);
    assert_finds(&[write.on_connection(1), stale.clone()], &[Anomaly::Cycle]);
    assert_finds(&[unknown(&[append("x", 1)]).on_connection(1), stale, concurrent(&[read("x", &[1])])], &[]);
}

#[test]
fn a_cycle_is_printed_without_bystanders() {
    let history = [
        done(0, 9, &[append_at("x", 1, 1), append_at("y", 2, 1)]),
        done(1, 2, &[read("x", &[1])]),
        done(3, 4, &[read("z", &[])]),
        done(5, 6, &[read("y", &[])]),
        done(10, 11, &[read("y", &[2])]),
    ];
    let [violation] = &check(&history)[..] else { panic!("one violation") };
    assert_eq!(violation.operations, [0, 1, 3], "{violation}");
    let expected = "a cycle of 3 operations
  #0 (sent 0, answered 9) RPUSH x 1 -> 1; RPUSH y 2 -> 1
    precedes #1, wr on x: it appended at index 0, and the other read length 1
  #1 (sent 1, answered 2) LRANGE x -> [1]
    precedes #3, real time: it was answered before #3 was sent
  #3 (sent 5, answered 6) LRANGE y -> []
    precedes #0, rw on y: it read length 0, and the other appended at index 0";
    assert_eq!(violation.to_string(), expected);
}

/// Executes random operations one after the other, the nth at time 100 + 10n, and reports overlapping times for them.
/// The last operation reads every key.
fn serial_history(rng: &mut Rng, operations: u64, keys: usize) -> Vec<Operation> {
    let mut lists = vec![Vec::new(); keys];
    let mut history = Vec::new();
    for n in 0..operations {
        let at = 100 + 10 * n;
        let (outcome, is_executed) = match rng.below(10) {
            0 => (Outcome::NotExecuted, false),
            1 => (Outcome::Unknown, rng.below(2) == 0),
            _ => (Outcome::Done(at + rng.below(50)), true),
        };
        let mut steps = Vec::new();
        for value in 10 * n..=10 * n + rng.below(4) {
            let key = rng.index(keys);
            let (name, list) = (key.to_string(), &mut lists[key]);
            if rng.below(2) == 0 {
                steps.push(read(&name, list));
                continue;
            }
            list.extend(is_executed.then_some(value));
            steps.push(Step::Append { key: name, value, length: (rng.below(2) == 0).then_some(list.len()) });
        }
        history.push(Operation::new(at - rng.below(50), outcome, steps).on_connection(rng.below(4)));
    }
    let reads: Vec<_> = lists.iter().enumerate().map(|(key, list)| read(&key.to_string(), list)).collect();
    history.push(done(u64::MAX, u64::MAX, &reads));
    history
}

#[test]
fn serial_executions_pass_with_or_without_final_reads() {
    for seed in 0..200 {
        let history = serial_history(&mut Rng::new(seed, 0), 40, 1 + seed as usize % 5);
        assert_eq!(check(&history), [], "seed {seed}");
        assert_eq!(check(&history[..40]), [], "seed {seed}");
    }
}

#[test]
fn damaged_executions_fail() {
    let mut found = ringfort_ordered::OrderedSet::new();
    for seed in 0..400 {
        let mut rng = Rng::new(seed, 1);
        let mut history = serial_history(&mut rng, 60, 3);
        // Damage a late read, so that the first values of its list were acknowledged long before it.
        let mut steps =
            history[45..].iter_mut().filter(|op| op.completed().is_some()).flat_map(|op| &mut op.steps);
        let Some(Step::Read { values, .. }) = steps.find(|step| matches!(step, Step::Read { .. })) else {
            panic!("the last operation reads");
        };
        let (first, last) = (values[0], values.len() - 1);
        match seed % 5 {
            0 => values.truncate(1),
            1 => values.swap(0, last),
            2 => values.push(first),
            3 => drop(values.remove(rng.index(last))),
            _ => {
                let appends = |step: &Step| matches!(step, Step::Append { value, .. } if *value == first);
                history.iter_mut().find(|op| op.steps.iter().any(appends)).unwrap().outcome =
                    Outcome::NotExecuted;
            }
        }
        let violations = check(&history);
        assert!(!violations.is_empty(), "seed {seed}");
        found.extend(violations.iter().map(|violation| violation.anomaly));
    }
    let expected = [Anomaly::AbortedRead, Anomaly::Duplicate, Anomaly::IncompatibleOrder, Anomaly::Cycle];
    assert!(expected.iter().all(|anomaly| found.contains(anomaly)), "{found:?}");
}

#[test]
fn a_long_history_yields_a_short_cycle() {
    let push = |n: u64| done(2 * n, 2 * n + 1, &[append_at("x", n, n as usize + 1)]);
    let mut history: Vec<_> = (0..20_000).map(push).collect();
    assert_finds(&history, &[]);
    history[0] = done(50_000, 50_001, &[append_at("x", 0, 1)]);
    assert_eq!(check(&history)[0].operations.len(), 2);
}

/// Puts the first `count` operations of a history into one pipeline.
fn pipelined(count: usize, history: &[Operation]) -> Vec<Operation> {
    let (pipeline, others) = history.split_at(count);
    pipeline.iter().map(|operation| operation.clone().in_pipeline(1)).chain(others.to_vec()).collect()
}

#[test]
fn no_command_of_a_pipeline_passes_an_earlier_one() {
    let [write_x, write_y] = ["x", "y"].map(|key| concurrent(&[append_at(key, 1, 1)]));
    let [new_x, old_y] = [read("x", &[1]), read("y", &[])].map(|step| concurrent(&[step]));
    let write_both = concurrent(&[append_at("x", 1, 1), append_at("y", 1, 1)]);
    let histories = [
        [write_x.clone(), write_y.clone(), concurrent(&[read("x", &[]), read("y", &[1])])],
        [write_x, old_y.clone(), concurrent(&[read("x", &[]), append_at("y", 1, 1)])],
        [new_x.clone(), write_y, concurrent(&[append_at("x", 1, 1), read("y", &[1])])],
        [new_x, old_y, write_both],
    ];
    for mut history in histories {
        assert_finds(&history, &[]);
        assert_finds(&pipelined(2, &history), &[Anomaly::Cycle]);
        history.swap(0, 1);
        assert_finds(&pipelined(2, &history), &[]);
    }
}

#[test]
fn an_unknown_write_may_be_passed_by_a_read_but_not_by_a_write() {
    let (first, last_read) = (unknown(&[append("x", 1)]), done(20, 21, &[read("x", &[1])]));
    assert_finds(&pipelined(2, &[first.clone(), concurrent(&[read("x", &[])]), last_read.clone()]), &[]);
    let between = concurrent(&[read("x", &[]), read("y", &[1])]);
    assert_finds(&pipelined(2, &[first, unknown(&[append("y", 1)]), between, last_read]), &[Anomaly::Cycle]);
}

#[test]
fn a_read_does_not_show_a_later_write_whose_outcome_is_unknown() {
    let history = [concurrent(&[read("x", &[1])]), unknown(&[append("x", 1)])];
    assert_finds(&pipelined(2, &history), &[Anomaly::Cycle]);
}

#[test]
fn no_write_takes_effect_behind_a_failed_one() {
    let refused = |step| Operation::new(0, Outcome::NotExecuted, vec![step]);
    let later = concurrent(&[append_at("y", 1, 1)]);
    assert_finds(&pipelined(2, &[refused(append("x", 1)), later.clone()]), &[Anomaly::Gap]);
    assert_finds(&pipelined(2, &[refused(read("x", &[])), later.clone()]), &[]);
    assert_finds(&pipelined(2, &[later, refused(append("x", 1))]), &[]);
    assert_finds(&pipelined(2, &[refused(append("x", 1)), concurrent(&[read("y", &[])])]), &[]);
}

#[test]
fn an_unknown_write_is_missing_only_if_its_key_was_read_after_its_successor_took_effect() {
    let history = |x_read_at| {
        let reads = [done(x_read_at, 30, &[read("x", &[])]), done(10, 11, &[read("y", &[1])])];
        pipelined(2, &[[unknown(&[append("x", 1)]), unknown(&[append("y", 1)])], reads].concat())
    };
    assert_finds(&history(10), &[]);
    assert_finds(&history(12), &[Anomaly::Gap]);
}
