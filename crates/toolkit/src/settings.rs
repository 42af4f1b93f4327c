//! Reads the settings of a cluster, and compares them with those of a config file, a backup or another server.

use std::time::Duration;

use anyhow::Context as _;
use ringfort_client::terminal::escape;
use ringfort_client::tls;
use ringfort_cluster::config::settings::{SettingValues, storable};
use ringfort_net::system;
use ringfort_resp::ErrorClass;
use ringfort_resp::reply::Value;
use ringfort_wire::ClusterMap;
use ringfort_wire::settings::{
    AUTO, CLIENT_OUTPUT_BUFFER_LIMIT, MAXMEMORY, PIPELINE_ORDER, PROTECTED_MODE, PROXY_PIPELINE_ORDER,
};

use super::access::client::{AccessDenied, Client, Limits};
use super::access::find::{Target, connect, in_parallel, query};
use super::process::pause;
use super::status::{NodeState, Status, fetch_status};

/// The auxiliary field of a backup that holds its settings, as a JSON object of strings.
pub const AUX_NAME: &str = "ringfort-settings";
/// The command whose reply [`of_reply`] reads.
pub const GET_ALL: [&str; 3] = ["CONFIG", "GET", "*"];

/// Longest wait for all processes to show a change. One that is cut off never does.
const SPREAD_WAIT_US: u64 = 5_000_000;
/// Time between two questions to a process that does not show a change yet.
const SPREAD_POLL: Duration = Duration::from_millis(50);

/// A setting that differs, with both values as CONFIG GET shows them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SettingChange {
    /// The setting.
    pub name: &'static str,
    /// The present value.
    pub from: String,
    /// The wanted value.
    pub to: String,
}

impl SettingChange {
    /// The command that makes the change, for a person to type.
    pub fn command(&self) -> String {
        let value = shown(self.name, &self.to);
        let is_plain = !value.is_empty() && value.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
        let value = if is_plain { value } else { format!("'{}'", value.replace('\'', "\\'")) };
        format!("CONFIG SET {} {value}", self.name)
    }

    /// Names the wanted and the present value with their places, such as "in the backup" and "in the cluster".
    pub fn sentence(&self, wanted_in: &str, present_in: &str) -> String {
        let Self { name, from, to } = self;
        format!("{name} is '{}' {wanted_in} and '{}' {present_in}", shown(name, to), shown(name, from))
    }
}

/// Returns the changes from `present` to `wanted`, and a sentence for each wanted value that a cluster cannot take.
/// A setting that `present` lacks has its default.
pub fn compare(wanted: &SettingValues, present: &SettingValues) -> (Vec<SettingChange>, Vec<String>) {
    let (mut changes, mut refusals) = (Vec::new(), Vec::new());
    for (name, value) in wanted {
        let mut refuse =
            |why: &str| refusals.push(escape(&format!("the setting {name:.64} is left out: {why}")));
        let Some(setting) = storable().find(|setting| setting.name == name) else {
            refuse("this version cannot take it over");
            continue;
        };
        let from = present.get(name).map_or_else(|| setting.value(None), String::as_str);
        match setting.parse(changeable_part(name, value).as_bytes()) {
            Err(why) => refuse(&format!("its value '{value:.64}' is refused: {why}")),
            Ok(to) if to == from => {}
            Ok(to) => changes.push(SettingChange { name: setting.name, from: from.to_owned(), to }),
        }
    }
    (changes, refusals)
}

/// The new values of `changes`.
pub fn values_of(changes: &[SettingChange]) -> SettingValues {
    changes.iter().map(|change| (change.name.to_owned(), change.to.clone())).collect()
}

/// Formats a value briefly, in a form that CONFIG SET takes.
pub fn shown(name: &str, value: &str) -> String {
    match (name, value.parse::<u64>()) {
        (MAXMEMORY, Ok(bytes @ 1..)) if bytes.is_multiple_of(1 << 30) => format!("{}gb", bytes >> 30),
        (MAXMEMORY, Ok(bytes @ 1..)) if bytes.is_multiple_of(1 << 20) => format!("{}mb", bytes >> 20),
        _ => escape(changeable_part(name, value)),
    }
}

/// Leaves out the classes of clients whose limits are fixed.
fn changeable_part<'a>(name: &str, value: &'a str) -> &'a str {
    let start = value.find("pubsub").filter(|_| name == CLIENT_OUTPUT_BUFFER_LIMIT);
    &value[start.unwrap_or(0)..]
}

