//! `ringfort up` follows its config file: editing the file adds, removes and moves nodes.

use crate::membership::move_faults;
use crate::support::checker::Checker;
use crate::support::client::Client;
use crate::support::cluster::{Cluster, Options, START, assert_clean};
use crate::support::process::Process;
use crate::support::tool::{ringfort, stdout_of, subcommand};
use crate::support::wait::{equals, eventually};
use serde_json::Value as Json;
use std::fs;
use std::net::TcpListener;
use std::path::PathBuf;
use std::time::Duration;

/// Deadline for a membership change.
const CHANGE: Duration = Duration::from_secs(90);

/// A cluster that `ringfort up` runs.
struct Up {
    cluster: Cluster,
    process: Process,
    /// Number of times that `up` has been started.
    starts: usize,
}

impl Up {
    fn start(options: Options) -> Self {
        let cluster = Cluster::prepare(options);
        let process = Self::run(&cluster, 0);
        let up = Self { cluster, process, starts: 1 };
        up.says("is ready on");
        up
    }

    /// Starts a cluster in which a membership change takes longer than `up` needs to notice the next edit.
    fn with_slow_changes() -> Self {
        // Waiting for `move_rate` takes no CPU time, unlike moving many replicas.
        let is_long_run = ringfort_testing::is_long_run();
        let up = Self::start(if is_long_run {
            Options { partitions: 256, ..Options::default() }
        } else {
            move_faults::options(3)
        });
        up.is_healthy();
        move_faults::fill(&up.cluster);
        up
    }

    fn run(cluster: &Cluster, number: usize) -> Process {
        let (config, data) = (cluster.config_path(), cluster.folder.0.join("up"));
        let text = |path: &PathBuf| path.to_str().expect("a UTF-8 path").to_owned();
        let log = cluster.folder.0.join(format!("up.{number}.log"));
        Process::start(&["up", "--config", &text(&config), "--data-dir", &text(&data)], &log)
    }

    /// Kills `up` with SIGKILL, if it is running, and waits until its children have released their ports.
    fn end(&mut self) {
        self.process.kill();
        let Cluster { addresses, proxy_address, .. } = &self.cluster;
        let all =
            addresses.iter().flat_map(|a| [a.client, a.peer, a.proxy, a.metrics]).chain([*proxy_address]);
        eventually("free ports", Duration::from_secs(30), || {
            for address in all.clone() {
                drop(TcpListener::bind(address).map_err(|error| format!("{address}: {error}"))?);
            }
            Ok(())
        });
    }

    /// Kills `up`, starts it again and waits until it is ready.
    fn start_again(&mut self) {
        self.end();
        self.process = Self::run(&self.cluster, self.starts);
        self.starts += 1;
        self.says("is ready on");
    }

    /// Waits until the output contains `what`.
    #[track_caller]
    fn says(&self, what: &str) {
        self.says_times(what, 1);
    }

    /// Waits until the output contains `what` at least `times` times.
    #[track_caller]
    fn says_times(&self, what: &str, times: usize) {
        eventually(what, CHANGE, || match self.said() {
            said if said.matches(what).count() >= times => Ok(()),
            said => {
                let lines: Vec<&str> = said.lines().collect();
                Err(lines[lines.len().saturating_sub(40)..].join("\n"))
            }
        });
    }

    /// Returns the output of `up`, with the path of the config file replaced by `FILE`.
    fn said(&self) -> String {
        let file = self.cluster.config_path();
        self.process.output().replace(file.to_str().expect("a UTF-8 path"), "FILE")
    }

    /// Replaces the config file by a rename, as editors do.
    fn save(&self, text: &str) {
        let aside = self.cluster.folder.0.join("cluster.toml.edited");
        fs::write(&aside, text).expect("the file is written");
        fs::rename(&aside, self.cluster.config_path()).expect("the file is renamed");
    }

    fn text(&self) -> String {
        fs::read_to_string(self.cluster.config_path()).expect("the config file is there")
    }

    /// Returns the text of the config file without the nodes `ids`.
    fn without(&self, ids: &[&str]) -> String {
        let text = self.text();
        let mut parts = text.split("[[node]]");
        let head = parts.next().expect("a part").to_owned();
        let is_kept = |part: &&str| !ids.iter().any(|id| part.starts_with(&format!("\nid = \"{id}\"")));
        let kept = parts.filter(is_kept);
        kept.fold(head, |text, part| format!("{text}[[node]]{part}"))
    }

    fn status(&self) -> Json {
        let at = self.cluster.proxy_address.to_string();
        serde_json::from_str(&stdout_of(&mut subcommand(["status", "--json", "--at", &at]))).expect("JSON")
    }

