//! Asks the running twemproxy whether it routes keys as its file says.
//!
//! It does not while it has ejected a server, or if it was started with another file. twemproxy passes a script to the server
//! of its key, so a script that returns the server's `run_id` shows the route of any key, and writes nothing.

use anyhow::Context as _;
use ringfort_client::terminal::escape;
use ringfort_resp::reply::Value;
use ringfort_resp::write_command;
use ringfort_toolkit::terminal::progress::Progress;

use super::hash::Chars;
use super::routing::Routing;
use crate::import::Primary;

/// A change that moves one key in a hundred is missed once in 30,000 times.
const PROBES: usize = 1024;
/// With this flag, a server whose writes are paused or whose memory is full still answers. It needs Redis 7.0.
const READ_ONLY: &str = "#!lua flags=no-writes\n";
const SCRIPT: &str = "return redis.call('info', 'server'):match('run_id:(%x+)')";

/// The twemproxy in front of a pool.
pub(crate) struct Twemproxy {
    /// The address of `listen`.
    pub(super) address: Option<String>,
    pub(crate) routing: Routing,
}

impl Twemproxy {
    /// Returns the routing that the running twemproxy confirms. If it cannot be asked, this warns and returns the file's.
    ///
    /// # Errors
    /// It sends keys to other `servers` than the file says.
    pub(in crate::import) fn confirm(
        &self,
        servers: &[Primary],
        progress: &Progress,
    ) -> anyhow::Result<Routing> {
        // The keys are not ASCII, so that the answers also show how twemproxy hashes such bytes.
        let keys: Vec<String> = (0..PROBES).map(|nth| format!("{nth}:ringfort-probe:é")).collect();
        let routes = match self.ask(servers, &keys) {
            Ok(routes) => routes,
            Err(error) => {
                progress.warn(&format!("assuming that twemproxy routes keys as its file says: {error:#}"));
                return Ok(self.routing.clone());
            }
        };
        let mut routing = self.routing.clone();
        for chars in [Chars::Signed, Chars::Unsigned] {
            routing.chars = chars;
            if keys.iter().zip(&routes).all(|(key, route)| *route == Some(routing.server_of(key.as_bytes())))
            {
                return Ok(routing);
            }
        }
        anyhow::bail!(
            "the twemproxy at {} sends keys to other servers than its file says: wait until it takes an ejected server \
             back, or name the file with which it runs",
            self.address.as_deref().unwrap_or_default()
        )
    }

    /// Returns for each key the index of the server that has answered, or `None` if that is not among `servers`.
    fn ask(&self, servers: &[Primary], keys: &[String]) -> anyhow::Result<Vec<Option<usize>>> {
        let address = self.address.as_deref().context("the pool has no `listen`")?;
        let replies =
            run_script(&servers[0], address, keys).with_context(|| format!("cannot ask it at {address}"))?;
        let id_of = |server: &Primary| server.run_id()?.context("a server does not show its run_id");
        let ids: Vec<String> = servers.iter().map(id_of).collect::<anyhow::Result<_>>()?;
        let route = |reply: &Value| match reply {
            Value::Bulk(id) => Ok(ids.iter().position(|known| known.as_bytes() == id)),
            _ => anyhow::bail!("it answers EVAL: {}", escape(reply.as_error().unwrap_or("with no run_id"))),
        };
        let routes: Vec<_> = replies.iter().map(route).collect::<anyhow::Result<_>>()?;
        // The address is often a local one of another machine, or Ringfort has taken it after the cut-over.
        anyhow::ensure!(routes.iter().any(Option::is_some), "{address} leads to no server of this pool");
        Ok(routes)
    }
}

/// Runs the script for each key. twemproxy has the same password as its `server`.
fn run_script(server: &Primary, address: &str, keys: &[String]) -> anyhow::Result<Vec<Value>> {
    let mut connection = server.access.connect_without_waiting(address)?;
    let mut replies = Vec::new();
    for script in [&format!("{READ_ONLY}{SCRIPT}"), SCRIPT] {
        let mut commands = Vec::new();
        keys.iter().for_each(|key| write_command(&["EVAL", script, "1", key], &mut commands));
        replies = connection.exchange(&commands, keys.len())?;
        if replies.iter().all(|reply| reply.as_error().is_none()) {
            break;
        }
    }
    Ok(replies)
}
