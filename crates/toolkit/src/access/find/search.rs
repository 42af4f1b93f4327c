//! Asks the processes of a config file, or the one at `--at`, which cluster they belong to.

use parking_lot::Mutex;
use ringfort_ordered::OrderedMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context as _;
use ringfort_client::terminal::escape;
use ringfort_client::tls;
use ringfort_cluster::config::Config;
use ringfort_cluster::meta::form::{NOT_FORMED, NOT_JOINED};
use ringfort_cluster::node_report::NodeReport;
use ringfort_net::gate::{self, LevelTooLow};
use ringfort_resp::{ErrorClass, level};
use ringfort_wire::ClusterMap;
use serde_json::Value as Json;

use super::identity::{Answer, Origin, OtherCluster, choose, is_chosen};
use super::{
    IS_IT_RUNNING, address_of, in_parallel, installed, query, query_json, query_map, resolve,
    try_each_address,
};
use crate::access::client::{AccessDenied, Client, Limits, not_permitted};
use crate::access::meta_group::{MetaGroup, PeerPortsUnreachable};
use crate::terminal::output::err;

/// Whether a search returns the map of a cluster whose level is not served. Like the chosen cluster, this is process-wide,
/// so that no search of a subcommand can miss the check.
static ALLOWS_OLD_LEVELS: AtomicBool = AtomicBool::new(false);

/// The processes that have let the last search time out, by address.
static SILENT: Mutex<OrderedMap<String, anyhow::Error>> = Mutex::new(OrderedMap::new());

/// A node or proxy that the command line names, itself or through its config file.
pub struct Process {
    /// The process as messages name it.
    pub name: String,
    /// The address at which the process serves clients.
    pub address: String,
    /// Whether this is the `[proxy]` of the file, whose address the files of other clusters may have too.
    pub is_proxy: bool,
}

/// Processes, each with a connection or the reason why it cannot be used.
pub type Connections = Vec<(Process, anyhow::Result<Client>)>;

/// A process's map, and the connection on which it came.
type Reply = anyhow::Result<(Answer, Client)>;

/// Lets this process find a cluster below the oldest level that is served, which it must then only show or help upwards.
pub fn allow_old_levels() {
    ALLOWS_OLD_LEVELS.store(true, Ordering::Relaxed);
}

/// Finds the cluster of `config`, and returns its newest map. `file` names the config in messages.
///
/// # Errors
/// No process of that cluster answers, or the file leads to another cluster too. The message says what to do.
pub fn map_of(config: &Config, file: &str) -> anyhow::Result<Json> {
    maps_of(config, file)?.into_iter().max_by_key(|map| map["epoch"].as_u64()).context("no node answers")
}

/// Like [`map_of`], but returns the map of each process that has answered, and at least one.
///
/// # Errors
/// See [`map_of`].
pub fn maps_of(config: &Config, file: &str) -> anyhow::Result<Vec<Json>> {
    let (mut maps, mut failures) = (Vec::new(), Vec::new());
    for (process, reply) in search(config, file)? {
        match reply.and_then(|(answer, _)| served_map(answer)) {
            Ok(map) => maps.push(map),
            Err(error) => failures.push((process, error)),
        }
    }
    if maps.is_empty() {
        return Err(explain(file, &failures));
    }
    let is_timeout =
        |error: &io::Error| matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock);
    failures.retain(|(_, error)| error.chain().filter_map(|cause| cause.downcast_ref()).any(is_timeout));
    *SILENT.lock() = failures.into_iter().map(|(process, error)| (process.address, error)).collect();
    Ok(maps)
}

/// Takes the errors of the processes that have let the last search time out, which need not be waited for again right away.
pub(crate) fn take_silent() -> OrderedMap<String, anyhow::Error> {
    std::mem::take(&mut SILENT.lock())
}

/// Returns the map of the process at `at`.
pub(super) fn map_at(at: &str) -> anyhow::Result<Json> {
    resolve(at)?;
    let reply = search_at(at);
    // The caller asks the nodes next, and would send its password in the clear to their TLS ports.
    let nodes = reply.as_ref().ok().and_then(|(answer, _)| answer.map["nodes"].as_array());
    let is_tls_only = |node: &Json| node["tls_client"].as_str().is_some_and(|tls| node["client"] == tls);
    anyhow::ensure!(
        tls::installed().is_some() || !nodes.into_iter().flatten().any(is_tls_only),
        "the cluster at {at} has nodes that speak only TLS: give --config, or a TLS address with --tls"
    );
    match reply.and_then(|(answer, _)| served_map(answer)) {
        Err(error) if let Some(text) = forming(&error) => anyhow::bail!(text),
        Err(error) if error.is::<OtherCluster>() => {
            Err(error.context(format!("the process at {at} has changed")))
        }
        Err(error) if !error.is::<AccessDenied>() && !error.is::<LevelTooLow>() => {
            anyhow::bail!("{at} does not answer: {error:#}; {}", advice(at))
        }
        outcome => outcome,
    }
}

