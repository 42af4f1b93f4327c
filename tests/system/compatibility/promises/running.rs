//! Collects what a running cluster reports: INFO, metrics, log fields, faults, and the exit codes of the command-line
//! tools.

use super::json::Fields;
use super::list::List;
use crate::operations::metrics::{PAGE, ask, parse};
use crate::support::client::{Client, call_at, pipeline};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::process::Process;
use crate::support::tool::{exits_with, ringfort, stdout_of};
use crate::support::wait::{contains, eventually};
use ringfort_resp::reply::Value;
use serde_json::Value as Json;
use std::net::SocketAddr;

/// Metric labels whose values are an open set, and so are not promised.
const OPEN_LABELS: [&str; 2] = ["command", "version"];
/// Prefixes of INFO fields that end in the name of a node, a command or an error.
const OPEN_FIELDS: [&str; 4] = ["ringfort_memory_", "cmdstat_", "errorstat_", "latency_percentiles_usec_"];

/// Starts one node and a proxy, and returns the lists for INFO, HTTP and exit codes. Their JSON fields are added to
/// `json`.
pub(super) fn lists(json: &mut List) -> [List; 3] {
    let cluster = Cluster::prepare(Options::one_node());
    let path = |name: &str| cluster.folder.0.join(name).to_str().expect("a UTF-8 path").to_owned();
    let (config, data) = (path("cluster.toml"), path("data"));
    let args = ["up", "--faults", "--log-format", "json", "--config", &config, "--data-dir", &data];
    let mut up = Process::start(&args, &cluster.folder.0.join("up.log"));
    let node = cluster.addresses[0];
    eventually("a cluster that serves", START, || {
        for address in [cluster.proxy_address, node.proxy] {
            let reply = call_at(address, "SET key value");
            if reply.as_ref().ok().is_none_or(|reply| reply != "+OK\r\n") {
                return Err(format!("{reply:?}"));
            }
        }
        Ok(())
    });
    let mut info = List::new("info");
    add_info("node", node.client, &mut info);
    add_info("proxy", cluster.proxy_address, &mut info);
    let mut http = List::new("http");
    add_http("node", node.metrics, &mut http);
    add_http("proxy", cluster.proxy_metrics, &mut http);
    let mut exits = List::new("exit_codes");
    add_exit_codes(&cluster, &mut exits);
    add_compare(&cluster, json);
    add_top(&cluster, json);
    add_events(&cluster, json);
    add_faults(cluster.proxy_address, json);
    up.stop();
    add_logs(&up.output(), json);
    [info, http, exits]
}

/// Adds the lines `ROLE SECTION` and `ROLE SECTION FIELD`, and one more for each part of a field that has several
/// values.
fn add_info(role: &str, address: SocketAddr, list: &mut List) {
    let mut client = Client::connect(address);
    client.call("GET");
    // INFO latencystats is empty until some command has been executed.
    client.call("PING");
    // A node counts its keys every 100 ms.
    let text = eventually("keys", START, || match client.value("INFO everything") {
        Value::Bulk(text) if text.windows(4).any(|bytes| bytes == b"db0:") => Ok(text),
        other => Err(format!("{other:?}")),
    });
    let mut section = String::new();
    for line in String::from_utf8(text.to_vec()).expect("text").lines() {
        if let Some(title) = line.strip_prefix("# ") {
            section = title.to_ascii_lowercase();
            list.add(format!("{role} {section}"));
        } else if let Some((name, value)) = line.split_once(':') {
            let open = OPEN_FIELDS.iter().find(|prefix| name.starts_with(**prefix));
            let name = open.map_or_else(|| name.to_owned(), |prefix| format!("{prefix}*"));
            let parts = value.split(',').filter_map(|part| part.split_once('='));
            list.extend(parts.map(|(part, _)| format!("{role} {section} {name} {part}")));
            list.add(format!("{role} {section} {name}"));
        }
    }
}

/// Adds a line `ROLE PATH` for each HTTP path, and `ROLE NAME{LABELS} TYPE` for each metric.
fn add_http(role: &str, address: SocketAddr, list: &mut List) {
    let paths = PAGE.lines().filter_map(|line| line.strip_prefix("| `/")?.split_once('`'));
    for (path, _) in paths {
        eventually(&format!("/{path} of a {role}"), START, || match ask(address, &format!("GET /{path}"))? {
            (200, _) => Ok(()),
            (_, body) => Err(body),
        });
        list.add(format!("{role} /{path}"));
    }
    let (_, text) = ask(address, "GET /metrics").expect("an answer");
    for (name, family) in parse(&text) {
        for (series, _) in &family.samples {
            let labels = series.split_once('{').map_or("", |(_, labels)| labels.trim_end_matches('}'));
            let labels = labels.split(',').filter_map(|label| label.split_once('='));
            // The buckets of a histogram may become finer.
            let labels = labels.filter(|(label, _)| *label != "le").map(|(label, value)| {
                format!("{label}={}", if OPEN_LABELS.contains(&label) { "*" } else { value })
            });
            let labels = labels.collect::<Vec<_>>().join(",");
            let labels = if labels.is_empty() { labels } else { format!("{{{labels}}}") };
            list.add(format!("{role} {name}{labels} {}", family.kind));
        }
    }
}

