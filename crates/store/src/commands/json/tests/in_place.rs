//! Large documents, which are changed in place.

use ringfort_resp::Rules;
use ringfort_testing::Rng;

use super::run;
use crate::commands::testing::Session;

/// A store with a document of about 300 KiB, in which each container has more than 1 KiB.
fn large(rules: Rules) -> Session {
    let rows = |len: usize| {
        Vec::from_iter((0..len).map(|n| format!(r#"{{"n":{n},"s":"text","on":true}}"#))).join(",")
    };
    let members = Vec::from_iter((0..100).map(|n| format!(r#""m{n}":[{}]"#, rows(50)))).join(",");
    let document = format!(r#"{{"n":9,"rows":[{}],"a/b":{{{members}}},"last":0}}"#, rows(5000));
    let mut session = Session::of_tag();
    session.store.rules = rules;
    assert_eq!(run(&mut session, &format!("SET $ {document}")), "+OK");
    session
}

fn random_write(random: &mut Rng) -> String {
    let (member, index, value) = (random.below(101), random.below(52), 10_u64.pow(random.below(4) as u32));
    let array = if random.below(2) == 0 { "$.rows".to_owned() } else { format!("$['a/b'].m{member}") };
    match random.below(14) {
        0 => format!("NUMINCRBY $.n {value}"),
        1 => format!("NUMINCRBY {array}[{index}].n -{value}"),
        2 => format!("TOGGLE {array}[{index}].on"),
        3 => format!("STRAPPEND {array}[{index}].s \"{}\"", "x".repeat(value as usize)),
        4 => format!("ARRAPPEND {array} 1 [2]"),
        5 => format!("ARRINSERT {array} {index} {{}}"),
        6 => format!("ARRPOP {array} {index}"),
        7 => format!("SET $['a/b'].m{member} [{value}]"),
        8 => format!("SET $.new{index} {value}"),
        9 => format!("DEL $['a/b'].m{member}"),
        10 => format!("DEL {array}[{index},3]"),
        11 => format!("MERGE {array}[{index}] {{\"s\":null,\"t\":1}}"),
        12 => format!("MSET {array}[1].n 1 {{t}} {array}[{index}].n {value}"),
        _ => format!("CLEAR {array}[{index}]"),
    }
}

#[test]
fn a_change_in_place_gives_the_bytes_of_a_changed_copy() {
    let (mut copied, mut spliced) = (large(Rules::at(9)), large(Rules::NEWEST));
    let random = &mut Rng::new(1);
    for _ in 0..40 {
        let writes = [(); 10].map(|()| random_write(random));
        let before = spliced.store.digest();
        spliced.store.undo_begin();
        writes.iter().for_each(|write| drop(run(&mut spliced, write)));
        assert!(spliced.store.undo_roll_back(usize::MAX));
        assert_eq!(spliced.store.digest(), before, "{writes:?}");
        for write in &writes {
            assert_eq!(run(&mut spliced, write), run(&mut copied, write), "{write}");
        }
        assert_eq!(spliced.store.digest(), copied.store.digest(), "{writes:?}");
        spliced.store.check_invariants();
    }
}

#[test]
fn a_small_change_takes_far_less_work_than_a_copy() {
    for write in ["NUMINCRBY $.n -1", "NUMINCRBY $.n 1", "SET $.new 1", "ARRAPPEND $.rows 1", "DEL $.last"] {
        let [copied, spliced] = [Rules::at(9), Rules::NEWEST].map(|rules| {
            let mut session = large(rules);
            let before = session.store.work();
            run(&mut session, write);
            session.store.work() - before
        });
        assert!(5 * spliced < copied, "{write}: {spliced} and {copied} steps");
    }
}

#[test]
fn the_limit_of_depth_counts_the_containers_around_a_change() {
    let mut session = large(Rules::NEWEST);
    let nested = |depth: usize| "[".repeat(depth) + &"]".repeat(depth);
    for (write, containers) in
        [("SET $.n", 1), ("SET $.new", 1), ("ARRAPPEND $.rows", 2), ("SET $.rows[9].n", 3)]
    {
        assert!(
            run(&mut session, &format!("{write} {}", nested(128 - containers))).starts_with('-'),
            "{write}"
        );
        assert!(
            !run(&mut session, &format!("{write} {}", nested(127 - containers))).starts_with('-'),
            "{write}"
        );
    }
}
