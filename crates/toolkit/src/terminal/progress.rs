//! Shows the progress of long work: a bar on a terminal, a plain line every few seconds elsewhere, and one JSON object
//! per line with `--json`.
//!
//! The work has *phases*, each with its own counts of keys and bytes. Any thread may count, and a thread of this module
//! reports, so the display keeps moving while the work is blocked.
//!
//! The bar, the plain lines and warnings go to stderr. Results and JSON go to stdout, unless stdout carries data.

use std::io::IsTerminal as _;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use ringfort_net::system;
use ringfort_net::system::spawn_thread;
use serde_json::{Value, json};

use super::output::{self, bytes, grouped};
use super::waiting::Muted;

/// Number of steps of a full bar.
const STEPS: u64 = 1000;

/// The argument that selects the form of the output.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
#[group(id = "progress")]
pub struct Options {
    /// Print progress and the result as JSON, one object per line
    #[arg(long)]
    pub json: bool,
}

/// What the command uses stdout for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stdout {
    /// Results and JSON.
    Text,
    /// Data, such as a backup. All text goes to stderr.
    Data,
}

/// The count at which a phase is complete.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Total {
    /// So many keys.
    Keys(u64),
    /// So many bytes.
    Bytes(u64),
    /// An amount that shows only at the end.
    #[default]
    Unknown,
}

/// The display. Dropping it removes the bar.
pub struct Progress {
    shared: Arc<Shared>,
    /// The reporting thread, which ends when the sender is dropped.
    reporter: Option<(mpsc::Sender<()>, JoinHandle<()>)>,
    /// A program that reads JSON must not meet a line of text.
    _muted: Option<Muted>,
}

/// The keys and bytes of the current phase.
#[derive(Default)]
pub struct Counts {
    keys: AtomicU64,
    bytes: AtomicU64,
}

struct Shared {
    form: Form,
    stdout: Stdout,
    counts: Arc<Counts>,
    /// `None` between phases. The lock also keeps reports and messages in order.
    phase: Mutex<Option<Phase>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    Bar,
    Lines,
    Json,
}

#[derive(Debug, Default)]
struct Phase {
    name: &'static str,
    /// The bar, once it has been drawn. Dropping it clears its line.
    bar: Option<ProgressBar>,
    total: Total,
    started_us: u64,
    /// Text and JSON fields that describe the phase's state beyond its counts.
    detail: Option<(String, Value)>,
    /// A phase reports by itself.
    _muted: Muted,
}

/// A phase at one moment.
struct Report<'a> {
    phase: &'a Phase,
    keys: u64,
    bytes: u64,
    seconds: f64,
}

impl Counts {
    /// Counts further keys and bytes.
    pub fn add(&self, keys: u64, bytes: u64) {
        self.keys.fetch_add(keys, Relaxed);
        self.bytes.fetch_add(bytes, Relaxed);
    }
}

impl Progress {
    /// Starts a display, which shows nothing until the first [`phase`](Self::phase).
    pub fn new(options: Options, stdout: Stdout) -> Self {
        let is_terminal =
            std::io::stderr().is_terminal() && std::env::var("TERM").is_ok_and(|term| term != "dumb");
        let (form, interval_ms) = match (options.json, is_terminal) {
            (true, _) => (Form::Json, 1000),
            (false, true) => (Form::Bar, 100),
            (false, false) => (Form::Lines, 5000),
        };
        let shared = Arc::new(Shared { form, stdout, counts: Arc::default(), phase: Mutex::default() });
        let ((stop, stopped), reported) = (mpsc::channel(), shared.clone());
        let reporter = spawn_thread("progress", move || {
            while stopped.recv_timeout(Duration::from_millis(interval_ms)) == Err(RecvTimeoutError::Timeout) {
                reported.report();
            }
        });
        // Without the thread the work still runs, and its messages are still printed.
        Self {
            shared,
            reporter: reporter.ok().map(|reporter| (stop, reporter)),
            _muted: options.json.then(Muted::default),
        }
    }

    /// Starts a phase, such as `loading`, with both counts at 0.
    pub fn phase(&self, name: &'static str, total: Total) {
        let mut phase = self.shared.phase.lock();
        self.set(0, 0);
        *phase = Some(Phase { name, total, started_us: system::boot_us(), ..Phase::default() });
    }

    /// Ends the current phase and removes the bar. Nothing is reported until the next phase.
    pub fn end_phase(&self) {
        *self.shared.phase.lock() = None;
    }

    /// Whether messages are printed as JSON.
    pub fn is_json(&self) -> bool {
        self.shared.form == Form::Json
    }

