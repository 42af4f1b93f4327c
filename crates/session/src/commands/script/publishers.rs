//! Lets the scripts that publish on one connection of a cluster port take effect in that connection's order.
//!
//! Messages keep both the order of their connection and that of their commits. If two pipelines publish for the same two
//! slots, and each one's second script overtook its first, no order of delivery would keep both. So while a script that may
//! publish is unanswered, the scripts and publishing transactions of other slots wait. A proxy sends all scripts in batches, and
//! needs none of this.
//!
//! Whether a script will publish is a guess. A wrong one can disconnect subscribers, but cannot reorder their messages.

use crate::dispatch::Dispatch;
use crate::multi::transaction::Transaction;
use crate::replies::ReplyQueue;
use crate::script_cache::{Traits, names_publish};
use crate::{Args, Host, Slots, Ticket};
use ringfort_resp::{Command, CommandSpec};

/// The last command of a session that may publish. Any earlier one that is unanswered has the same slot.
#[derive(Debug, Default)]
pub(crate) struct Publishers(Option<(Ticket, Slots)>);

impl Publishers {
    pub(crate) fn add(&mut self, ticket: Ticket, slots: Slots) {
        self.0 = Some((ticket, slots));
    }

    /// Whether a command must wait for an earlier one that may publish.
    #[inline]
    pub(crate) fn delays(
        &self,
        dispatch: &Dispatch,
        multi: Option<&Transaction>,
        replies: &ReplyQueue,
    ) -> bool {
        let Some((ticket, slots)) = self.0 else { return false };
        let could_overtake = match (dispatch, multi) {
            (Dispatch::Host(spec, own), None) => spec.command.is_script() && spec.is_write && *own != slots,
            (Dispatch::Transaction(spec), Some(multi)) if spec.command == Command::Exec => {
                multi.slots() != slots
                    && (multi.has_scripts() || multi.publications().any(|is_shard| !is_shard))
            }
            _ => false,
        };
        could_overtake && !replies.is_answered(ticket)
    }
}

/// Whether a script that may write has the word PUBLISH in its text or as an argument.
pub(super) fn may_publish(spec: &CommandSpec, args: Args<'_>, traits: Traits, host: &dyn Host) -> bool {
    let is_in_text = || match spec.command {
        Command::Eval => names_publish(args.get(1)),
        Command::EvalSha => traits.may_publish,
        _ => {
            let library = host.map().and_then(|map| map.functions().library_of(args.get(1)));
            library.is_some_and(|(library, _)| names_publish(&library.code))
        }
    };
    // Some libraries choose between PUBLISH and SPUBLISH by an argument.
    let is_argument = || args.rest().skip(2).any(|arg| arg.eq_ignore_ascii_case(b"publish"));
    spec.is_write && (is_argument() || is_in_text())
}
