//! Tells a cluster that is down from one whose nodes this process cannot ask, or its proxy cannot reach.

use ringfort_cluster::node_report::NodeReport;
use ringfort_resp::ErrorClass;
use ringfort_wire::ClusterMap;

use super::merge::{NodeState, Status};
use crate::access::client::AccessDenied;
use crate::access::find::Target;

/// Returns why a node that may well be serving was not asked: it denies access, or has no port for a tool with TLS.
pub(super) fn obstacle(
    map: &ClusterMap,
    answers: &[anyhow::Result<NodeReport>],
    is_tls: bool,
) -> Option<anyhow::Error> {
    map.nodes.iter().zip(answers).find_map(|(node, answer)| {
        let error = answer.as_ref().err()?;
        let denied = error.downcast_ref::<AccessDenied>().copied();
        let denied =
            denied.or_else(|| (is_tls && node.tls_client.is_none()).then_some(AccessDenied::NoTlsPort))?;
        Some(anyhow::Error::from(denied).context(format!("cannot ask node {}", node.id)))
    })
}

/// Checks a status in which no node has answered against the process that has sent the map.
///
/// # Errors
/// That process serves keys, so a firewall or a mapped port hides the nodes from this machine.
pub fn check_hidden_nodes(target: &Target, status: &Status) -> anyhow::Result<()> {
    let is_all_down = status.nodes.iter().all(|node| node.state == NodeState::Down);
    let Some(first) = status.nodes.first().filter(|_| is_all_down) else { return Ok(()) };
    for (process, client) in target.connect_all()? {
        // A proxy has a map even if all nodes are dead, but it needs every leader for DBSIZE.
        anyhow::ensure!(
            client.and_then(|mut client| client.call(&["DBSIZE"])).is_err(),
            "{} serves, but this machine reaches no node at its `client` address ({}: {}): run this where it can",
            process.address,
            first.client,
            first.problem.as_deref().unwrap_or_default()
        );
    }
    Ok(())
}

/// Describes the process at `--at`, or the proxy of the file, if it sends the map but does not reach every leader. The
/// nodes cannot report that.
pub fn cut_off_proxy(target: &Target) -> Option<String> {
    let (process, client) = target
        .connect_all()
        .ok()?
        .into_iter()
        .find(|(process, _)| process.is_proxy || target.at.is_some())?;
    // The file's proxy need not run on this machine, and the user need not have the right to DBSIZE.
    let why = match client.ok()?.try_call(&["DBSIZE"]) {
        Err(error) => format!("{error:#}"),
        Ok(reply) if ErrorClass::of_value(&reply) == Some(ErrorClass::ClusterDown) => {
            "CLUSTERDOWN".to_owned()
        }
        Ok(_) => return None,
    };
    Some(format!("{} does not serve all keys (DBSIZE: {why})", process.address))
}

#[cfg(test)]
mod tests {
    use super::super::merge::tests::two_nodes_one_down;
    use super::*;

    #[test]
    fn a_node_without_a_tls_port_is_not_taken_for_dead_by_a_tool_with_tls() {
        let (mut map, answers) = two_nodes_one_down();
        assert!(obstacle(&map, &answers, false).is_none());
        assert!(format!("{:#}", obstacle(&map, &answers, true).unwrap()).contains("n2: it has no TLS port"));
        map.nodes[1].tls_client = Some("127.0.0.1:7402".to_owned());
        assert!(obstacle(&map, &answers, true).is_none());
    }
}
