//! Metrics as text for Prometheus (exposition format 0.0.4): the writer, and what nodes and proxies have in common.
//!
//! Names start with `ringfort_`, include their unit (`_seconds`, `_bytes`), and end with `_total` if they only grow.
//! That ending makes a metric a counter, and any other a gauge.

use crate::clients::Clients;
use crate::counters::PortCounters;
use crate::stats::{CommandSnapshot, Histogram, bucket_end_us};
use core::fmt::{Display, Write as _};
use ringfort_wire::counters::{Port, Table};

/// The media type of the text.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Upper bound of a histogram's first bucket, µs. Each further bound is twice the previous one.
const SHORTEST_US: u64 = 16;

/// The counters of one node, port or database.
#[derive(Debug)]
pub struct Labelled<'a, T> {
    /// The name and value of the label that tells them from the others of their table.
    pub label: Option<(&'a str, &'a str)>,
    /// The kind of port whose rows are shown.
    pub port: Port,
    /// The values.
    pub counters: T,
}

/// Writes the text: each [`Exposition::family`] is followed by its samples.
#[derive(Debug, Default)]
pub struct Exposition {
    text: String,
    name: &'static str,
}

impl Exposition {
    /// Starts a family of counters or gauges. `help` must be a single line.
    pub fn family(&mut self, name: &'static str, help: &str) {
        self.start(name, if name.ends_with("_total") { "counter" } else { "gauge" }, help);
    }

    /// Starts a family of histograms.
    pub fn histograms(&mut self, name: &'static str, help: &str) {
        self.start(name, "histogram", help);
    }

    /// Writes a sample of the current family. Label values are not escaped, so they must not contain quotes,
    /// backslashes or newlines.
    pub fn sample(&mut self, labels: &[(&str, &str)], value: impl Display) {
        self.line("", labels, value);
    }