    /// Returns the ids of the cluster's nodes.
    fn members(&self) -> Vec<String> {
        let status = self.status();
        let nodes = status["nodes"].as_array().cloned().unwrap_or_default();
        nodes.iter().filter_map(|node| node["id"].as_str().map(str::to_owned)).collect()
    }

    /// Waits until `ringfort status` reports the cluster as healthy.
    #[track_caller]
    fn is_healthy(&self) {
        eventually("a healthy cluster", START, || match self.status() {
            status if status["health"] == "ok" => Ok(()),
            status => Err(status["problems"].to_string()),
        });
    }

    /// Whether the client port of node `n` (counted from 0) accepts connections.
    fn listens(&self, n: usize) -> bool {
        Client::try_connect(self.cluster.addresses[n].client).is_ok()
    }
}

#[test]
fn a_node_comes_and_goes_by_an_edit_under_load() {
    let mut up = Up::start(Options::default());
    let checker = Checker::paced(&up.cluster, 12);
    let three = up.text();
    up.cluster.add_node();
    up.says("[up] FILE has changed");
    up.says("[up] starting n4, data in ");
    up.says("12 of 48 move, the minimum");
    up.says("[up] done in ");
    assert_eq!(up.members(), ["n1", "n2", "n3", "n4"]);
    let four = up.text();
    up.save(&three);
    up.says("n4 has left the cluster: its process is stopped; its data stays in ");
    up.says("[up] n4 stopped");
    up.says_times("[up] done in ", 2);
    assert!(!up.listens(3));
    assert_eq!(up.members(), ["n1", "n2", "n3"]);
    assert_clean(&checker.finish(&up.cluster));
    assert!(up.cluster.folder.0.join("up/n4").is_dir());

    // `plan` and `apply` refuse the id of a node that has left, because its old folder may still exist. `up` deletes
    // that folder itself.
    let other = up.cluster.folder.0.join("four.toml");
    fs::write(&other, &four).expect("the file is written");
    let plan = || ringfort(&["plan", other.to_str().expect("a UTF-8 path")]);
    assert!(String::from_utf8_lossy(&plan().stderr).contains("id 'n4' was that of a node that left"));
    let checker = Checker::paced(&up.cluster, 6);
    up.save(&four);
    up.says("n4 is deleted, it joins empty");
    up.says_times("[up] done in ", 3);
    assert_eq!(up.members(), ["n1", "n2", "n3", "n4"]);
    assert_clean(&checker.finish(&up.cluster));
    up.is_healthy();
    assert_eq!(plan().status.code(), Some(0), "it is a member like the others");
    up.process.stop();
    up.start_again();
    up.is_healthy();
    assert!(!up.said().contains("is deleted"), "{}", up.said());
    up.process.stop();
}

#[test]
fn another_edit_replaces_a_change_that_is_under_way() {
    let mut up = Up::with_slow_changes();
    up.cluster.add_node();
    up.says(" in progress, ");
    up.cluster.add_node();
    up.says("[up] starting n5, data in ");
    up.says("[up] done in ");
    let all = ["n1", "n2", "n3", "n4", "n5"];
    assert_eq!(up.members(), all);
    // A node that is about to leave stays if it is put back into the file.
    let five = up.text();
    up.save(&up.without(&["n5"]));
    up.says("- n5  ");
    up.save(&five);
    up.says_times("+ n5  ", 2);
    up.says_times("[up] done in ", 2);
    assert_eq!(up.members(), all);
    assert!(!up.said().contains("n5 stopped"), "{}", up.said());
    up.is_healthy();
    up.process.stop();
}

#[test]
fn a_change_that_was_given_up_is_not_asked_for_again_by_itself() {
    let mut up = Up::with_slow_changes();
    up.cluster.add_node();
    up.says(" in progress, ");
    eventually("a node that has joined", CHANGE, || match up.status() {
        status if status["moves"]["done"].as_u64() > Some(0) => Ok(()),
        status => Err(status["moves"].to_string()),
    });
    let file = up.cluster.config_path();
    stdout_of(&mut subcommand(["abort", "--config", file.to_str().expect("a UTF-8 path")]));
    up.says(
        "somebody else has changed the cluster since (`ringfort apply`, `abort`): it is not as FILE says",
    );
    assert_eq!(up.members(), ["n1", "n2", "n3"]);
    up.save(&up.text());
    up.says("n4 is deleted, it joins empty");
    up.says("[up] done in ");
    assert_eq!(up.members(), ["n1", "n2", "n3", "n4"]);
    up.process.stop();
}

