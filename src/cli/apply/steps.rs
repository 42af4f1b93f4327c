//! Sends the requests of one plan to the meta group.
//!
//! An error reply speaks only of its own request. Its "nothing was changed" is wrong for the plan once an earlier request
//! has been accepted: by then the partitions may have split, or keys been evicted.

use ringfort_resp::ErrorClass;
use ringfort_wire::{ClusterMap, MetaChange};

/// Sends one request. Returns a map that includes it, or the text of the error reply.
type Write<'a> = &'a dyn Fn(&ClusterMap, &MetaChange) -> Result<ClusterMap, String>;

/// Part of the meta group's error reply to a plan that was made from an outdated map.
const PLAN_AGAIN: &str = "plan again";

const INTERRUPTED: &str = "ERR outcome unknown: the meta group has accepted a part of the change, and no longer answers; \
                           apply the file again once it does";

/// Why the meta group has not accepted a plan. Each variant has the text for the operator.
#[derive(Debug, thiserror::Error)]
pub(in crate::cli) enum ProposalError {
    /// The plan was made from an outdated map, so a new one may succeed.
    #[error("{0}")]
    Outdated(String),
    /// The meta group has not answered, so the plan may be sent again.
    #[error("{0}")]
    Unconfirmed(String),
    #[error("{0}")]
    Refused(String),
}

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
    pub(super) fn write(
        &mut self,
        map: &ClusterMap,
        change: &MetaChange,
    ) -> Result<ClusterMap, ProposalError> {
        let map = (self.write)(map, change).map_err(|reply| self.classify(reply))?;
        self.has_begun = true;
        Ok(map)
    }

    fn classify(&self, reply: String) -> ProposalError {
        if matches!(ErrorClass::of_text(&reply), ErrorClass::ClusterDown | ErrorClass::OutcomeUnknown) {
            return ProposalError::Unconfirmed(if self.has_begun { INTERRUPTED.to_owned() } else { reply });
        }
        let text = match self.has_begun {
            true => format!("{reply}; a part of the change may be made: `ringfort plan` shows what is left"),
            false => reply,
        };
        if text.contains(PLAN_AGAIN) { ProposalError::Outdated(text) } else { ProposalError::Refused(text) }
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
                _ => Err(error.to_owned()),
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
