//! CONFIG: settings under Redis's names. Those that can be changed belong to the whole cluster.

use crate::clients::Clients;
use crate::connection::Outcome;
use crate::protected_mode::is_protected;
use crate::{Args, Host, Mode};
use ringfort_resp::glob::Glob;
use ringfort_resp::{CommandSpec, ReplyWriter};
use ringfort_wire::MetaChange;
use ringfort_wire::map::DurabilityStep;
use ringfort_wire::request::DATABASES;
use ringfort_wire::settings::{self, Setting};

const NO_REWRITE: &str = "ERR CONFIG REWRITE is not needed: the cluster itself keeps what CONFIG SET changes, and the config file is \
                          not touched; edit its [settings] for values that `ringfort apply` is to set";
const SET_APART: &str = "ERR CONFIG SET failed - change 'save' and 'appendonly', 'appendfsync' and the other settings by \
                         separate commands";

/// Executes a CONFIG subcommand other than HELP. A SET arrives here only if it leaves the cluster map as it is; see [`change`].
pub(crate) fn execute(
    spec: &'static CommandSpec,
    args: Args<'_>,
    host: &dyn Host,
    clients: &Clients,
    out: &mut ReplyWriter<'_>,
) -> Outcome {
    match spec.short_name() {
        "get" => get(args, host, clients, out),
        "resetstat" => {
            clients.reset_stats();
            clients.reset_counters(host.facts().tcp_port, host.figures().unwrap_or_default().counters);
            out.ok();
        }
        "rewrite" => return Err(NO_REWRITE.to_owned()),
        _ => {
            if let Some(standalone) = clients.standalone.get()
                && let Some(wanted) = standalone.parse_config(&pairs_of(args))?.persistence
            {
                standalone.set_persistence(wanted)?;
            }
            out.ok();
        }
    }
    Ok(())
}

fn get(args: Args<'_>, host: &dyn Host, clients: &Clients, out: &mut ReplyWriter<'_>) {
    let patterns: Vec<Glob> = args.iter().skip(2).map(Glob::nocase).collect();
    let is_asked = |name: &str| patterns.iter().any(|p| p.is_match(name.as_bytes()));
    let asked = settings::ALL.iter().filter(|setting| is_asked(setting.name));
    let mut found: Vec<_> = asked.map(|setting| (setting.name, shown(setting, host, clients))).collect();
    // `ringfort apply` and backups read the cluster's settings on a cluster port.
    if let Some(map) =
        host.map().filter(|_| host.my_node().is_some() && is_asked(settings::PROXY_PIPELINE_ORDER))
    {
        found.push((settings::PROXY_PIPELINE_ORDER, map.setting(settings::PIPELINE_ORDER).to_owned()));
    }
    out.map(found.len());
    for (name, value) in found {
        out.bulk(name.as_bytes());
        out.bulk(value.as_bytes());
    }
}

/// The value of a setting on this port.
fn shown(setting: &Setting, host: &dyn Host, clients: &Clients) -> String {
    if let Some(value) = clients.standalone.get().and_then(|standalone| standalone.option(setting.name)) {
        return value;
    }
    let yes_or_no = |is_on: bool| if is_on { "yes" } else { "no" }.to_owned();
    match setting.name {
        "port" => host.facts().tcp_port.to_string(),
        settings::PROTECTED_MODE => yes_or_no(is_protected(host.map())),
        "databases" if host.my_node().is_none() => DATABASES.to_string(),
        settings::PIPELINE_ORDER
            if host.my_node().is_some() && !clients.keeps_connection_order(Mode::Node) =>
        {
            "key".to_owned()
        }
        "cluster-enabled" => yes_or_no(host.my_node().is_some()),
        _ => setting.value(host.map()).to_owned(),
    }
}

/// Returns the meta request for a CONFIG SET; `None` for any other subcommand, or if nothing changes.
///
/// # Errors
/// The text of the error reply.
pub(crate) fn change(
    spec: &'static CommandSpec,
    args: Args<'_>,
    host: &dyn Host,
    clients: &Clients,
) -> Result<Option<MetaChange>, String> {
    if spec.short_name() != "set" {
        return Ok(None);
    }
    let pairs = pairs_of(args);
    let Some(standalone) = clients.standalone.get() else { return change_settings(&pairs, host, clients) };
    let set = standalone.parse_config(&pairs)?;
    let of_settings = change_settings(&set.others, host, clients)?;
    let map = host.map().ok_or(crate::session::NO_MAP)?;
    let of_durability = set.fsync.filter(|fsync| *fsync != map.wants_fsync()).map(|fsync| {
        MetaChange::Durability(DurabilityStep::Request { fsync, planned_epoch: map.planned_epoch })
    });
    // A CONFIG SET takes effect wholly or not at all, and each of the three kinds is changed in another way.
    match (set.persistence, of_settings, of_durability) {
        (_, None, None) => Ok(None),
        (None, change, None) | (None, None, change) => Ok(change),
        _ => Err(SET_APART.to_owned()),
    }
}

fn pairs_of(args: Args<'_>) -> Vec<&[u8]> {
    args.iter().skip(2).collect()
}

fn change_settings(
    pairs: &[&[u8]],
    host: &dyn Host,
    clients: &Clients,
) -> Result<Option<MetaChange>, String> {
    let pairs = settings::parse_changes(pairs, |setting| shown(setting, host, clients))?;
    if pairs.is_empty() {
        return Ok(None);
    }
    host.map().ok_or(crate::session::NO_MAP)?;
    Ok(Some(MetaChange::Set(pairs)))
}
