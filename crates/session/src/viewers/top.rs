//! Ranks the lists of all ports in a report. The page and `ringfort top` both show the result.
//!
//! The rows stay JSON, because nodes of other versions send other fields. Each gets the name of its `port`.

use ringfort_ordered::{OrderedMap, OrderedSet, sort};
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// Most rows of a list.
const ROWS: usize = 8;
/// Age up to which a command is ranked among the slowest, s.
const SLOWEST_S: f64 = 3600.0;

type Rows = Vec<Map<String, Value>>;

#[derive(Deserialize)]
struct Report {
    node_ids: Vec<String>,
    nodes: Vec<Option<Node>>,
    /// The proxy that serves the page.
    proxy: Option<Port>,
    proxies: Vec<Proxy>,
    denied: Option<Value>,
}

#[derive(Deserialize)]
struct Node {
    /// The cluster port, and then the proxy port if there is one.
    ports: Vec<Port>,
    largest: Value,
    #[serde(default)]
    databases: Vec<Value>,
}

#[derive(Deserialize)]
struct Proxy {
    name: String,
    port: Option<Port>,
    heard_s: Option<u64>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Port {
    hot: Rows,
    earlier: Rows,
    clients: Rows,
    partitions: Rows,
    connections: Rows,
    slow: Rows,
}

/// Returns the ranked lists, and the processes that are `silent`. `now_ms` is the time since 1970.
pub(super) fn rank(report: &str, now_ms: u64) -> serde_json::Result<Value> {
    let report: Report = serde_json::from_str(report)?;
    let mut ports = Vec::from_iter(report.proxy.map(|port| ("this proxy".to_owned(), port)));
    let (mut silent, mut searches, mut databases) = (Vec::new(), Vec::new(), Vec::new());
    for (id, node) in report.node_ids.into_iter().zip(report.nodes) {
        let Some(node) = node else {
            silent.push(json!({ "kind": "node", "name": id }));
            continue;
        };
        ports.extend([id.clone(), format!("{id}'s proxy")].into_iter().zip(node.ports));
        searches.push(node.largest);
        databases.extend(node.databases);
    }
    for Proxy { name, port, heard_s } in report.proxies {
        match port {
            Some(port) => ports.push((name, port)),
            None => silent.push(json!({ "kind": "proxy", "name": name, "heard_s": heard_s })),
        }
    }
    let mut all = |list: fn(&mut Port) -> &mut Rows| {
        let mut rows = Vec::new();
        for (name, port) in &mut ports {
            for mut row in list(port).drain(..) {
                row.insert("port".to_owned(), json!(name));
                rows.push(Value::Object(row));
            }
        }
        rows
    };
    let found =
        |list: &str| searches.iter().filter_map(|it| it[list].as_array()).flatten().cloned().collect();
    let (mut largest, mut slots) = (found("keys"), found("slots"));
    drop_repeated_keys(&mut largest);
    drop_repeated(&mut slots, |slot| json!([slot["database"], slot["slot"]]));
    Ok(json!({
        "at_ms": now_ms,
        "hot": highest_sums(all(|port| &mut port.hot), "key", "per_s"),
        "earlier": highest(all(|port| &mut port.earlier), "per_s"),
        "clients": highest(all(|port| &mut port.clients), "per_s"),
        "partitions": highest_sums(all(|port| &mut port.partitions), "partition", "per_s"),
        "connections": highest(all(|port| &mut port.connections), "count"),
        "slow": slowest_and_newest(all(|port| &mut port.slow), now_ms),
        "largest": highest(largest, "bytes"),
        "slots": highest(slots, "bytes"),
        "databases": highest_sums(databases, "database", "bytes"),
        "is_searching": searches.iter().any(|search| search["is_searching"] == true),
        "ports": ports.iter().map(|(name, _)| name).collect::<Vec<_>>(),
        "silent": silent,
        "denied": report.denied,
    }))
}

/// After a change of leader, two nodes may have found one large key. Names that are cut all stay, because those of two
/// keys may look the same.
pub(crate) fn drop_repeated_keys(keys: &mut Vec<Value>) {
    let mut seen = OrderedSet::new();
    keys.retain(|key| {
        key["omitted_name_bytes"].is_u64() || seen.insert(json!([key["database"], key["key"]]).to_string())
    });
}

fn drop_repeated(rows: &mut Vec<Value>, identity: impl Fn(&Value) -> Value) {
    let mut seen = OrderedSet::new();
    rows.retain(|row| seen.insert(identity(row).to_string()));
}

/// Adds up the `amount` of the rows with an equal `field`, and ranks the sums. The other fields are those of the largest part.
fn highest_sums(rows: Vec<Value>, field: &str, amount: &str) -> Vec<Value> {
    let mut sums = OrderedMap::<String, Value>::new();
    for row in sorted(rows, amount) {
        let add = |sum: &mut Value| sum[amount] = json!((number(sum, amount) + number(&row, amount)) as u64);
        sums.entry(row[field].to_string()).and_modify(add).or_insert(row);
    }
    highest(sums.into_values().collect(), amount)
}

fn slowest_and_newest(entries: Vec<Value>, now_ms: u64) -> Vec<Value> {
    let entries = sorted(entries, "us");
    let is_recent = |entry: &&Value| number(entry, "unix_s") + SLOWEST_S > now_ms as f64 / 1000.0;
    let mut rows = entries.iter().filter(is_recent).cloned().collect();
    let mut newest = sorted(entries, "unix_s");
    // A stall delays many equal commands, which would crowd out the others.
    drop_repeated(&mut rows, |entry| entry["command"][0].clone());
    drop_repeated(&mut newest, |entry| entry["command"].clone());
    rows.truncate(ROWS / 2);
    rows.extend(newest);
    drop_repeated(&mut rows, |entry| json!([entry["port"], entry["id"]]));
    rows.truncate(ROWS);
    rows
}

fn highest(rows: Vec<Value>, field: &str) -> Vec<Value> {
    sorted(rows, field).into_iter().take(ROWS).collect()
}

fn sorted(mut rows: Vec<Value>, field: &str) -> Vec<Value> {
    sort::by(&mut rows, |a, b| number(b, field).total_cmp(&number(a, field)));
    rows
}

fn number(row: &Value, field: &str) -> f64 {
    row[field].as_f64().unwrap_or(0.0)
}
