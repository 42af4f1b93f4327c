//! Reports where slow requests spent their time, to the slow logs of the proxies and of this node.

use crate::clock::Now;
use crate::worker::core::Core;
use crate::worker::ports::PortTable;
use ringfort_session::clients::WorkerClients;
use ringfort_wire::working::{Subject, Timing, Working};

impl Core {
    /// Reports the entries and reads of the `driven` groups, and the turn itself, if they have taken long.
    #[inline]
    pub(crate) fn report_timings(&mut self, driven: &[u16], started: Now, now: Now) {
        let us_min = self.clients.timing_us_min();
        let mut report_if_long = |timing: Timing| {
            if timing.total_us() >= us_min {
                report(timing, started, &self.clients, &mut self.ports);
            }
        };
        for &id in driven {
            if let Some(group) = self.groups.get_mut(id) {
                group.take_timings(now, &mut report_if_long);
            }
        }
        report_if_long(Timing::new(Subject::Turn, [0, 0, now.boot_us.saturating_sub(started.boot_us)]));
    }
}

#[cold]
fn report(timing: Timing, started: Now, clients: &WorkerClients, ports: &mut PortTable) {
    clients.add_own_timing(started.boot_us, timing);
    for link in ports.links.keys() {
        // A long turn also delays requests that are still in the socket. Any other timing is for links that have replies.
        if timing.subject == Subject::Turn
            || ports.links.get(link).is_some_and(|link| !link.replies.is_flushed())
        {
            ports.report(link, Working::Timing(timing));
        }
    }
}
