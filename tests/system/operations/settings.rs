//! The settings of a config file and of a backup, on real processes.

use std::fs;
use std::path::Path;

use crate::support::cluster::{Cluster, Options};
use crate::support::tool::{outcome, subcommand};

const OK: &str = "+OK\r\n";

/// Prepares a cluster of one node, whose file has these lines in `[settings]`.
fn prepare(settings: &str) -> Cluster {
    let cluster = Cluster::prepare(Options::one_node());
    save(&cluster, settings);
    cluster
}

fn save(cluster: &Cluster, settings: &str) {
    let text = format!("{}[settings]\n{settings}\n", cluster.config_text());
    cluster.write_config(text);
}

/// Runs a subcommand, checks its exit code and some parts of its output, and returns the output on one line.
#[track_caller]
pub(super) fn run(cluster: &Cluster, words: &str, code: i32, parts: &[&str]) -> String {
    let text = |path: &Path| path.display().to_string();
    let (file, backup) = (text(&cluster.config_path()), text(&cluster.folder.0.join("backup.rdb")));
    let args = words.split(' ').map(|word| match word {
        "FILE" => file.as_str(),
        "BACKUP" => backup.as_str(),
        word => word,
    });
    let (seen, said) = outcome(&mut subcommand(args));
    let said = said.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(seen == Some(code) && parts.iter().all(|part| said.contains(part)), "{said}");
    said
}

/// Reads a setting at the node, which has it before the proxy.
pub(super) fn get(cluster: &Cluster, name: &str) -> String {
    cluster.node_client(0).call(&format!("CONFIG GET {name}")).lines().last().expect("a value").to_owned()
}

#[test]
fn a_cluster_is_rebuilt_from_its_file_and_its_backup() {
    let mut cluster = prepare("maxclients = 500\ntimeout = 900");
    cluster.start_all();
    assert_eq!(get(&cluster, "maxclients"), "500");
    run(&cluster, "plan FILE", 0, &["nothing to do"]);

    cluster.options.maxmemory = 2 << 30;
    save(&cluster, "");
    run(&cluster, "apply FILE", 0, &["maxmemory 1gb -> 2gb"]);
    save(&cluster, "maxmemory = '64 KB'\natomic-multikey = false");
    run(&cluster, "plan FILE", 2, &["~ setting atomic-multikey yes -> no", "maxmemory 2gb -> 65536"]);
    run(&cluster, "apply FILE", 0, &["done in", "overrides maxmemory in [cluster]"]);
    assert_eq!(["maxmemory", "timeout"].map(|name| get(&cluster, name)), ["65536", "900"]);

    let mut client = cluster.client();
    assert_eq!(client.call("CONFIG SET maxmemory 8mb notify-keyspace-events Ex protected-mode yes"), OK);
    assert_eq!(client.call("CONFIG SET hash-max-listpack-entries 1"), OK);
    assert_eq!(client.call("ACL SETUSER app on >sesame ~app:* +@read"), OK);
    // The value fits only under the backup's limit, not under that of the config file.
    assert_eq!(client.call(&format!("SET large {}", "x".repeat(100_000))), OK);
    assert_eq!(client.call("LASTSAVE"), ":0\r\n");
    run(&cluster, "backup BACKUP --config FILE", 0, &[]);
    assert_ne!(cluster.node_client(0).call("LASTSAVE"), ":0\r\n");
    let state =
        |cluster: &Cluster| ["CONFIG GET *", "ACL LIST", "DBSIZE"].map(|it| cluster.node_client(0).call(it));
    let original = state(&cluster);

    cluster.stop_all();
    fs::remove_dir_all(cluster.node_folder(0)).expect("the data is deleted");
    cluster.start_all();
    let (fresh, listed) =
        (state(&cluster), ["--settings or `CONFIG SET timeout 900`", "from the backup: app"]);
    assert!(run(&cluster, "restore BACKUP --check", 0, &listed).contains("'auto' by default"));
    assert!(run(&cluster, "restore BACKUP --config FILE", 1, &listed).contains("do not fit"));
    assert_eq!(state(&cluster), fresh);
    run(&cluster, "restore BACKUP --config FILE --settings --users", 0, &["loaded 1 key"]);
    assert_eq!(state(&cluster), original);
}

#[test]
fn up_sets_the_settings_at_a_save_and_not_at_a_restart() {
    let cluster = prepare("timeout = 900");
    let data = cluster.folder.0.join("up");
    let mut up = cluster.start_up(&data);
    up.wait_until_it_says("is ready on");
    assert_eq!(cluster.client().call("CONFIG SET timeout 800"), OK);
    up.stop();
    let mut up = cluster.start_up(&data);
    up.wait_until_it_says("timeout is '900' in [settings] and '800' in the cluster");
    cluster.wait_until_the_map_has_spread();
    assert_eq!(get(&cluster, "timeout"), "800");
    save(&cluster, "timeout = 900");
    up.wait_until_it_says("done in");
    assert_eq!(get(&cluster, "timeout"), "900");
    up.stop();
}

#[test]
fn apply_names_the_processes_and_keys_that_need_a_restart() {
    let mut cluster = prepare("");
    cluster.start_all();
    let text = cluster.config_text().replace(&format!("metrics = \"{}\"", cluster.addresses[0].metrics), "");
    let write = |text: &str| cluster.write_config(text);
    write(&text);
    run(&cluster, "plan FILE --json", 0, &["n1 needs a restart"]);
    write(&format!("{text}[log]\nformat = 'json'"));
    let parts = [
        "cluster test needs a restart",
        "n1 needs a restart for [[node]] metrics, [log] format",
        "the proxy needs a restart for [log] format",
        "ringfort restart-all",
    ];
    assert!(!run(&cluster, "apply FILE", 0, &parts).contains("nothing to do"));
    cluster.stop_all();
    cluster.start_all();
    assert!(!run(&cluster, "apply FILE", 0, &["nothing to do"]).contains("notes"));
}
