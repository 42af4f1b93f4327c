//! Prints the keys that are not equal, and the result.

use std::process::ExitCode;

use ringfort_toolkit::terminal::output::{counted, grouped};
use ringfort_toolkit::terminal::progress::Progress;
use serde_json::json;

use super::{Comparison, Difference, Key, Verdict};
use crate::load::{quoted, utc};

/// Keys of each verdict that the text names. JSON names all.
const LISTED_MAX: u64 = 100;
/// The exit code if keys differ. As in every subcommand, 1 means a failure, and 2 wrong usage.
const EXIT_DIFFERENT: u8 = 3;

/// The verdicts so far.
pub(super) struct Report<'a> {
    progress: &'a Progress,
    /// The name of the other side.
    other: String,
    different: u64,
    not_checked: u64,
    changing: u64,
}

impl Key {
    /// Forms the sentence for this key's verdict. `other` is the name of the other side.
    pub(crate) fn describe(&self, verdict: &Verdict, other: &str) -> String {
        let when = |at_ms: &Option<i64>| {
            at_ms.map_or_else(
                || "never".to_owned(),
                |ms| format!("at {ms} ({})", utc(ms.unsigned_abs() / 1000)),
            )
        };
        let predicate = match verdict {
            Verdict::Equal => "is equal".to_owned(),
            Verdict::Changing => "is being written, and nothing in it stayed different".to_owned(),
            Verdict::NotChecked(why) => format!("was not checked: {why}"),
            Verdict::Different(Difference::Missing) => "is missing in the cluster".to_owned(),
            Verdict::Different(Difference::Extra) => format!("is missing on {other}"),
            Verdict::Different(Difference::Duplicate(servers)) => format!("is on {servers}"),
            Verdict::Different(Difference::Value(kind)) => format!("is a {kind} whose value differs"),
            Verdict::Different(Difference::Type { other: theirs, cluster }) => {
                format!("is a {theirs} on {other}, and a {cluster} in the cluster")
            }
            Verdict::Different(Difference::Expiry { other: theirs, cluster }) => {
                format!("expires {} on {other}, and {} in the cluster", when(theirs), when(cluster))
            }
        };
        format!("key {} of database {} {predicate}", quoted(&self.name), self.databases.cluster)
    }
}

impl<'a> Report<'a> {
    pub(super) fn new(progress: &'a Progress, other: String) -> Self {
        Self { progress, other, different: 0, not_checked: 0, changing: 0 }
    }

    pub(super) fn add(&mut self, key: &Key, verdict: &Verdict) {
        let (event, count) = match verdict {
            Verdict::Equal => return,
            Verdict::Changing => ("changing", &mut self.changing),
            Verdict::Different(_) => ("different", &mut self.different),
            Verdict::NotChecked(_) => ("not_checked", &mut self.not_checked),
        };
        *count += 1;
        if self.progress.is_json() || *count <= LISTED_MAX && *verdict != Verdict::Changing {
            let fields =
                json!({ "database": key.databases.cluster, "key": key.name.escape_ascii().to_string() });
            self.progress.say(event, &key.describe(verdict, &self.other), fields);
        }
    }

    /// Prints the result of a comparison that has ended with `outcome`, and returns the exit code.
    ///
    /// # Errors
    /// The comparison has failed before it found a difference.
    pub(super) fn finish(
        self,
        comparison: &Comparison<'_>,
        outcome: anyhow::Result<()>,
    ) -> anyhow::Result<ExitCode> {
        let Self { progress, other, different, not_checked, changing } = self;
        match outcome {
            Err(error) if different == 0 => return Err(error),
            Err(error) => progress.warn(&format!("the remaining keys were not checked: {error:#}")),
            Ok(()) => {}
        }
        let (result, code) = match (different, not_checked) {
            (0, 0) => ("equal", ExitCode::SUCCESS),
            (0, _) => ("not checked", ExitCode::FAILURE),
            _ => ("different", ExitCode::from(EXIT_DIFFERENT)),
        };
        let &Comparison { compared, skipped, dropped, options, .. } = comparison;
        let sample = if options.sample.is_some() { "a sample of " } else { "" };
        let mut text = format!(
            "{result}: compared {sample}{} of {other} with the cluster",
            counted(compared, "key", "keys")
        );
        for (count, what) in [
            (different, "differed"),
            (not_checked, "could not be checked"),
            (changing, "kept changing, and could be compared only in part"),
            (skipped, "that Ringfort cannot hold did not count"),
            (dropped, "on several servers did not count"),
        ] {
            text.extend((count != 0).then(|| format!("; {} {what}", grouped(count))));
        }
        if different.max(not_checked) > LISTED_MAX && !progress.is_json() {
            text += "; --json lists them all";
        }
        let fields = json!({
            "result": result.replace(' ', "_"),
            "keys": compared,
            "different": different,
            "not_checked": not_checked,
            "changing": changing,
            "skipped": skipped,
            "dropped": dropped,
        });
        progress.finish(&text, fields);
        Ok(code)
    }
}
