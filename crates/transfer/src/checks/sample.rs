//! Compares a sample of the keys while clients write, and looks again at those that have differed once they have stopped.
//!
//! A key may differ only because its last write is still on its way, so nothing is refused while clients write.
//!
//! # Invariants
//! - A key that has differed in the same way at every look is never let through for lack of time.

use ringfort_ordered::sort;
use std::time::Duration;

use super::{Omission, Omissions, Tolerance};
use crate::compare::{Comparison, Databases, Detail, Difference, Finding, Key, Options, Side, Verdict};
use crate::import::uptime;

/// How long clients wait for the last look. With the other steps of a cut-over, that stays below a second.
pub(crate) const LAST_LOOK: Duration = Duration::from_millis(200);
/// Keys of each side.
const SAMPLE_KEYS: u64 = 10_000;
/// Bounds the scan, and then again the looks that follow it.
const SAMPLE_TIME: Duration = Duration::from_secs(5);
/// Most reads of one key, so that a huge one does not take the time of all others. That covers about 250,000 elements.
const READS_MAX: usize = 256;
/// Looks while clients write. A key that only switches between two values hardly differs in the same way at all of them.
const LOOKS: usize = 6;
/// Keys that are looked at together. If the time runs out, their look is lost.
const BATCH_KEYS: usize = 128;

/// Whether the target lacks a key on purpose.
type IsLeftOut<'a> = Box<dyn Fn(&Key) -> bool + Send + 'a>;

/// The comparison of one target with its source.
pub(crate) struct Sample<'a> {
    comparison: Comparison<'a>,
    tolerance: Tolerance,
    is_left_out: IsLeftOut<'a>,
    suspects: Vec<Suspect>,
    omissions: Omissions,
    /// Why a part of the sample could not be read, for the log.
    pub(crate) failure: Option<String>,
}

/// A key that has not been equal at any look.
#[derive(Clone)]
struct Suspect {
    key: Key,
    /// `None` before the first look.
    finding: Option<Finding>,
    looks: usize,
    /// How many of the latest looks have had this finding.
    same_looks: usize,
}

