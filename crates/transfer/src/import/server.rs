//! A connection for short questions to one server of the source, which is opened again whenever it breaks.

use std::io::ErrorKind;
use std::net::TcpStream;
use std::time::Duration;

use anyhow::Context as _;
use ringfort_client::terminal::escape;
use ringfort_resp::reply::Value;
use ringfort_toolkit::access::client::Client;
use ringfort_toolkit::access::find::resolve;

use super::access::Access;
use super::inspect;
use crate::import::core::Info;

/// The channel to which every Sentinel subscribes on the servers that it watches.
const SENTINEL_CHANNEL: &str = "__sentinel__:hello";
/// A host on which nothing listens says so within one round trip.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Server<'a> {
    access: &'a Access,
    /// `HOST:PORT`, fit for printing.
    pub(super) address: String,
    connection: Option<Client>,
}

impl<'a> Server<'a> {
    pub(super) fn new(access: &'a Access, address: String) -> Self {
        Self { access, address, connection: None }
    }

    /// Calls `query`, which must be safe to repeat. An error names the server.
    ///
    /// # Errors
    /// The server does not answer within seconds, is busy or loading, or refuses the login; or `query` fails.
    pub(super) fn ask<T>(&mut self, query: impl Fn(&mut Client) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let attempt = |mut connection: Client| query(&mut connection).map(|answer| (answer, connection));
        // The server may have closed a connection that was idle, and Sentinel closes all when it changes a role.
        let reused = self.connection.take().and_then(|connection| attempt(connection).ok());
        let answered =
            reused.map_or_else(|| self.access.connect_without_waiting(&self.address).and_then(attempt), Ok);
        let (answer, connection) = answered.with_context(|| format!("the source {}", self.address))?;
        self.connection = Some(connection);
        Ok(answer)
    }

    /// Sends an idempotent command. A lasting refusal is returned as the reply.
    ///
    /// # Errors
    /// See [`Server::ask`].
    pub(super) fn call(&mut self, args: &[&str]) -> anyhow::Result<Value> {
        self.ask(|connection| connection.try_call(args))
    }

    /// See [`inspect::replication_info`].
    ///
    /// # Errors
    /// See [`Server::ask`].
    pub(super) fn info(&mut self, sections: &str) -> anyhow::Result<Info> {
        self.ask(|connection| inspect::replication_info(connection, sections))
    }

    /// Pauses the server's writes. A `length` of zero only tries the command. Returns the text of a lasting refusal.
    ///
    /// # Errors
    /// See [`Server::ask`].
    pub(super) fn try_pause(&mut self, length: Duration) -> anyhow::Result<Option<String>> {
        let reply = self.call(&["CLIENT", "PAUSE", &length.as_millis().to_string(), "WRITE"])?;
        Ok(reply
            .as_error()
            .map(|error| format!("the source refuses CLIENT PAUSE at {} ({})", self.address, escape(error))))
    }

    /// Like [`Server::try_pause`].
    ///
    /// # Errors
    /// Also if the server refuses.
    pub(super) fn pause(&mut self, length: Duration) -> anyhow::Result<()> {
        self.try_pause(length)?.map_or(Ok(()), |refusal| Err(anyhow::Error::msg(refusal)))
    }

    /// Whether a Sentinel watches the server, which has answered with `info`. `None` if the user may not find out.
    pub(super) fn has_sentinel(&mut self, info: &Info) -> Option<bool> {
        self.ask(|connection| has_sentinel(connection, info)).ok()?
    }

    /// Whether the server's host says that nothing listens. A server that is merely silent may still take writes.
    pub(super) fn refuses_connections(&self) -> bool {
        let failure =
            |address| TcpStream::connect_timeout(&address, REFUSAL_TIMEOUT).err().map(|error| error.kind());
        let failures: Option<Vec<_>> =
            resolve(&self.address).unwrap_or_default().into_iter().map(failure).collect();
        failures.is_some_and(|all| {
            all.contains(&ErrorKind::ConnectionRefused) && !all.contains(&ErrorKind::TimedOut)
        })
    }
}

/// Whether a Sentinel watches a server that has answered with `info`. `None` if the user may not find out.
///
/// # Errors
/// The connection fails.
pub(crate) fn has_sentinel(connection: &mut Client, info: &Info) -> anyhow::Result<Option<bool>> {
    if info.number("pubsub_channels") == Some(0) {
        return Ok(Some(false));
    }
    let reply = connection.try_call(&["PUBSUB", "NUMSUB", SENTINEL_CHANNEL])?;
    Ok(reply.elements().and_then(|fields| Some(fields.get(1)?.as_integer()? != 0)))
}
