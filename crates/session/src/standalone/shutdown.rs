//! SHUTDOWN of a single server, which has a reply only if it fails.
//!
//! The file of SHUTDOWN SAVE must have every write that was ever acknowledged. So writes are paused before the save
//! begins, and the pause ends only if the server goes on.

use super::{ServerCommand, Standalone};
use crate::clients::Clients;
use crate::{Session, Ticket};
use std::sync::Arc;

const FAILED: &str = "ERR Errors trying to SHUTDOWN. Check logs.";

/// A SHUTDOWN SAVE that has not failed.
#[derive(Debug, Clone, Copy)]
pub(super) struct ShutdownRequest {
    /// The CLIENT ID of the connection that has sent the command.
    client_id: u64,
    /// `None` until [`FinalSave::start`].
    save_number: Option<u64>,
    /// Whether the server goes on if the save fails.
    needs_file: bool,
    /// Whether the save has not started in time, and so never will.
    is_given_up: bool,
}

impl ShutdownRequest {
    fn awaits_start(&self) -> bool {
        self.save_number.is_none() && !self.is_given_up
    }
}

/// The state of the save that SHUTDOWN SAVE asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FinalSave {
    /// No client has sent the command.
    NotRequested,
    /// The file is being written, or is about to be.
    Running,
    /// The file is written, or the server may stop without it. Writes stay paused.
    Done,
    /// The server must go on. This is reported once.
    Failed,
}

impl FinalSave {
    /// Whether a SHUTDOWN SAVE has paused the writes of `clients`.
    #[inline]
    pub fn is_requested(clients: &Clients) -> bool {
        clients.pause().is_for_shutdown()
    }

    /// Disconnects the other clients and starts the requested save, unless it has started already.
    #[cold]
    pub fn start(clients: &Clients) {
        let Some(Standalone { saves, .. }) = clients.standalone.get() else { return };
        let mut shutdown = saves.shutdown.lock();
        let Some(request) = shutdown.as_mut().filter(|request| request.awaits_start()) else { return };
        // A write that is still in flight may miss the file, so its client must get no reply.
        for record in clients.records() {
            if record.id != request.client_id {
                clients.kill(&record);
            }
        }
        request.save_number = Some(saves.request());
    }

    /// Returns the state on the port of `clients`, and resumes them if the save has failed. If `is_start_overdue`, a save
    /// that has not started counts as failed.
    pub fn poll(clients: &Clients, is_start_overdue: bool) -> Self {
        let Some(Standalone { saves, .. }) = clients.standalone.get() else { return Self::NotRequested };
        let mut shutdown = saves.shutdown.lock();
        let Some(request) = shutdown.as_mut() else { return Self::NotRequested };
        if is_start_overdue && request.awaits_start() {
            tracing::warn!("the RDB file is not saved, because a blocking pop is still in flight");
            request.is_given_up = true;
        }
        let is_saved = match request.save_number {
            Some(number) => saves.state().outcome(number).map(|outcome| outcome.is_ok()),
            None => request.is_given_up.then_some(false),
        };
        match is_saved {
            None => Self::Running,
            Some(false) if request.needs_file => {
                *shutdown = None;
                clients.pause().set_for_shutdown(false);
                clients.wake_workers();
                Self::Failed
            }
            Some(_) => Self::Done,
        }
    }
}

impl Session {
    /// Executes a SHUTDOWN without SAVE. All earlier commands are answered.
    #[cold]
    pub(crate) fn shut_down(&mut self) {
        // A client takes the end of its connection to mean that the ports are free, so the stopping proxy must close it.
        // Until then, wait for a ticket that is never issued, so that no later command runs.
        self.awaited = Some(Ticket(self.replies.last_ticket().0.wrapping_add(1)));
        if let Some(Standalone { request_stop: Some(request_stop), .. }) =
            self.connection.clients.all().standalone.get()
        {
            request_stop();
        }
    }

    /// Executes the SHUTDOWN SAVE at `start`. All earlier commands are answered.
    ///
    /// The command waits in its own pause, so it is decoded a second time if the save fails.
    #[cold]
    pub(crate) fn save_and_shut_down(&mut self, is_forced: bool, start: usize) {
        if core::mem::take(&mut self.awaits_final_save) {
            return self.refuse(None, FAILED);
        }
        let clients = Arc::clone(self.connection.clients.all());
        let Some(Standalone { request_stop: Some(request_stop), saves, keeps_data, .. }) =
            clients.standalone.get()
        else {
            return;
        };
        // A data folder has every write, so its server loses nothing by stopping without the file.
        let needs_file = !is_forced && !keeps_data;
        let mut request = saves.shutdown.lock();
        match request.as_mut() {
            Some(_) if needs_file => return self.refuse(None, "ERR another SHUTDOWN SAVE is in progress"),
            Some(earlier) => earlier.needs_file = false,
            None => {
                clients.pause().set_for_shutdown(true);
                let client_id = self.connection.record.id;
                *request =
                    Some(ShutdownRequest { client_id, save_number: None, needs_file, is_given_up: false });
            }
        }
        self.start = start;
        self.is_paused = true;
        self.awaits_final_save = true;
        request_stop();
    }
}

/// Parses the options of SHUTDOWN.
pub(super) fn parse(options: &[&[u8]]) -> Result<ServerCommand, String> {
    let count =
        |name: &str| options.iter().filter(|option| option.eq_ignore_ascii_case(name.as_bytes())).count();
    let [save, no_save, now, force, abort] = ["save", "nosave", "now", "force", "abort"].map(count);
    if abort > 0 && abort == options.len() {
        Err("ERR No shutdown in progress.".to_owned())
    } else if save + no_save + now + force != options.len() || save > 0 && no_save > 0 {
        Err("ERR syntax error".to_owned())
    } else if save > 0 {
        Ok(ServerCommand::ShutdownSave { is_forced: force > 0 })
    } else {
        Ok(ServerCommand::Shutdown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_option_save_asks_for_a_file() {
        for (line, expected) in [
            ("", Some(ServerCommand::Shutdown)),
            ("NOSAVE now", Some(ServerCommand::Shutdown)),
            ("SAVE", Some(ServerCommand::ShutdownSave { is_forced: false })),
            ("SAVE FORCE", Some(ServerCommand::ShutdownSave { is_forced: true })),
            ("SAVE NOSAVE", None),
            ("ABORT", None),
            ("ABORT NOW", None),
            ("soon", None),
        ] {
            let options: Vec<_> = line.split_whitespace().map(str::as_bytes).collect();
            assert_eq!(parse(&options).ok(), expected, "{line}");
        }
    }
}
