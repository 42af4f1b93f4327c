//! The interfaces that programs rely on: everything that a released version offered must exist in every later one.
//!
//! Each test collects what the code offers and compares it with a list in `tests/promises/` ([`list`]).

mod command_line;
mod json;
mod list;
mod reports;
mod running;
mod simulated;

use ringfort_ordered::OrderedSet;

use crate::support::client::Client;
use crate::support::cluster::Cluster;
use clap::CommandFactory as _;
use list::List;
use ringfort_cluster::config::{Config, keys};
use ringfort_resp::commands;
use ringfort_resp::reply::Value;
use ringfort_wire::settings::{self, Kind};

#[test]
fn commands_stay() {
    let mut list = List::new("commands");
    for spec in commands::rows() {
        let commands::Keys { first, last, step, .. } = spec.keys;
        let flags = if spec.flags.is_empty() { "-".to_owned() } else { spec.flags.join(",") };
        list.add(format!("{} arity {} keys {first} {last} {step} flags {flags}", spec.name, spec.arity));
        let syntax = commands::syntax(spec);
        // The syntax starts with the words of the command's name. After them, options are in upper case, and keys and
        // values in lower case.
        let words = syntax.split([' ', '[', ']', '|', '<', '>']).skip(spec.name.split('|').count());
        for option in words.filter(|word| word.starts_with(|c: char| c.is_ascii_uppercase())) {
            list.add(format!("{} option {option}", spec.name));
        }
    }
    list::check([list]);
}

#[test]
fn command_lines_stay() {
    let mut list = List::new("command_lines");
    command_line::add(&ringfort::cli::Cli::command(), &mut list);
    command_line::add(&ringfort_loadgen::cli::Cli::command(), &mut list);
    command_line::add_variables(
        "ringfort",
        &[
            "crates/client/src/login.rs",
            "crates/server/src",
            "src",
            "crates/engine/src",
            "crates/cluster/src",
            "crates/session/src",
            "crates/net/src",
            "crates/toolkit/src",
            "crates/transfer/src",
            "proxy/src",
        ],
        &mut list,
    );
    command_line::add_variables(
        "ringfort-loadgen",
        &["loadgen/src", "crates/load/src", "crates/client/src"],
        &mut list,
    );
    list::check([list]);
}

#[test]
fn keys_of_the_config_file_stay() {
    let mut list = List::new("config_file");
    let sections = OrderedSet::from_iter(keys().map(|key| key.section));
    let empty: String = sections.iter().map(|section| format!("{section}\n")).collect();
    let missing = Config::parse(&empty, "x.toml").expect_err("some keys are required").to_string();
    for section in sections {
        let keys = Vec::from_iter(keys().filter(|key| key.section == section).map(|key| key.name));
        list.extend(keys.iter().map(|key| format!("{section} {key}")));
        let is_needed = |key: &&&str| missing.contains(&format!("key '{key}' is missing in {section}"));
        list.add(list::needs(section, keys.iter().filter(is_needed)));
    }
    list::check([list]);
}

#[test]
fn settings_stay() {
    let mut list = List::new("settings");
    let cluster = Cluster::one_node();
    let (mut node, mut proxy) = (cluster.node_client(0), cluster.client());
    for setting in settings::ALL {
        let name = setting.name;
        // The config file of a cluster gives these two their values.
        if ["port", settings::MAXMEMORY].contains(&name) {
            list.add(format!("{name} = {}", setting.default));
        } else {
            let (on_node, on_proxy) = (config_get(&mut node, name), config_get(&mut proxy, name));
            list.add(format!("{name} = {on_node}"));
            if on_proxy != on_node {
                list.add(format!("{name} on a proxy = {on_proxy}"));
            }
        }
        if setting.fixed.is_some() {
            continue;
        }
        match setting.kind {
            Kind::Memory => list.add(format!("{name} takes bytes")),
            Kind::Integer { min, max } => list.add(format!("{name} takes {min} to {max}")),
            Kind::Bool => list.extend(["yes", "no"].map(|word| format!("{name} takes {word}"))),
            Kind::Enum(words) => list.extend(words.iter().map(|word| format!("{name} takes {word}"))),
            Kind::Percentiles => list.add(format!("{name} takes percentiles")),
            Kind::Text => list.add(format!("{name} takes text")),
        }
    }
    list::check([list]);
}

fn config_get(client: &mut Client, name: &str) -> String {
    match client.value(&format!("CONFIG GET {name}")) {
        Value::Array(pair) if pair.len() == 2 => {
            String::from_utf8_lossy(pair[1].as_bytes().expect("a value")).into_owned()
        }
        other => panic!("{name}: {other:?}"),
    }
}

#[test]
fn what_programs_are_told_stays() {
    // Only a cut shows all JSON fields of RINGFORT FAULT.
    if !crate::failures::faults::require_cuts() {
        return;
    }
    let mut json = List::new("json");
    simulated::add(&mut json);
    reports::add(&mut json);
    let others = running::lists(&mut json);
    list::check(others.into_iter().chain([json]));
}
