//! JSON that the load generator writes.

use super::json::Fields;
use super::list::List;
use ringfort_load::replay::{self, ReplaySummary};
use ringfort_load::search::{Search, Trial};
use ringfort_load::stats::{Latency, Point};
use ringfort_load::timeline::{self, Origin, Row};
use ringfort_load::workload::{Commands, Span};
use ringfort_load::ycsb::{Form, Letter, Ycsb};
use ringfort_load::{CommandSummary, Options, Summary};
use ringfort_loadgen::check;
use ringfort_loadgen::compare::{self, Comparison, Figures, Outcome, Ratio, Spread};
use ringfort_loadgen::nemesis::{self, Done, Kind};
use ringfort_loadgen::report::{Context, Document, Server};
use serde::Serialize;
use serde_json::Value as Json;

/// Adds the fields of the load generator's reports, from examples with and without their optional fields.
pub(super) fn add(list: &mut List) {
    let full = Summary {
        first_error: Some("ERR".to_owned()),
        latency_curve: vec![Point { beyond: 1.0, us: 1.0 }],
        timeline: vec![Row::default()],
        problems: vec!["lost".to_owned()],
        first_loss: Some("closed".to_owned()),
        commands: vec![CommandSummary::default()],
        search: Some(Search { rate: Some(1.0), trials: vec![Trial::default()] }),
        ..Summary::default()
    };
    let fruitless = Summary { search: Some(Search::default()), ..Summary::default() };
    let (plain, rich) = (Options::default(), rich_options());
    // `fill` writes the same report as `run`.
    Fields::of([document(&rich, &full), document(&rich, &fruitless), document(&plain, &Summary::default())])
        .add_to(list, "ringfort-loadgen run --json");
    let comparison = comparison(vec![full, fruitless, Summary::default()]);
    Fields::of([rich, plain].map(|load| document(compare::Options { load, rounds: 1 }, &comparison)))
        .add_to(list, "ringfort-loadgen compare --json");
    Fields::of([json(&checked()), json(&check::Report::default())])
        .add_to(list, "ringfort-loadgen check --json");
    let replay = ReplaySummary { first_error: Some("ERR".to_owned()), ..ReplaySummary::default() };
    let paced = replay::Options { rate: Some(std::num::NonZeroU32::MIN), ..replay::Options::default() };
    Fields::of([document(paced, &replay), document(replay::Options::default(), &ReplaySummary::default())])
        .add_to(list, "ringfort-loadgen replay --json");
    add_timeline(list);
}

fn json(report: &impl Serialize) -> Json {
    serde_json::to_value(report).expect("a report is JSON")
}

fn document(setup: impl Serialize, results: &impl Serialize) -> Json {
    let known = Server { version: Some("1".to_owned()), user: Some("u".to_owned()), ..Server::default() };
    json(&Document { context: &Context::now(setup, vec![known, Server::default()]), results })
}

/// Options with the fields that the default ones leave out.
fn rich_options() -> Options {
    let mut options =
        Options { rate: Some(1.0), p99_max: Some(std::time::Duration::ZERO), ..Options::default() };
    options.workload.commands = Commands::Ycsb(Ycsb { letter: Letter::A, form: Form::Hash });
    options.workload.ttl_ms = Some(Span::of(1));
    options
}

fn comparison(rounds: Vec<Summary>) -> Comparison {
    let spread = Spread::default();
    let figures =
        |cpu_us| Figures { ops_per_second: spread, p50_us: spread, p99_us: spread, p999_us: spread, cpu_us };
    let target = |figures| Outcome {
        name: "a".to_owned(),
        address: "h:1".to_owned(),
        figures,
        errors: 0,
        latency: Latency::default(),
        latency_curve: rounds[0].latency_curve.clone(),
        rounds: rounds.clone(),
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
        order: Some(check::Order::default()),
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