#[test]
fn nodes_move_to_other_addresses_by_an_edit() {
    let mut up = Up::start(Options::default());
    up.is_healthy();
    let checker = Checker::paced(&up.cluster, 15);
    let mut text = up.text();
    let old = up.cluster.addresses.clone();
    for address in [old[1].client, old[1].peer, old[2].peer] {
        let free =
            TcpListener::bind((address.ip(), 0)).expect("a free port").local_addr().expect("its address");
        text = text.replace(&format!("\"{address}\""), &format!("\"{free}\""));
    }
    up.save(&text);
    up.says("n2 moves from ");
    up.says("n3 moves from ");
    up.says("[up] cluster test is as FILE says, at epoch ");
    up.is_healthy();
    let status = up.status();
    for (n, node) in old.iter().enumerate() {
        let is_same = (
            status["nodes"][n]["client"] == node.client.to_string(),
            status["nodes"][n]["peer"] == node.peer.to_string(),
        );
        assert_eq!(is_same, [(true, true), (false, false), (true, false)][n], "{status}");
    }
    assert_clean(&checker.finish(&up.cluster));
    // An edit made while `up` is not running is applied at its next start.
    up.process.stop();
    let text = text.replace(&format!("\"{}\"", old[0].client), &format!("\"{}\"", old[1].client));
    up.save(&text);
    up.start_again();
    up.says("n1 moves from ");
    up.says("[up] cluster test is as FILE says, at epoch ");
    up.is_healthy();
    assert_eq!(up.status()["nodes"][0]["client"], old[1].client.to_string());
    up.process.stop();
}

#[test]
fn files_that_are_wrong_change_nothing() {
    let mut up = Up::start(Options::default());
    up.is_healthy();
    let (right, epoch) = (up.text(), up.status()["epoch"].clone());
    // Save a truncated file, then one with a misspelt key. Saving the same file twice reports the error only once.
    let half = right.len() - 20;
    up.cluster.write_config(&right[..half]);
    up.says("FILE cannot be used as it is: nothing is changed");
    up.save(&format!("{right}wieght = 2\n"));
    up.says("unknown key 'wieght' in [[node]]; did you mean 'weight'?");
    up.save(&format!("{right}wieght = 2\n"));
    up.save(&format!("# a comment\n{right}wieght = 3\n"));
    up.says_times("unknown key 'wieght' in [[node]]", 2);
    fs::remove_file(up.cluster.config_path()).expect("the file is removed");
    up.says("FILE: cannot be read: no such file or directory");
    assert_eq!(up.said().matches("unknown key 'wieght'").count(), 2, "{}", up.said());
    assert_eq!(up.status()["epoch"], epoch);

    // A new node whose port is in use is not started.
    up.cluster.write_config(&right);
    let n4 = up.cluster.add_node();
    let four = up.text();
    up.save(&right);
    let taken = TcpListener::bind(up.cluster.addresses[n4].client).expect("its port");
    up.save(&four);
    up.says(" (client of node n4) is taken: stop what uses it or change 'client' of node n4 in FILE");
    assert_eq!(up.members().len(), 3);
    drop(taken);
    up.save(&four);
    up.says("[up] done in ");

    // Keys that cannot change are reported, and the rest of the edit is applied.
    let text = four.replace("\"test\"", "\"other\"");
    let listen = up.cluster.proxy_address.to_string();
    let text = text.replace(&format!("listen = \"{listen}\""), "listen = \"127.0.0.1:1\"");
    up.save(&text.replace("replicas = 3", "replicas = 3\nmoves_at_once = 3"));
    up.says("FILE:2: name is 'other', the cluster's is 'test': it never changes");
    up.says("[proxy] takes effect when `ringfort up` starts again");
    up.says("~ cluster  moves_at_once 2 -> 3");
    up.says_times("[up] done in ", 2);
    up.process.stop();
}

#[test]
fn only_a_save_that_changes_the_number_splits() {
    let mut up = Up::start(Options::one_node());
    let count = |up: &Up| up.status()["partitions"].as_array().map(Vec::len);
    assert_eq!(up.cluster.client().call("SET key kept"), "+OK\r\n");
    up.end();
    up.save(&up.text().replace("partitions = 16", "partitions = 32"));
    up.start_again();
    up.says("FILE:3: partitions is 32, the cluster has 16: a start splits nothing");
    up.save(&up.text().replace("replicas = 1", "replicas = 1\nmoves_at_once = 3"));
    up.says("[up] done in ");
    assert_eq!(count(&up), Some(16));
    up.says("says, except for the notes");
    up.save(&up.text().replace("partitions = 32", "").replace("at_once = 3", "at_once = 4"));
    up.says_times("[up] done in ", 2);
    assert_eq!(count(&up), Some(16));
    up.save(&up.text().replace("replicas = 1", "replicas = 1\npartitions = 32"));
    up.says("~ cluster  partitions 16 -> 32");
    up.says_times("[up] done in ", 3);
    assert_eq!((count(&up), up.cluster.client().call("GET key").as_str()), (Some(32), "$4\r\nkept\r\n"));
    up.process.stop();
}

