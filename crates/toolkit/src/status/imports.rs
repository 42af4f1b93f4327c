//! Describes the lag of the live imports. Does no I/O.

use ringfort_cluster::node_report::ImportStatus;
use ringfort_ordered::sort;

use crate::terminal::progress::duration;

/// Lag that counts as a problem, as in the alert `RingfortImportBehind`.
const BEHIND_MS: u64 = 60_000;

/// Keeps the latest of the nodes' reports of each import. A node that has just started must not hide a silence.
pub(super) fn latest<'a>(reports: impl Iterator<Item = &'a ImportStatus>) -> Vec<ImportStatus> {
    let mut imports: Vec<ImportStatus> = reports.copied().collect();
    sort::by_key(&mut imports, |import| (import.number(), import.reported_lag_ms.is_none(), import.age_ms));
    imports.dedup_by_key(|import| import.number());
    imports
}

pub(super) fn sentences(imports: &[ImportStatus]) -> Vec<String> {
    imports.iter().map(describe).collect()
}

pub(super) fn problems(imports: &[ImportStatus]) -> impl Iterator<Item = String> {
    // A move into the cluster is expected to lag while it loads its copy.
    imports.iter().filter(|import| import.is_away() || import.state != 0 && import.lag_ms() > BEHIND_MS).map(
        |import| {
            let cure = if import.state == 0 {
                "if it has died, run it again with --replace"
            } else if import.is_away() {
                "run it again with the same --state"
            } else {
                "see its output and its source"
            };
            format!("{}: {cure}", describe(import))
        },
    )
}

fn describe(import: &ImportStatus) -> String {
    match import.reported_lag_ms.filter(|_| !import.is_away()) {
        Some(lag_ms) => format!("the import is {:.1} s behind its source", lag_ms as f64 / 1e3),
        None => format!("the import has not reported for {}", duration(import.age_ms as f64 / 1e3)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_or_distant_import_is_a_problem() {
        let restarted = ImportStatus { state: 7, ..ImportStatus::default() };
        for (lag_ms, age_ms, text, count) in [
            (500, 1000, "0.5 s behind", 0),
            (90_000, 1000, "90.0 s behind", 1),
            (0, 20_000, "not reported for 20 s", 1),
        ] {
            let report = ImportStatus { state: 7, id: None, reported_lag_ms: Some(lag_ms), age_ms };
            let imports = latest([restarted, report].iter());
            assert!(sentences(&imports).concat().contains(text), "{text}");
            assert_eq!(problems(&imports).count(), count, "{text}");
        }
    }

    #[test]
    fn a_dead_import_is_named_beside_a_living_one() {
        let reports = [(1, 0), (2, 20_000)].map(|(id, age_ms)| ImportStatus {
            state: 0,
            id: Some(id),
            reported_lag_ms: Some(90_000),
            age_ms,
        });
        let problems: Vec<_> = problems(&latest(reports.iter())).collect();
        assert_eq!(
            problems,
            ["the import has not reported for 20 s: if it has died, run it again with --replace"]
        );
    }
}
