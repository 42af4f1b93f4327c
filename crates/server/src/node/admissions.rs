//! Keeps a starting node from admitting clients until it has checked with the other nodes that its stored password is
//! current.

use super::control::Control;
use ringfort_net::current_map::survey;
use ringfort_net::system::spawn_local;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Pause between two surveys. Nodes that start later need 400 ms for an election, so their map arrives before they
/// serve.
const SURVEY_INTERVAL: Duration = Duration::from_millis(200);

impl Control {
    /// Suspends client admissions until the first survey of the other nodes has ended. The returned future waits for
    /// that.
    ///
    /// The surveys start when the caller next yields, so it must set the node's map before then.
    pub(super) fn confirm_access(self: &Rc<Self>) -> impl Future<Output = ()> + use<> {
        self.shared.clients.suspend_admissions(true);
        let (resumed, has_resumed) = oneshot::channel::<()>();
        let control = Rc::clone(self);
        spawn_local(async move {
            let mut has_majority = control.take_current_access().await;
            // Resume even without a majority, using the stored password: admin tools need this node most while the
            // others are down.
            control.shared.clients.suspend_admissions(false);
            drop(resumed);
            while !has_majority {
                // All nodes of a large cluster may be asking the same few.
                tokio::time::sleep(SURVEY_INTERVAL * control.config.nodes.len().div_ceil(8) as u32).await;
                has_majority = control.take_current_access().await;
            }
        });
        async { drop(has_resumed.await) }
    }

    /// Adopts the other nodes' newest map if its access settings differ. Returns whether a majority answered.
    async fn take_current_access(&self) -> bool {
        let Some(known) = self.shared.map() else { return true };
        let survey = survey(&self.shared.directory, &known, &self.hello(), self.secret.as_ref()).await;
        // Other changes can wait. They arrive in the usual way once the replicas run.
        if !survey.map.has_access_of(&known) {
            self.shared.set_map(&survey.map);
        }
        survey.has_majority
    }
}
