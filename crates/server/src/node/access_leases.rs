//! The node's part in [access leases](ringfort_session::access_lease): it keeps its own, grants others, and reports on them.

use super::control::Control;
use anyhow::Context as _;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_net::access_lease::{LeaseKeeper, LeasedPort};
use ringfort_net::system::{spawn_local, until_next};
use ringfort_resp::level::{FIRST, OLDEST_SERVED};
use ringfort_ring::NodeId;
use ringfort_session::access_lease::{AccessReport, CALM_RENEW_US, Grant, Grants, LeaseRequest, RENEW_US};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

pub(super) struct AccessLeases {
    own: LeaseKeeper,
    grants: RefCell<Grants>,
}

impl AccessLeases {
    /// `has_granted`: whether an earlier run of the node may have granted leases.
    pub(super) fn new(node: &NodeId, has_granted: bool) -> Self {
        let mut grants = Grants::default();
        if has_granted {
            grants.assume_unknown(now_us());
        }
        Self { own: LeaseKeeper::new(Some(node.clone())), grants: grants.into() }
    }
}

impl Control {
    /// Puts the cluster port under a lease. Call it before the workers get their first client.
    pub(super) fn start_access_lease(self: &Rc<Self>) {
        // If the level has only just risen, processes of 0.6.0 may still serve without a lease.
        if (FIRST..OLDEST_SERVED).contains(&self.stored_level) {
            self.access_leases.grants.borrow_mut().assume_unknown(now_us());
        }
        self.shared.clients.require_lease();
        let control = Rc::clone(self);
        spawn_local(async move {
            let shared = &control.shared;
            let take_map = |map| _ = shared.set_map(&map);
            // A cluster-aware client has other nodes to turn to, so it does not wait for a lease that is lost.
            let port = LeasedPort {
                process: &*control.metrics,
                take_map: &take_map,
                now_us: &now_us,
                wait: Duration::ZERO,
            };
            let mut epoch = 0;
            let new_map = async || {
                shared.newer_than(epoch).await;
                epoch = shared.epoch();
            };
            control.access_leases.own.keep(&port, new_map).await
        });
    }

    /// Answers a request when the holder lacks a change, or is due for a renewal.
    pub(super) async fn grant_access_lease(&self, request: LeaseRequest) -> anyhow::Result<Grant> {
        let (leases, received_us) = (&self.access_leases, now_us());
        leases.grants.borrow_mut().receive(request);
        let changed = async {
            while let Some(map) = self.shared.map().filter(|map| map.access_epoch() <= request.epoch) {
                self.shared.newer_than(map.epoch).await;
            }
        };
        if request.may_wait {
            // All holders are answered in one wake-up, and each gets all its answers in one.
            let period_us = if self.is_calm() { CALM_RENEW_US } else { RENEW_US };
            let _ = tokio::time::timeout(until_next(Duration::from_micros(period_us)), changed).await;
        }
        // Read the clock first: the grant says that the map was the node's newest at that time.
        let now_us = now_us();
        let map = self.shared.map().context("this node has no map")?;
        Ok(leases.grants.borrow_mut().grant(request, received_us, &map, leases.own.until_us(), now_us))
    }

    /// Reports who may lack the change of `epoch`.
    pub(super) fn report_access(&self, epoch: u64) -> AccessReport {
        let (leases, shared) = (&self.access_leases, &self.shared);
        let stored_epoch = if shared.has_disk { shared.kept_epoch() } else { shared.epoch() };
        leases.grants.borrow().report(leases.own.holder(), stored_epoch, epoch, now_us())
    }
}

fn now_us() -> u64 {
    SystemClock.now().boot_us
}
