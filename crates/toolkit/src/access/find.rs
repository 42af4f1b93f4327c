//! Finds the cluster that a subcommand was given, and keeps the subcommand away from every other one.
//!
//! [`search`] asks the process at `--at`, or the processes of the config file. [`identity`] chooses the cluster from their
//! answers, and remembers its id. Every later search and every [`connect`] checks that id.

mod identity;
pub mod installed;
mod json;
mod search;

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream};
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};
use std::sync::{Once, OnceLock};

use anyhow::Context as _;
use parking_lot::Mutex;
use ringfort_client::{Login, install_targets, tls};
use ringfort_cluster::config::{Config, LOCAL_TOML};
use ringfort_resolver::{LOOKUP_WAIT_MAX, SLOW_LOOKUP, resolver};
use ringfort_wire::ClusterMap;
use ringfort_wire::map::MapNode;
use serde_json::Value as Json;

use super::client::{Client, Limits};
use super::config_path::ConfigPath;
use super::port_offset::PortOffset;
use crate::access::defaults::{BUILT_IN_CONFIG, config_path};
use crate::terminal::output;
pub(crate) use identity::choose;
pub use identity::{Answer, OtherCluster, OtherName, SeveralClusters, adopt, check_map, description, forget};
pub(crate) use json::query_node;
pub use json::{decode, decode_map, query, query_json, query_map};
pub(crate) use search::take_silent;
pub use search::{
    Connections, Process, allow_old_levels, check_new_addresses, map_from, map_of, maps_of, proxy_address,
};

/// Hint at the end of every error about a cluster that does not answer.
pub const IS_IT_RUNNING: &str = "is the cluster running? start it with `ringfort up`";

/// Connects to the single server that this process is, from its first SAVE on. [`connect`] then leads to that server.
pub static OWN_SERVER: OnceLock<Box<dyn Fn() -> io::Result<TcpStream> + Send + Sync>> = OnceLock::new();

/// The arguments that select a cluster.
#[derive(Debug, Clone, clap::Args)]
pub struct Target {
    /// The file that describes the cluster [default: configs/local.toml, else data/demo/local.toml]
    #[arg(long, value_name = "FILE", conflicts_with = "at")]
    pub config: Option<PathBuf>,
    /// Client address of any node or proxy, or its redis:// or rediss:// URL
    #[arg(long, visible_alias = "target", value_name = "HOST:PORT")]
    pub at: Option<String>,
    /// How to connect with TLS.
    #[command(flatten)]
    pub tls: tls::Flags,
}

/// The arguments of `plan` and `apply`: the desired configuration, and where to find the cluster.
#[derive(Debug, Clone, clap::Args)]
pub struct Proposal {
    /// The desired configuration.
    #[command(flatten)]
    pub file: ConfigPath,
    /// Client address or URL of any node or proxy [default: all addresses in the file]
    #[arg(long, visible_alias = "target", value_name = "HOST:PORT")]
    pub at: Option<String>,
    /// Offset the file's ports as `up --port N` does [default: the offset of the `up` that runs this file in
    /// data/CLUSTER]
    #[arg(long, value_name = "N")]
    port: Option<NonZeroU16>,
    /// Let new nodes take the ids of nodes that have left; stop the old processes and delete their folders first
    #[arg(long)]
    pub reuse_ids: bool,
    /// Leave out the file's nodes that have not joined yet, and keep `replicas` from growing
    #[arg(long)]
    pub without_new_nodes: bool,
    #[command(flatten)]
    tls: tls::Flags,
}

impl Proposal {
    /// Loads the desired configuration.
    ///
    /// # Errors
    /// The file is unreadable or invalid.
    pub fn config(&self) -> anyhow::Result<Config> {
        let config = load(&self.file, self.port)?;
        if self.at.is_none() {
            install_tls(&self.tls, &config)?;
        }
        self.target().address()?;
        offer_password(&config);
        Ok(config)
    }

