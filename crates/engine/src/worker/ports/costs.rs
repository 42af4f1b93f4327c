//! Tells the sessions which commands have done much work, before they get the replies.

use super::PortTable;
use crate::shard::Origin;
use ringfort_resp::cost::Cost;
use ringfort_resp::level;
use ringfort_store::Store;
use ringfort_wire::working::Working;

impl PortTable {
    /// Reports `costs` to the sessions of this node, and to the proxies that wait for this worker.
    #[cold]
    pub(in crate::worker) fn report_costs(&mut self, costs: &[Cost]) {
        let (Some(clients), Some(clock)) = (&self.all_clients, self.clock) else { return };
        // The sessions' time is older than the work.
        let now_us = clock();
        clients.worker(self.worker.into()).set_now(now_us);
        clients.add_costs(costs, now_us);
        for link in self.links.keys() {
            let Some(state) = self.links.get_mut(link) else { continue };
            let is_flushed = state.replies.is_flushed();
            if state.level >= level::COSTS && (state.unanswered != 0 || !is_flushed) {
                // The replies that were queued earlier in this turn have waited for the work too.
                let encode = |out: &mut _| costs.iter().for_each(|cost| Working::Cost(*cost).encode(out));
                state.replies.put_report_ahead(&self.limits, encode);
                self.touched_links.extend(is_flushed.then_some(link));
            }
        }
    }

    /// Reports the costs of `store` now if `origin` may be a session of this worker, which takes its reply at once.
    #[cold]
    pub(super) fn report_costs_to_client(&mut self, origin: Origin, store: &Store) {
        if matches!(origin, Origin::Client { .. } | Origin::Gather { .. }) && store.has_costs() {
            self.report_costs(&store.take_costs(1));
        }
    }
}
