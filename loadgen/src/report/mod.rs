//! Renders a self-contained HTML report: the figures, latency by percentile, and throughput and latency over time.

mod chart;
mod context;
pub(crate) mod figures;

use std::fmt::Write as _;

use crate::compare::{self, Comparison};
use chart::{Axis, Chart, Line, Unit};
use figures::Block;
use ringfort_load::stats::Point;
use ringfort_load::timeline::Row;
use ringfort_load::{Options, Summary};

pub use context::{Context, Document, Server};

/// Maximum number of points in a time series. Beyond it, adjacent rows are merged.
const POINTS_MAX: usize = 600;
/// Number of series colours in the style sheet.
const COLOURS: usize = 6;
/// Width and height of a full-width chart. `HALF` is for two side by side, and `NARROW` for a phone.
const WIDE: (f64, f64) = (960.0, 300.0);
const HALF: (f64, f64) = (470.0, 280.0);
const NARROW: (f64, f64) = (360.0, 260.0);
/// The percentile axis extends at least to this fraction, which is the 90th percentile.
const BEYOND_MAX: f64 = 0.1;

/// Renders the report of one run. `title` describes the workload.
pub(crate) fn of_run(context: &Context<Options>, title: &str, summary: &Summary) -> String {
    let name = context.servers.first().map_or("", |server| &server.address);
    let series = [Series { name, curve: &summary.latency_curve, runs: vec![summary] }];
    let head = head(context, &format!("Load: {title}"), &figures::of_run(summary));
    [head, charts(&series), notes(&context.setup, &series)].concat()
}

/// Renders the report of a comparison. `title` describes the workload.
pub(crate) fn of_comparison(
    context: &Context<compare::Options>,
    title: &str,
    comparison: &Comparison,
) -> String {
    let series: Vec<_> = comparison
        .targets
        .iter()
        .map(|target| Series {
            name: &target.name,
            curve: &target.latency_curve,
            runs: target.rounds.iter().collect(),
        })
        .collect();
    let head = head(context, &format!("Comparison: {title}"), &figures::of_comparison(comparison));
    [head, charts(&series), notes(&context.setup.load, &series)].concat()
}

/// The data of one target.
#[derive(Debug)]
struct Series<'a> {
    name: &'a str,
    curve: &'a [Point],
    runs: Vec<&'a Summary>,
}

impl Series<'_> {
    /// Concatenates the rows of all rounds on one time axis, without the pauses between rounds.
    fn rows(&self) -> Vec<Row> {
        let mut before = 0.0;
        let mut rows = Vec::new();
        for run in &self.runs {
            rows.extend(run.timeline.iter().map(|row| Row { at_s: before + row.at_s, ..*row }));
            before = rows.last().map_or(before, |row| row.at_s);
        }
        rows.chunks(rows.len().div_ceil(POINTS_MAX).max(1)).map(joined).collect()
    }

    /// The times at which one round ends and the next starts.
    fn ends(&self) -> Vec<f64> {
        let mut at = 0.0;
        let lengths = self.runs.iter().map(|run| run.timeline.last().map_or(0.0, |row| row.at_s));
        let mut ends: Vec<f64> = lengths
            .map(|length| {
                at += length;
                at
            })
            .collect();
        ends.pop();
        ends
    }
}

/// Merges consecutive rows into one. Counts are summed, and each latency is the maximum.
fn joined(rows: &[Row]) -> Row {
    let mut joined = rows.last().copied().unwrap_or_default();
    for row in rows.iter().rev().skip(1) {
        joined.seconds += row.seconds;
        joined.operations += row.operations;
        joined.succeeded += row.succeeded;
        joined.errors += row.errors;
        joined.p50_us = joined.p50_us.max(row.p50_us);
        joined.p99_us = joined.p99_us.max(row.p99_us);
        joined.max_us = joined.max_us.max(row.max_us);
    }
    joined
}

