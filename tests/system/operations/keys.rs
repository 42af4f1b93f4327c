//! After a successful `apply`, each key of the file is in force, or named as needing a restart.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;

use ringfort_cluster::config::settings::storable;
use ringfort_cluster::config::{Change, Key, keys};
use ringfort_wire::ClusterMap;
use ringfort_wire::settings::Kind;

use super::settings::{get, run};
use crate::support::client::call_at;
use crate::support::cluster::{Cluster, HAND_OVER, Options, START, free_ports};
use crate::support::tool::{exits_with, subcommand};
use crate::support::wait::{contains, equals, eventually};

const TLS: &str = "[tls] cert_file = 'c'; [tls] key_file = 'k'";

/// Makes `edits` such as `[log] level = 'warn'; [[node]] zone = 'a'`, each in the first section of that name.
fn edited(text: &str, edits: &str) -> String {
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    for (section, line) in edits.split("; ").filter_map(|edit| edit.split_once(' ')) {
        if !lines.iter().any(|it| it == section) {
            lines.push(section.to_owned());
        }
        let start = 1 + lines.iter().position(|it| it == section).expect("the section");
        let key = line.split(' ').next();
        let old = lines[start..]
            .iter()
            .take_while(|it| !it.starts_with('['))
            .position(|it| it.split(' ').next() == key);
        lines.splice(old.map_or(start..start, |at| start + at..start + at + 1), [line.to_owned()]);
    }
    lines.join("\n")
}

fn write_secret(cluster: &Cluster, text: &str) {
    let path = cluster.folder.write("secret", text);
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).expect("the mode is set");
}

fn add_password_file(cluster: &Cluster) {
    cluster.write_config(edited(&cluster.config_text(), "[cluster] password_file = 'secret'"));
}

/// Waits until `address` asks for the password, and checks that it serves no key before that.
fn assert_closed(address: SocketAddr) {
    eventually("a port that asks for the password", START, || {
        let reply = call_at(address, "GET k")?;
        assert!(reply.starts_with('-'), "{reply}");
        contains(reply, "-NOAUTH")
    });
}

fn keys_that(change: Change) -> impl Iterator<Item = Key> {
    keys().filter(move |key| key.change == change)
}

#[test]
fn apply_puts_each_key_in_force_that_can_change() {
    let mut cluster = Cluster::prepare(Options::default());
    let mut text =
        edited(&cluster.config_text(), "[cluster] partitions = 'auto'; [cluster] durability = 'fsync'");
    cluster.write_config(&text);
    cluster.start_all();
    type IsInForce<'a> = &'a dyn Fn(&ClusterMap) -> bool;
    // A password would keep this test's own clients out, so it has tests of its own.
    for key in keys_that(Change::Apply).filter(|key| key.name != "password_file") {
        let (value, is_in_force): (&str, IsInForce<'_>) = match key.name {
            "partitions" => ("64", &|map| map.partitions.get() == 64 && !map.sizing().are_partitions_auto),
            "replicas" => ("1", &|map| map.groups.iter().all(|group| group.replicas.len() == 1)),
            "leaders" => ("'Auto'", &|map| map.leader_preference().name == "auto"),
            "durability" => ("'buffered'", &|map| !map.fsync),
            "maxmemory" => ("'8mb'", &|_| get(&cluster, "maxmemory") == "8388608"),
            "maxmemory_policy" => {
                ("'volatile-ttl'", &|_| get(&cluster, "maxmemory-policy") == "volatile-ttl")
            }
            "move_rate" => ("'2gb'", &|map| map.moving.bytes_per_s == 2 << 30),
            "moves_at_once" => ("9", &|map| map.moving.at_once == 9),
            "down_after" => ("'1h'", &|map| map.moving.down_after_s == 3600),
            "lost_partitions" => ("'empty'", &ClusterMap::empties_lost_partitions),
            "weight" => ("2", &|map| map.nodes[0].weight == 2),
            "zone" => ("'z'", &|map| map.nodes[0].zone == "z"),
            "memory" => ("'1gb'", &|map| map.nodes[0].memory == 1 << 30),
            _ => panic!("{key} needs a case"),
        };
        let map = || ClusterMap::from_json(cluster.map_json().to_string().as_bytes()).expect("a map");
        assert!(!is_in_force(&map()), "{key} has that value already");
        text = edited(&text, &format!("{key} = {value}"));
        cluster.write_config(&text);
        // On a busy machine a replica may lag, or a split be cancelled.
        eventually(key.name, HAND_OVER, || {
            exits_with(subcommand(["apply", "--yes"]).arg(cluster.config_path()), 0, "")
        });
        eventually(key.name, START, || is_in_force(&map()).then_some(()).ok_or_else(String::new));
    }
}

