//! What the live imports have last told this node, for the status and the metrics.
//!
//! The reports are not in the cluster map, because each change of that is sent to every process.

use ringfort_cluster::node_report::ImportStatus;
use ringfort_wire::following::Following;

/// One entry for each import of the map that has a folder and databases, or no folder.
#[derive(Debug, Default)]
pub struct ImportReports(Vec<ImportStatus>);

impl ImportReports {
    /// The imports whose silence would be a problem.
    pub fn all(&self) -> Vec<ImportStatus> {
        // The silence of an import without a folder counts only after its first report.
        self.0
            .iter()
            .filter(|import| import.id.is_none() || import.reported_lag_ms.is_some())
            .copied()
            .collect()
    }

    pub(super) fn tick(&mut self, following: &Following, elapsed_ms: u64) {
        let listed = following.imports().iter().filter(|import| {
            if import.folder.is_none() { !import.is_replaced } else { import.databases != 0 }
        });
        let aged = listed.map(|import| {
            let new = ImportStatus {
                state: import.folder.map_or(0, u32::from),
                id: import.folder.is_none().then_some(import.id),
                ..ImportStatus::default()
            };
            // An import reports only while it has databases.
            let known = self
                .0
                .iter()
                .find(|known| known.number() == new.number() && import.databases != 0)
                .unwrap_or(&new);
            ImportStatus { age_ms: known.age_ms + elapsed_ms, ..*known }
        });
        self.0 = aged.collect();
    }

    pub(super) fn record(&mut self, number: u32, lag_ms: u64) {
        if let Some(known) = self.0.iter_mut().find(|known| known.number() == number) {
            *known = ImportStatus { reported_lag_ms: Some(lag_ms), age_ms: 0, ..*known };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_wire::following::Change;

    const AWAY_MS: u64 = ImportStatus::AWAY_MS;

    #[test]
    fn silence_is_lag_until_the_promotion() {
        let mut following = Following::default();
        following.apply(Change::Resume { id: 1, state: 7, version: 0 });
        following.apply(Change::Begin(1, u32::MAX));
        let mut reports = ImportReports::default();
        reports.tick(&following, AWAY_MS);
        reports.record(8, 1);
        assert!(matches!(reports.all()[..], [only] if only.is_away()));
        reports.record(7, 500);
        assert_eq!(reports.all()[0].lag_ms(), 500);
        reports.tick(&following, AWAY_MS);
        assert_eq!(reports.all()[0].lag_ms(), AWAY_MS + 500);
        following.apply(Change::Promote(1));
        reports.tick(&following, 1);
        assert!(reports.all().is_empty());
    }

    #[test]
    fn an_import_without_a_folder_is_missed_once_it_has_reported() {
        let (mut following, mut reports) = (Following::default(), ImportReports::default());
        following.apply(Change::Begin(5, 1));
        reports.tick(&following, AWAY_MS);
        assert!(reports.all().is_empty());
        reports.record(5, 0);
        reports.tick(&following, AWAY_MS);
        assert!(matches!(reports.all()[..], [only] if only.is_away()));
        following.apply(Change::Promote(5));
        reports.tick(&following, 1);
        assert!(reports.all().is_empty());
    }
}
