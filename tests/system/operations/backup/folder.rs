//! `ringfort backup --data-dir` on the folders of stopped, killed and earlier nodes.

use super::{Content, KEYS, back_up};
use crate::compatibility::data::{copy, entries, stored_clusters};
use crate::support::client::{encode, encode_line, pipeline};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::tool::ringfort;
use crate::support::wait::eventually;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_rdb::Value;
use ringfort_testing::TempFolder;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

const SEGMENT: &str = "logs-1/worker-0/log-0000000001.seg";

/// Every file and folder from `path` down, with the time of its last change and its bytes.
fn tree(path: &Path) -> Vec<(PathBuf, SystemTime, Vec<u8>)> {
    let changed = path.metadata().and_then(|metadata| metadata.modified()).expect("a time");
    let below = if path.is_dir() { entries(path) } else { Vec::new() };
    let own = (path.to_owned(), changed, fs::read(path).unwrap_or_default());
    below.iter().flat_map(|path| tree(path)).chain([own]).collect()
}

/// Backs a folder up, and asserts that it stays as it is. Returns the file if there is one, and the messages.
pub(crate) fn back_up_folder(folder: &Path, flags: &[&str]) -> Result<(Content, String), String> {
    let before = tree(folder);
    let output = ringfort(&[&["backup", "-", "--data-dir", &folder.to_string_lossy()], flags].concat());
    assert!(tree(folder) == before, "the folder has changed");
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success() || output.stdout.is_empty(), "{said}");
    if output.status.success() { Ok((Content::of(&output.stdout), said)) } else { Err(said) }
}

/// Waits until a copy of a running node's folder has a number at `key`.
pub(crate) fn wait_until_the_folder_has(cluster: &Cluster, n: usize, key: &str) {
    eventually("a recorded commit", START, || {
        let copied = TempFolder::new();
        // A temporary file may vanish meanwhile, so the exit code does not count.
        Command::new("cp")
            .arg("-r")
            .args([&cluster.node_folder(n), &copied.0.join("n")])
            .output()
            .expect("cp");
        let (content, said) = back_up_folder(&copied.0.join("n"), &[])?;
        if content.number(key) == 0 { Err(said) } else { Ok(()) }
    });
}

#[test]
fn a_folder_gives_what_its_running_node_gave_and_losses_must_be_accepted() {
    let mut cluster = Cluster::start(Options { workers: 3, ..Options::one_node() });
    let (mut client, folder) = (cluster.client(), cluster.node_folder(0));
    let library = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";
    client.send(&encode(&[b"FUNCTION", b"LOAD", library.as_bytes()])).expect("sent");
    assert_eq!(client.reply(), "$3\r\nlib\r\n");
    let keys = [0, 1, 2, 3].map(|partition| cluster.key_in(partition, "key"));
    keys.iter().for_each(|key| assert_eq!(client.call(&format!("INCR {key}")), ":1\r\n"));
    for write in KEYS.iter().map(|(write, _)| *write).chain(["HSETEX timed EXAT 4000000000 FIELDS 1 f v"]) {
        assert!(!client.call(write).starts_with('-'), "{write}");
    }
    let path = cluster.folder.0.join("dump.rdb");
    back_up(&cluster, &path, &[]);
    let online = Content::of(&fs::read(&path).expect("the file"));
    let write_to = |file: &Path| {
        let output = ringfort(&["backup", &file.to_string_lossy(), "--data-dir", &folder.to_string_lossy()]);
        if output.status.success() {
            Ok(())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into_owned())
        }
    };
    assert!(write_to(&path).is_err_and(|said| said.contains("is in use")));
    assert_eq!(client.call("ACL SETUSER ada on >secret +get"), "+OK\r\n");
    cluster.kill_all();
    assert!(write_to(&folder.join(SEGMENT)).is_err_and(|said| said.contains("within the data folder")));
    assert_eq!(write_to(&path), Ok(()));
    assert!(String::from_utf8_lossy(&fs::read(&path).expect("the file")).contains("user ada on"));

    let mut log = [fs::read(folder.join(SEGMENT)).expect("the log"), b"RFwr torn".to_vec()].concat();
    fs::write(folder.join(SEGMENT), &log).expect("written");
    fs::write(folder.join("logs-1/worker-0/snap-1-0.tmp"), "unfinished").expect("written");
    let set_mode = |mode| {
        for (path, ..) in tree(&folder) {
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("a mode");
        }
    };
    set_mode(0o500);
    let read_only = back_up_folder(&folder, &[]);
    set_mode(0o700);
    let (content, said) = read_only.expect("a backup");
    assert!(said.contains("incomplete write"), "{said}");
    assert_eq!((content.keys, &content.libraries), (online.keys, &online.libraries));

    log[0] ^= 1;
    fs::write(folder.join(SEGMENT), &log).expect("written");
    fs::remove_dir_all(folder.join("logs-1/worker-1")).expect("removed");
    let refusal = back_up_folder(&folder, &[]).err().expect("a refusal");
    let (content, warning) = back_up_folder(&folder, &["--accept-loss"]).expect("a backup");
    for said in [refusal, warning] {
        assert!(
            said.contains("partitions 0, 3, 6, 9, 12, 15 missing")
                && said.contains("partitions 1, 4, 7, 10, 13 missing"),
            "{said}"
        );
    }
    assert_eq!(keys.map(|key| content.number(&key)), [0, 0, 1, 0]);
}

