//! A node that starts admits no client until it has asked the others whether the password in its map still holds.

use super::control::Control;
use ringfort_net::current_map::survey;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::spawn_local;

/// Wait between two surveys. Nodes that start later need 400 ms for an election, so their map arrives before they serve.
const SURVEY_INTERVAL: Duration = Duration::from_millis(200);

impl Control {
    /// Suspends admissions until the first survey has ended, which the returned future waits for. The surveys begin when the
    /// caller next yields, so it must set the node's map before that.
    pub(super) fn confirm_access(self: &Rc<Self>) -> impl Future<Output = ()> + use<> {
        self.shared.clients.suspend_admissions(true);
        let (resumed, has_resumed) = oneshot::channel::<()>();
        let control = Rc::clone(self);
        spawn_local(async move {
            let mut has_majority = control.take_current_access().await;
            // Without a majority the node serves by what it knows: tools need it most while the others are down.
            control.shared.clients.suspend_admissions(false);
            drop(resumed);
            while !has_majority {
                tokio::time::sleep(SURVEY_INTERVAL).await;
                has_majority = control.take_current_access().await;
            }
        });
        async { drop(has_resumed.await) }
    }

    /// Takes the newest map of the others if it admits other clients. Returns whether a majority has answered.
    async fn take_current_access(&self) -> bool {
        let Some(known) = self.shared.map() else { return true };
        let survey = survey(&self.shared.directory, &known, &self.hello(), self.secret.as_ref()).await;
        // Other changes are left to the usual way, by which they arrive when the replicas run.
        if !survey.map.has_access_of(&known) {
            self.shared.set_map(&survey.map);
        }
        survey.has_majority
    }
}
