//! A subcommand acts only on the cluster that it was given, also when another one answers at addresses of its file.

use std::fs;
use std::process::Command;

use clap::CommandFactory as _;
use rustix::process::Signal;

use crate::support::cluster::{Cluster, Options};
use crate::support::process::Process;
use crate::support::tool::outcome;

/// A command line for each subcommand that looks for a cluster. `FILE` is the config file.
const LINES: [&str; 23] = [
    "status --config FILE",
    "bench --config FILE --cluster --mix set --keys 9 --clients 1 --duration 50ms",
    "bench fill --config FILE --keys 9 --clients 1",
    "check --config FILE --keep --clients 1 --rate 200 --duration 100ms",
    "top --config FILE",
    "plan --config FILE",
    "show-config --config FILE",
    "apply FILE",
    "abort --config FILE",
    "transfer 0 n1 --config FILE",
    "drain n1 --no-wait --config FILE",
    "undrain n1 --config FILE",
    "restart-all --with >restarted-{id} --timeout 1 --config FILE",
    "recover --accept-loss --config FILE",
    "upgrade --finish --config FILE",
    "promote --force --config FILE",
    "backup backup.rdb --config FILE",
    "restore one.rdb --replace --config FILE",
    "import one.rdb --replace --config FILE",
    "log-level error --config FILE",
    "events --config FILE",
    "users empty.acl --prune --config FILE",
    "users --reset-default --config FILE",
];

/// A command line that does not end once it has found its cluster, and so is tried only where it must fail.
const FEED: &str = "feed --dir feed --for redis-7.0 --listen 127.0.0.1:0 --config FILE";

/// A command line whose other side does not exist, and so is likewise tried only where it must fail.
const COMPARE: &str = "compare redis://127.0.0.1:1 --config FILE";

/// The subcommands that start processes or need no cluster.
const WITHOUT_SEARCH: [&str; 6] = ["up", "node", "proxy", "check-config", "completions", "man"];

/// The config file that is used without `--config`.
const FILE: &str = "configs/local.toml";

/// An RDB file without a checksum, with the key `loaded` in database 0.
pub(super) const ONE_KEY: &[u8] = b"REDIS0009\xfe\x00\x00\x06loaded\x011\xff\0\0\0\0\0\0\0\0";

/// Starts the cluster that no subcommand may touch. Its epoch is above that of a new cluster.
fn other_cluster() -> Cluster {
    let other = Cluster::one_node();
    let mut client = other.client();
    for n in 0..12 {
        assert_eq!(client.call(&format!("ACL SETUSER user{n} on >secret +acl")), "+OK\r\n");
    }
    assert_eq!(client.call("SET foreign 1"), "+OK\r\n");
    other
}

/// Returns what the command lines would change.
fn state_of(cluster: &Cluster) -> Vec<String> {
    let mut state = vec![cluster.node_json(0).expect("it runs")["epoch"].to_string()];
    state.extend(["KEYS *", "ACL LIST", "RINGFORT LOG"].map(|line| cluster.client().call(line)));
    state.push(cluster.node_client(0).call("RINGFORT LOG"));
    state
}

/// Prepares a command line in the folder of `own`, with `config` as its file.
fn command(own: &Cluster, config: &str, line: &str) -> Command {
    let folder = &own.folder.0;
    fs::create_dir_all(folder.join("configs")).expect("the folder is made");
    for (name, content) in [(FILE, config.as_bytes()), ("one.rdb", ONE_KEY), ("empty.acl", b"")] {
        fs::write(folder.join(name), content).expect("the file is written");
    }
    let mut command = crate::support::tool::subcommand(line.replace("FILE", FILE).split(' '));
    command.current_dir(folder);
    if line.contains("--reset-default") {
        command.env("RINGFORT_PASSWORD", "new");
    }
    command
}

/// Returns whether a command succeeds, and all that it prints.
fn run(mut command: Command) -> (bool, String) {
    let (code, said) = outcome(&mut command);
    (code == Some(0), said)
}

/// Returns the file of `own`, with the proxy of `other`.
fn with_proxy_of(other: &Cluster, own: &Cluster) -> String {
    own.config_text().replace(&own.proxy_address.to_string(), &other.proxy_address.to_string())
}

/// Replaces a cluster of one node by a new one with the same name and addresses.
pub(super) fn replace_by_new(cluster: &mut Cluster) {
    cluster.stop_proxy();
    cluster.kill_all();
    fs::remove_dir_all(cluster.node_folder(0)).expect("the folder is deleted");
    cluster.start_all();
}

#[test]
fn every_subcommand_is_tried() {
    for subcommand in ringfort::cli::Cli::command().get_subcommands() {
        let name = subcommand.get_name();
        let is_tried = LINES.iter().chain([&FEED, &COMPARE]).any(|line| line.split(' ').next() == Some(name));
        assert!(is_tried != WITHOUT_SEARCH.contains(&name), "{name} must be in one of the two lists");
    }
}

