//! Records a run's events in order: always as a hash, and as text on request.

use std::io::Write as _;
use twox_hash::XxHash3_64;

/// Maximum number of lines to keep.
const LINES_MAX: usize = 4_000_000;

/// The record of a run.
#[derive(Debug, Default)]
pub(crate) struct Trace {
    hash: u64,
    events: u64,
    /// The text of the trace, or `None` if only the hash is wanted.
    pub(crate) lines: Option<Vec<String>>,
}

impl Trace {
    pub(crate) fn new(is_read: bool) -> Self {
        Self { lines: is_read.then(Vec::new), ..Self::default() }
    }

    /// Mixes an event into the hash.
    pub(crate) fn record(&mut self, now: u64, kind: u64, a: u64, b: u64) {
        let mut h = self.hash;
        for word in [now, kind, a, b] {
            h = (h.rotate_left(5) ^ word).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        }
        self.hash = h;
        self.events += 1;
    }

    pub(crate) fn record_bytes(&mut self, now: u64, kind: u64, a: u64, bytes: &[u8]) {
        self.record(now, kind, a, XxHash3_64::oneshot(bytes));
    }

    /// Adds a line of text. `text` is called only if the text is being kept.
    pub(crate) fn line(&mut self, now: u64, text: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.lines
            && lines.len() < LINES_MAX
        {
            lines.push(format!("{:>11.6} {}", now as f64 / 1e6, text()));
        }
    }

    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    pub(crate) fn events(&self) -> u64 {
        self.events
    }
}

/// The start of a value's debug text. The rest is never formatted, because it may show a whole disk.
pub(crate) fn abbreviate(value: &impl std::fmt::Debug) -> String {
    let mut text = std::io::Cursor::new([0; 160]);
    // Writing fails once the buffer is full.
    _ = write!(text, "{value:?}");
    String::from_utf8_lossy(&text.get_ref()[..text.position() as usize]).into_owned()
}
