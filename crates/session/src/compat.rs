//! The names of version 0.2.0 for methods that have since been renamed. New code does not use them.
//!
//! That version had these types in `ringfort_proxy`, so their former names are in that crate's `compat.rs`.

pub(crate) mod process_commands;

use crate::clients::WorkerClients;
use crate::hub::{Hub, HubClients, InternalCommand};
use crate::link::LinkId;
use crate::{Args, ClientCommand, FastCommand, Session, Ticket};
use core::ops::Range;
use ringfort_resp::ReplyWriter;
use ringfort_wire::{MetaWrite, WireError};

impl Session {
    /// The former name of [`Self::take_meta_request`].
    #[deprecated(since = "0.3.0", note = "renamed to `take_meta_request`")]
    #[inline]
    pub fn take_errand(&mut self) -> Option<(Ticket, MetaWrite)> {
        self.take_meta_request()
    }

    /// The former name of [`Self::process_signals`].
    #[deprecated(since = "0.3.0", note = "renamed to `process_signals`")]
    #[inline]
    pub fn attend(&mut self) {
        self.process_signals()
    }

    /// The former name of [`Self::disconnect_if_idle`].
    #[deprecated(since = "0.3.0", note = "renamed to `disconnect_if_idle`")]
    #[inline]
    pub fn cut_if_idle(&mut self) {
        self.disconnect_if_idle()
    }

    /// The former name of [`Self::free_buffers`].
    #[deprecated(since = "0.3.0", note = "renamed to `free_buffers`")]
    #[inline]
    pub fn give_back_buffers(&mut self) -> bool {
        self.free_buffers()
    }

    /// The former name of [`Self::can_use_fast_path`].
    #[deprecated(since = "0.3.0", note = "renamed to `can_use_fast_path`")]
    #[inline]
    pub fn is_plain(&self) -> bool {
        self.can_use_fast_path()
    }

    /// The former name of [`Self::answer_fast`].
    #[deprecated(since = "0.3.0", note = "renamed to `answer_fast`")]
    #[inline]
    pub fn answer_plain(
        &mut self,
        fast: &FastCommand,
        ranges: &[Range<usize>],
        us: u64,
        answer: impl FnOnce(Args<'_>, &mut ReplyWriter<'_>) -> bool,
    ) -> bool {
        self.answer_fast(fast, ranges, us, answer)
    }

    /// The former name of [`Self::take_fast`].
    #[deprecated(since = "0.3.0", note = "renamed to `take_fast`")]
    #[inline]
    pub fn ask_plain<'a>(&'a mut self, fast: &FastCommand, ranges: &'a [Range<usize>]) -> ClientCommand<'a> {
        self.take_fast(fast, ranges)
    }

    /// The former name of [`Self::has_hub_ops`].
    #[deprecated(since = "0.3.0", note = "renamed to `has_hub_ops`")]
    #[inline]
    pub fn has_deeds(&self) -> bool {
        self.has_hub_ops()
    }
}

impl Hub {
    /// The former name of [`Self::schedule`].
    #[deprecated(since = "0.3.0", note = "renamed to `schedule`")]
    #[inline]
    pub fn attend(&mut self, client: u64) {
        self.schedule(client)
    }

    /// The former name of [`Self::handle_event`].
    #[deprecated(since = "0.3.0", note = "renamed to `handle_event`")]
    #[inline]
    pub fn note(
        &mut self,
        link: LinkId,
        body: &[u8],
        now_us: u64,
        clients: &mut impl HubClients,
    ) -> Result<(), WireError> {
        self.handle_event(link, body, now_us, clients)
    }

    /// The former name of [`Self::wake_waiter`].
    #[deprecated(since = "0.3.0", note = "renamed to `wake_waiter`")]
    #[inline]
    pub fn stir_waiter(&mut self, client: u64) {
        self.wake_waiter(client)
    }

    /// The former name of [`Self::take_internal_commands`].
    #[deprecated(since = "0.3.0", note = "renamed to `take_internal_commands`")]
    #[inline]
    pub fn take_orders(&mut self) -> Vec<InternalCommand> {
        self.take_internal_commands()
    }

    /// The former name of [`Self::internal_command_done`].
    #[deprecated(since = "0.3.0", note = "renamed to `internal_command_done`")]
    #[inline]
    pub fn order_done(&mut self, ticket: Ticket, reply: Vec<u8>) {
        self.internal_command_done(ticket, reply)
    }
}

impl WorkerClients {
    /// The former name of [`Self::take_signalled`].
    #[deprecated(since = "0.3.0", note = "renamed to `take_signalled`")]
    #[inline]
    pub fn take_noted(&self) -> Vec<u64> {
        self.take_signalled()
    }
}