#[test]
fn no_subcommand_touches_another_cluster() {
    let (other, mut own) = (other_cluster(), Cluster::prepare(Options::one_node()));
    let (before, foreign) = (state_of(&other), other.addresses[0]);
    let all_fail = |own: &Cluster, config: &str, parts: &[&str]| {
        for line in LINES.into_iter().chain([FEED, COMPARE]) {
            let (is_success, said) = run(command(own, config, line));
            assert!(!is_success && parts.iter().any(|part| said.contains(part)), "{line}: {said}");
            assert_eq!(state_of(&other), before, "{line}");
        }
    };

    // The file's cluster is down, and one of the same name has its proxy at the file's proxy address, or at its node's.
    let shared = with_proxy_of(&other, &own);
    let nobody = ["another cluster", "connection refused", "Connection refused"];
    all_fail(&own, &shared, &nobody);
    let client = own.addresses[0].client.to_string();
    all_fail(&own, &own.config_text().replace(&client, &other.proxy_address.to_string()), &nobody);
    let (is_success, said) = run(command(&own, &shared, "restore one.rdb --replace"));
    assert!(!is_success && said.contains("another cluster"), "{said}");

    // A cluster of another name has all addresses of the file.
    all_fail(&own, &other.config_text().replace("\"test\"", "\"staging\""), &["'staging'"]);

    // Each cluster has one of the file's node addresses.
    own.start_all();
    let mixed =
        format!("{shared}[[node]]\nid = 'n2'\nclient = '{}'\npeer = '{}'\n", foreign.client, foreign.peer);
    all_fail(&own, &mixed, &["lead to different clusters"]);
    let (_, said) = run(command(&own, &mixed, "status"));
    assert!(said.contains(&client) && said.contains(&foreign.client.to_string()), "{said}");

    // The command line names one cluster, and the file is that of the other.
    let (is_success, said) = run(command(&own, &other.config_text(), &format!("apply FILE --at {client}")));
    assert!(!is_success && said.contains("another cluster"), "{said}");

    // Both clusters run, and only the proxy's address is shared.
    assert_eq!(own.client().call("SET own 1") + &own.client().call("ACL SETUSER own"), "+OK\r\n+OK\r\n");
    for line in LINES {
        if line.contains("--reset-default") {
            assert_eq!(own.client().call("KEYS *"), "*1\r\n$6\r\nloaded\r\n");
            assert_eq!(own.node_client(0).call("ACL USERS"), "*1\r\n$7\r\ndefault\r\n");
        }
        let (is_success, said) = run(command(&own, &shared, line));
        // One idle node has nothing to abort or promote, and no other node that could lead.
        let is_pointless = ["abort", "promote", "drain", "restart-all", "transfer"]
            .iter()
            .any(|name| line.starts_with(name));
        assert!(is_success || is_pointless, "{line}: {said}");
        assert!(
            line.starts_with("log-level") || !said.contains(&foreign.client.to_string()),
            "{line}: {said}"
        );
        assert_eq!(state_of(&other), before, "{line}");
    }
    let backup = fs::read(own.folder.0.join("backup.rdb")).expect("a backup");
    assert!(!String::from_utf8_lossy(&backup).contains("foreign"));
}

#[test]
fn a_user_who_may_not_read_the_map_changes_only_the_users_of_the_file() {
    let (other, own) = (other_cluster(), Cluster::prepare(Options::one_node()));
    let before = state_of(&other);
    let users = |config: &str, flags: &str| {
        let mut command = command(&own, config, &format!("users empty.acl --prune {flags}"));
        command.env("RINGFORT_USER", "user0").env("RINGFORT_PASSWORD", "secret");
        run(command)
    };
    for config in [with_proxy_of(&other, &own), other.config_text().replace("\"test\"", "\"staging\"")] {
        let (is_success, said) = users(&config, "--config FILE");
        assert!(!is_success && state_of(&other) == before, "{said}");
    }
    for target in ["--config FILE".to_owned(), format!("--at {}", other.proxy_address)] {
        let (is_success, said) = users(&other.config_text(), &format!("--dry-run {target}"));
        assert!(is_success && said.contains("12 to delete") && !said.contains("warning"), "{said}");
    }
}

#[test]
fn a_running_subcommand_ignores_a_new_cluster_at_the_same_addresses() {
    let mut cluster = Cluster::one_node();
    let config = cluster.config_text();
    // The change waits for a node that never starts, so `apply` keeps polling.
    let host = cluster.proxy_address.ip();
    let grown = format!("{config}[[node]]\nid = 'n2'\nclient = '{host}:1'\npeer = '{host}:2'\n");
    let mut apply = Process::spawn(
        &mut command(&cluster, &grown, &format!("apply FILE --at {}", cluster.addresses[0].client)),
        &cluster.folder.0.join("apply.log"),
    );
    apply.wait_until_it_says("waiting for n2");
    apply.signal(Signal::STOP);
    replace_by_new(&mut cluster);
    apply.signal(Signal::CONT);
    apply.fails_with("another cluster");
}

#[test]
fn another_cluster_at_the_address_of_a_dead_node_is_not_taken_for_that_node() {
    let mut own = Cluster::start(Options::default());
    let mut other = Cluster::prepare(Options::one_node());
    other.addresses[0] = own.addresses[0];
    other.write_config(other.config_text());
    own.kill(0);
    other.start_all();
    assert_eq!(other.client().call("SET foreign 1"), "+OK\r\n");
    let before = state_of(&other);
    let succeeds = |line: &str| {
        let (is_success, said) = run(command(&own, "", &format!("{line} --at {}", own.addresses[1].client)));
        assert!(is_success && state_of(&other) == before, "{line}: {said}");
        said
    };
    succeeds("restore one.rdb --replace");
    assert!(succeeds("status --json").contains("it belongs to another cluster"));
    let backup = succeeds("backup -");
    assert!(backup.contains("loaded") && !backup.contains("foreign"), "{backup}");
}