/// Renders the start of a page, up to its figures.
fn head<S>(context: &Context<S>, title: &str, figures: &[Block]) -> String {
    let mut html = format!(
        "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n<meta name=\"viewport\" \
         content=\"width=device-width, initial-scale=1\">\n<title>{title}</title>\n<style>\n{}</style>\n<h1>{title}</h1>\n",
        include_str!("page.css"),
        title = escape(title),
    );
    let _ = write!(html, "<p>{}, ringfort-loadgen {}", context.date, context.version);
    for Server { address, version, .. } in &context.servers {
        let _ = write!(
            html,
            "<br>{}: {}",
            escape(address),
            escape(version.as_deref().unwrap_or("unknown version"))
        );
    }
    html.push_str("</p>\n");
    for block in figures {
        let _ = match block {
            Block::Line(line) => writeln!(html, "<p class=\"figures\">{}</p>", escape(line)),
            Block::Problem(line) => writeln!(html, "<p class=\"bad\">{}</p>", escape(line)),
            Block::Table(rows) => {
                writeln!(html, "<div class=\"scroll\"><table>\n{}</table></div>", table_rows(rows))
            }
        };
    }
    html
}

fn table_rows(rows: &[Vec<String>]) -> String {
    let mut html = String::new();
    for (row, cells) in rows.iter().enumerate() {
        html.push_str("<tr>");
        for (column, cell) in cells.iter().enumerate() {
            let tag = if row == 0 || column == 0 { "th" } else { "td" };
            let _ = write!(html, "<{tag}>{}</{tag}>", escape(cell));
        }
        html.push_str("</tr>\n");
    }
    html
}

