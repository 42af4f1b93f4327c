//! Leaves out the rows that a spreadsheet adds below a table, such as `Total`.
//!
//! A real key may have such a name too. So the row is left out only if it has the sum of the sizes above it, or if no
//! request follows it and no earlier one had such a name.

use std::collections::VecDeque;

use super::trace::Request;

/// The names of such rows, in lower case and without spaces.
const LABELS: [&str; 12] = [
    "total",
    "totals",
    "subtotal",
    "grandtotal",
    "sum",
    "average",
    "avg",
    "mean",
    "median",
    "count",
    "min",
    "max",
];

/// Passes requests on, and holds back those that may be totals.
#[derive(Default)]
pub(super) struct Totals {
    /// Requests that are not taken yet. Beyond one for each label, they count as real.
    queue: VecDeque<Request>,
    /// Whether the queue has only rows that may be totals.
    is_held: bool,
    has_labels_as_keys: bool,
    /// The sum of all sizes, and of those since the last total.
    bytes: u64,
    section_bytes: u64,
}

impl Totals {
    pub(super) fn push(&mut self, request: Request) {
        let bytes = u64::from(request.value_bytes);
        let has_label = !request.key.iter().any(u8::is_ascii_digit) && is_label(&request.key);
        if has_label && !self.is_held && [self.bytes, self.section_bytes].contains(&bytes) {
            self.section_bytes = 0;
            return;
        }
        let is_held = has_label && !self.has_labels_as_keys && self.queue.len() < LABELS.len();
        self.has_labels_as_keys |= self.is_held && !is_held;
        self.is_held = is_held;
        self.bytes = self.bytes.saturating_add(bytes);
        self.section_bytes = self.section_bytes.saturating_add(bytes);
        self.queue.push_back(request);
    }

    /// Takes the next request that is known to be real.
    pub(super) fn pop(&mut self) -> Option<Request> {
        self.queue.pop_front_if(|_| !self.is_held)
    }
}

/// Whether the letters of `text` spell the name of such a row.
pub(super) fn is_label(text: &[u8]) -> bool {
    let letters = text.iter().filter(|byte| byte.is_ascii_alphabetic()).map(u8::to_ascii_lowercase);
    LABELS.iter().any(|label| letters.clone().eq(label.bytes()))
}
