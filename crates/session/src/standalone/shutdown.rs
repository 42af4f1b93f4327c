//! The stop of a single server, by a signal or by SHUTDOWN, which has a reply only if it fails.
//!
//! The files of the final save must have every write that was ever acknowledged. So writes are paused before the save
//! begins, and the pause ends only if the server goes on.

use super::{Persistence, ServerCommand, Standalone, StopMode};
use crate::clients::Clients;
use crate::connection::SYNTAX;
use crate::{Session, Ticket};
use std::sync::Arc;

const FAILED: &str = "ERR Errors trying to SHUTDOWN. Check logs.";

/// A final save that has not failed.
#[derive(Debug, Clone, Copy)]
pub(super) struct ShutdownRequest {
    /// The CLIENT ID of the connection that has sent SHUTDOWN; `None` for a signal.
    client_id: Option<u64>,
    pub(super) mode: StopMode,
    /// `None` until [`FinalSave::start`].
    pub(super) save_number: Option<u64>,
    /// Whether the server goes on if the save fails.
    needs_file: bool,
    /// Whether the save has not started in time, and so never will.
    is_given_up: bool,
}

impl ShutdownRequest {
    fn new(client_id: Option<u64>, mode: StopMode, needs_file: bool) -> Self {
        Self { client_id, mode, save_number: None, needs_file, is_given_up: false }
    }

    fn awaits_start(&self) -> bool {
        self.save_number.is_none() && !self.is_given_up
    }
}

/// The state of the save at a stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FinalSave {
    /// No stop has asked for a save.
    NotRequested,
    /// The file is being written, or is about to be.
    Running,
    /// The file is written, or the server may stop without it. Writes stay paused.
    Done,
    /// The server must go on. This is reported once.
    Failed,
}

impl FinalSave {
    /// Asks for the save that a signal in `mode` needs, if any, unless a SHUTDOWN has asked for one already.
    pub fn request(clients: &Clients, mode: StopMode) {
        let Some(Standalone { saves, .. }) = clients.standalone.get() else { return };
        if saves.persistence.lock().saves_at(mode) {
            saves.shutdown.lock().get_or_insert(ShutdownRequest::new(None, mode, true));
            Self::pause_writes(clients, true);
        }
    }

    /// Pauses or resumes the writes of `clients`.
    pub fn pause_writes(clients: &Clients, is_paused: bool) {
        clients.pause().set_for_shutdown(is_paused);
        clients.wake_workers();
    }

    /// Whether a final save has paused the writes of `clients`.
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
            if Some(record.id) != request.client_id {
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
                Self::pause_writes(clients, false);
                Self::Failed
            }
            Some(_) => Self::Done,
        }
    }
}

impl Session {
    /// Executes a SHUTDOWN that writes no file. All earlier commands are answered.
    #[cold]
    pub(crate) fn shut_down(&mut self) {
        // A client takes the end of its connection to mean that the ports are free, so the stopping proxy must close it.
        // Until then, wait for a ticket that is never issued, so that no later command runs.
        self.awaited.begin(Ticket(self.replies.last_ticket().0.wrapping_add(1)));
        if let Some(Standalone { request_stop: Some(request_stop), .. }) =
            self.connection.clients.all().standalone.get()
        {
            request_stop();
        }
    }

    /// Executes the SHUTDOWN at `start`, which saves first. All earlier commands are answered.
    ///
    /// The command waits in its own pause, so it is decoded a second time if the save fails.
    #[cold]
    pub(crate) fn save_and_shut_down(&mut self, mode: StopMode, is_forced: bool, start: usize) {
        if self.next_command.take_final_save() {
            return self.refuse(None, FAILED);
        }
        let clients = Arc::clone(self.connection.clients.all());
        let Some(Standalone { request_stop: Some(request_stop), saves, .. }) = clients.standalone.get()
        else {
            return;
        };
        let mut request = saves.shutdown.lock();
        match request.as_mut() {
            Some(_) if !is_forced => return self.refuse(None, "ERR another SHUTDOWN SAVE is in progress"),
            Some(earlier) => earlier.needs_file = false,
            None => {
                clients.pause().set_for_shutdown(true);
                *request = Some(ShutdownRequest::new(Some(self.connection.record.id), mode, !is_forced));
            }
        }
        self.input.seek(start);
        self.next_command.pause_for_final_save();
        request_stop();
    }
}

/// Parses the options of SHUTDOWN.
pub(super) fn parse(options: &[&[u8]], persistence: &Persistence) -> Result<ServerCommand, String> {
    let count =
        |name: &str| options.iter().filter(|option| option.eq_ignore_ascii_case(name.as_bytes())).count();
    let [save, no_save, now, force, abort] = ["save", "nosave", "now", "force", "abort"].map(count);
    let mode = match (save, no_save) {
        (0, 0) => StopMode::Default,
        (0, _) => StopMode::NoSave,
        _ => StopMode::Save,
    };
    if abort > 0 && abort == options.len() {
        Err("ERR No shutdown in progress.".to_owned())
    } else if save + no_save + now + force != options.len() || save > 0 && no_save > 0 {
        Err(SYNTAX.to_owned())
    } else if persistence.saves_at(mode) {
        Ok(ServerCommand::ShutdownSave { mode, is_forced: force > 0 })
    } else {
        Ok(ServerCommand::Shutdown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shutdown_saves_if_redis_would_leave_its_data_in_a_file() {
        let saves = |mode, is_forced| Some(ServerCommand::ShutdownSave { mode, is_forced });
        for (points, appends, line, expected) in [
            ("", false, "", Some(ServerCommand::Shutdown)),
            ("9 9", false, "", saves(StopMode::Default, false)),
            ("9 9", false, "NOSAVE now", Some(ServerCommand::Shutdown)),
            ("", true, "NOSAVE", saves(StopMode::NoSave, false)),
            ("", false, "SAVE", saves(StopMode::Save, false)),
            ("", false, "SAVE FORCE", saves(StopMode::Save, true)),
            ("", false, "SAVE NOSAVE", None),
            ("", false, "ABORT", None),
            ("", false, "ABORT NOW", None),
            ("", false, "soon", None),
        ] {
            let mut persistence = Persistence::default();
            persistence.appends = appends;
            persistence.add_points(points).unwrap();
            let options: Vec<_> = line.split_whitespace().map(str::as_bytes).collect();
            assert_eq!(parse(&options, &persistence).ok(), expected, "{line}");
        }
    }
}
