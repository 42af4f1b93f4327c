//! Sends the requests of one plan to the meta group.
//!
//! An error reply speaks only of its own request. Its "nothing was changed" is wrong for the plan once an earlier request
//! has been accepted: by then the partitions may have split, or keys been evicted.

use ringfort_resp::ErrorClass;
use ringfort_wire::{ClusterMap, MetaChange};

/// Sends one request. Returns a map that includes it, or the text of the error reply.
type Write<'a> = &'a dyn Fn(&ClusterMap, &MetaChange) -> Result<ClusterMap, String>;

/// `ringfort up` repeats a plan after an error of this class.
const INTERRUPTED: &str = "ERR outcome unknown: the meta group has accepted a part of the change, and no longer answers; \
                           apply the file again once it does";

/// The requests that carry out one plan.
pub(super) struct PlanSteps<'a> {
    write: Write<'a>,
    has_begun: bool,
}

impl<'a> PlanSteps<'a> {
    pub(super) fn new(write: Write<'a>) -> Self {
        Self { write, has_begun: false }
    }

    /// Submits the next request, and returns a map that includes it.
    ///
    /// # Errors
    /// The text of an error reply that holds for the whole plan.
    pub(super) fn write(&mut self, map: &ClusterMap, change: &MetaChange) -> Result<ClusterMap, String> {
        let map = (self.write)(map, change).map_err(|error| match ErrorClass::of_text(&error) {
            _ if !self.has_begun => error,
            ErrorClass::ClusterDown | ErrorClass::OutcomeUnknown => INTERRUPTED.to_owned(),
            _ => format!("{error}; a part of the change may be made: `ringfort plan` shows what is left"),
        })?;
        self.has_begun = true;
        Ok(map)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_cluster::samples::sample_map;

    #[test]
    fn an_error_does_not_deny_the_earlier_requests() {
        for (error, later) in [
            ("CLUSTERDOWN nothing was changed", INTERRUPTED),
            ("ERR plan again", "ERR plan again; a part of the change"),
        ] {
            let write = |map: &ClusterMap, change: &MetaChange| match change {
                MetaChange::Abort => Ok(map.clone()),
                _ => Err(error.to_owned()),
            };
            let mut steps = PlanSteps::new(&write);
            let map = sample_map();
            let failing = MetaChange::Leaders { name: String::new(), planned_epoch: 0 };
            assert_eq!(steps.write(&map, &failing).unwrap_err(), error);
            steps.write(&map, &MetaChange::Abort).unwrap();
            assert!(steps.write(&map, &failing).unwrap_err().starts_with(later));
        }
        assert!(matches!(ErrorClass::of_text(INTERRUPTED), ErrorClass::OutcomeUnknown));
    }
}