    /// Returns where to find the cluster: at `--at` if given, otherwise at the file's addresses.
    pub fn target(&self) -> Target {
        let config = self.at.is_none().then(|| self.file.to_path_buf());
        Target { config, at: self.at.clone(), tls: self.tls.clone() }
    }
}

impl Target {
    /// Falls back to the installed config file, if nothing else names a cluster. Only for subcommands that change nothing.
    pub fn or_installed(self) -> Self {
        if self.at.is_some() || config_path(self.config.clone(), None).is_some() {
            return self;
        }
        Self { config: installed::config(), ..self }
    }

    /// Returns the `HOST:PORT` of `--at`, and installs the login and the TLS settings. Messages must show this, and never
    /// the flag's text, which may have a password.
    ///
    /// # Errors
    /// The URL or a file of the TLS flags is invalid.
    pub fn address(&self) -> anyhow::Result<Option<String>> {
        // Without `--at`, the config file has a say in the TLS settings, which are installed only once.
        if self.at.is_none() {
            return Ok(None);
        }
        let mut at = self.at.clone();
        install_targets(at.iter_mut().collect(), &self.tls)?;
        Ok(at)
    }

    /// Loads the config file. Returns it with its name for messages.
    ///
    /// # Errors
    /// The file is unreadable or invalid.
    pub fn file(&self) -> anyhow::Result<(Config, String)> {
        if self.config.is_none() {
            installed::note_passed_over();
        }
        let (config, name) = config_file(self.config.clone())?;
        install_tls(&self.tls, &config)?;
        offer_password(&config);
        Ok((config, name))
    }

    /// Finds the cluster, and returns its newest map.
    ///
    /// # Errors
    /// No process of the cluster answers, or the file leads to another cluster too. The message says what to do.
    pub fn map(&self) -> anyhow::Result<ClusterMap> {
        decode_map(&self.map_json()?)
    }

    /// Like [`Self::map`], with the fields that only the reply has.
    ///
    /// # Errors
    /// See [`Self::map`].
    pub fn map_json(&self) -> anyhow::Result<Json> {
        if let Some(at) = &self.address()? {
            return search::map_at(at);
        }
        let (config, file) = self.file()?;
        map_of(&config, &file)
    }

    /// Finds the cluster, and connects to the process at `--at` or to each process of the file. Unlike [`Self::map`], this
    /// also reaches nodes that have no map yet, or that do not show it to this user.
    ///
    /// # Errors
    /// The arguments are invalid, or the file's node addresses lead to another cluster.
    pub fn connect_all(&self) -> anyhow::Result<Connections> {
        if let Some(at) = &self.address()? {
            return search::connection_at(at);
        }
        let (config, file) = self.file()?;
        search::connections_of(&config, &file)
    }
}

/// Loads the config file `named`, or the default one. Returns it with its name for messages.
///
/// # Errors
/// The file is unreadable or invalid.
pub fn config_file(named: Option<PathBuf>) -> anyhow::Result<(Config, String)> {
    match config_path(named, None) {
        Some(path) => Ok((load(&path, None)?, path.display().to_string())),
        None => Ok((Config::parse(LOCAL_TOML, BUILT_IN_CONFIG)?, BUILT_IN_CONFIG.to_owned())),
    }
}

/// Returns the address at which this process reaches a node: with TLS its `tls_client`, otherwise its `client`.
pub fn address_of(node: &MapNode) -> &str {
    node.address(tls::installed().is_some())
}

/// Makes this process connect by TLS if `flags` ask for it, or if the nodes of `config` have no plain cluster port.
///
/// # Errors
/// A file of the flags is invalid.
pub fn install_tls(flags: &tls::Flags, config: &Config) -> anyhow::Result<()> {
    let section = config.tls.as_ref().filter(|_| config.needs_tls());
    Ok(flags.install(section.map(|section| section.cert_file.as_path()))?)
}

