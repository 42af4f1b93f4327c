//! Lets the scripts of one connection that publish take effect in that connection's order.
//!
//! Messages keep both the order of their connection and that of their commits. If two pipelines publish for the same two
//! slots, and each one's second script overtook its first, no order of delivery would keep both. So while a script that may
//! publish is unanswered, the scripts and publishing transactions of other slots wait.
//!
//! Whether a script will publish is a guess. A wrong one can disconnect subscribers, but cannot reorder their messages.

use super::{reach_of, script_use};
use crate::clients::WorkerClients;
use crate::connection::Connection;
use crate::dispatch::Dispatch;
use crate::multi::transaction::Transaction;
use crate::replies::ReplyQueue;
use crate::script_cache::{ScriptUse, Traits};
use crate::{Args, Host, Slots, Ticket};
use ringfort_resp::{Command, CommandSpec};
use std::collections::VecDeque;

/// The commands of a session that may publish.
#[derive(Debug, Default)]
pub(crate) struct Publishers {
    /// The last one that others wait for. Any earlier one that is unanswered has the same slot.
    last: Option<(Ticket, Slots)>,
    /// The unanswered scripts that name PUBLISH, whose replies show whether they call it.
    observed: VecDeque<(Ticket, ScriptUse)>,
}

impl Publishers {
    pub(crate) fn add(&mut self, ticket: Ticket, slots: Slots) {
        self.last = Some((ticket, slots));
    }

    /// Adds the script that gets the next ticket, and that [names PUBLISH](Connection::names_publish).
    #[cold]
    pub(super) fn add_script(
        &mut self,
        script: ScriptUse,
        slots: Slots,
        replies: &ReplyQueue,
        clients: &WorkerClients,
    ) {
        let ticket = Ticket(replies.last_ticket().0.wrapping_add(1));
        let answered = self.observed.partition_point(|(earlier, _)| *earlier < replies.first_ticket());
        self.observed.drain(..answered);
        // A script that was put back comes again under the same ticket.
        if self.observed.back() != Some(&(ticket, script)) {
            self.observed.push_back((ticket, script));
            if clients.scripts().publishing.count_run(script) {
                self.add(ticket, slots);
            }
        }
    }

    /// Whether a command must wait for an earlier one that may publish.
    #[inline]
    pub(crate) fn delays(
        &self,
        dispatch: &Dispatch,
        multi: Option<&Transaction>,
        replies: &ReplyQueue,
    ) -> bool {
        let Some((ticket, slots)) = self.last else { return false };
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

    /// Records that the script with this ticket has published.
    pub(crate) fn confirm(&self, ticket: Ticket, clients: &WorkerClients) {
        let observed = &self.observed;
        if let Ok(i) = observed.binary_search_by_key(&ticket, |(ticket, _)| *ticket) {
            clients.scripts().publishing.confirm(observed[i].1);
        }
    }
}

impl Connection {
    /// Whether a script that may write has the word PUBLISH in its text or as an argument. `script` identifies it, if the
    /// caller knows that already. A connection whose batches keep all its commands in order need not know.
    #[inline]
    pub(super) fn names_publish(
        &self,
        spec: &CommandSpec,
        args: Args<'_>,
        traits: Traits,
        script: Option<ScriptUse>,
        host: &dyn Host,
    ) -> bool {
        let is_in_text = || match spec.command {
            Command::EvalSha => traits.reach.publishes(),
            _ => self
                .clients
                .scripts()
                .publishing
                .is_in_text(script.unwrap_or_else(|| script_use(spec, args, host)), || {
                    reach_of(spec, args.get(1), traits, host).publishes()
                }),
        };
        // Some libraries choose between PUBLISH and SPUBLISH by an argument.
        let is_argument = || {
            (3..args.len()).any(|i| {
                args.ranges[i].len() == "publish".len() && args.get(i).eq_ignore_ascii_case(b"publish")
            })
        };
        spec.is_write && !self.is_batched() && (is_in_text() || is_argument())
    }
}
