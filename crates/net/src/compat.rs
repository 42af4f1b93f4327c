//! What programs that were written for version 0.2.0 need: the former names of methods, and the defaults of a `Host`.

use crate::directory::Directory;
use crate::stream::ClientStream;
use crate::tls::Tls;
use crate::turns::Turns;
use crate::{faults, logging};
use core::convert::Infallible;
use ringfort_ring::NodeId;
use ringfort_session::internal::ProcessCommands;

/// Lets every [`Host`](ringfort_session::Host) reach the log and the faults of this process.
pub(crate) fn register_process_commands() {
    ProcessCommands {
        log_levels: logging::levels,
        set_log_levels: logging::set_levels,
        fault: faults::command,
    }
    .register();
}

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

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_ring::PartitionId;
    use ringfort_session::{Host, ProcessInfo, RingfortQuery};
    use ringfort_wire::ClusterMap;

    /// Implements only the required methods.
    struct OutsideHost;

    impl Host for OutsideHost {
        fn map(&self) -> Option<&ClusterMap> {
            None
        }

        fn leader_of(&self, _: PartitionId) -> Option<&NodeId> {
            None
        }

        fn my_node(&self) -> Option<&NodeId> {
            None
        }

        fn facts(&self) -> ProcessInfo {
            ProcessInfo::default()
        }

        fn ringfort(&self, _: RingfortQuery) -> Result<String, String> {
            Ok(String::new())
        }
    }

    #[test]
    fn an_outside_host_has_the_log_and_the_faults_of_its_process() {
        assert!(OutsideHost.fault(&[]).unwrap_err().contains("start it with --faults"));
        assert_eq!(OutsideHost.log_levels(), None);

        logging::start(logging::Format::Text, "error").unwrap();
        assert_eq!(OutsideHost.log_levels().as_deref(), Some("error"));
        OutsideHost.set_log_levels("off").unwrap();
        assert_eq!(logging::levels().as_deref(), Some("off"));

        faults::enable([]).unwrap();
        assert_eq!(OutsideHost.fault(&[]).unwrap(), r#"{"cuts":{},"disk_full":null,"disk_slow":null}"#);
    }
}
