//! What a worker has learned about which scripts publish.
//!
//! A text may name PUBLISH without calling it, as a library does for most of its functions. Such a script must not slow its
//! pipelines down for ever.

use super::ScriptUse;
use ringfort_ordered::OrderedMap;

/// Most scripts in each table. A full one is cleared.
const SCRIPTS_MAX: usize = 1 << 14;
/// Runs after which a script that has never published is no longer expected to.
const SILENT_RUNS_MAX: u16 = 128;

#[derive(Debug, Default)]
struct Runs {
    count: u16,
    has_published: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Publishing {
    /// Whether each text names PUBLISH.
    texts: OrderedMap<ScriptUse, bool>,
    runs: OrderedMap<ScriptUse, Runs>,
}

impl Publishing {
    /// Whether a script's text names PUBLISH. `search` is called only for a new script.
    #[inline]
    pub(crate) fn is_in_text(&mut self, script: ScriptUse, search: impl FnOnce() -> bool) -> bool {
        *with_room(&mut self.texts).entry(script).or_insert_with(search)
    }

    /// Counts a run of a script that names PUBLISH, and returns whether it is expected to publish.
    pub(crate) fn count_run(&mut self, script: ScriptUse) -> bool {
        let runs = with_room(&mut self.runs).entry(script).or_default();
        runs.count = runs.count.saturating_add(1);
        runs.has_published || runs.count <= SILENT_RUNS_MAX
    }

    /// Records that a run has published.
    pub(crate) fn confirm(&mut self, script: ScriptUse) {
        self.runs.entry(script).and_modify(|runs| runs.has_published = true);
    }
}

fn with_room<T>(table: &mut OrderedMap<ScriptUse, T>) -> &mut OrderedMap<ScriptUse, T> {
    if table.len() >= SCRIPTS_MAX {
        table.clear();
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_script_is_trusted_until_it_publishes() {
        let mut publishing = Publishing::default();
        let script = ScriptUse::new(b"name", 0, false);
        assert!((0..SILENT_RUNS_MAX).all(|_| publishing.count_run(script)));
        assert!(!publishing.count_run(script));
        publishing.confirm(script);
        assert!(publishing.count_run(script));
    }
}
