//! Judges a connection's commands by the rights of its user (`docs/internals/users.md`).
//!
//! `Connection::rights` is `None` for a user that may do everything, who therefore pays one test. When a user changes, the
//! process takes its connections off the fast path, and each fetches the new rights with its next command.

use crate::commands::auth::concerns_only_itself;
use crate::commands::blocking::Wait;
use crate::connection::{Connection, Outcome};
use crate::dispatch::Dispatch;
use crate::{Args, Host};
use ringfort_resp::{Command, CommandSpec};
use ringfort_wire::acl::{Denial, Reason, Rights};
use std::sync::Arc;

impl Connection {
    /// Fetches the rights of the connection's user, if they have changed. Returns `false` if it has no user.
    #[inline]
    pub(crate) fn follow_user(&mut self) -> bool {
        self.record.admission.is_current() || self.fetch_rights()
    }

    #[cold]
    fn fetch_rights(&mut self) -> bool {
        let account = self.record.admission.confirm();
        account.map(|account| self.rights = account.rights().cloned()).is_some()
    }

    /// The user's rights at this moment, for a check between two commands. `None` if it may do everything.
    ///
    /// This leaves a changed connection off the fast path: a run that was judged by the old rights may still be waiting.
    pub(crate) fn newest_rights(&self) -> Option<Arc<Rights>> {
        let admission = &self.record.admission;
        let account = (!admission.is_current()).then(|| admission.account()).flatten();
        account.map_or_else(|| self.rights.clone(), |account| account.rights().cloned())
    }

    /// Returns the refusal of a command whose arity is right, unless the user may send it.
    #[inline]
    pub(crate) fn judge(&mut self, spec: &'static CommandSpec, args: Args<'_>) -> Option<Dispatch> {
        let rights = self.rights.as_deref()?;
        let denial = rights.judge(spec, args.len(), &|i| args.get(i), &mut self.judging_work).err()?;
        let error = self.deny(rights, &denial);
        Some(match denial.reason {
            Reason::SortPattern => Dispatch::Fails(spec, error),
            _ => Dispatch::error(spec, error),
        })
    }

    /// Judges a SELECT that was accepted before the connection had a user, now that the admitted command `spec` could use
    /// its database.
    ///
    /// # Errors
    /// The text of the error reply. The database stays selected, because the client would not notice a change to another.
    #[cold]
    pub(crate) fn judge_database(&mut self, spec: &CommandSpec, host: &dyn Host) -> Outcome {
        if host.map().is_none() || spec.command == Command::Auth || concerns_only_itself(spec) {
            return Ok(());
        }
        if let Some(rights) = self.rights.as_deref() {
            let database = self.database.to_string();
            let words = ["select", database.as_str()];
            let verdict = rights.judge(Command::Select.spec(), words.len(), &|i| words[i].as_bytes(), &mut 0);
            verdict.map_err(|denial| self.deny(rights, &denial))?;
        }
        self.is_database_unjudged = false;
        Ok(())
    }

    /// Logs a denial, and returns the text of its error reply.
    #[cold]
    pub(crate) fn deny(&self, rights: &Rights, denial: &Denial) -> String {
        self.log_denial(rights.user().as_bytes(), denial, self.log_context());
        denial.error(rights.user())
    }

    pub(crate) fn log_denial(&self, user: &[u8], denial: &Denial, context: &'static str) {
        let (client, now_ms) = (self.client_info(), self.clients.wall_us() / 1000);
        self.clients.all().acl_log().add_denial(user, denial, context, client, now_ms);
    }

    pub(crate) fn log_failed_login(&self, user: &[u8], command: Command) {
        let (client, now_ms) = (self.client_info(), self.clients.wall_us() / 1000);
        let command = command.spec().name;
        self.clients.all().acl_log().add_failed_login(user, command, self.log_context(), client, now_ms);
    }

    fn log_context(&self) -> &'static str {
        if self.record.is_in_transaction() { "multi" } else { "toplevel" }
    }

    fn client_info(&self) -> String {
        let mut line = String::new();
        self.record.write_line(self.clients.now_us(), &mut line);
        line.pop();
        line
    }

    /// Judges a blocking command again, by the rights that its user has now.
    pub(crate) fn judge_wait(&self, wait: &Wait) -> Option<(Arc<Rights>, Denial)> {
        let rights = self.newest_rights()?;
        let denial = wait.judge(&rights).err()?;
        Some((rights, denial))
    }
}