/// Checks that `config` is not the file of another running cluster than that of `map`, which `--at` has chosen.
///
/// # Errors
/// Another cluster answers at one of the file's node addresses, and is not the empty one that its new nodes have formed.
pub fn check_new_addresses(config: &Config, file: &str, map: &ClusterMap) -> anyhow::Result<()> {
    // A file without TLS addresses names nothing that a tool with TLS could ask.
    let mut new = processes_of(config).unwrap_or_default();
    new.retain(|process| {
        !process.is_proxy && map.nodes.iter().all(|node| address_of(node) != process.address)
    });
    for (Process { name, address, .. }, reply) in
        new.iter().zip(in_parallel(&new, |process| ask(&process.address)))
    {
        if let Err(error) = reply
            && error.is::<OtherCluster>()
            && !is_empty_twin(address, map).unwrap_or(false)
        {
            anyhow::bail!("{file} has node {name} at {address}, but {error}: correct --at or the file");
        }
    }
    Ok(())
}

/// Whether the node at `address` will leave its cluster once that of `map` invites it.
fn is_empty_twin(address: &str, map: &ClusterMap) -> anyhow::Result<bool> {
    try_each_address(address, |mut client| {
        let (twin, node): (ClusterMap, NodeReport) =
            (query_map(&mut client)?, query_json(&mut client, "NODE")?);
        let is_empty = node.groups.iter().all(|group| group.keys == 0);
        Ok(twin.name == map.name && twin.planned_epoch == 1 && is_empty)
    })
}

/// Finds the cluster of `config`, and connects to each of its processes.
pub(super) fn connections_of(config: &Config, file: &str) -> anyhow::Result<Connections> {
    let replies = search(config, file)?;
    let is_denied =
        |(process, reply): &(Process, Reply)| !process.is_proxy && reply.as_ref().is_err_and(lacks_right);
    let is_map_denied = !is_chosen() && replies.iter().any(is_denied);
    if is_map_denied {
        search_peer_ports(config, file)?;
    }
    let connect = |(process, reply): (Process, Reply)| {
        let client = match reply {
            // Without a map, only the address speaks for a process. That is too little for a proxy.
            Err(error)
                if !process.is_proxy
                    && (forming(&error).is_some() || is_map_denied && lacks_right(&error)) =>
            {
                try_each_address(&process.address, Ok)
            }
            reply => reply.map(|(_, client)| client),
        };
        (process, client)
    };
    Ok(replies.into_iter().map(connect).collect())
}

/// Connects to the process at `at`. If that is the first contact, the process need not show a map.
pub(super) fn connection_at(at: &str) -> anyhow::Result<Connections> {
    resolve(at)?;
    let client = match search_at(at) {
        Err(error) if !is_chosen() && (lacks_right(&error) || !error.is::<AccessDenied>()) => {
            try_each_address(at, Ok)
        }
        reply => reply.map(|(_, client)| client),
    };
    Ok(vec![(Process { name: at.to_owned(), address: at.to_owned(), is_proxy: false }, client)])
}

/// Asks all processes of `config` and chooses its cluster. The reply of any other cluster becomes [`OtherCluster`].
fn search(config: &Config, file: &str) -> anyhow::Result<Vec<(Process, Reply)>> {
    let processes = processes_of(config)?;
    let replies = in_parallel(&processes, |process| -> Reply {
        let (mut answer, mut client) = ask(&process.address)?;
        if process.is_proxy {
            answer.origin = Origin::Proxy;
        } else if !is_chosen() && !answer.identity.is_described_by(config) && is_proxy(&mut client)? {
            answer.origin = Origin::ProxyAtNodeAddress;
        }
        Ok((answer, client))
    });
    choose(config, file, &replies.iter().flatten().map(|(answer, _)| answer).collect::<Vec<_>>())?;
    let checked = |reply: Reply| -> Reply {
        let (answer, client) = reply?;
        answer.check()?;
        Ok((answer, client))
    };
    Ok(processes.into_iter().zip(replies.into_iter().map(checked)).collect())
}

fn search_at(at: &str) -> Reply {
    ask(at).inspect(|(answer, _)| answer.adopt())
}

/// Chooses the cluster for a user who may not read the map: `ringfort users` needs no right but `+acl`. It needs no peer
/// secret either, so without access to the peer ports the login at the file's node addresses has to be enough.
fn search_peer_ports(config: &Config, file: &str) -> anyhow::Result<()> {
    let unchecked =
        format!("without the right +ringfort|map, it is not certain that this is the cluster of {file}");
    let outcome = MetaGroup::of(config, "users").ok().map(|meta_group| meta_group.map(config));
    match outcome {
        Some(Ok(_)) => {}
        Some(Err(error)) if !error.is::<PeerPortsUnreachable>() => return Err(error.context(unchecked)),
        _ => err(&format!("warning: {unchecked}")),
    }
    Ok(())
}