fn charts(series: &[Series<'_>]) -> String {
    let rows: Vec<_> = series.iter().map(Series::rows).collect();
    let mut html = "<h2>Latency by percentile</h2>\n".to_owned();
    html.push_str(&legend(series));
    html.push_str(&drawn(&percentiles(series), "wide", WIDE));
    html.push_str("<h2>Throughput over time</h2>\n");
    html.push_str(&legend(series));
    html.push_str(&drawn(&throughput(series, &rows), "wide", WIDE));
    html.push_str("<h2>Latency over time</h2>\n");
    html.push_str(&latencies(series, &rows));
    html
}

/// Renders the legend of target names and colours. Empty if there is only one target.
fn legend(series: &[Series<'_>]) -> String {
    if series.len() < 2 {
        return String::new();
    }
    let mut html = "<ul class=\"legend\">".to_owned();
    for (n, series) in series.iter().enumerate() {
        let _ = write!(html, "<li>{}{}</li>", swatch(&colour(n)), escape(series.name));
    }
    html.push_str("</ul>\n");
    html
}

fn swatch(class: &str) -> String {
    format!(
        "<svg viewBox=\"0 0 30 10\" aria-hidden=\"true\"><path class=\"line {class}\" d=\"M1 5H29\"/></svg>"
    )
}

fn colour(n: usize) -> String {
    format!("s{}", n % COLOURS)
}

/// Renders a chart in two widths. The style sheet shows the one that fits.
fn drawn(chart: &Chart, class: &str, (width, height): (f64, f64)) -> String {
    format!("{}\n{}\n", chart.svg(class, width, height), chart.svg("narrow", NARROW.0, NARROW.1))
}

fn percentiles(series: &[Series<'_>]) -> Chart {
    let points = || series.iter().flat_map(|series| series.curve);
    let rarest = points().map(|point| point.beyond).fold(BEYOND_MAX, f64::min);
    Chart {
        label: "Latency by percentile, both axes logarithmic".to_owned(),
        x: Axis { unit: Unit::Beyond, min: 1.0, max: rarest, title: "percentile" },
        y: Axis::latency(points().map(|point| point.us)),
        lines: series
            .iter()
            .enumerate()
            .map(|(n, series)| Line {
                class: colour(n),
                parts: vec![series.curve.iter().map(|point| (point.beyond, point.us)).collect()],
            })
            .collect(),
        bands: Vec::new(),
        marks: Vec::new(),
    }
}

/// Successful operations per second in a row.
fn rate(row: &Row) -> f64 {
    row.succeeded as f64 / row.seconds.max(1e-9)
}

fn throughput(series: &[Series<'_>], rows: &[Vec<Row>]) -> Chart {
    let lines = rows.iter().enumerate().map(|(n, rows)| {
        // Plot each row at the middle of its interval.
        let points = rows.iter().map(|row| (row.at_s - row.seconds / 2.0, rate(row))).collect();
        Line { class: colour(n), parts: vec![points] }
    });
    Chart {
        label: "Successful operations per second over time".to_owned(),
        x: time(rows.iter().flatten()),
        y: Axis::rate(rows.iter().flatten().map(rate)),
        lines: lines.collect(),
        bands: if rows.len() == 1 {
            rows.first().map_or_else(Vec::new, |rows| outages(rows))
        } else {
            Vec::new()
        },
        marks: series.first().map_or_else(Vec::new, Series::ends),
    }
}

fn time<'a>(rows: impl Iterator<Item = &'a Row>) -> Axis {
    let max = rows.map(|row| row.at_s).fold(0.1, f64::max);
    Axis { unit: Unit::Seconds, min: 0.0, max, title: "time" }
}

/// Returns the time ranges in which nothing succeeded, merging adjacent rows.
fn outages(rows: &[Row]) -> Vec<(f64, f64)> {
    let mut outages: Vec<(f64, f64)> = Vec::new();
    for row in rows.iter().filter(|row| row.is_outage()) {
        let begin = row.at_s - row.seconds;
        match outages.last_mut() {
            Some((_, end)) if begin - *end < 1e-6 => *end = row.at_s,
            _ => outages.push((begin, row.at_s)),
        }
    }
    outages
}

/// Renders one chart of latency over time for each target, all with the same axes.
fn latencies(series: &[Series<'_>], rows: &[Vec<Row>]) -> String {
    let has_outages = rows.iter().flatten().any(Row::is_outage);
    let mut html = "<ul class=\"legend\">".to_owned();
    for Kind { class, name, .. } in LATENCIES {
        let _ = write!(html, "<li>{}{name}</li>", swatch(&format!("ink {class}")));
    }
    if has_outages {
        html.push_str("<li><span class=\"box\"></span>nothing succeeded</li>");
    }
    html.push_str("</ul>\n");
    let is_alone = series.len() == 1;
    if !is_alone {
        html.push_str("<div class=\"side\">\n");
    }
    for (n, (series, own)) in series.iter().zip(rows).enumerate() {
        let chart = Chart {
            label: format!(
                "Latency of {} over time: median, 99th percentile, longest; logarithmic",
                series.name
            ),
            x: time(rows.iter().flatten()),
            y: Axis::latency(
                rows.iter()
                    .flatten()
                    .flat_map(|row| [row.p50_us, row.max_us])
                    .collect::<Vec<_>>()
                    .into_iter(),
            ),
            lines: LATENCIES
                .map(|Kind { class, of, .. }| Line {
                    class: format!("{} {class}", colour(n)),
                    parts: parts(own, of),
                })
                .into(),
            bands: outages(own),
            marks: series.ends(),
        };
        if is_alone {
            html.push_str(&drawn(&chart, "wide", WIDE));
        } else {
            let _ = write!(
                html,
                "<div><h3>{}</h3>\n{}</div>\n",
                escape(series.name),
                drawn(&chart, "half", HALF)
            );
        }
    }
    if !is_alone {
        html.push_str("</div>\n");
    }
    html
}

/// One of the lines in a chart of latency over time.
struct Kind {
    class: &'static str,
    name: &'static str,
    of: fn(&Row) -> f64,
}

const LATENCIES: [Kind; 3] = [
    Kind { class: "p50", name: "median", of: |row| row.p50_us },
    Kind { class: "p99", name: "99th percentile", of: |row| row.p99_us },
    Kind { class: "max", name: "longest", of: |row| row.max_us },
];

/// Builds the segments of a line, with a gap at each row in which nothing was answered or waited.
fn parts(rows: &[Row], of: fn(&Row) -> f64) -> Vec<Vec<(f64, f64)>> {
    let point = |row: &Row| (row.at_s - row.seconds / 2.0, of(row));
    let parts = rows.split(|row| row.max_us == 0.0);
    parts.filter(|part| !part.is_empty()).map(|part| part.iter().map(point).collect()).collect()
}

fn notes(options: &Options, series: &[Series<'_>]) -> String {
    let is_open = options.rate.is_some() || options.p99_max.is_some();
    let mut html = "<h2>How it was measured</h2>\n<p>".to_owned();
    html.push_str(if is_open {
        "Open loop: requests are sent on schedule whether or not replies have arrived. Latency counts from the scheduled time, so \
         a stall shows in full."
    } else {
        "Closed loop: each client waits for the replies to a batch before it sends the next. Latency counts from the write of the \
         batch. It omits the requests that a slow server prevented from being sent."
    });
    html.push_str(
        " A request without a reply counts as waiting until two seconds after the end. In the charts over time, an operation \
         counts when its reply arrives, and its wait also counts while it lasts.</p>\n",
    );
    if series.len() > 1 {
        html.push_str(
            "<p>The targets received the same load in turn; thin vertical lines mark the ends of rounds. The table has \
             medians over the rounds, with their minimum and maximum. The chart of percentiles covers all rounds together.</p>\n",
        );
    }
    html
}

/// Escapes text for HTML. A browser obeys bidirectional marks as a terminal does, so those are escaped too.
fn escape(text: &str) -> String {
    ringfort_client::terminal::escape(text)
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(at_s: f64, operations: u64) -> Row {
        let [p50_us, p99_us, max_us] = if operations > 0 { [100.0, 200.0, 300.0] } else { [0.0; 3] };
        Row {
            at_s,
            seconds: 1.0,
            operations,
            succeeded: operations,
            p50_us,
            p99_us,
            max_us,
            ..Row::default()
        }
    }

    fn summary(rows: &[Row]) -> Summary {
        let mut summary = Summary { timeline: rows.to_vec(), ..Summary::default() };
        summary.counts.record(100_000, 10);
        summary.latency = summary.counts.latency();
        summary.latency_curve = summary.counts.curve();
        summary
    }

    #[test]
    fn a_report_needs_nothing_but_itself() {
        let mut summary = summary(&[row(1.0, 5), row(2.0, 0), row(3.0, 5)]);
        summary.first_error = Some("ERR <script>".to_owned());
        let html = of_run(&Context::now(Options::default(), Vec::new()), "get \"quoted\" & <b>", &summary);
        assert!(
            html.starts_with("<!doctype html>") && html.contains("get &quot;quoted&quot; &amp; &lt;b&gt;")
        );
        assert!(html.contains("ERR &lt;script&gt;"));
        for outside in ["http:", "https:", "src=", "@import", "url(", "<script"] {
            assert!(!html.contains(outside), "{outside}");
        }
        assert_eq!(html.matches("class=\"band\"").count(), 4, "two charts over time, in two widths");
        assert_eq!(html.matches("<svg class=\"wide\"").count(), 3);
        assert!(!html.contains("NaN") && !html.contains("inf"), "{html}");
    }

    #[test]
    fn an_empty_run_has_a_report_too() {
        let html = of_run(&Context::now(Options::default(), Vec::new()), "get", &Summary::default());
        assert!(!html.contains("NaN") && !html.contains("inf"), "{html}");
    }

    #[test]
    fn rounds_follow_each_other_and_long_runs_are_drawn_together() {
        let (first, second) = (summary(&[row(1.0, 5), row(2.0, 5)]), summary(&[row(1.0, 7)]));
        let mut series = Series { name: "a", curve: &first.latency_curve, runs: vec![&first, &second] };
        let places: Vec<_> = series.rows().iter().map(|row| (row.at_s, row.operations)).collect();
        assert_eq!(places, [(1.0, 5), (2.0, 5), (3.0, 7)]);
        assert_eq!(series.ends(), [2.0]);

        let long: Vec<_> = (1..=1500).map(|n| row(f64::from(n), 2)).collect();
        let long = summary(&long);
        series.runs = vec![&long];
        let rows = series.rows();
        assert_eq!((rows.len(), rows[0].operations, rows[0].at_s), (500, 6, 3.0));
        assert!((rows[0].seconds - 3.0).abs() < 1e-9);
    }

    #[test]
    fn outages_are_one_while_they_last_and_break_lines() {
        let rows = [row(1.0, 5), row(2.0, 0), row(3.0, 0), row(4.0, 5), row(5.0, 0)];
        assert_eq!(outages(&rows), [(1.0, 3.0), (4.0, 5.0)]);
        assert_eq!(parts(&rows, |row| row.p50_us), [vec![(0.5, 100.0)], vec![(3.5, 100.0)]]);
    }
}