    /// Whether the current phase has this name.
    pub fn is_in(&self, name: &str) -> bool {
        self.shared.phase.lock().as_ref().is_some_and(|phase| phase.name == name)
    }

    /// Adds to the counts of the current phase.
    pub fn add(&self, keys: u64, bytes: u64) {
        self.shared.counts.add(keys, bytes);
    }

    /// The counts, for a thread that cannot borrow the display.
    pub fn counts(&self) -> Arc<Counts> {
        self.shared.counts.clone()
    }

    /// Replaces the counts of the current phase.
    pub fn set(&self, keys: u64, bytes: u64) {
        self.shared.counts.keys.store(keys, Relaxed);
        self.shared.counts.bytes.store(bytes, Relaxed);
    }

    /// Describes the current phase's state, such as a lag. `text` takes the place of the rate and the time left, and
    /// the fields of the object `fields` are added to the JSON reports.
    pub fn detail(&self, text: String, fields: Value) {
        if let Some(phase) = &mut *self.shared.phase.lock() {
            phase.detail = Some((text, fields));
        }
    }

    /// Prints a result: `text`, or with `--json` the object `fields` with `event` and the text added.
    pub fn say(&self, event: &str, text: &str, fields: Value) {
        self.shared.message(event, text, fields, self.shared.stdout == Stdout::Text);
    }

    /// Prints `warning: ` and `text` on stderr, or with `--json` the event `warning`.
    pub fn warn(&self, text: &str) {
        match self.shared.form {
            Form::Json => self.say("warning", text, json!({})),
            _ => self.shared.message("warning", &format!("warning: {text}"), Value::Null, false),
        }
    }

    /// Ends the current phase, removes the bar, and prints the final result as the event `done`.
    pub fn finish(&self, text: &str, fields: Value) {
        self.end_phase();
        self.say("done", text, fields);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some((stop, reporter)) = self.reporter.take() {
            drop(stop);
            let _ = reporter.join();
        }
    }
}

impl Shared {
    fn report(&self) {
        let mut phase = self.phase.lock();
        let Some(phase) = &mut *phase else { return };
        if self.form == Form::Bar {
            phase.bar.get_or_insert_with(|| ProgressBar::new(STEPS).with_prefix(phase.name));
        }
        let seconds = system::boot_us().saturating_sub(phase.started_us) as f64 / 1e6;
        let report = Report {
            phase,
            keys: self.counts.keys.load(Relaxed),
            bytes: self.counts.bytes.load(Relaxed),
            seconds,
        };
        match self.form {
            Form::Bar => phase.bar.iter().for_each(|bar| report.draw(bar)),
            Form::Lines => output::err(&report.line()),
            Form::Json => self.print_json(&report.json()),
        }
    }

    fn message(&self, event: &str, text: &str, fields: Value, to_stdout: bool) {
        let phase = self.phase.lock();
        let print = || if to_stdout { _ = output::out(text) } else { output::err(text) };
        match (self.form, phase.as_ref().and_then(|phase| phase.bar.as_ref())) {
            (Form::Bar, Some(bar)) => bar.suspend(print),
            (Form::Bar | Form::Lines, _) => print(),
            (Form::Json, _) => self.print_json(&merged(json!({ "event": event, "message": text }), &fields)),
        }
    }

    fn print_json(&self, object: &Value) {
        output::relay(object.to_string().as_bytes(), self.stdout == Stdout::Data);
    }
}

