//! What the subcommands show to the person at the terminal, and what they ask.

pub mod confirm;
pub mod output;
pub mod program;
pub mod progress;
pub mod time;
pub mod waiting;
