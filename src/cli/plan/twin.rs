//! Keeps `plan` and `apply` away from the empty cluster that new nodes form if their file lists none of the old ones.
//!
//! Such a twin already is as the file says, so `apply` would report success while all data stays on the old nodes. Its nodes
//! know nothing of the real cluster: only the file's proxy and the installed config file can lead there. If they lead
//! nowhere, `apply` does not report that there is nothing to do.

use ringfort_cluster::config::{Config, NodeConfig};
use ringfort_toolkit::access::client::AccessDenied;
use ringfort_toolkit::access::find::{in_parallel, installed, proxy_address, query_map, try_each_address};
use ringfort_toolkit::status::Status;
use ringfort_wire::ClusterMap;

pub(crate) const MAY_BE_TWIN: &str = "this cluster is new and empty: if its nodes are to replace those of a running one, name an old node with --at";

/// Checks the cluster that was found at the node addresses of `config`. Returns whether it may be a twin.
///
/// # Errors
/// It is new and empty, and another cluster of its name answers.
pub(super) fn check(config: &Config, map: &ClusterMap, status: &Status) -> anyhow::Result<bool> {
    if map.planned_epoch > 1 || status.partitions.iter().any(|partition| partition.keys > 0) {
        return Ok(false);
    }
    let installed = installed::config().and_then(|path| Config::load(&path).ok());
    let old_nodes = installed.iter().filter(|it| it.cluster.name == map.name).flat_map(|it| &it.nodes);
    let address = |node: &NodeConfig| match ringfort_client::tls::installed() {
        Some(_) => node.advertised_tls_client(),
        None => Some(node.advertised_client()),
    };
    let addresses = Vec::from_iter(proxy_address(config).into_iter().chain(old_nodes.filter_map(address)));
    let ask = |at: &String| try_each_address(at, |mut client| query_map(&mut client));
    let mut is_in_use = false;
    for (at, answer) in addresses.iter().zip(in_parallel(&addresses, ask)) {
        let is_other = match &answer {
            Ok(other) => other.name == map.name && other.cluster_id != map.cluster_id,
            // All ports of one cluster accept the same logins.
            Err(error) => {
                matches!(error.downcast_ref(), Some(AccessDenied::NoPassword | AccessDenied::WrongPassword))
            }
        };
        anyhow::ensure!(
            !is_other,
            "the nodes of the file have formed a new, empty cluster '{}', and another cluster answers at {at}: to move \
             that one to these nodes, add --at {at}; if you mean the new one, give --at one of its nodes",
            map.name
        );
        is_in_use |= answer.is_ok_and(|other| other.cluster_id == map.cluster_id);
    }
    Ok(!is_in_use)
}
