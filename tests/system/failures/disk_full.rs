//! A real disk fills up. Nodes with free space take over the leaderships. If no node has any, writes are refused and
//! reads continue, until there is space again.

use crate::support::client::{Client, encode};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::{equals, eventually, starts_with};
use rustix::process::Signal;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// A mounted tmpfs of 400 MiB, which is unmounted on drop.
struct Tmpfs(PathBuf);

impl Tmpfs {
    /// Mounts a tmpfs at `at`. Returns `None` if this user may not mount.
    fn mount(at: &Path) -> Option<Self> {
        fs::create_dir_all(at).expect("the folder is made");
        let output = Command::new("mount").args(["-t", "tmpfs", "-o", "size=400m", "tmpfs"]).arg(at).output();
        let is_mounted = ringfort_testing::require_program("mount")
            && ringfort_testing::require(
                "the right to mount a tmpfs",
                output.is_ok_and(|output| output.status.success()),
            );
        is_mounted.then(|| Self(at.to_owned()))
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

#[test]
fn a_full_disk_refuses_writes_until_there_is_room() {
    let mut cluster = Cluster::prepare(Options::default());
    cluster.use_real_timers();
    let data = cluster.folder.0.join("disk");
    let Some(_disk) = Tmpfs::mount(&data) else { return };
    cluster.data = data.clone();
    cluster.start_all();
    let mut client = cluster.client();
    assert_eq!(client.call("SET k before"), "+OK\r\n");
    // This leaves less than 256 MiB free, at which a node considers its disk almost full.
    fs::write(data.join("filler"), vec![1_u8; 200 << 20]).expect("the filler fits");
    // Wait for all nodes: the first to notice transfers its leaderships to those that have not noticed yet.
    eventually("all notice", Duration::from_secs(10), || {
        let has_noticed = |n: usize| cluster.node(n).output().contains("the disk is almost full");
        if (0..3).all(has_noticed) { Ok(()) } else { Err("not all".to_owned()) }
    });
    eventually("MISCONF", Duration::from_secs(10), || starts_with(client.call("SET k after"), "-MISCONF"));
    // Refused writes have no effect: the last acknowledged value stays.
    let value = client.call("GET k");
    assert!(value == "$6\r\nbefore\r\n" || value == "$5\r\nafter\r\n", "{value}");
    assert!(client.call("SET k never").starts_with("-MISCONF"));
    assert!(client.call("INCR n").starts_with("-MISCONF"));
    assert!(client.exec("SET k never; INCR n").starts_with("-MISCONF"));
    assert_eq!(client.call("GET k"), value);
    assert_eq!(client.call("GET n"), "$-1\r\n");
    assert!(cluster.node_client(cluster.leader_of("k")).call("SET k never").starts_with("-MISCONF"));
    // Fill the disk to the last byte.
    fs::write(data.join("more"), vec![1_u8; 200 << 20]).expect_err("no room for so much");
    assert_eq!(client.call("GET k"), value);
    // Force an election in which no node can persist its vote. There is no leader until there is space again, but no
    // damage either.
    let leader = cluster.leader_of("k");
    cluster.node(leader).signal(Signal::STOP);
    let _ = client.call("GET k");
    cluster.node(leader).signal(Signal::CONT);
    fs::remove_file(data.join("more")).expect("removed");
    fs::remove_file(data.join("filler")).expect("removed");
    eventually("writes", Duration::from_secs(20), || equals(client.call("SET k again"), "+OK\r\n"));
    assert_eq!(client.call("GET k"), "$5\r\nagain\r\n");
    cluster.wait_until_equal();
    // What the nodes wrote on the full disk must be readable after a restart.
    cluster.kill_all();
    cluster.start_all();
    assert_eq!(cluster.client().call("GET k"), "$5\r\nagain\r\n");
}

#[track_caller]
fn wait_until_it_leads(cluster: &Cluster) {
    eventually("a node that leads", Duration::from_secs(20), || match cluster.leads(0)? {
        0 => Err("it leads nothing".to_owned()),
        _ => Ok(()),
    });
}

#[test]
fn a_leader_whose_disk_is_almost_full_hands_over_to_others_that_have_room() {
    let mut cluster = Cluster::prepare(Options::default());
    cluster.use_real_timers();
    let Some(_disk) = Tmpfs::mount(&cluster.node_folder(0)) else { return };
    cluster.start_all();
    wait_until_it_leads(&cluster);
    // This leaves less than 256 MiB free, but enough for all that the node itself writes.
    let filler = cluster.node_folder(0).join("filler");
    fs::write(&filler, vec![1_u8; 200 << 20]).expect("the filler fits");
    cluster.wait_until_its_disk_has_it_lead_nothing(0, "full");
    let mut client = cluster.client();
    for key in 0..200 {
        assert_eq!(client.call(&format!("SET k{key} v")), "+OK\r\n");
    }
    assert!(!cluster.node(0).output().contains("the disk is full"), "a write failed");
    fs::remove_file(filler).expect("removed");
    wait_until_it_leads(&cluster);
    cluster.wait_until_equal();
}

/// Starts a cluster with two workers in each node, on one tmpfs. Returns `None` if this user may not mount.
fn start_on_tmpfs() -> Option<(Cluster, Tmpfs)> {
    let mut cluster = Cluster::prepare(Options { workers: 2, ..Options::default() });
    cluster.use_real_timers();
    cluster.data = cluster.folder.0.join("disk");
    let disk = Tmpfs::mount(&cluster.data)?;
    cluster.start_all();
    Some((cluster, disk))
}

#[track_caller]
fn wait_for_reply(client: &mut Client, command: &str, expected: &str) {
    eventually(expected, START, || equals(client.call(command), expected));
}

#[test]
fn reads_over_several_slots_work_on_full_disks_and_writes_change_nothing() {
    const BOTH: &str = "*2\r\n$1\r\n1\r\n$1\r\n2\r\n";
    const READ: &str = "return{redis.call('get',KEYS[1]),redis.call('get',KEYS[2])}";
    let Some((mut cluster, disk)) = start_on_tmpfs() else { return };
    assert_eq!(cluster.client().call("MSET a 1 b 2"), "+OK\r\n");
    fs::write(disk.0.join("filler"), vec![0_u8; 200 << 20]).expect("the filler fits");
    eventually("all workers notice", START, || {
        let has_noticed = |n| cluster.node(n).output().matches("the disk is almost full").count() == 2;
        if (0..3).all(has_noticed) { Ok(()) } else { Err("not all".to_owned()) }
    });
    // A new proxy has no sessions yet.
    cluster.restart_proxy();
    let mut client = cluster.client();
    wait_for_reply(&mut client, "MGET a b", BOTH);
    for write in ["SET a 3", "RENAME a b", "COPY a c", "EVAL redis.pcall('incr',KEYS[2]) 2 a b"] {
        let reply = client.call(write);
        assert!(reply.starts_with("-MISCONF"), "{write}: {reply}");
    }
    assert!(client.exec("GET a; INCR b").starts_with("-MISCONF"));
    assert_eq!(client.call("WATCH a b"), "+OK\r\n");
    assert_eq!(client.exec("GET a; GET b"), BOTH);
    assert_eq!(client.call(&format!("EVAL {READ} 2 a b")), BOTH);
    assert_eq!(client.call(&format!("EVAL_RO {READ} 2 a b")), BOTH);
    let loaded = client.call(&format!("SCRIPT LOAD {READ};"));
    assert_eq!(client.call(&format!("EVALSHA {} 2 a b", loaded.lines().nth(1).expect("a SHA1"))), BOTH);
    assert_eq!(client.call("SUNION c d"), "*0\r\n");
    assert_eq!(client.call("DEL a c"), ":1\r\n");
    assert_eq!(client.call("FLUSHALL"), "+OK\r\n");
    cluster.wait_until_equal();
}

#[test]
fn nodes_start_on_a_disk_without_a_free_byte_and_compact_their_logs() {
    let Some((mut cluster, disk)) = start_on_tmpfs() else { return };
    let mut client = cluster.client();
    for number in 0..70 {
        let key = format!("k{}", number % 4);
        client.send(&encode(&[b"SET", key.as_bytes(), &vec![b'v'; 100_000]])).expect("sent");
        assert_eq!(client.reply(), "+OK\r\n");
    }
    cluster.wait_until_equal();
    cluster.kill_all();
    fs::write(disk.0.join("filler"), vec![0_u8; 400 << 20]).expect_err("no room for so much");
    cluster.start_all();
    eventually("space", START, || {
        let stat = rustix::fs::statvfs(&disk.0).expect("it is mounted");
        let has_compacted = |n| {
            let folder = |worker| cluster.node_folder(n).join(format!("logs-1/worker-{worker}"));
            (0..2).any(|worker| !folder(worker).join("log-0000000001.seg").exists())
        };
        if (0..3).all(has_compacted) { Ok(()) } else { Err(format!("{} blocks are free", stat.f_bavail)) }
    });
    let mut client = cluster.client();
    wait_for_reply(&mut client, "EXISTS k0 k1 k2 k3", ":4\r\n");
    assert_eq!(client.exec("STRLEN k0; STRLEN k1"), "*2\r\n:100000\r\n:100000\r\n");
    fs::remove_file(disk.0.join("filler")).expect("removed");
    wait_for_reply(&mut client, "SET k0 again", "+OK\r\n");
}
