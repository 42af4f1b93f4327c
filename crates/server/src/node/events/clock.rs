//! Records that this node's clock has left the cluster's time, and that it is right again.

use ringfort_cluster::node_report::describe_clock_error;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::worker::Shared;
use ringfort_session::{Event, EventKind};

/// Records an event if the verdict on the clock is no longer `was_wrong`, and updates that.
pub(super) fn record_change(shared: &Shared, was_wrong: &mut bool) {
    let Some(clock) = shared.clock.lock().filter(|clock| clock.is_wrong != *was_wrong) else { return };
    *was_wrong = clock.is_wrong;
    // By the wrong clock, the event would be far from those that it explains.
    let (node, now_ms) = (&shared.node, clock.time.ms(SystemClock.now()));
    if clock.is_wrong {
        let error = describe_clock_error(clock.error_ms);
        Event::trouble(EventKind::Unfit, format!("the clock of node {node} is {error}"), now_ms).record();
    } else {
        Event::new(EventKind::Unfit, format!("the clock of node {node} is right again"), now_ms).record();
    }
}
