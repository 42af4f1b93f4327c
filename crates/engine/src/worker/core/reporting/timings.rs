//! Reports where slow requests spent their time, to the slow logs of the proxies and of this node.

use super::Reporting;
use crate::clock::Now;
use crate::worker::core::Context;
use crate::worker::ports::PortTable;
use ringfort_session::clients::WorkerClients;
use ringfort_wire::working::{Subject, Timing, Working};

impl Reporting {
    /// Reports the entries and reads of the `driven` groups, and the turn itself, if they have taken long.
    #[inline]
    pub(crate) fn report_timings(&self, cx: &mut Context, driven: &[u16], started: Now, now: Now) {
        if !self.reports_timings {
            return;
        }
        let us_min = cx.clients.timing_us_min();
        let mut report_if_long = |timing: Timing| {
            if timing.total_us() >= us_min {
                report(timing, started, &cx.clients, &mut cx.ports);
            }
        };
        for &id in driven {
            if let Some(group) = cx.groups.get_mut(id) {
                group.take_timings(now, &mut report_if_long);
            }
        }
        report_if_long(Timing::new(Subject::Turn, [0, 0, now.boot_us.saturating_sub(started.boot_us)]));
    }

    /// Lets the worker report timings. They are off at first, because a simulated clock makes every request look slow.
    #[inline]
    pub(crate) fn enable_timings(&mut self) {
        self.reports_timings = true;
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
