//! What the tools and the load generator need to talk to a server.
//!
//! - [`install_targets`] takes the addresses or [`Url`]s of a command line, and sets the process's [`Login`] and [`tls`].
//! - An [`Endpoint`] has its own login and TLS instead, for a tool whose servers may differ in them.
//! - [`Transport`] is a blocking connection, with or without TLS.
//! - [`routes`] knows which server has which slots, and follows redirections.
//! - [`terminal`] escapes what a tool prints of a server.
//! - [`duration`] parses the flags that take one.

pub mod duration;
mod endpoint;
mod login;
pub mod routes;
mod target;
pub mod terminal;
pub mod tls;
mod transport;
mod url;

pub use endpoint::Endpoint;
pub use login::{Login, PASSWORD, USER, login};
pub use target::{TargetError, install_targets, is_url};
pub use transport::Transport;
pub use url::{Url, UrlError};