/// Lets a subcommand that was given no login use the config's `password_file`. Often only the nodes can read that, so a
/// failure is no error.
fn offer_password(config: &Config) {
    // Opening a pipe would wait for a writer.
    if Login::current().is_none()
        && config.cluster.password_file.as_deref().is_some_and(Path::is_file)
        && let Ok(Some(password)) = config.load_password()
    {
        Login::use_password_file(password);
    }
}

/// Loads a config file and offsets its ports by `port` or, without one, like the `up` that is running the file.
fn load(file: &Path, port: Option<NonZeroU16>) -> anyhow::Result<Config> {
    let config = Config::load(file)?;
    let offset = match port {
        Some(port) => PortOffset::to(port, &config)?,
        None => PortOffset::recorded(file, &config),
    };
    offset.apply(config)
}

/// Resolves `HOST:PORT`. The first slow lookup of this process prints a warning on stderr while it is still running.
///
/// # Errors
/// The address is malformed, or its lookup fails.
pub fn resolve(at: &str) -> anyhow::Result<Vec<SocketAddr>> {
    static REPORTED: Once = Once::new();
    match resolver().resolve_blocking(at, SLOW_LOOKUP) {
        Err(error) if error.kind() == ErrorKind::InvalidInput => {
            Err(error).with_context(|| format!("'{at}' is not a HOST:PORT address"))
        }
        Err(error) if error.kind() == ErrorKind::TimedOut => {
            REPORTED.call_once(|| output::err(&format!("warning: {error}")));
            Ok(resolver().resolve_blocking(at, LOOKUP_WAIT_MAX)?)
        }
        outcome => Ok(outcome?),
    }
}

/// Resolves all host names that the processes of `config` listen on, in parallel.
pub fn look_up_listeners(config: &Config) {
    let nodes = config.nodes.iter().map(|node| &node.hosts);
    let hosts = nodes.chain(config.proxy.as_ref().map(|proxy| &proxy.hosts));
    let names: Vec<String> = hosts.flat_map(|hosts| hosts.names_to_bind()).collect();
    names.iter().for_each(|name| resolver().prefetch(name));
    // A failure is reported later, together with the config key that holds the name.
    names.iter().for_each(|name| drop(resolve(name)));
}

/// Connects to a process of the cluster that was found, by its client address, with TLS if the command line asked for it.
///
/// # Errors
/// The process does not answer, or does not belong to that cluster.
pub fn connect(address: &str) -> anyhow::Result<Client> {
    if let Some(connect) = OWN_SERVER.get() {
        return Ok(Client::over(ringfort_client::Transport::Plain(connect()?), Limits::QUERIES)?);
    }
    try_each_address(address, |mut client| {
        check_map(&client.call(&["RINGFORT", "MAP"])?)?;
        Ok(client)
    })
}

/// Connects to each address of `HOST:PORT` in turn and calls `query`, until that succeeds. Each address has its own
/// timeouts. Unlike [`connect`], this does not check which cluster answers.
///
/// # Errors
/// The lookup's error, or that of the last address. A denial of access is returned without trying further addresses.
pub fn try_each_address<T>(at: &str, query: impl Fn(Client) -> anyhow::Result<T>) -> anyhow::Result<T> {
    Client::open_each(at, tls::installed(), Limits::QUERIES, &|client| query(client.log_in()?))
}

/// Calls `query` for every item on its own thread, so that several dead nodes cost one timeout in total.
pub fn in_parallel<I: Sync, T: Send>(items: &[I], query: impl Fn(&I) -> T + Sync) -> Vec<T> {
    let answers: Vec<_> = items.iter().map(|_| Mutex::new(None)).collect();
    run_threads(items.len(), &|at| *answers[at].lock() = Some(query(&items[at])));
    answers.into_iter().filter_map(Mutex::into_inner).collect()
}

/// This is not generic, because the code that starts a thread is large.
fn run_threads(count: usize, work: &(dyn Fn(usize) + Sync)) {
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..count).map(|at| scope.spawn(move || work(at))).collect();
        for thread in threads {
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        }
    });
}
