//! A Lua 5.1 interpreter for Redis scripts and functions that is deterministic, bounded, and can pause anywhere.
//!
//! Every replica runs a script itself, so the reply, the work counted and the memory counted must follow from the input
//! alone. They do not depend on addresses, the processor, earlier runs, the size of slices, or whether the [`Host`]
//! replies at once or later. Anything that a script can observe, including the cost of an operation, changes only with
//! a feature level.
//!
//! - **Code.** The source is lexed, parsed into a tree and compiled for a register machine. A [`Script`] is immutable,
//!   and any [`Engine`] can run it. A [`Pool`] caches both for all partitions of a thread.
//! - **Objects** are indexes into vectors, and strings are ranges of append-only buffers. Everything is freed when the
//!   *run*, one execution of a script, ends. A run that allocates megabytes also collects its
//!   garbage (`machine/collector.rs`). The standard libraries are read-only.
//! - **State is data.** A Lua call never recurses in Rust, and library functions that call back into Lua or take long
//!   are small state machines. Only the compiler recurses, up to Lua's limit of 200 levels.
//! - **Units** measure work in place of time; a function call costs about one. A run has a *budget* of units, which it
//!   gets in *slices*. It pauses at the next pause point once its slice is used up, and fails at the first pause point
//!   past its budget. Work that cannot pause has a separate limit (`strings/budget.rs`).
//! - **Panics** in the engine are caught: the script gets an error and the engine is rebuilt. Panics in the host are
//!   not caught. See [`abort_on_other_panics`].
#![forbid(unsafe_code)]

mod arena;
mod ast;
mod code;
mod compiler;
mod engine;
mod error;
mod heap;
mod host;
mod legacy;
mod lexer;
mod library;
mod machine;
mod nest;
mod number;
mod panic_guard;
mod parser;
mod pool;
mod reply;
mod sha;
mod shebang;
mod strings;
mod table;
mod value;

pub use engine::other_servers::OtherServer;
pub use engine::{Engine, Input, Limits, Script, Step};
pub use error::Exceeded;
pub use host::{Answered, Host, LogLevel};
pub use library::functions::Registered;
pub use panic_guard::{abort_on_other_panics, before_abort};
pub use pool::Pool;
pub use sha::Sha;
pub use shebang::{Flags, library_name};
