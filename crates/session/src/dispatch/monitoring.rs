//! When MONITOR shows a command.
//!
//! Most commands are shown when they are decoded, and those of a transaction at its EXEC. A script's own commands are
//! known only from [its reply](monitored). So the line of a script, or of a transaction with scripts, is held until the
//! reply arrives, and then shown in one piece with them. The session decodes nothing meanwhile, which keeps the lines of
//! a connection in order.

use crate::commands::monitor;
use crate::connection::Connection;
use crate::multi::transaction::{Step, Transaction};
use crate::session::Pending;
use crate::{Args, Host, Ticket};
use ringfort_ordered::OrderedMap;
use ringfort_resp::reply::{self, Item};
use ringfort_resp::{Command, CommandSpec};
use ringfort_wire::monitored::{self, List};

/// What MONITOR shows in place of a client's address for the commands of a script.
const SCRIPT_ADDRESS: &str = "lua";

impl Connection {
    /// Formats a command for MONITOR, with secrets redacted. `None` if nobody monitors, or if the command is hidden.
    #[inline]
    pub(crate) fn monitor_line(&self, spec: &CommandSpec, args: Args<'_>) -> Option<Vec<u8>> {
        (self.clients.all().is_monitored() && monitor::shows(spec))
            .then(|| monitor::shown(args.database, &self.record.address.peer, &monitor::redacted(spec, args)))
    }

    /// Sends lines to all monitors, with no line of another connection between them.
    pub(crate) fn show(&self, lines: impl IntoIterator<Item = impl AsRef<[u8]>>) {
        let (wall_us, mut all) = (self.clients.wall_us(), Vec::new());
        lines.into_iter().for_each(|line| all.append(&mut monitor::line(wall_us, line.as_ref())));
        self.clients.all().monitor(&all);
    }

    /// Shows a script's held line and its commands. Returns the reply for the client.
    pub(crate) fn show_script<'a>(&self, line: Vec<u8>, answer: &'a [u8]) -> &'a [u8] {
        let (reply, list, _) = monitored::split(answer);
        self.show([line].into_iter().chain(lines_of(list)));
        reply
    }

    /// Shows a transaction's held lines, each script followed by its commands. Returns the reply for the client.
    pub(crate) fn show_transaction(&self, multi: &mut Transaction, answer: &[u8]) -> Vec<u8> {
        let mut held = core::mem::take(&mut multi.shown).into_iter().peekable();
        let Ok(Some((Item::Array(_), head))) = reply::item(answer, 0) else {
            // Nothing was executed, so only the EXEC is shown.
            self.show(held.filter(|(step, _)| *step == multi.steps.len()).map(|(_, line)| line));
            return answer.to_vec();
        };
        let (mut whole, mut rest, mut lines) = (answer[..head].to_vec(), &answer[head..], Vec::new());
        for (i, (_, step)) in multi.steps.iter().enumerate() {
            lines.extend(held.next_if(|(step, _)| *step == i).map(|(_, line)| line));
            if matches!(step, Step::Partition) {
                let (element, list, after) = monitored::split(rest);
                whole.extend_from_slice(element);
                lines.extend(lines_of(list));
                rest = after;
            }
        }
        self.show(lines.into_iter().chain(held.map(|(_, line)| line)));
        whole
    }

    /// Shows a command that is about to be executed and not queued.
    #[cold]
    pub(crate) fn show_command(
        &self,
        spec: &CommandSpec,
        args: Args<'_>,
        multi: Option<&mut Transaction>,
        host: &dyn Host,
    ) {
        // A script's job holds its line.
        if spec.command.is_script() || self.is_tool_login(args, host) {
            return;
        }
        let Some(line) = self.monitor_line(spec, args) else { return };
        match multi.filter(|multi| spec.command == Command::Exec && !multi.is_aborted) {
            Some(multi) if multi.has_monitored_scripts => multi.shown.push((multi.steps.len(), line)),
            Some(multi) => self.show(multi.shown.iter().map(|(_, line)| line).chain([&line])),
            None => self.show([line]),
        }
    }

    /// Shows the lines that are still held when the session ends. Their commands run although nobody gets the reply.
    pub(crate) fn show_held_lines(&self, pending: &OrderedMap<Ticket, Pending>) {
        for pending in pending.values() {
            match pending {
                Pending::Script(job) if job.monitor_line.is_some() => self.show(&job.monitor_line),
                Pending::Exec(multi) if multi.has_monitored_scripts => {
                    self.show(multi.shown.iter().map(|(_, line)| line));
                }
                _ => {}
            }
        }
    }
}

/// Formats the commands of a script. They hold no password, because a script cannot call a command that takes one.
fn lines_of(list: List<'_>) -> Vec<Vec<u8>> {
    let (mut lines, mut last_database) = (Vec::new(), 0);
    for (database, words) in list.commands() {
        lines.push(monitor::shown(database, SCRIPT_ADDRESS, &words));
        last_database = database;
    }
    if list.omitted() != 0 {
        let note = format!("... ({} more commands)", list.omitted());
        lines.push(monitor::shown(last_database, SCRIPT_ADDRESS, &[note.as_bytes()]));
    }
    lines
}
