//! The names of version 0.2.0 for methods that have since been renamed. New code does not use them.

use crate::directory::Directory;
use crate::stream::ClientStream;
use crate::tls::Tls;
use crate::turns::Turns;
use core::convert::Infallible;
use ringfort_ring::NodeId;

impl Turns {
    /// The former name of [`Self::request`].
    #[deprecated(since = "0.3.0", note = "renamed to `request`")]
    #[inline]
    pub fn ask(&self) {
        self.request()
    }
}

impl Directory {
    /// The former name of [`Self::add`].
    #[deprecated(since = "0.3.0", note = "renamed to `add`")]
    #[inline]
    pub fn note(&self, node: NodeId, address: String) {
        self.add(node, address)
    }
}

impl ClientStream {
    /// The former name of [`Self::linger`].
    #[deprecated(since = "0.3.0", note = "renamed to `linger`")]
    #[inline]
    pub async fn see_off(&self) {
        self.linger().await
    }
}

impl Tls {
    /// The former name of [`Self::reload_on_change`].
    #[deprecated(since = "0.3.0", note = "renamed to `reload_on_change`")]
    #[inline]
    pub async fn watch(&self) -> Infallible {
        self.reload_on_change().await
    }
}