/// Adds the exit codes of `ringfort`, which the head of `src/cli/mod.rs` describes.
fn add_exit_codes(cluster: &Cluster, list: &mut List) {
    let path = |name: &str, text: &str| {
        let path = cluster.folder.0.join(name);
        std::fs::write(&path, text).expect("the file is written");
        path.to_str().expect("a UTF-8 path").to_owned()
    };
    let same = cluster.config_text();
    let right = path("same.toml", &same);
    let changed = path("changed.toml", &same.replace("move_rate = \"64mb\"", "move_rate = \"32mb\""));
    let wrong = path("wrong.toml", "");
    for (what, args) in [
        ("done", &["check-config", &right][..]),
        ("failed", &["check-config", &wrong]),
        ("wrong usage", &["check-config"]),
        ("plan: nothing to do", &["plan", &right]),
        ("plan: changes", &["plan", &changed]),
        ("plan: refused", &["plan", &wrong]),
    ] {
        let code = ringfort(args).status.code().expect("it ends by itself");
        list.add(format!("ringfort {code} {what}"));
    }
}

fn json_lines(output: &str) -> Vec<Json> {
    let lines = output.lines().filter(|line| line.starts_with('{'));
    lines.map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

/// Compares database 0, which has a key, with the empty database 1.
fn add_compare(cluster: &Cluster, list: &mut List) {
    let line = format!("compare redis://{}/0 --database 0:1 --wait 0 --json", cluster.proxy_address);
    let lines = json_lines(&exits_with(&mut cluster.tool(&line), 3, "").expect("a difference"));
    for event in ["different", "done"] {
        Fields::of(lines.iter().filter(|line| line["event"] == event).cloned())
            .add_to(list, &format!("ringfort compare --json {event}"));
    }
}

/// Adds the lists that a short load always fills.
fn add_top(cluster: &Cluster, list: &mut List) {
    let mut client = Client::connect(cluster.proxy_address);
    let report: Json = eventually("a hot key", START, || {
        // Commands are sampled densely only after somebody has asked.
        client.call("RINGFORT TOP");
        pipeline(&mut client, &["GET key"; 1000].join(";"));
        let top: Json = serde_json::from_str(&stdout_of(&mut cluster.tool("top --json"))).expect("JSON");
        let mut report =
            serde_json::json!({ "at_ms": top["at_ms"], "cluster": top["cluster"], "ports": top["ports"] });
        for name in ["hot", "clients", "partitions", "connections"] {
            let mut row = top[name][0].as_object().ok_or_else(|| top.to_string())?.clone();
            // Whether this field has a value depends on the rate.
            row.remove("since_s");
            report[name] = serde_json::json!([row]);
        }
        Ok(report)
    });
    Fields::of([report]).add_to(list, "ringfort top --json");
}

/// A flush is an event with a client, and the node's start is one without.
fn add_events(cluster: &Cluster, list: &mut List) {
    assert_eq!(Client::connect(cluster.proxy_address).call("FLUSHALL"), "+OK\r\n");
    let events = || stdout_of(&mut cluster.tool("events --json"));
    eventually("the flush", START, || contains(events(), "FLUSHALL"));
    Fields::of(json_lines(&events())).add_to(list, "ringfort events --json");
}

fn add_faults(address: SocketAddr, list: &mut List) {
    let mut client = Client::connect(address);
    let steps = ["", "CUT n1 60000", "DISK-FULL 60000", "DISK-SLOW 1 60000", "HEAL"];
    let answers = steps.map(|step| match client.value(&format!("RINGFORT FAULT {step}")) {
        Value::Bulk(json) => serde_json::from_slice(&json).expect("JSON"),
        other => panic!("{step}: {other:?}"),
    });
    Fields::of(answers).add_to(list, "RINGFORT FAULT");
}

/// Adds the fields that every JSON log line has. Other fields belong to single events and are not promised.
fn add_logs(output: &str, list: &mut List) {
    let lines = json_lines(output);
    let is_common = |name: &str| lines.iter().all(|line| !line[name].is_null());
    let first = lines.first().and_then(Json::as_object).expect("a line");
    let common = first.iter().filter(|(name, _)| is_common(name));
    Fields::of([common.map(|(name, value)| (name.clone(), value.clone())).collect()])
        .add_to(list, "ringfort up --log-format json");
}
