//! Tests `compare` against mock servers.

use std::time::Duration;

use ringfort_load::{LoadError, Target};
use ringfort_loadgen::compare::{self, Options};

use crate::load::{options as load, server};
use crate::server::{Fault, serve};

fn targets() -> Vec<(String, Target)> {
    let target = |fault| Target { pids: vec![std::process::id()], ..server(&serve(fault)) };
    vec![("good".to_owned(), target(Fault::None)), ("bad".to_owned(), target(Fault::Refuses))]
}

fn options() -> Options {
    let mut load = load("get,set");
    load.duration = Duration::from_millis(100);
    Options { load, rounds: 3 }
}

#[test]
fn every_target_has_its_turn_in_every_round() {
    let comparison = compare::run(&options(), &targets()).expect("the servers run");
    let [good, bad] = &comparison.targets[..] else { panic!("{comparison:?}") };
    assert_eq!((good.name.as_str(), bad.name.as_str()), ("good", "bad"));
    assert_eq!((good.rounds.len(), bad.rounds.len()), (3, 3));
    assert!(good.errors == 0 && bad.errors > 0, "{comparison:?}");
    let of_rounds: Vec<_> = good.rounds.iter().map(|round| round.ops_per_second).collect();
    let spread = good.figures.ops_per_second;
    assert!(of_rounds.contains(&spread.median) && of_rounds.contains(&spread.min), "{comparison:?}");
    assert!(spread.min <= spread.median && spread.median <= spread.max);
    assert!(good.figures.cpu_us.is_some_and(|cpu| cpu.median > 0.0), "{comparison:?}");
    let longest = good.rounds.iter().map(|round| round.latency.max_us).fold(0.0, f64::max);
    assert!((good.latency.max_us - longest).abs() < 1e-9, "all rounds together");

    let [ratio] = &comparison.ratios[..] else { panic!("{comparison:?}") };
    assert_eq!((ratio.of.as_str(), ratio.to.as_str()), ("good", "bad"));
    let first = good.rounds[0].ops_per_second / bad.rounds[0].ops_per_second;
    let spread = ratio.figures.ops_per_second;
    assert!(spread.min <= first && first <= spread.max, "of the same round");
}

#[test]
fn wrong_comparisons_are_refused() {
    let mut good = targets();
    for (rounds, wrong) in [(0, good.clone()), (1, good[..1].to_vec()), (1, vec![good[0].clone(); 2])] {
        assert!(
            matches!(compare::run(&Options { rounds, ..options() }, &wrong), Err(LoadError::Usage(_))),
            "{wrong:?}"
        );
    }
    assert!(matches!(compare::find_clusters(&mut good), Err(LoadError::NoCluster)));
    good[1].1.pids = vec![u32::MAX];
    assert!(matches!(compare::run(&options(), &good), Err(LoadError::Process { .. })));
}