impl<'a> Sample<'a> {
    /// Takes the sample. `catch_up` waits until the target has all that the source has now.
    ///
    /// # Errors
    /// `catch_up` fails. What cannot be read becomes an omission instead, since a user need not have the rights for it.
    pub(crate) fn take(
        [other, cluster]: [Side<'a>; 2],
        databases: &[Databases],
        tolerance: Tolerance,
        is_left_out: IsLeftOut<'a>,
        mut catch_up: impl FnMut() -> anyhow::Result<()>,
    ) -> anyhow::Result<Self> {
        let options = Options {
            sample: Some(SAMPLE_KEYS),
            reads_max: Some(READS_MAX),
            skips_unsupported: tolerance.missing != 0,
            allows_extra: tolerance.has_own_data,
            detail: if tolerance.has_own_data { Detail::Type } else { Detail::RoundedScores },
            ..Options::default()
        };
        let comparison = Comparison::new(other, cluster, options);
        let mut sample = Self {
            comparison,
            tolerance,
            is_left_out,
            suspects: Vec::new(),
            omissions: Omissions::default(),
            failure: None,
        };
        catch_up()?;
        let mut suspects = sample.scan(databases);
        // The type alone does not show that a key which one side lacks is about to expire.
        sample.comparison.options.detail = Detail::RoundedScores;
        let mut time_left = SAMPLE_TIME;
        for _ in 0..LOOKS {
            if suspects.is_empty() || time_left.is_zero() {
                break;
            }
            catch_up()?;
            let deadline = uptime() + time_left;
            // The keys that this look has not reached stay suspects.
            sample.look(&mut suspects, deadline);
            time_left = deadline.saturating_sub(uptime());
            sample.drop_unreadable(&mut suspects);
        }
        // Behind the fence, the time goes first to the likely differences, and then to the small keys.
        sort::by_key(&mut suspects, |it| {
            (
                !it.has_lasted(),
                it.finding.as_ref().is_none_or(|finding| finding.is_large),
                it.key.databases.cluster,
            )
        });
        Ok(Self { suspects, ..sample })
    }

    /// Looks at the keys that have differed, for at most `time`. Call it when the target has all writes of the source.
    ///
    /// # Errors
    /// Describes a key that differs.
    pub(crate) fn confirm(&mut self, time: Duration) -> anyhow::Result<Omissions> {
        let deadline = uptime() + time;
        // Clients may write again before another attempt, so each starts with all suspects.
        let mut open = self.suspects.clone();
        let mut different = Vec::new();
        let mut has_time = true;
        // A key can expire between two of its reads, so a new finding counts only when a second look repeats it.
        while has_time && !open.is_empty() {
            let reached = self.look(&mut open, deadline);
            has_time = reached == open.len();
            different.extend(open.extract_if(..reached, |suspect| suspect.same_looks > 1));
        }
        different.extend(open.extract_if(.., |suspect| suspect.has_lasted()));
        self.drop_unreadable(&mut different);
        // The comparison recognises most keys that Ringfort cannot hold, but not all.
        if different.len() as u64 + self.comparison.skipped > self.tolerance.missing
            && let Some(Suspect { key, finding: Some(finding), .. }) = different.first()
        {
            anyhow::bail!(key.describe(&finding.verdict, &self.comparison.sides[0].name));
        }
        let mut omissions = self.omissions;
        if !different.is_empty() {
            omissions.add(Omission::Skipped);
        }
        if !open.is_empty() {
            omissions.add(Omission::SomeKeys);
        }
        Ok(omissions)
    }

    fn scan(&mut self, databases: &[Databases]) -> Vec<Suspect> {
        self.set_deadline(uptime() + SAMPLE_TIME);
        let mut keys = Vec::new();
        let scanned = self
            .comparison
            .scan(databases, None, &mut keys, &mut |_, _| anyhow::bail!("too many keys differ"));
        if let Err(error) = scanned {
            self.omissions.add(if self.comparison.compared == 0 {
                Omission::Sample
            } else {
                Omission::SomeKeys
            });
            self.failure = Some(format!("{error:#}"));
        }
        // SCAN may return a key twice.
        sort::by(&mut keys, |one, other| {
            (one.databases.cluster, &one.name).cmp(&(other.databases.cluster, &other.name))
        });
        keys.dedup();
        keys.into_iter().map(|key| Suspect { key, finding: None, looks: 0, same_looks: 0 }).collect()
    }

    /// Reads the suspects in their order, and removes those that are equal. Returns how many of the others were read before
    /// the time was over or a side failed.
    fn look(&mut self, suspects: &mut Vec<Suspect>, deadline: Duration) -> usize {
        self.set_deadline(deadline);
        let group = |it: &Suspect| (it.key.databases, it.finding.as_ref().map(|finding| finding.is_large));
        let mut findings = Vec::new();
        let groups = suspects.chunk_by(|one, next| group(one) == group(next));
        for batch in groups.flat_map(|group| group.chunks(BATCH_KEYS)) {
            let Ok(more) = self.comparison.look(&batch.iter().map(|it| &it.key).collect::<Vec<_>>()) else {
                break;
            };
            findings.extend(more);
        }
        let unread = suspects.len() - findings.len();
        let mut findings = findings.into_iter();
        suspects.retain_mut(|suspect| {
            findings.next().is_none_or(|finding| {
                !(self.is_left_out)(&suspect.key) && suspect.record(finding, self.tolerance)
            })
        });
        suspects.len() - unread
    }

    fn drop_unreadable(&mut self, suspects: &mut Vec<Suspect>) {
        suspects.retain(|suspect| match &suspect.finding {
            Some(Finding { verdict: verdict @ Verdict::NotChecked(_), .. }) if suspect.same_looks > 1 => {
                self.omissions.add(Omission::SomeKeys);
                self.failure.get_or_insert_with(|| suspect.key.describe(verdict, ""));
                false
            }
            _ => true,
        });
    }

    fn set_deadline(&mut self, deadline: Duration) {
        self.comparison.sides.iter_mut().for_each(|side| side.deadline = Some(deadline));
    }
}

impl Suspect {
    /// Returns whether the key is still a suspect.
    fn record(&mut self, finding: Finding, tolerance: Tolerance) -> bool {
        match &finding.verdict {
            Verdict::Equal => return false,
            Verdict::Different(how) if tolerance.has_own_data && *how != Difference::Missing => return false,
            _ => {}
        }
        self.looks += 1;
        self.same_looks = if self.finding.as_ref() == Some(&finding) { self.same_looks + 1 } else { 1 };
        self.finding = Some(finding);
        true
    }

    fn has_lasted(&self) -> bool {
        self.looks > 1 && self.same_looks == self.looks
    }
}
