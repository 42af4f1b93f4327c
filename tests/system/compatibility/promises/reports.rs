//! JSON that the load generator writes.

use super::json::Fields;
use super::list::List;
use ringfort_loadgen::check;
use ringfort_loadgen::compare::{Comparison, Figures, Outcome, Ratio, Spread};
use ringfort_loadgen::internal::ReplaySummary;
use ringfort_loadgen::load::Summary;
use ringfort_loadgen::load::stats::{Latency, Point};
use ringfort_loadgen::load::timeline::{self, Origin, Row};
use ringfort_loadgen::nemesis::{self, Done, Kind};
use serde::Serialize;
use serde_json::Value as Json;

/// Adds the fields of the load generator's reports, from examples with and without their optional fields.
pub(super) fn add(list: &mut List) {
    let full = Summary {
        first_error: Some("ERR".to_owned()),
        latency_curve: vec![Point { beyond: 1.0, us: 1.0 }],
        timeline: vec![Row::default()],
        ..Summary::default()
    };
    // `fill` writes the same report as `run`.
    Fields::of([json(&full), json(&Summary::default())]).add_to(list, "ringfort-loadgen run --json");
    Fields::of([json(&comparison(full))]).add_to(list, "ringfort-loadgen compare --json");
    Fields::of([json(&checked()), json(&check::Report::default())])
        .add_to(list, "ringfort-loadgen check --json");
    let replay = ReplaySummary { first_error: Some("ERR".to_owned()), ..ReplaySummary::default() };
    Fields::of([json(&replay), json(&ReplaySummary::default())])
        .add_to(list, "ringfort-loadgen replay --json");
    add_timeline(list);
}

fn json(report: &impl Serialize) -> Json {
    serde_json::to_value(report).expect("a report is JSON")
}

fn comparison(round: Summary) -> Comparison {
    let spread = Spread::default();
    let figures =
        |cpu_us| Figures { ops_per_second: spread, p50_us: spread, p99_us: spread, p999_us: spread, cpu_us };
    let target = |figures| Outcome {
        name: "a".to_owned(),
        address: "h:1".to_owned(),
        figures,
        errors: 0,
        latency: Latency::default(),
        latency_curve: round.latency_curve.clone(),
        rounds: vec![round.clone(), Summary::default()],
    };
    let ratio = |figures| Ratio { of: "a".to_owned(), to: "b".to_owned(), figures };
    let figures = [figures(Some(spread)), figures(None)];
    Comparison { targets: figures.map(target).into(), ratios: figures.map(ratio).into() }
}

fn checked() -> check::Report {
    let fault = Done { kind: Kind::Kill, text: "kill n1".to_owned(), at_s: 1.0, outage_ms: 1.0 };
    let kind = nemesis::Row { kind: Kind::Kill, count: 1, p50_ms: 1.0, p99_ms: 1.0, longest_ms: 1.0 };
    check::Report {
        left_out: vec!["sets".to_owned()],
        errors: [("ERR".to_owned(), 1)].into(),
        violations: vec!["lost".to_owned()],
        nemesis: Some(nemesis::Report {
            faults: vec![fault],
            kinds: vec![kind],
            problems: vec!["replicas differ".to_owned()],
        }),
        ..check::Report::default()
    }
}

/// Adds the fields of a timeline, which is written as JSON lines or as CSV with a header line.
fn add_timeline(list: &mut List) {
    let (row, origin) = (Row::default(), Some(Origin { target: "a", round: 1 }));
    let text = |is_csv, origins: &[Option<Origin<'_>>]| {
        let mut out = Vec::new();
        let rows = origins.iter().map(|origin| (*origin, &row));
        timeline::write(&mut out, is_csv, rows).expect("memory takes all");
        String::from_utf8(out).expect("text")
    };
    let rows = text(false, &[None, origin]);
    let rows = rows.lines().map(|line| serde_json::from_str(line).expect("JSON"));
    Fields::of(rows).add_to(list, "ringfort-loadgen --timeline");
    let csv = text(true, &[origin]);
    let names = csv.lines().next().expect("names").split(',');
    list.extend(names.map(|name| format!("ringfort-loadgen --timeline FILE.csv {name}")));
}
