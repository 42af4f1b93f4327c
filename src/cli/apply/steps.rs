//! Sends the requests of one plan to the meta group.
//!
//! An error reply speaks only of its own request. Its "nothing was changed" is wrong for the plan once an earlier request
//! has been accepted: by then the partitions may have split, or keys been evicted.

use ringfort_toolkit::access::meta_group::ProposalError;
use ringfort_wire::{ClusterMap, MetaChange};

/// Sends one request. Returns a map that includes it.
type Write<'a> = &'a dyn Fn(&ClusterMap, &MetaChange) -> Result<ClusterMap, ProposalError>;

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
    /// An error that holds for the whole plan.
    pub(super) fn write(
        &mut self,
        map: &ClusterMap,
        change: &MetaChange,
    ) -> Result<ClusterMap, ProposalError> {
        let map = (self.write)(map, change)
            .map_err(|error| if self.has_begun { after_first(error) } else { error })?;
        self.has_begun = true;
        Ok(map)
    }
}

/// Rewords the error of a request that has followed an accepted one.
fn after_first(error: ProposalError) -> ProposalError {
    let partly =
        |reply| format!("{reply}; a part of the change may be made: `ringfort plan` shows what is left");
    match error {
        ProposalError::Unconfirmed(_) => ProposalError::Unconfirmed(INTERRUPTED.to_owned()),
        ProposalError::Outdated(reply) => ProposalError::Outdated(partly(reply)),
        ProposalError::Refused(reply) => ProposalError::Refused(partly(reply)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_samples::sample_map;

    #[test]
    fn an_error_does_not_deny_the_earlier_requests() {
        for (error, later) in [
            ("CLUSTERDOWN nothing was changed", INTERRUPTED),
            ("ERR plan again", "ERR plan again; a part of the change"),
        ] {
            let write = |map: &ClusterMap, change: &MetaChange| match change {
                MetaChange::Abort => Ok(map.clone()),
                _ => Err(error.to_owned().into()),
            };
            let mut steps = PlanSteps::new(&write);
            let map = sample_map();
            let failing = MetaChange::Leaders { name: String::new(), planned_epoch: 0 };
            assert_eq!(steps.write(&map, &failing).unwrap_err().to_string(), error);
            steps.write(&map, &MetaChange::Abort).unwrap();
            let error = steps.write(&map, &failing).unwrap_err();
            assert!(error.to_string().starts_with(later));
            assert_eq!(matches!(error, ProposalError::Unconfirmed(_)), later == INTERRUPTED);
            assert_eq!(matches!(error, ProposalError::Outdated(_)), later != INTERRUPTED);
        }
    }
}