    /// Writes families with a single unlabelled sample, given the name, the value and the help text of each.
    pub fn singles(&mut self, metrics: &[(&'static str, &dyn Display, &str)]) {
        for (name, value, help) in metrics {
            self.family(name, help);
            self.sample(&[], value);
        }
    }

    /// Writes the metrics of a table of counters, with a sample for each of `sets`.
    pub fn table<T: Table>(&mut self, sets: &[Labelled<'_, T>]) {
        for (at, row) in T::ROWS.iter().enumerate() {
            let Some(name) = row.metric else { continue };
            if name != self.name {
                self.family(name, row.help);
            }
            for set in sets.iter().filter(|set| row.is_shown_at(set.port)) {
                let labels = Vec::from_iter(set.label.into_iter().chain(row.label));
                self.sample(&labels, set.counters.values().nth(at).expect("each row has a value"));
            }
        }
    }

    /// Writes a histogram of the current family. `micros` is the sum of its durations.
    pub fn histogram(&mut self, labels: &[(&str, &str)], histogram: &Histogram, micros: u64) {
        let mut count = 0;
        let mut end_us = SHORTEST_US;
        for (bucket, in_bucket) in histogram.buckets.iter().enumerate() {
            count += in_bucket;
            if bucket_end_us(bucket) == Some(end_us) {
                let end = seconds(end_us).to_string();
                self.line("_bucket", &[labels, &[("le", &end)]].concat(), count);
                end_us *= 2;
            }
        }
        self.line("_bucket", &[labels, &[("le", "+Inf")]].concat(), count);
        self.line("_sum", labels, seconds(micros));
        self.line("_count", labels, count);
    }

    /// Returns the finished text.
    pub fn finish(self) -> String {
        self.text
    }

    fn start(&mut self, name: &'static str, kind: &str, help: &str) {
        self.name = name;
        self.push(format_args!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
    }

    fn line(&mut self, suffix: &str, labels: &[(&str, &str)], value: impl Display) {
        let name = self.name;
        self.push(format_args!("{name}{suffix}"));
        for (i, (name, label)) in labels.iter().enumerate() {
            debug_assert!(!label.contains(['"', '\\', '\n']), "{label} would need escapes");
            self.push(format_args!("{}{name}=\"{label}\"", if i == 0 { '{' } else { ',' }));
        }
        self.push(format_args!("{} {value}\n", if labels.is_empty() { "" } else { "}" }));
    }

    fn push(&mut self, text: core::fmt::Arguments<'_>) {
        self.text.write_fmt(text).expect("a String takes every write");
    }
}

fn seconds(us: u64) -> f64 {
    us as f64 / 1e6
}

/// Writes the metrics that every process has: version, uptime, memory and map epoch.
pub fn write_process(role: &str, uptime_s: u64, epoch: u64, out: &mut Exposition) {
    out.family("ringfort_build_info", "Version and role of the process; always 1.");
    out.sample(&[("version", env!("CARGO_PKG_VERSION")), ("role", role)], 1);
    let resident_bytes = crate::platform::process_usage().rss_bytes;
    out.singles(&[
        ("ringfort_uptime_seconds", &uptime_s, "Time since the start of the process."),
        ("ringfort_resident_memory_bytes", &resident_bytes, "Memory of the process that is in RAM."),
        ("ringfort_cluster_epoch", &epoch, "Version of the cluster map that the process knows; 0 is none."),
    ]);
}

/// Writes the metrics of the Redis client ports.
pub fn write_clients(ports: &[(Port, &Clients)], out: &mut Exposition) {
    let label = |port| ("port", if port == Port::Cluster { "node" } else { "proxy" });
    out.table(&Vec::from_iter(ports.iter().map(|&(port, clients)| Labelled {
        label: Some(label(port)),
        port,
        counters: PortCounters::of(clients),
    })));
    let totals = Vec::from_iter(ports.iter().map(|(port, clients)| (label(*port), clients.totals())));
    let commands: Vec<([_; 2], &CommandSnapshot)> = totals
        .iter()
        .flat_map(|(port, seen)| seen.used().map(|(spec, counts)| ([*port, ("command", spec.name)], counts)))
        .collect();
    out.family("ringfort_command_errors_total", "Commands that were executed and answered with an error.");
    commands.iter().for_each(|(labels, counts)| out.sample(labels, counts.failed));
    out.family("ringfort_command_rejections_total", "Commands that were refused before they were executed.");
    commands.iter().for_each(|(labels, counts)| out.sample(labels, counts.rejected));
    out.histograms(
        "ringfort_command_duration_seconds",
        "Time from the decoding of a command to its answer; its count is the number of commands.",
    );
    commands.iter().for_each(|(labels, counts)| out.histogram(labels, &counts.latency, counts.micros));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_follow_their_family() {
        let mut out = Exposition::default();
        out.singles(&[("ringfort_a_total", &7, "As.")]);
        out.histograms("ringfort_b_seconds", "Bs.");
        let mut histogram = Histogram::default();
        for us in [3, 15, 16, 31, 100_000_000] {
            histogram.record(us);
        }
        out.histogram(&[("command", "get")], &histogram, 100_000_065);
        let text = out.finish();
        let start = "# HELP ringfort_a_total As.\n# TYPE ringfort_a_total counter\nringfort_a_total 7\n\
                     # HELP ringfort_b_seconds Bs.\n# TYPE ringfort_b_seconds histogram\n\
                     ringfort_b_seconds_bucket{command=\"get\",le=\"0.000016\"} 2\n\
                     ringfort_b_seconds_bucket{command=\"get\",le=\"0.000032\"} 4\n";
        assert!(text.starts_with(start), "{text}");
        let end = "ringfort_b_seconds_bucket{command=\"get\",le=\"16.777216\"} 4\n\
                   ringfort_b_seconds_bucket{command=\"get\",le=\"+Inf\"} 5\n\
                   ringfort_b_seconds_sum{command=\"get\"} 100.000065\n\
                   ringfort_b_seconds_count{command=\"get\"} 5\n";
        assert!(text.ends_with(end), "{text}");
    }

    #[test]
    fn this_process_has_memory() {
        let mut out = Exposition::default();
        write_process("node", 0, 0, &mut out);
        let text = out.finish();
        let bytes = text.lines().find_map(|line| line.strip_prefix("ringfort_resident_memory_bytes "));
        assert!(bytes.unwrap().parse::<u64>().unwrap() > 1 << 20, "{text}");
    }
}
