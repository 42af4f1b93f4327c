//! Lua 5.1 as Redis scripts see it: deterministic, bounded, and suspended anywhere.
//!
//! Every replica runs a script itself, so its reply, its units and its bytes must follow from its input alone. They do
//! not depend on addresses, the processor, earlier runs, the size of slices, or whether the [`Host`] answers now or later.
//! What a script can observe, and what anything costs, changes only with a feature level.
//!
//! - **Code.** Text -> tokens -> tree -> operations on registers. A [`Script`] is immutable, and any [`Engine`] runs it.
//!   A [`Pool`] keeps both for all partitions of a thread.
//! - **Objects** are numbers in vectors, and texts are places in buffers that only grow. There is no collector: all of it
//!   goes with the run. The libraries are read-only.
//! - **State is data.** No Lua call is a Rust call, and library functions that call back or take long are small state
//!   machines. Only the compiler recurses, to Lua's limit of 200 levels.
//! - **Units.** All work takes units. A run pauses at fixed points once its slice is used up, and fails at the first such
//!   point behind its budget. Work that cannot pause has a bound of its own (`text/budget.rs`).
//! - **Panics** of the engine end at its border: the script gets an error and the engine is built anew. The host is
//!   called from outside that border. See [`abort_on_other_panics`].
#![forbid(unsafe_code)]

mod ast;
mod border;
mod code;
mod compiler;
mod engine;
mod error;
mod heap;
mod host;
mod lexer;
mod library;
mod machine;
mod nest;
mod number;
mod parser;
mod pool;
mod reply;
mod sha;
mod shebang;
mod table;
mod text;
mod value;

pub use border::{abort_on_other_panics, before_abort};
pub use engine::{Engine, Input, Limits, Script, Step};
pub use host::{Answered, Host, LogLevel};
pub use library::functions::Registered;
pub use pool::Pool;
pub use sha::Sha;
pub use shebang::{Flags, library_name};
