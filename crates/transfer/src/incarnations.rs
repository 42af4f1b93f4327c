//! Decides from two cluster maps whether a recovery may have lost keys in between. Does no I/O.

use ringfort_cluster::meta::partitions_named;
use ringfort_wire::ClusterMap;

/// A recovery raises the incarnation of its partition. A split gives all children one more than the highest.
pub(crate) struct Incarnations {
    of_partitions: Vec<u32>,
    splits: u8,
}

impl Incarnations {
    pub(crate) fn of(map: &ClusterMap) -> Self {
        Self {
            of_partitions: map.groups.iter().map(|group| group.incarnation).collect(),
            splits: map.splits(),
        }
    }

    /// Compares these incarnations with the `earlier` ones. `work` names for the error what was done in between.
    ///
    /// # Errors
    /// A partition has had a recovery, or a split hides whether one has.
    pub(crate) fn check_no_recovery_since(&self, earlier: &Self, work: &str) -> anyhow::Result<()> {
        if self.splits != earlier.splits {
            // Count from the lowest incarnation: a recovery that only catches up with the highest leaves no trace in the children.
            let lowest = earlier.of_partitions.iter().copied().min().unwrap_or(0);
            let expected =
                self.splits.checked_sub(earlier.splits).and_then(|splits| lowest.checked_add(splits.into()));
            anyhow::ensure!(
                self.of_partitions.iter().all(|&incarnation| Some(incarnation) == expected),
                "the partitions have split during {work}, and one may have restarted"
            );
            return Ok(());
        }
        let pairs = (0..).zip(self.of_partitions.iter().zip(&earlier.of_partitions));
        let restarted: Vec<u16> =
            pairs.filter(|(_, (new, old))| new != old).map(|(partition, _)| partition).collect();
        anyhow::ensure!(restarted.is_empty(), "{} restarted during {work}", partitions_named(&restarted));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_splits_may_raise_the_incarnations() {
        let passes = |earlier: [u32; 2], splits, later: &[u32]| {
            let earlier = Incarnations { of_partitions: earlier.into(), splits: 1 };
            Incarnations { of_partitions: later.into(), splits }
                .check_no_recovery_since(&earlier, "a load")
                .is_ok()
        };
        assert!(passes([2, 3], 1, &[2, 3]));
        assert!(passes([2, 2], 2, &[3; 4]));
        assert!(passes([2, 2], 3, &[4; 8]));
        assert!(!passes([2, 3], 1, &[3, 3]), "a recovery");
        assert!(!passes([2, 2], 2, &[4; 4]), "a recovery before the split");
        assert!(!passes([2, 2], 2, &[3, 3, 4, 3]), "a recovery after the split");
        assert!(!passes([2, 3], 2, &[4; 4]), "the first partition may have caught up");
        assert!(!passes([2, 2], 0, &[2]), "the cluster has gone back");
    }
}
