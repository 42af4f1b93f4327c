//! How a test talks to a node or a proxy: as a client, or as a proxy.

pub(crate) use ringfort_testing::client::{Client, encode, encode_line, moved_to};
use ringfort_wire::FEATURE_LEVEL;
use ringfort_wire::hello::{Channel, Hello};

/// Returns the handshake of a proxy that does not know the cluster yet, for worker 0 of a node without a peer secret.
pub(crate) fn proxy_hello(channel: Channel) -> Hello {
    Hello {
        feature_level: FEATURE_LEVEL,
        channel,
        cluster_id: 0,
        node: String::new(),
        store_id: 0,
        worker: 0,
        to_worker: 0,
        nonce: None,
    }
}
