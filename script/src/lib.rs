//! Lua 5.1 as Redis scripts see it: deterministic, bounded, and suspended anywhere.

mod ast;
mod code;
mod compiler;
mod engine;
mod error;
mod heap;
mod host;
mod lexer;
mod library;
mod machine;
mod number;
mod parser;
mod pool;
mod reply;
mod sha;
mod shebang;
mod table;
mod text;
mod value;

pub use engine::{Engine, Input, Limits, Script, Step};
pub use host::{Answered, Host, LogLevel};
pub use library::functions::Registered;
pub use pool::Pool;
pub use sha::Sha;
pub use shebang::{Flags, library_name};
