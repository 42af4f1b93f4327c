//! RINGFORT FEED, with which `ringfort feed` makes a node record its writes, and reads them on the node's own port.

use crate::dispatch::Dispatch;
use crate::session::NO_MAP;
use crate::{Args, Host, Mode, Slots};
use ringfort_resp::CommandSpec;
use ringfort_wire::feed::Request;

/// Passes a valid [`Request`] to the node, which finds the worker that it names.
#[cold]
pub(crate) fn classify(mode: Mode, spec: &'static CommandSpec, args: Args<'_>, host: &dyn Host) -> Dispatch {
    let words: Vec<_> = args.rest().skip(1).collect();
    match Request::parse(&words) {
        None => Dispatch::error(spec, "ERR syntax error; `ringfort feed` sends this command"),
        Some(_) if mode != Mode::Node => Dispatch::error(spec, "ERR this is a proxy; ask a node"),
        Some(_) if host.map().is_none() => Dispatch::error(spec, NO_MAP),
        Some(_) => Dispatch::Host(spec, Slots::None),
    }
}