#[test]
fn writes_behind_a_transaction_that_another_log_lacks_are_left_out_only_on_request() {
    let mut cluster = Cluster::start(Options { workers: 3, ..Options::one_node() });
    let (mut client, folder) = (cluster.client(), cluster.node_folder(0));
    let [first, second] = [0, 1].map(|partition| cluster.key_in(partition, "key"));
    assert_eq!(pipeline(&mut client, &format!("INCR {first};INCR {second}")).concat(), ":1\r\n:1\r\n");
    let log_of_second = folder.join(SEGMENT.replace("worker-0", "worker-1"));
    let earlier_log = fs::read(&log_of_second).expect("the log");
    pipeline(&mut client, &format!("MULTI;INCR {first};INCR {second};EXEC"));
    assert_eq!(client.call(&format!("INCR {first}")), ":3\r\n");
    cluster.kill_all();
    fs::write(&log_of_second, earlier_log).expect("written");

    let refusal = back_up_folder(&folder, &[]).err().expect("a refusal");
    let (content, warning) = back_up_folder(&folder, &["--accept-loss"]).expect("a backup");
    for said in [refusal, warning] {
        assert!(said.contains("logged writes left out") && said.contains("of partition 0"), "{said}");
    }
    assert_eq!([first, second].map(|key| content.number(&key)), [1, 1]);
}

#[test]
fn a_write_that_is_not_known_to_be_committed_is_kept_also_in_quarantine() {
    let mut cluster = Cluster::start(Options::default());
    cluster.wait_until_equal();
    assert_eq!(cluster.client().call("SET key 1"), "+OK\r\n");
    let is_logged =
        |folder: &Path| back_up_folder(folder, &["--whole-log"]).is_ok_and(|(it, _)| it.number("key") == 2);
    // On a busy machine the leader may step down before it has logged the write.
    let last = eventually("an entry that only its leader has", 4 * START, || {
        cluster.wait_for_preferred_leaders();
        let last = cluster.leader_of("key");
        wait_until_the_folder_has(&cluster, last, "key");
        let mut client = cluster.node_client(last);
        (0..3).filter(|n| *n != last).for_each(|n| cluster.kill(n));
        client.send(&encode_line("SET key 2")).expect("sent");
        assert!(client.reply().starts_with('-'));
        cluster.kill(last);
        if is_logged(&cluster.node_folder(last)) {
            return Ok(last);
        }
        (0..3).for_each(|n| cluster.start_node(n));
        Err("the write was refused".to_owned())
    });
    let folder = cluster.node_folder(last);
    fs::write(folder.join("boot"), "another boot").expect("written");
    cluster.start_node(last);
    eventually("a durable quarantine", START, || match fs::read_to_string(folder.join("boot")) {
        Ok(boot) if boot != "another boot" => Ok(()),
        other => Err(format!("{other:?}")),
    });
    cluster.kill(last);
    let (content, said) = back_up_folder(&folder, &[]).expect("a backup");
    assert_eq!(content.number("key"), 2, "{said}");
    assert!(
        said.contains("may never have been acknowledged") && said.contains("partitions 0-15: quarantined"),
        "{said}"
    );
}

#[test]
fn folders_of_earlier_versions_give_their_keys() {
    for stored in stored_clusters() {
        let folder = TempFolder::new();
        copy(&stored.join("n1"), &folder.0);
        let (mut content, _) = back_up_folder(&folder.0, &[]).expect("a backup");
        // One key has expired since its node stopped.
        content.keys.retain(|_, (_, at_ms)| at_ms.is_none_or(|at_ms| at_ms > SystemClock.now().wall_ms));
        let (mut database, mut compared) = (0, 0);
        for line in fs::read_to_string(stored.join("contents")).expect("the list of contents").lines() {
            let (command, expected) = line.split_once('\t').expect("a command and its reply");
            let Some((name, key)) = command.split_once(' ') else {
                continue;
            };
            let key = key.trim_matches('"').replace(r"\x0d\x0a", r"\r\n");
            let reply = match (name, content.keys.get(&(database, key.clone()))) {
                ("SELECT", _) => {
                    database = key.parse().expect("a number");
                    continue;
                }
                ("GET", Some((Value::String(text), _))) => {
                    format!("${}\\r\\n{}", text.len(), text.escape_ascii())
                }
                ("GET", None) => "$-1".to_owned(),
                ("PEXPIRETIME", Some((_, at_ms))) => format!(":{}", at_ms.map_or(-1, u64::cast_signed)),
                ("PEXPIRETIME", None) => ":-2".to_owned(),
                _ => continue,
            };
            assert_eq!(reply + "\\r\\n", expected, "{}: {command}", stored.display());
            compared += 1;
        }
        assert!(compared >= content.keys.len(), "{compared}");
    }
}
