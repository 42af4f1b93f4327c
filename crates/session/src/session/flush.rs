//! Gives a flush the [time](FlushTime) by which `ringfort backup --until` finds it in the logs.

use crate::client_command::Trailer;
use crate::connection::Connection;
use crate::dispatch::slots_of;
use crate::{Args, Mode, Slots};
use ringfort_resp::CommandSpec;
use ringfort_wire::request::{put_rights, rights_at_end};
use ringfort_wire::{FlushReach, FlushTime};

/// A longer flush has invalid arguments, and is not copied.
const FLUSH_BYTES_MAX: usize = 1024;

/// A copy of a session's last flush, followed by its time. Empty if that flush has none.
#[derive(Debug, Default)]
pub(crate) struct TimedFlush(Box<[u8]>);

impl TimedFlush {
    /// Gives a flush the present time. The buffer of `args` must end with the command.
    #[cold]
    pub(super) fn new(spec: &CommandSpec, args: Args<'_>, mode: Mode, connection: &Connection) -> Self {
        let mut bytes = Vec::new();
        if args.buf.len() <= FLUSH_BYTES_MAX {
            let reach = match slots_of(spec, args, &connection.tags) {
                Slots::One(_) => FlushReach::One,
                _ if mode == Mode::Node => FlushReach::Port,
                _ => FlushReach::All,
            };
            bytes.extend_from_slice(args.buf);
            put_rights(
                &mut bytes,
                &FlushTime { sent_ms: connection.clients.wall_us() / 1000, reach }.encode(),
            );
        }
        Self(bytes.into())
    }

    /// The time that the last flush carries, ms since 1970.
    pub(super) fn sent_ms(&self) -> Option<u64> {
        rights_at_end(&self.0).first_chunk().copied().map(u64::from_le_bytes)
    }

    /// Returns the arguments of the command just decoded, with its time if it is a flush.
    pub(crate) fn attach<'a>(&'a self, spec: &CommandSpec, args: Args<'a>) -> Args<'a> {
        match FlushTime::is_carried_by(spec.command as u16) && !self.0.is_empty() {
            true => Args { buf: &self.0, trailer: Trailer::FlushTime, ..args },
            false => args,
        }
    }
}
