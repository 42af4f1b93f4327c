//! Names a command that has done much work, so that its client's session can charge it with the time.
//!
//! A command reaches its partition alone, in a batch, in a commit group or in parts, so no position identifies it all the way.
//! A [`Label`] is computed from its arguments instead. Two commands with the same label only confuse the statistics.

use crate::{Command, Scope};

/// A label depends on so many arguments, and on so many bytes of each. The slow log keeps a little more of a command.
const ARGS_MAX: usize = 30;
const ARG_BYTES_MAX: usize = 128;

/// A short name of a command with its arguments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Label {
    /// The number of the [`Command`].
    pub command: u16,
    /// A hash of the arguments. It is 0 for a command that is split among partitions, each of which sees other arguments.
    pub digest: u32,
}

/// Work that a command has done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cost {
    /// The command.
    pub label: Label,
    /// The number of executions that have begun. It is 0 if one has only continued.
    pub starts: u16,
    /// The work, in steps. A step is the cost of visiting one short element, or a unit of a script.
    pub steps: u32,
}

impl Label {
    /// Computes the label of a command. `args` are those that the client has sent, without the command's name.
    pub fn of(command: Command, args: &mut dyn Iterator<Item = &[u8]>) -> Self {
        let mut digest = 0_u32;
        if command.spec().scope != Scope::Split {
            // A proxy may replace a script's number of keys with the name of a slot.
            let kept = args.take(ARGS_MAX).enumerate().filter(|(i, _)| *i != 1 || !command.is_script());
            for byte in kept.flat_map(|(_, arg)| arg.iter().take(ARG_BYTES_MAX).chain(b" ")) {
                digest = (digest ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
            }
        }
        Self { command: command as u16, digest }
    }
}

impl Cost {
    /// The least work of one execution that is worth a report: up to about 0.1 ms.
    pub const STEPS_MIN: usize = 2048;

    /// The work of an execution that has begun.
    pub fn of_start(label: Label, steps: usize) -> Self {
        Self { starts: 1, ..Self::of_slice(label, steps) }
    }

    /// The work of an execution that has continued.
    pub fn of_slice(label: Label, steps: usize) -> Self {
        Self { label, starts: 0, steps: u32::try_from(steps).unwrap_or(u32::MAX) }
    }

    /// Adds more work of the same command.
    pub fn add(&mut self, more: Self) {
        self.starts = self.starts.saturating_add(more.starts);
        self.steps = self.steps.saturating_add(more.steps);
    }
}
