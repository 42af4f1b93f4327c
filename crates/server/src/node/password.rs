//! Gives a cluster without a password that of the starting node's `password_file`.

use super::control::Control;
use ringfort_cluster::config::closing_change;
use ringfort_net::current_map::survey;
use ringfort_net::event;
use ringfort_net::meta_request::wait_until_everywhere;
use ringfort_net::system::spawn_local;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Longest that the node keeps its clients waiting. Without a majority of the meta group, the tools need its ports.
const CLIENTS_WAIT: Duration = Duration::from_secs(10);
/// Pause between two attempts. It is short, because other processes serve anybody as soon as the partitions have leaders.
const PAUSE: Duration = Duration::from_millis(20);

impl Control {
    /// Returns once the cluster has a password, or after [`CLIENTS_WAIT`]; the attempts then go on.
    ///
    /// # Errors
    /// The file cannot be read, and the cluster has never had a password.
    pub(super) async fn close_open_cluster(self: &Rc<Self>) -> anyhow::Result<()> {
        let Some(known) = self.shared.map().filter(|map| map.is_open()) else { return Ok(()) };
        let error = match self.config.load_password() {
            Ok(None) => return Ok(()),
            Ok(Some(password)) => {
                drop(timeout(CLIENTS_WAIT, spawn_local(Rc::clone(self).set_password(password))).await);
                return Ok(());
            }
            Err(error) => error,
        };
        // The file may be deleted once it has served. The key is then merely stale, and must not stop a member.
        let map = survey(&self.shared.directory, &known, &self.hello(), self.secret.as_ref()).await.map;
        if map.is_default_user_untouched() {
            return Err(error.context("the cluster would stay without a password"));
        } else if map.is_open() {
            event!(WARN, "the cluster's password has been removed, and it stays without one: {error:#}");
        }
        Ok(())
    }

    async fn set_password(self: Rc<Self>, password: String) {
        while let Some(map) = self.shared.map() {
            let outcome = match closing_change(&map, &password) {
                Ok(Some(change)) => self.change_map(&map, &change).await,
                Ok(None) => {
                    event!(INFO, "the cluster has a password now");
                    return drop(wait_until_everywhere(&map, &self.hello(), self.secret.as_ref()).await);
                }
                Err(error) => return event!(ERROR, %error, "the password of password_file cannot be set"),
            };
            if let Err(error) = outcome {
                event!(DEBUG, %error, "the cluster does not have the password yet");
            }
            sleep(PAUSE).await;
        }
    }
}
