//! Decides when a script needs more than [its slots](super::OtherSlots), so that its proxy must run it as a distributed transaction.
//!
//! Such a script *crosses slots*. The partition undoes it, or the EXEC that contains it, and answers [`CROSSES_SLOTS`]. Only a script that
//! its proxy has [marked](ringfort_wire::request::CommandBody::mark_cross_slot) can cross slots. Any other gets an error from the
//! command. The exception is FLUSHALL or SWAPDB in an unsharded database.
//!
//! [`CROSSES_SLOTS`]: ringfort_wire::script::CROSSES_SLOTS

use super::super::undo::{Abort, Limit};
use super::calls::Wait;
use ringfort_resp::{Command, ScanArgs};
use ringfort_ring::slot_of_pattern;

/// What PUBLISH answers to a script that discards the count.
pub(super) const UNUSED_COUNT: &[u8] = b":0\r\n";

const NO_COUNT: &str = "ERR In databases 16 to 31 and on a cluster port, a script cannot use the reply of PUBLISH or SPUBLISH: \
    discard it, or use databases 0 to 15 through a proxy";

/// Ends the run of a script that uses the count of a PUBLISH, which no replica knows.
#[cold]
pub(super) fn for_count(may_cross_slots: bool) -> Wait {
    if may_cross_slots {
        cross_slots()
    } else {
        Wait::Abort(Abort::new(Limit::Subscribers, NO_COUNT.as_bytes()))
    }
}

/// Ends the run of a script that crosses slots, even inside `pcall`.
#[cold]
pub(super) fn cross_slots() -> Wait {
    Wait::Abort(Abort::new(Limit::Slot, b""))
}

/// Ends the run of a script that cannot go on as a read, even inside `pcall`.
#[cold]
pub(super) fn needs_log() -> Wait {
    Wait::Abort(Abort::new(Limit::NeedsLog, b""))
}

/// Whether KEYS, SCAN, DBSIZE or RANDOMKEY can find keys outside `slot`, the slot of the script.
#[cold]
pub(super) fn sees_other_slots(command: Command, args: &[&[u8]], slot: Option<u16>) -> bool {
    let pattern = match command {
        Command::Keys => args.first().copied(),
        Command::Scan => ScanArgs::parse(args).ok().and_then(|scan| scan.pattern),
        _ => None,
    };
    pattern.and_then(slot_of_pattern).is_none_or(|of_pattern| Some(of_pattern.0) != slot)
}