/// Picks the [`storable`] settings from a reply to CONFIG GET.
///
/// # Errors
/// The reply is no list.
pub fn of_reply(reply: &Value) -> anyhow::Result<SettingValues> {
    let pairs = reply.elements().context("CONFIG GET returned no list")?.as_chunks().0;
    let find = |wanted: &str| pairs.iter().find(|[name, _]| name.as_bytes() == Some(wanted.as_bytes()));
    let values = storable().filter_map(|setting| {
        // Under the setting's own name, a cluster port shows its own order.
        let of_proxies = find(PROXY_PIPELINE_ORDER).filter(|_| setting.name == PIPELINE_ORDER);
        let [_, value] = of_proxies.or_else(|| find(setting.name))?;
        Some((setting.name.to_owned(), str::from_utf8(value.as_bytes()?).ok()?.to_owned()))
    });
    Ok(values.collect())
}

/// The [`storable`] settings of a map. It lacks protected mode while the config file decides that.
pub fn of_map(map: &ClusterMap) -> SettingValues {
    let known =
        storable().filter(|it| it.name != PROTECTED_MODE || map.settings.contains_key(PROTECTED_MODE));
    with_auto(
        known.map(|setting| (setting.name.to_owned(), setting.value(Some(map)).to_owned())).collect(),
        map.sizing().is_maxmemory_auto,
    )
}

/// Puts `auto` in place of the bytes that CONFIG GET shows for it.
pub fn with_auto(mut values: SettingValues, is_maxmemory_auto: bool) -> SettingValues {
    values.extend(is_maxmemory_auto.then(|| (MAXMEMORY.to_owned(), AUTO.to_owned())));
    values
}

/// Reads the settings of the process that `client` is connected to.
///
/// # Errors
/// The process does not answer, or the user lacks the right.
pub fn read(client: &mut Client) -> anyhow::Result<SettingValues> {
    of_reply(&client.call(&GET_ALL)?)
}

/// Connects to the node with the newest map, since one that is cut off shows outdated settings.
///
/// # Errors
/// No node answers.
pub fn connect_to_newest(status: &Status) -> anyhow::Result<Client> {
    let answers = in_parallel(&running_nodes(status), |address| {
        let mut client = connect(address)?;
        let map = query(&mut client, "MAP")?;
        anyhow::Ok((map["epoch"].as_u64(), client))
    });
    let best = answers.into_iter().max_by_key(|answer| match answer {
        Ok((epoch, _)) => (*epoch, true),
        Err(error) => (None, error.is::<AccessDenied>()),
    });
    Ok(best.context("no node answers")??.1)
}

/// Connects to the running nodes one by one, and yields those that serve this process without a password.
pub fn connect_without_password(status: &Status) -> impl Iterator<Item = Client> {
    running_nodes(status).into_iter().filter_map(|at| {
        let mut client = Client::open(at, tls::installed(), Limits::QUERIES).ok()?;
        // Only a client that is admitted can lack a right.
        let is_admitted = matches!(
            ErrorClass::of_value(&client.try_call(&["PING"]).ok()?),
            None | Some(ErrorClass::NoPerm)
        );
        is_admitted.then_some(client)
    })
}

/// Waits until the nodes and the proxy of `target` show `changes`. These are committed, so a process that does not answer
/// is no error.
pub fn wait_until_spread(target: &Target, changes: &[SettingChange]) {
    if changes.is_empty() {
        return;
    }
    let Ok(status) = fetch_status(target) else { return };
    let nodes = in_parallel(&running_nodes(&status), |address| connect(address));
    let named = target.connect_all().into_iter().flatten().map(|(_, client)| client);
    // CONFIG GET shows the bytes that "auto" stands for.
    let is_behind =
        |values: SettingValues| changes.iter().any(|it| it.to != AUTO && values.get(it.name) != Some(&it.to));
    let deadline_us = system::boot_us() + SPREAD_WAIT_US;
    for mut client in nodes.into_iter().chain(named).flatten() {
        while system::boot_us() < deadline_us && read(&mut client).is_ok_and(is_behind) {
            pause(SPREAD_POLL);
        }
    }
}

fn running_nodes(status: &Status) -> Vec<&str> {
    status
        .nodes
        .iter()
        .filter(|node| node.state != NodeState::Down)
        .map(|node| node.client.as_str())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_differs_and_can_be_set_is_a_change() {
        let wanted = [
            ("atomic-multikey", "yes"),
            ("client-output-buffer-limit", "normal 0 0 0 slave 1 1 1 pubsub 32mb 8mb 60"),
            ("maxclients", "\x1b"),
            ("maxmemory", "2147483648"),
            ("requirepass", "sesame"),
            ("sentinel-names", "a b"),
            ("timeout", "0"),
        ];
        let wanted = wanted.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let (changes, refusals) = compare(&wanted, &SettingValues::new());
        let commands: Vec<String> = changes.iter().map(SettingChange::command).collect();
        assert_eq!(commands, ["CONFIG SET maxmemory 2gb", "CONFIG SET sentinel-names 'a b'"]);
        assert_eq!(refusals.len(), 2, "{refusals:?}");
        assert!(!refusals.concat().contains('\x1b') && !refusals.concat().contains("sesame"));
    }
}
