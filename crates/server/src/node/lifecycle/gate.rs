//! Keeps clients waiting while the cluster's feature level is below the oldest that is served.
//!
//! The workers run meanwhile, because the meta group must raise the level.

use super::{ClientPorts, Node};
use crate::node::waiting;
use ringfort_net::event;
use ringfort_net::gate;
use ringfort_resp::level::OLDEST_SERVED;
use std::time::Duration;

/// How long the node waits before it tells the operator what to do. A cluster that raises itself needs less.
const ADVICE_DELAY: Duration = Duration::from_secs(4);

const LOADING: &str =
    "LOADING Ringfort is starting: it waits for a higher feature level; see `ringfort status`";

/// Returns once the node's map has a level that is served. Until then, clients get `LOADING` or a redirect.
pub(super) async fn wait_for_level(node: &Node, ports: &ClientPorts) {
    let (control, shared) = (&node.control, &node.control.shared);
    let Err(too_low) = gate::check_level(shared.level()) else { return };
    *control.unsettled.lock() = Some(too_low.to_string());
    let advise = async {
        tokio::time::sleep(ADVICE_DELAY).await;
        event!(WARN, node = %control.node, "this node serves nothing yet: {too_low}");
        std::future::pending().await
    };
    tokio::select! {
        () = shared.outgrows(OLDEST_SERVED - 1) => {}
        () = advise => {}
        never = waiting::serve(&ports.plain, &ports.tls, node.tls.as_deref(), shared, LOADING) => match never {},
    }
    let level = shared.level();
    event!(
        WARN,
        "the data is at feature level {level} now: versions before 0.6.0 can no longer open its folder"
    );
}
