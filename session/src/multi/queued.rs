//! Gives a proxy the commands of an EXEC one by one, so that it can route each as it would outside of MULTI.

use crate::dispatch::slots_of;
use crate::{Args, ClientCommand};
use core::ops::Range;
use ringfort_resp::Command;
use ringfort_wire::request::CommandBody;
use ringfort_wire::transaction::Commands;

/// The commands of an EXEC that have not been taken yet.
#[derive(Debug)]
pub struct QueuedCommands<'a> {
    exec: ClientCommand<'a>,
    commands: Commands<'a>,
    /// The arguments of the last command, as ranges in its encoding.
    ranges: Vec<Range<usize>>,
}

impl<'a> QueuedCommands<'a> {
    /// Starts at the first command of `exec`, which must be an EXEC from a session.
    pub fn of(exec: &ClientCommand<'a>) -> Self {
        Self { exec: *exec, commands: Commands(exec.args.get(2)), ranges: Vec::new() }
    }

    /// Returns the next command, and its encoding. The command's name, argument 0, is left empty.
    pub fn take(&mut self) -> Option<(ClientCommand<'_>, &'a [u8])> {
        let buf = self.commands.next()?;
        let body = CommandBody::decode(buf).ok()?;
        self.ranges.clear();
        self.ranges.push(0..0);
        for arg in body.args().ok()? {
            let start = arg.as_ptr().addr() - buf.as_ptr().addr();
            self.ranges.push(start..start + arg.len());
        }
        let args =
            Args { buf, ranges: &self.ranges, database: body.database(), is_monitored: body.is_monitored() };
        let spec = Command::from_u16(body.command)?.spec();
        let spec = args.rest().next().and_then(|name| spec.subcommand(name)).unwrap_or(spec);
        Some((ClientCommand { spec, slots: slots_of(spec, args), args, ..self.exec }, buf))
    }
}
