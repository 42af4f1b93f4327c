//! The process's log: text or JSON lines on stderr, with levels that can be changed at run time (RINGFORT LOG).
//!
//! The *levels* are a comma-separated filter such as `info,ringfort::shard=debug`. One of [`LEVELS`] alone applies to
//! everything, and `MODULE=LEVEL` to a module and its children. The longest matching module wins.
//!
//! A JSON line is one object with `timestamp`, `level`, `target` (the module), `message`, and the fields of the event.

pub(crate) mod output;
mod target;

pub use output::LogDeferral;
pub use target::LogTarget;

use parking_lot::Mutex;
use std::fs::File;
use std::io::IsTerminal as _;
use std::sync::OnceLock;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer, Registry, fmt, reload};

/// The default levels.
pub const LEVELS_DEFAULT: &str = "info";

/// Longest text of levels, bytes.
const LEVELS_BYTES_MAX: usize = 1024;

/// The levels, from the fewest lines to the most.
const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

/// The form of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Format {
    /// For people.
    #[default]
    Text,
    /// For programs: one object.
    Json,
}

impl Format {
    /// The format of this name, `text` or `json`.
    pub fn parse(name: &str) -> Option<Self> {
        match name {
            "text" => Some(Self::Text),
            "json" => Some(Self::Json),
            _ => None,
        }
    }

    /// The format's name, as [`Format::parse`] accepts it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Json => "json",
        }
    }
}

/// The log, once it is started.
#[derive(Debug)]
struct Log {
    format: Format,
    filter: reload::Handle<Targets, Registry>,
    levels: Mutex<String>,
}

static LOG: OnceLock<Log> = OnceLock::new();

static FILE: OnceLock<File> = OnceLock::new();

/// Sends the log to `file` instead of stderr. Call it before [`start`].
pub fn set_file(file: File) {
    FILE.get_or_init(|| file);
}

/// Starts the log of this process. Only the first call counts.
///
/// # Errors
/// `levels` is invalid. The message explains the syntax.
pub fn start(format: Format, levels: &str) -> Result<(), String> {
    let (filter, handle) = reload::Layer::new(targets(levels)?);
    let is_coloured = FILE.get().is_none()
        && std::io::stderr().is_terminal()
        && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    // Turn off internal errors: reporting a failed write panics if stderr is gone, as after `kill -9` of the parent.
    let lines =
        fmt::layer().with_writer(|| &output::OUTPUT).with_ansi(is_coloured).log_internal_errors(false);
    let lines = match format {
        Format::Text => lines.boxed(),
        Format::Json => {
            lines.json().flatten_event(true).with_current_span(false).with_span_list(false).boxed()
        }
    };
    if tracing_subscriber::registry().with(filter).with(lines).try_init().is_ok() {
        let log = Log { format, filter: handle, levels: Mutex::new(levels.to_owned()) };
        LOG.set(log).expect("whoever could install the subscriber is the first");
    }
    Ok(())
}

/// The form of the lines; `None` before the log is started.
pub fn format() -> Option<Format> {
    LOG.get().map(|log| log.format)
}

/// The current levels; `None` before the log is started.
pub fn levels() -> Option<String> {
    LOG.get().map(|log| log.levels.lock().clone())
}

/// Changes the levels from the next line on.
///
/// # Errors
/// `levels` is invalid, or the log has not been started.
pub fn set_levels(levels: &str) -> Result<(), String> {
    let filter = targets(levels)?;
    let log = LOG.get().ok_or("this process has no log")?;
    let mut current = log.levels.lock();
    log.filter.reload(filter).map_err(|error| error.to_string())?;
    tracing::info!(from = %*current, to = levels, "log levels changed");
    levels.clone_into(&mut current);
    Ok(())
}

/// Validates `levels` without applying them.
///
/// # Errors
/// `levels` is invalid. The message explains the syntax.
pub fn check_levels(levels: &str) -> Result<(), String> {
    targets(levels).map(drop)
}

fn targets(levels: &str) -> Result<Targets, String> {
    if levels.len() > LEVELS_BYTES_MAX {
        return Err(format!("the levels are longer than {LEVELS_BYTES_MAX} bytes"));
    }
    let is_module = |text: &str| {
        !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b':'))
    };
    for part in levels.split(',') {
        let (module, level) = part.split_once('=').unwrap_or(("everything", part));
        if !LEVELS.contains(&level) || !is_module(module) {
            return Err(format!(
                "'{}' is no level: write {}, or MODULE=LEVEL, joined by commas, such as info,ringfort::shard=debug",
                part.escape_debug(),
                LEVELS.join(", ")
            ));
        }
    }
    levels.parse().map_err(|error| format!("'{}' is no level: {error}", levels.escape_debug()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_checked() {
        for good in ["info", "off", "info,ringfort::shard=debug,ringfort_proxy=trace"] {
            assert_eq!(check_levels(good), Ok(()), "{good}");
        }
        for bad in
            ["", "loud", "INFO", "info,", "info,ringfort", "a b=info", "x=y=info", "=info", "\u{1b}[2J"]
        {
            let error = check_levels(bad).unwrap_err();
            assert!(error.contains("is no level: write off, error, warn, info, debug, trace, or"), "{error}");
            assert!(!error.contains('\u{1b}'), "{error:?}");
        }
        assert!(check_levels(&"info,".repeat(300)).unwrap_err().contains("longer than 1024 bytes"));
    }

    #[test]
    fn modules_have_levels_of_their_own() {
        let filter = targets("warn,ringfort::shard=debug").unwrap();
        assert!(filter.would_enable("ringfort::shard::raft", &tracing::Level::DEBUG));
        assert!(!filter.would_enable("ringfort::node", &tracing::Level::INFO));
        assert!(filter.would_enable("ringfort::node", &tracing::Level::WARN));
    }

    #[test]
    fn formats_have_names() {
        for format in [Format::Text, Format::Json] {
            assert_eq!(Format::parse(format.as_str()), Some(format));
        }
        assert_eq!(Format::parse("xml"), None);
    }
}