#[test]
fn apply_puts_each_setting_in_force() {
    let cluster = Cluster::one_node();
    cluster.write_config(edited(&cluster.config_text(), "[settings] pipeline-order = 'connection'"));
    run(&cluster, "apply FILE", 0, &["pipeline-order key -> connection"]);
    let values = Vec::from_iter(storable().map(|setting| {
        let now = get(&cluster, setting.name);
        let value = match (setting.name, setting.kind) {
            ("bf-error-rate", _) => "0.5".to_owned(),
            ("client-output-buffer-limit", _) => "pubsub 7000000 6000000 5".to_owned(),
            ("notify-keyspace-events", _) => "K".to_owned(),
            ("maxclients", _) => "100".to_owned(),
            (_, Kind::Text | Kind::Percentiles) => "7".to_owned(),
            (_, Kind::Bool) => if now == "yes" { "no" } else { "yes" }.to_owned(),
            (_, Kind::Enum(words)) => {
                (*words.iter().find(|word| **word != now).expect("two words")).to_owned()
            }
            (_, Kind::Memory | Kind::Integer { .. }) => {
                (now.parse::<i64>().expect("a number") + 1).to_string()
            }
        };
        (setting.name, value)
    }));
    let lines: String = values.iter().map(|(name, value)| format!("{name} = '{value}'\n")).collect();
    cluster.write_config(format!("{}[settings]\n{lines}", cluster.config_text()));
    run(&cluster, "apply FILE", 0, &["maxmemory in [settings] overrides maxmemory in [cluster]"]);
    for (name, value) in values {
        assert!(get(&cluster, name).ends_with(&value), "{name} is not {value}");
    }
}

#[test]
fn each_key_that_needs_a_restart_is_named() {
    let cluster = Cluster::one_node();
    write_secret(&cluster, "0123456789abcdef");
    // The tools ask at `client` and `listen`, so those get an address of this test. Nothing asks at the others.
    let (free, unused) = (free_ports(1)[0], "'127.0.0.1:1'");
    let tls = format!("{TLS}; [[node]] tls_proxy = '127.0.0.1:2'");
    for key in keys_that(Change::Restart).chain(keys_that(Change::WithPorts)) {
        let (value, needs) = match key.name {
            "peer_secret_file" => ("'secret'".into(), String::new()),
            "io" => ("'epoll'".into(), String::new()),
            "protected_mode" | "cluster" => ("false".into(), String::new()),
            "cert_file" | "key_file" | "ca_file" => ("'other'".into(), tls.clone()),
            "auth_clients" => ("'no'".into(), tls.clone()),
            "only" => ("true".into(), TLS.into()),
            "level" => ("'error'".into(), String::new()),
            "format" => ("'json'".into(), String::new()),
            "host" => ("'localhost'".into(), "[[node]] proxy = 1".into()),
            "bind" => ("'127.0.0.1'".into(), String::new()),
            "worker_port" => ("1".into(), String::new()),
            "tls_worker_port" => {
                ("3".into(), format!("{tls}; [[node]] tls_client = {unused}; [[node]] worker_port = 4"))
            }
            "client" | "listen" => (format!("'{free}'"), String::new()),
            "peer" | "proxy" | "sentinel" | "metrics" | "announce" | "tls_announce" => {
                (unused.into(), String::new())
            }
            "tls_listen" | "tls_client" | "tls_proxy" | "tls_sentinel" => (unused.into(), tls.clone()),
            _ => panic!("{key} needs a case"),
        };
        cluster.write_config(edited(&cluster.config_text(), &format!("{needs}; {key} = {value}")));
        // These two are in the map as well, so `apply` would move the node.
        let (command, code) = if ["client", "peer"].contains(&key.name) { ("plan", 2) } else { ("apply", 0) };
        let said = run(&cluster, &format!("{command} FILE --at {}", cluster.proxy_address), code, &[]);
        assert!(said.split("a restart for").skip(1).any(|it| it.contains(&key.to_string())), "{key}: {said}");
    }
    // An empty cluster that the file's proxy does not lead to could be a twin.
    assert_eq!(cluster.client().call("SET key value"), "+OK\r\n");
    eventually("a status that counts the key", START, || {
        let status = cluster.status();
        let mut partitions = status["partitions"].as_array().into_iter().flatten();
        equals(partitions.any(|partition| partition["keys"] == 1), true)
    });
    cluster.write_config(edited(&cluster.config_text(), &format!("[proxy] listen = '{free}'")));
    run(&cluster, "apply FILE", 0, &["[proxy] listen and the other keys that need a restart"]);
}

