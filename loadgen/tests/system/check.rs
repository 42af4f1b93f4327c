//! Runs `check` against a mock server that is correct or has one bug. Each bug must be reported as the right violation.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringfort_loadgen::check::{self, CheckError, Options, Report};

use crate::server::{Data, Fault, serve, serve_data};

/// The number of operations that the server counts in one run. Most faults strike once in a hundred.
const ENOUGH: u64 = 3000;
/// The most runs in which a fault may go unnoticed.
const RUNS_MAX: usize = 50;

fn options(target: String) -> Options {
    Options {
        clients: 8,
        // The tests end their runs much earlier, on a condition.
        duration: Duration::from_secs(120),
        rate: Some(20_000.0),
        keys: 64,
        ..Options::new(target)
    }
}

/// Checks a new server until it has counted [`ENOUGH`] operations, however long a busy machine takes for them.
fn check(fault: Fault) -> Report {
    let data = Arc::new(Mutex::new(Data::default()));
    let options = options(serve_data(Arc::clone(&data), fault));
    let enough = async {
        while data.lock().expect("no thread panicked").count < ENOUGH {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let report = check::run(&options, enough).expect("the server runs");
    assert!(report.acknowledged > 1000, "{report}");
    assert!(report.reads > 500, "{report:?}");
    // The rate allows 20,000 operations a second, plus the last batches.
    assert!((report.acknowledged + report.reads) as f64 <= 20_000.0 * report.seconds + 100.0, "{report:?}");
    assert_eq!(report.keys_unread, 0);
    assert_eq!(report.is_clean(), report.violations.is_empty(), "{report:?}");
    report
}

/// Repeats the check until it counts the expected violation. A single run may miss it, because the fault may strike no
/// command of its kind, or a later write may hide the damage.
fn flagged(fault: Fault, violations: fn(&Report) -> u64) -> Report {
    let mut reports = (0..RUNS_MAX).map(|_| check(fault));
    reports.find(|report| violations(report) > 0).unwrap_or_else(|| panic!("{fault:?} was never flagged"))
}

#[test]
fn a_correct_server_is_clean() {
    let report = check(Fault::None);
    assert_eq!((report.lost, report.stale, report.duplicated, report.unknown), (0, 0, 0, 0), "{report:?}");
    assert!(report.is_clean());
    let line = report.to_string();
    let start = format!(
        "acknowledged {}, lost 0, stale 0, duplicated 0, unknown 0, longest outage ",
        report.acknowledged
    );
    assert!(line.starts_with(&start) && line.ends_with(" ms"), "{line}");
}

#[test]
fn a_server_that_cuts_connections_is_clean_with_unknown_operations() {
    let report = check(Fault::CutsConnections);
    assert_eq!((report.lost, report.stale, report.duplicated), (0, 0, 0), "{report:?}");
    assert!(report.unknown > 10, "{report:?}");
    assert!(report.connections_broken > 10, "{report:?}");
}

#[test]
fn a_server_that_refuses_writes_is_clean_with_failed_operations() {
    let report = check(Fault::Refuses);
    assert_eq!((report.lost, report.stale, report.duplicated, report.unknown), (0, 0, 0, 0), "{report:?}");
    assert!(report.failed > 10, "{report:?}");
}

#[test]
fn lost_sets_are_flagged() {
    // A lost SET shows up only as stale reads, once the next SET overwrites it.
    let report = flagged(Fault::LosesSet, |report| report.lost + report.stale);
    assert_eq!(report.duplicated, 0, "{report:?}");
}

#[test]
fn lost_appends_increments_and_jobs_are_flagged() {
    for fault in [Fault::LosesAppend, Fault::LosesIncr, Fault::LosesPush, Fault::PopsTwice] {
        let report = flagged(fault, |report| report.lost);
        assert_eq!(report.duplicated, 0, "{fault:?}: {report:?}");
    }
}

#[test]
fn appends_and_increments_done_twice_are_flagged() {
    for fault in [
        Fault::AppendsTwice,
        Fault::IncrementsTwice,
        Fault::IncrementsFieldTwice,
        Fault::IncrementsScoreTwice,
    ] {
        let report = flagged(fault, |report| report.duplicated);
        assert_eq!(report.lost, 0, "{fault:?}: {report:?}");
    }
}

#[test]
fn lost_members_and_scores_are_flagged() {
    for fault in [Fault::LosesSadd, Fault::LosesZadd] {
        flagged(fault, |report| report.lost);
    }
}

#[test]
fn jobs_pushed_twice_and_refused_writes_that_were_done_are_flagged() {
    for fault in [Fault::PushesTwice, Fault::ExecutesRefusedWrites] {
        flagged(fault, |report| report.duplicated);
    }
}

#[test]
fn jobs_and_ranks_in_a_wrong_order_are_flagged() {
    for fault in [Fault::PushesAhead, Fault::RanksByName] {
        let report = flagged(fault, |report| report.stale);
        assert_eq!(report.lost + report.duplicated, 0, "{fault:?}: {report:?}");
    }
}

#[test]
fn a_server_without_lists_and_sorted_sets_is_checked_without_them() {
    let report = check(Fault::LacksOrdered);
    assert!(report.is_clean() && report.errors.is_empty(), "{report:?}");
    assert_eq!(report.left_out, ["lists", "sorted sets"]);
}

#[test]
fn a_missing_password_ends_the_check_with_one_error() {
    let (locked, open) = (serve(Fault::WantsPassword), serve(Fault::None));
    for options in [
        Options { is_cluster: true, ..options(locked.clone()) },
        options(locked.clone()),
        Options { targets: vec![open.clone(), locked.clone()], ..options(open) },
    ] {
        let error =
            check::run(&options, core::future::pending()).expect_err("nothing can be checked").to_string();
        let why = "NOAUTH Authentication required: set RINGFORT_PASSWORD, and RINGFORT_USER for a user other than default";
        assert_eq!(error, format!("cannot connect to {locked}: {why}"));
    }
}

#[test]
fn a_server_without_collections_is_checked_without_them() {
    let report = check(Fault::LacksElements);
    assert!(report.is_clean(), "{report:?}");
    assert_eq!(report.left_out, ["sets", "hashes", "lists", "sorted sets"]);
    assert_eq!((report.failed, report.unknown, report.reads_failed), (0, 0, 0), "{report:?}");
    assert!(report.errors.is_empty(), "{report:?}");
    assert!(check(Fault::None).left_out.is_empty());
}

#[test]
fn an_outage_at_the_start_leaves_no_type_out() {
    assert!(check(Fault::TimesOutAtProbe).left_out.is_empty());
}

#[test]
fn a_compare_and_set_that_compares_nothing_is_flagged() {
    let report = flagged(Fault::ComparesNothing, |report| report.stale);
    assert!(report.violations.iter().any(|text| text.contains("no order explains")), "{report:?}");
}

#[test]
fn stale_reads_are_flagged() {
    let report = flagged(Fault::StaleReads, |report| report.stale);
    assert_eq!((report.lost, report.duplicated), (0, 0), "{report:?}");
}

#[test]
fn an_outage_is_timed() {
    // Hold the server's lock in the middle of the run, so that it stops answering.
    let data = Arc::new(Mutex::new(Data::default()));
    let address = serve_data(Arc::clone(&data), Fault::None);
    let outage = std::thread::spawn(move || {
        let wait_for = |count| {
            let deadline = std::time::Instant::now() + Duration::from_secs(60);
            while data.lock().expect("no thread panicked").count < count {
                assert!(std::time::Instant::now() < deadline, "no writes arrive");
                std::thread::yield_now();
            }
        };
        wait_for(1000);
        let held = data.lock().expect("no thread panicked");
        // This sleep is the outage being measured, not a wait for a condition.
        std::thread::sleep(Duration::from_millis(700));
        let count = held.count;
        drop(held);
        wait_for(count + 1000);
    });
    let over = async {
        while !outage.is_finished() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let report = check::run(&options(address), over).expect("the server runs");
    outage.join().expect("no panic");
    assert!(report.is_clean(), "{report:?}");
    assert!(report.longest_outage_ms >= 650.0, "{report:?}");
}

#[test]
fn a_run_that_is_ended_early_has_a_report() {
    let data = Arc::new(Mutex::new(Data::default()));
    let address = serve_data(Arc::clone(&data), Fault::None);
    let options = Options { duration: Duration::from_secs(3600), ..options(address) };
    let enough = async || {
        while data.lock().expect("no thread panicked").count < 1000 {
            tokio::task::yield_now().await;
        }
    };
    let report = check::run(&options, enough()).expect("the server runs");
    assert!(report.is_clean() && report.acknowledged > 100, "{report:?}");
    assert_eq!(report.unknown, 0, "operations in flight were awaited: {report:?}");
}

#[test]
fn no_server_is_an_error() {
    // The socket never listens, and keeps other tests from getting its port.
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.bind("127.0.0.1:0".parse().expect("an address")).expect("a free port");
    let result =
        check::run(&options(socket.local_addr().expect("bound").to_string()), core::future::pending());
    assert!(matches!(result, Err(CheckError::Connect { .. })), "{result:?}");
}

#[test]
fn wrong_options_are_refused() {
    for wrong in [
        Options { clients: 0, ..options("127.0.0.1:1".to_owned()) },
        Options { keys: 5, ..options("127.0.0.1:1".to_owned()) },
        Options { rate: Some(0.0), ..options("127.0.0.1:1".to_owned()) },
        Options { reads_percent: 101, ..options("127.0.0.1:1".to_owned()) },
    ] {
        assert!(
            matches!(check::run(&wrong, core::future::pending()), Err(CheckError::Usage(_))),
            "{wrong:?}"
        );
    }
}
