//! Keeps a replica from diverging at level 10, whose powers come from [the C library](ringfort_resp::rounding).
//!
//! On a node with another library, a leader refuses the commands that visibly need it, so that they stop no replica. That
//! cannot find them all, and other leaders refuse nothing. So `apply` also fails once it has used a result of that library.

use super::distributed::OpId;
use super::turns::Answers;
use super::{PartitionMachine, parse};
use ringfort_resp::Command;
use ringfort_resp::rounding::has_foreign_result;
use ringfort_store::Store;
use ringfort_wire::functions::Functions;
use ringfort_wire::request::Status;
use ringfort_wire::transaction::Commands;

/// The reply to a command that a leader has refused.
pub(crate) const OTHER_C_LIBRARY: &[u8] =
    b"-ERR the leader's C library cannot compute powers as feature level 10 does: \
    finish the upgrade with `ringfort upgrade --finish`; the command was not executed\r\n";

impl PartitionMachine {
    /// Whether an encoded write shows that it may need the C library at level 10. `newest` are the cluster's functions,
    /// if the partition may not have them yet.
    #[cold]
    pub(crate) fn may_need_c_library(&self, command: &[u8], newest: Option<&Functions>) -> bool {
        let is_needed_by = |command: &[u8]| match parse(command) {
            Some((_, Command::JsonNumPowBy, _)) => true,
            Some((_, command, args)) if command.is_script() => {
                args.first().is_some_and(|script| self.scripts.may_need_c_library(command, script, newest))
            }
            _ => false,
        };
        match parse(command) {
            Some((_, Command::Exec, args)) => args.last().is_some_and(|all| Commands(all).any(is_needed_by)),
            _ => is_needed_by(command),
        }
    }
}

/// Passes answers on until the entry has used a result that the other replicas may not have.
pub(super) struct AgreedAnswers<'a, A>(pub(super) &'a mut A);

impl<A: Answers> Answers for AgreedAnswers<'_, A> {
    #[inline]
    fn answer(&mut self, position: usize, status: Status<'_>) {
        if !has_foreign_result() {
            self.0.answer(position, status);
        }
    }

    fn report_costs(&mut self, position: usize, store: &Store) {
        self.0.report_costs(position, store);
    }

    fn postpone(&mut self, position: usize, id: OpId) {
        self.0.postpone(position, id);
    }

    fn answer_late(&mut self, id: OpId, reply: &[u8]) {
        if !has_foreign_result() {
            self.0.answer_late(id, reply);
        }
    }

    fn has_room(&self, id: OpId) -> bool {
        self.0.has_room(id)
    }
}