#[test]
fn several_nodes_leave_only_by_apply() {
    let mut up = Up::start(Options { nodes: 5, ..Options::default() });
    up.is_healthy();
    up.save(&up.without(&["n5"]));
    up.says("[up] done in ");
    up.save(&up.without(&["n3", "n4"]).replace("replicas = 3", "replicas = 1"));
    up.says("FILE lacks 2 nodes of the cluster (n3, n4): if all of them are to leave, run `ringfort apply FILE --yes`");
    assert_eq!(up.members().len(), 4);
    let file = up.cluster.config_path();
    let output = ringfort(&["apply", file.to_str().expect("a UTF-8 path"), "--yes"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    up.says("[up] n3 stopped");
    up.says("[up] n4 stopped");
    // Each node learns of the change at its own pace.
    eventually("two members", CHANGE, || equals(up.members(), ["n1", "n2"]));
    assert_eq!(up.cluster.client().call("SET k v"), "+OK\r\n");
    up.process.stop();
}

#[test]
fn a_change_outlives_up_and_an_edit_while_it_is_down_is_found() {
    let mut up = Up::start(Options::default());
    up.is_healthy();
    assert_eq!(up.cluster.client().call("SET k v"), "+OK\r\n");
    let three = up.text();
    up.cluster.add_node();
    up.says("of 48 move, the minimum");
    up.start_again();
    eventually("four members", CHANGE, || match up.status() {
        status if status["nodes"].as_array().map(Vec::len) == Some(4) && status["moves"]["total"] == 0 => {
            Ok(())
        }
        status => Err(status["moves"].to_string()),
    });
    assert!(up.listens(3));
    up.process.stop();
    up.save(&three);
    up.start_again();
    up.says("- n4  ");
    up.says("[up] n4 stopped");
    // Each node learns of the change at its own pace.
    eventually("three members", CHANGE, || equals(up.members(), ["n1", "n2", "n3"]));
    assert_eq!(up.cluster.client().call("GET k"), "$1\r\nv\r\n");
    up.process.stop();
}

#[test]
fn the_folder_of_another_cluster_is_not_deleted() {
    let mut other = Up::start(Options::one_node());
    other.process.stop();
    let mut up = Up::start(Options::default());
    let folder = up.cluster.folder.0.join("up/n4");
    fs::rename(other.cluster.folder.0.join("up/n1"), &folder).expect("the folder is moved");
    up.cluster.add_node();
    up.says("n4 holds data of another cluster: move it away");
    assert!(folder.join("cluster.json").exists());
    up.process.stop();
}

#[test]
fn what_had_to_be_recovered_is_said() {
    let mut up = Up::start(Options::default());
    assert_eq!(up.cluster.client().call("SET k v"), "+OK\r\n");
    up.end();
    fs::remove_dir_all(up.cluster.folder.0.join("up/n3")).expect("removed");
    up.start_again();
    up.says("[up] n3 came with another data folder");
    assert!(!up.said().contains(" ago with "), "nothing else had to be");
    // As if the machine had lost power.
    up.end();
    for n in 1..=3 {
        fs::write(up.cluster.folder.0.join(format!("up/n{n}/boot")), "another boot").expect("written");
    }
    up.start_again();
    up.says("up to a second of writes before it may be gone");
    assert_eq!(up.cluster.client().call("GET k"), "$1\r\nv\r\n");
}

#[test]
fn the_password_file_is_needed_only_until_the_cluster_has_formed() {
    use std::os::unix::fs::PermissionsExt as _;
    let cluster = Cluster::prepare(Options::one_node());
    let file = cluster.config_path().with_file_name("first");
    let config = cluster.config_text().replace("[proxy]", "password_file = \"first\"\n[proxy]");
    fs::write(cluster.config_path(), config).unwrap();
    let mut up = Up { process: Up::run(&cluster, 0), cluster, starts: 1 };
    up.says("(password_file) cannot be read");
    fs::write(&file, "sesame\n").unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    up.start_again();
    fs::remove_file(&file).unwrap();
    up.start_again();
    eventually("the first password", START, || match up.cluster.client().try_call("AUTH sesame") {
        Ok(reply) if reply == "+OK\r\n" => Ok(()),
        other => Err(format!("{other:?}")),
    });
}