#[test]
fn apply_fails_for_each_key_that_cannot_change() {
    let cluster = Cluster::start(Options { partitions: 32, ..Options::one_node() });
    // Another `id` is another node.
    let edits = keys_that(Change::Never).filter(|key| key.name != "id").map(|key| match key.name {
        "name" => "name = 'other'",
        "implied_tags" => "implied_tags = ['other:']",
        "sharded" => "sharded = false",
        _ => panic!("{key} needs a case"),
    });
    for edit in edits.chain(["partitions = 16"]) {
        cluster.write_config(edited(
            &cluster.config_text(),
            &format!("[cluster] {edit}; [settings] timeout = 900"),
        ));
        let key = edit.split(' ').next().expect("a key");
        run(&cluster, "apply FILE", 1, &[&format!(": {key} is ")]);
        assert_eq!(get(&cluster, "timeout"), "0", "nothing is changed");
    }
}

#[test]
fn apply_ends_an_override_of_protected_mode_and_begins_none() {
    let cluster = Cluster::one_node();
    let apply = |is_on: bool| {
        cluster.write_config(edited(&cluster.config_text(), &format!("[cluster] protected_mode = {is_on}")));
        run(&cluster, "apply FILE", 0, &[]);
        get(&cluster, "protected-mode")
    };
    assert_eq!(apply(false), "yes");
    assert_eq!(cluster.node_client(0).call("CONFIG SET protected-mode no"), "+OK\r\n");
    assert_eq!(apply(true), "yes");
}

#[test]
fn up_sets_the_keys_of_the_cluster_section_that_a_save_changes() {
    let cluster = Cluster::prepare(Options::one_node());
    let mut up = cluster.start_up(&cluster.data);
    up.wait_until_it_says("is ready on");
    assert_eq!(cluster.client().call("CONFIG SET maxmemory 8mb"), "+OK\r\n");
    cluster.write_config(edited(&cluster.config_text(), "[cluster] maxmemory_policy = 'allkeys-lru'"));
    up.wait_until_it_says("done in");
    assert_eq!(["maxmemory", "maxmemory-policy"].map(|name| get(&cluster, name)), ["8388608", "allkeys-lru"]);
    up.stop();
}

#[test]
fn apply_closes_an_open_cluster_and_replaces_no_password() {
    let cluster = Cluster::one_node();
    add_password_file(&cluster);
    run(&cluster, "apply FILE", 1, &["the cluster has no password", "(password_file) cannot be read"]);
    write_secret(&cluster, "sesame\n");
    assert!(!run(&cluster, "plan FILE", 2, &["password_file (none) ->"]).contains("sesame"));
    run(&cluster, "apply FILE", 0, &["done in"]);
    [cluster.proxy_address, cluster.addresses[0].proxy, cluster.addresses[0].client]
        .into_iter()
        .for_each(assert_closed);
    run(&cluster, "apply FILE", 0, &["nothing to do"]);
    write_secret(&cluster, "other\n");
    let at = format!("redis://:sesame@{}", cluster.addresses[0].client);
    run(&cluster, &format!("apply FILE --at {at}"), 1, &["another password than password_file"]);
}

#[test]
fn a_starting_node_closes_an_open_cluster_and_undoes_no_later_password() {
    let mut cluster = Cluster::one_node();
    let node = cluster.addresses[0].client;
    cluster.stop_all();
    add_password_file(&cluster);
    cluster
        .node_with(0, &cluster.config_path(), &cluster.node_folder(0))
        .fails_with("(password_file) cannot be read");
    write_secret(&cluster, "sesame\n");
    cluster.start_proxy();
    for (password, rules) in [("sesame", "resetpass >later"), ("later", "nopass")] {
        cluster.start_node(0);
        assert_closed(cluster.proxy_address);
        assert_closed(node);
        // A node that is starting ends its connections once it serves.
        cluster.node(0).wait_until_it_says("ready node=");
        let mut client = cluster.node_client(0);
        assert_eq!(client.call(&format!("AUTH {password}")), "+OK\r\n");
        eventually("a change", START, || {
            contains(client.call(&format!("ACL SETUSER default {rules}")), "+OK")
        });
        cluster.stop_node(0);
    }
    // The file has served, and the password was removed on purpose.
    fs::remove_file(cluster.folder.join("secret")).expect("the file is deleted");
    cluster.start_node(0);
    cluster.wait_until_all_serve();
}

#[test]
fn up_closes_an_open_cluster_at_a_save_and_at_its_start() {
    let cluster = Cluster::prepare(Options::one_node());
    let mut up = cluster.start_up(&cluster.data);
    up.wait_until_it_says("is ready on");
    write_secret(&cluster, "sesame\n");
    add_password_file(&cluster);
    up.wait_until_it_says("done in");
    assert_closed(cluster.proxy_address);
    let mut client = cluster.client();
    assert_eq!(client.call("AUTH sesame") + &client.call("ACL SETUSER default nopass"), "+OK\r\n+OK\r\n");
    up.stop();
    let mut up = cluster.start_up(&cluster.data);
    assert_closed(cluster.proxy_address);
    up.stop();
}
