//! What the subcommands show to the person at the terminal, and what they ask.

pub(super) mod confirm;
pub(super) mod output;
pub(super) mod program;
pub(super) mod progress;
pub(super) mod time;
pub(super) mod waiting;
