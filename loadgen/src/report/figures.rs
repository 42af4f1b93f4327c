//! Formats the figures of a run or a comparison. The terminal and the HTML report both show these texts.

use crate::compare::{Comparison, Figures, Outcome, Spread};
use ringfort_client::terminal::escape;
use ringfort_load::stats::{Latency, Reads};
use ringfort_load::{CommandSummary, Summary};
use ringfort_resp::counted;

/// Number of characters of a command that a table shows.
const NAME_CHARS_MAX: usize = 48;

/// A part of a report. The text of a server or a user in it is not escaped yet.
#[derive(Debug)]
pub(crate) enum Block {
    Line(String),
    /// A line that says why the measurement has failed.
    Problem(String),
    /// Rows of cells. The first row and the first column are headings.
    Table(Vec<Vec<String>>),
}

/// The figures of a run or a fill.
pub(crate) fn of_run(summary: &Summary) -> Vec<Block> {
    let Summary { operations, errors, broken, not_sent, seconds, ops_per_second, counts, .. } = summary;
    let failures = format!("errors {errors}, unanswered {broken}, not sent {not_sent}");
    let mut blocks = Vec::new();
    // Refusing a command is faster than executing it, so a rate of errors would mislead.
    if counts.has_mostly_failed() {
        let (succeeded, sent) = (operations - errors, operations + broken);
        let what = if sent == 0 {
            "nothing was sent".to_owned()
        } else {
            format!("mostly errors: {succeeded} of {sent} operations succeeded")
        };
        blocks.push(Block::Line(format!("{what} in {seconds:.2} s, so no rate is shown; {failures}")));
    } else {
        let operations = counted(operations, "operation");
        let Reads { hits, misses } = counts.reads;
        blocks.push(Block::Line(format!(
            "{operations} in {seconds:.2} s: {ops_per_second:.0} op/s; {failures}"
        )));
        blocks.push(Block::Line(latency_line(&summary.latency)));
        let hit_rate = counts.reads.hit_rate();
        blocks.extend(
            hit_rate.map(|rate| Block::Line(format!("hit rate {rate}: hits {hits}, misses {misses}"))),
        );
        if summary.commands.len() > 1 {
            blocks.push(commands_table(&summary.commands));
        }
        let cpu_us = summary.generator_cpu_us;
        blocks.push(Block::Line(format!("the load generator's own CPU: {cpu_us:.2} us per operation")));
    }
    if let Some(search) = &summary.search {
        let mut rows = vec![cells(["rate", "op/s", "p99 ms", "trial"])];
        rows.extend(search.trials.iter().map(|trial| {
            let verdict = if trial.passed { "passed" } else { "failed" };
            vec![
                trial.rate.to_string(),
                format!("{:.0}", trial.ops_per_second),
                ms(trial.p99_us),
                verdict.to_owned(),
            ]
        }));
        blocks.push(Block::Table(rows));
        blocks.extend(
            search.rate.map(|rate| Block::Line(format!("the highest rate that keeps the p99: {rate}/s"))),
        );
    }
    blocks.extend(summary.first_error.iter().map(|error| Block::Line(format!("first error: {error}"))));
    blocks.extend(summary.problems.iter().cloned().map(Block::Problem));
    blocks
}

fn latency_line(latency: &Latency) -> String {
    let Latency { mean_us, p50_us, p90_us, p99_us, p999_us, p9999_us, max_us } = *latency;
    let [mean, p50, p90, p99, p999, p9999, max] =
        [mean_us, p50_us, p90_us, p99_us, p999_us, p9999_us, max_us].map(ms);
    format!(
        "latency ms: mean {mean}, p50 {p50}, p90 {p90}, p99 {p99}, p99.9 {p999}, p99.99 {p9999}, max {max}"
    )
}

fn commands_table(commands: &[CommandSummary]) -> Block {
    let mut rows =
        vec![cells(["command", "op/s", "p50 ms", "p99 ms", "p99.9 ms", "errors", "hits", "misses"])];
    rows.extend(commands.iter().map(|command| {
        let Latency { p50_us, p99_us, p999_us, .. } = command.latency;
        let mut row = vec![shortened(&command.command), format!("{:.0}", command.ops_per_second)];
        row.extend([p50_us, p99_us, p999_us].map(ms));
        row.extend([command.errors, command.reads.hits, command.reads.misses].map(|count| count.to_string()));
        row
    }));
    Block::Table(rows)
}