fn ask(address: &str) -> Reply {
    try_each_address(address, |mut client| {
        let answer = Answer::new(address, query(&mut client, "MAP")?)?;
        // A host name may have several addresses, of which only a later one leads to the chosen cluster.
        if is_chosen() {
            answer.check()?;
        }
        Ok((answer, client))
    })
}

/// The map that the process at `address` has of the chosen cluster.
///
/// # Errors
/// It does not answer, or belongs to another cluster.
pub fn map_from(address: &str) -> anyhow::Result<Json> {
    Ok(ask(address)?.0.map)
}

/// Whether a process refuses `RINGFORT NODE` as only a proxy does.
fn is_proxy(client: &mut Client) -> anyhow::Result<bool> {
    let reply = client.try_call(&["RINGFORT", "NODE"])?;
    Ok(matches!(ErrorClass::of_value(&reply), Some(ErrorClass::Rejected(_))))
}

fn served_map(answer: Answer) -> anyhow::Result<Json> {
    if !ALLOWS_OLD_LEVELS.load(Ordering::Relaxed) {
        gate::check_level(level_of(&answer))?;
    }
    Ok(answer.map)
}

/// The cluster's feature level. The maps of the first release have none.
fn level_of(answer: &Answer) -> u16 {
    answer.map["feature_level"].as_u64().map_or(level::FIRST, |level| level.try_into().unwrap_or(u16::MAX))
}

/// Returns the address at which this process reaches the `[proxy]` of `config`, if there is one.
pub fn proxy_address(config: &Config) -> Option<String> {
    Some(processes_of(config).ok()?.into_iter().find(|process| process.is_proxy)?.address)
}

/// Lists the processes of `config` with their client addresses, or with TLS those that have a TLS address.
fn processes_of(config: &Config) -> anyhow::Result<Vec<Process>> {
    let is_tls = tls::installed().is_some();
    let nodes = config.nodes.iter().filter_map(|node| {
        let address = if is_tls { node.advertised_tls_client()? } else { node.advertised_client() };
        Some(Process { name: node.id.to_string(), address, is_proxy: false })
    });
    let proxy = config.proxy.iter().filter_map(|proxy| {
        Some(Process { name: "proxy".to_owned(), address: proxy.address(is_tls)?, is_proxy: true })
    });
    let all: Vec<_> = nodes.chain(proxy).collect();
    anyhow::ensure!(!all.is_empty(), "the config file has no TLS address: give each node a `tls_client`");
    Ok(all)
}

/// Returns the most useful error for a file of which no process has answered with a map.
fn explain(file: &str, failures: &[(Process, anyhow::Error)]) -> anyhow::Error {
    // A proxy that denies access may be another cluster's, so it does not show that this one is running.
    let mut own = failures.iter().filter(|(process, _)| !process.is_proxy || failures.len() == 1);
    if let Some((&denied, error)) =
        own.find_map(|(_, error)| Some((error.downcast_ref::<AccessDenied>()?, error)))
    {
        // The server's reply names the missing right.
        return if lacks_right(error) { not_permitted(&error.to_string()) } else { denied.into() };
    }
    if let Some(&too_low) = failures.iter().find_map(|(_, error)| error.downcast_ref::<LevelTooLow>()) {
        return too_low.into();
    }
    if let Some(text) = failures.iter().find_map(|(_, error)| forming(error)) {
        return anyhow::anyhow!(text);
    }
    // An error from a process that listens but cannot answer is more useful than "connection refused".
    let listening = failures.iter().find(|(_, error)| error.to_string() != "connection refused");
    let why =
        listening.map(|(process, error)| format!(" ({}: {error:#})", process.address)).unwrap_or_default();
    // A proxy, or another cluster, may well listen while this cluster is stopped.
    let node = listening.filter(|(process, error)| !process.is_proxy && !error.is::<OtherCluster>());
    let advice = match node {
        None => installed::how_to_start(file),
        Some(_) if why.contains("LOADING") => "the node is starting: try again shortly",
        Some((process, _)) => advice(&process.address),
    };
    anyhow::anyhow!("no node of {file} answers{why}; {advice}")
}

/// Says what to check about an address that has given no map. Starting a cluster does not help if something listens there.
fn advice(at: &str) -> &'static str {
    if Client::open(at, None, Limits::QUERIES).is_ok() {
        match tls::installed() {
            Some(_) => {
                "a process listens there: check --cacert and --cert, and that it was restarted since TLS was set up"
            }
            None => "a process listens there: is this a node's `client` port or a proxy, and is it ready?",
        }
    } else {
        IS_IT_RUNNING
    }
}

fn lacks_right(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(AccessDenied::NotPermitted))
}

/// If `error` is the reply of a node that is still forming or joining its cluster, returns what that node waits for.
fn forming(error: &anyhow::Error) -> Option<String> {
    let text = format!("{error:#}");
    let said = &text[text.find(NOT_FORMED).or_else(|| text.find(NOT_JOINED))?..];
    let advice =
        "; every node in the file must run, and reach the others' `peer` addresses with the same peer secret";
    Some(format!("{}{}", escape(said), if said.ends_with("answer yet") { advice } else { "" }))
}