impl Report<'_> {
    /// Returns the completed part of the phase, from 0 to 1, if its total is known.
    fn fraction(&self) -> Option<f64> {
        let (done, total) = match self.phase.total {
            Total::Keys(total) => (self.keys, total),
            Total::Bytes(total) => (self.bytes, total),
            Total::Unknown => return None,
        };
        Some(if done < total { done as f64 / total as f64 } else { 1.0 })
    }

    fn seconds_left(&self) -> Option<u64> {
        let fraction = self.fraction().filter(|fraction| *fraction > 0.0)?;
        Some((self.seconds * (1.0 - fraction) / fraction).ceil() as u64)
    }

    fn per_second(&self, count: u64) -> u64 {
        (count as f64 / self.seconds.max(0.001)) as u64
    }

    /// Formats the counts, as in `1,200 keys, 1.5 MiB, 600 keys/s, 6 s left`.
    fn counts(&self) -> String {
        let size = bytes(self.bytes);
        let counts = match self.keys {
            0 => size,
            1 => format!("1 key, {size}"),
            keys => format!("{} keys, {size}", grouped(keys)),
        };
        if let Some((detail, _)) = &self.phase.detail {
            return if self.keys == 0 && self.bytes == 0 {
                detail.clone()
            } else {
                format!("{counts}, {detail}")
            };
        }
        // For a few large keys, the bytes say more.
        let rate = match self.per_second(self.keys) {
            0..10 => format!("{}/s", bytes(self.per_second(self.bytes))),
            keys => format!("{} keys/s", grouped(keys)),
        };
        match self.seconds_left() {
            Some(left) => format!("{counts}, {rate}, {} left", duration(left as f64)),
            None => format!("{counts}, {rate}"),
        }
    }

    fn line(&self) -> String {
        match self.fraction() {
            Some(fraction) => {
                format!("{}: {} %, {}", self.phase.name, (fraction * 100.0) as u64, self.counts())
            }
            None => format!("{}: {}", self.phase.name, self.counts()),
        }
    }

    fn json(&self) -> Value {
        let report = json!({
            "event": "progress",
            "phase": self.phase.name,
            "keys": self.keys,
            "bytes": self.bytes,
            "keys_per_second": self.per_second(self.keys),
            "bytes_per_second": self.per_second(self.bytes),
            "percent": self.fraction().map(|fraction| (fraction * 100.0) as u64),
            "seconds": self.seconds as u64,
            "seconds_left": self.seconds_left(),
        });
        merged(report, self.phase.detail.as_ref().map_or(&Value::Null, |(_, fields)| fields))
    }

    fn draw(&self, bar: &ProgressBar) {
        let fraction = self.fraction();
        let template = if fraction.is_some() {
            "{prefix} [{bar:20}] {wide_msg}"
        } else {
            "{prefix} {spinner} {wide_msg}"
        };
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style.progress_chars("=> ").tick_chars("-\\|/ "));
        }
        bar.set_message(self.counts());
        bar.set_position((fraction.unwrap_or(0.0) * STEPS as f64) as u64);
        bar.tick();
    }
}

/// Adds the fields of the object `more` to the object `object`.
fn merged(mut object: Value, more: &Value) -> Value {
    if let (Some(fields), Some(more)) = (object.as_object_mut(), more.as_object()) {
        fields.extend(more.clone());
    }
    object
}

/// Formats a time such as `0.4 s`, `12 s`, `3 min 20 s` or `2 h 5 min`.
pub fn duration(seconds: f64) -> String {
    match seconds as u64 {
        0..10 if seconds.fract() != 0.0 => format!("{seconds:.1} s"),
        whole @ 0..60 => format!("{whole} s"),
        whole @ 60..3600 => format!("{} min {} s", whole / 60, whole % 60),
        whole => format!("{} h {} min", whole / 3600, whole / 60 % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after_2_s(phase: &Phase, keys: u64) -> Report<'_> {
        Report { phase, keys, bytes: 3 << 19, seconds: 2.0 }
    }

    fn loading(total: Total) -> Phase {
        Phase { name: "loading", total, ..Phase::default() }
    }

    #[test]
    fn a_line_has_keys_bytes_rate_and_time_left() {
        let line = |total, keys| after_2_s(&loading(total), keys).line();
        assert_eq!(line(Total::Keys(4800), 1200), "loading: 25 %, 1,200 keys, 1.5 MiB, 600 keys/s, 6 s left");
        assert_eq!(line(Total::Bytes(3 << 20), 0), "loading: 50 %, 1.5 MiB, 768.0 KiB/s, 2 s left");
        assert_eq!(line(Total::Unknown, 1200), "loading: 1,200 keys, 1.5 MiB, 600 keys/s");
        assert_eq!(line(Total::Keys(0), 1), "loading: 100 %, 1 key, 1.5 MiB, 768.0 KiB/s, 0 s left");
    }

    #[test]
    fn a_detail_replaces_the_rate_and_joins_the_json() {
        let phase = Phase {
            detail: Some(("lag 7 B".to_owned(), json!({ "lag_bytes": 7 }))),
            ..loading(Total::Unknown)
        };
        assert_eq!(after_2_s(&phase, 10).line(), "loading: 10 keys, 1.5 MiB, lag 7 B");
        let json = after_2_s(&phase, 10).json();
        assert_eq!(
            [&json["lag_bytes"], &json["keys_per_second"], &json["percent"]],
            [&json!(7), &json!(5), &Value::Null]
        );
    }

    #[test]
    fn times_read_well() {
        assert_eq!([0.42, 12.7, 200.0, 7500.0].map(duration), ["0.4 s", "12 s", "3 min 20 s", "2 h 5 min"]);
    }
}