/// The figures of a comparison: a column for each target and each ratio.
pub(crate) fn of_comparison(comparison: &Comparison) -> Vec<Block> {
    let mut headings = cells(["", "op/s", "p50 ms", "p99 ms", "p99.9 ms", "CPU us/op", "errors", "hit rate"]);
    let commands = comparison.targets.first().map_or(&[][..], compared_commands);
    for name in commands.iter().map(|command| shortened(&command.command)) {
        headings.extend([format!("{name}: p50 ms"), format!("{name}: p99 ms")]);
    }
    let mut columns = vec![headings];
    columns.extend(comparison.targets.iter().map(target_column));
    for ratio in comparison.ratios.iter().filter(|ratio| comparison.is_meaningful(ratio)) {
        columns.push(column(format!("{} / {}", ratio.of, ratio.to), &ratio.figures, 3, 1.0));
    }
    let row = |row| columns.iter().map(|column| column.get(row).cloned().unwrap_or_default()).collect();
    let mut blocks = vec![Block::Table((0..columns[0].len()).map(row).collect())];
    for Outcome { name, rounds, .. } in &comparison.targets {
        let error = rounds.iter().find_map(|round| round.first_error.as_ref());
        blocks.extend(error.map(|error| Block::Line(format!("{name}: first error: {error}"))));
        for (summary, round) in rounds.iter().zip(1..) {
            let problems = summary.problems.iter();
            blocks
                .extend(problems.map(|problem| Block::Problem(format!("{name}, round {round}: {problem}"))));
        }
    }
    blocks
}

/// The commands that get rows of their own: none unless there are several.
fn compared_commands(target: &Outcome) -> &[CommandSummary] {
    target
        .rounds
        .first()
        .map(|round| &round.commands[..])
        .filter(|commands| commands.len() > 1)
        .unwrap_or_default()
}

fn target_column(target: &Outcome) -> Vec<String> {
    let errors = target.errors.to_string();
    if target.failed_round().is_some() {
        return cells([&target.name, "mostly errors", "-", "-", "-", "-", &errors, "-"]);
    }
    let mut column = column(target.name.clone(), &target.figures, 0, 0.001);
    column.extend([errors, target.counts().reads.hit_rate().unwrap_or_else(|| "-".to_owned())]);
    for index in 0..compared_commands(target).len() {
        let latencies = || target.rounds.iter().map(|round| round.commands[index].latency);
        let p50 = Spread::of(latencies().map(|latency| latency.p50_us));
        let p99 = Spread::of(latencies().map(|latency| latency.p99_us));
        column.extend([p50, p99].map(|spread| spread_cell(spread, 3, 0.001)));
    }
    column
}

fn column(name: String, figures: &Figures<Spread>, digits: usize, latency_scale: f64) -> Vec<String> {
    let mut column = vec![name, spread_cell(figures.ops_per_second, digits, 1.0)];
    column.extend(
        [figures.p50_us, figures.p99_us, figures.p999_us].map(|us| spread_cell(us, 3, latency_scale)),
    );
    column.push(figures.cpu_us.map_or_else(|| "-".to_owned(), |cpu| spread_cell(cpu, digits.max(2), 1.0)));
    column
}

fn spread_cell(Spread { median, min, max }: Spread, digits: usize, scale: f64) -> String {
    format!("{:.digits$} ({:.digits$} - {:.digits$})", median * scale, min * scale, max * scale)
}

fn ms(us: f64) -> String {
    format!("{:.3}", us / 1000.0)
}

fn cells<const N: usize>(texts: [&str; N]) -> Vec<String> {
    texts.map(str::to_owned).into()
}

fn shortened(name: &str) -> String {
    match name.char_indices().nth(NAME_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &name[..end]),
        None => name.to_owned(),
    }
}

/// The lines for a terminal.
pub(crate) fn lines(blocks: &[Block]) -> Vec<String> {
    let lines = blocks.iter().flat_map(|block| match block {
        Block::Line(line) => vec![escape(line).to_string()],
        Block::Problem(line) => vec![format!("failed: {}", escape(line))],
        Block::Table(rows) => table_lines(rows),
    });
    lines.collect()
}

fn table_lines(rows: &[Vec<String>]) -> Vec<String> {
    let width =
        |column: usize| rows.iter().map(|row| escape(&row[column]).chars().count()).max().unwrap_or(0);
    let line = |row: &Vec<String>| {
        let padded =
            row.iter().enumerate().map(|(column, cell)| format!("{:1$}  ", escape(cell), width(column)));
        padded.collect::<String>().trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_column_has_medians_and_spreads() {
        let spread = |median| Spread { median, min: median / 2.0, max: median * 2.0 };
        let figures =
            Figures { ops_per_second: spread(1000.0), p50_us: spread(2000.0), ..Figures::default() };
        let cells = column("a".to_owned(), &figures, 0, 0.001);
        assert_eq!(cells[..3], ["a", "1000 (500 - 2000)", "2.000 (1.000 - 4.000)"]);
        assert_eq!(cells[5], "-", "CPU is not known");
    }
}
