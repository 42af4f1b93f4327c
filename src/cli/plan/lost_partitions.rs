//! What a plan says about the key `lost_partitions`.

use ringfort_cluster::config::Place;
use ringfort_cluster::meta::has_several_copies;
use ringfort_cluster::meta::plan::{Difference, Plan, Refusal};
use ringfort_wire::ClusterMap;

const PRICE: &str = "with lost_partitions = \"empty\", acknowledged writes can be lost, LOCK.ACQUIRE is refused, and \
                     nothing serves without a majority of the meta group; a node starts empty after a reboot and in a \
                     new container";

/// Refuses to turn the key on too early. The meta group would refuse only after the rest of the plan has been submitted.
pub(super) fn check(map: &ClusterMap, is_wanted: bool) -> Result<(), Vec<Refusal>> {
    if is_wanted && !map.empties_lost_partitions() && has_several_copies(map) {
        let text = "the cluster still has several copies: apply replicas = 1 first, and add lost_partitions = \"empty\" \
                    once that change has ended";
        return Err(vec![Refusal {
            place: Place::Cluster("lost_partitions"),
            text: text.to_owned(),
            may_pass: false,
        }]);
    }
    Ok(())
}

/// Adds the change of the key to a plan. `is_wanted` says whether the file has `"empty"`.
pub(super) fn add_to(plan: &mut Plan, map: &ClusterMap, is_wanted: bool) {
    if is_wanted != map.empties_lost_partitions() {
        let [from, to] =
            [!is_wanted, is_wanted].map(|is_on| Some(if is_on { "empty" } else { "wait" }.to_owned()));
        plan.changes.push(Difference { node: None, key: "lost_partitions", from, to });
    }
    if is_wanted {
        plan.warnings.push(PRICE.to_owned());
        let unconfirmed = map.node_leases().into_iter().flat_map(|leases| &leases.unconfirmed);
        plan.warnings.extend(unconfirmed.filter(|id| map.node(id).is_some()).map(|id| {
            format!("{id} has not learned of lost_partitions yet: if it is lost, its partitions need `ringfort recover`")
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_samples::sample_map;

    #[test]
    fn the_key_is_refused_until_the_other_copies_are_gone() {
        let mut map = sample_map();
        for replicas in [3, 1] {
            map.replicas = replicas;
            assert!(check(&map, true).unwrap_err()[0].text.contains("apply replicas = 1 first"));
            assert!(check(&map, false).is_ok());
        }
        map.groups.iter_mut().for_each(|group| group.replicas.truncate(1));
        assert!(check(&map, true).is_ok());
    }
}
