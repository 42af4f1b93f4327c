//! Data folders on real volumes, which may contain other programs' files, or files that cannot be opened.

use crate::support::cluster::{Cluster, Options};
use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

/// Puts foreign entries into a folder, and returns them.
fn add_foreign_entries(folder: &Path) -> Vec<PathBuf> {
    fs::create_dir_all(folder.join("lost+found")).expect("a folder is made");
    fs::set_permissions(folder.join("lost+found"), Permissions::from_mode(0o000)).expect("it is closed");
    symlink("nowhere", folder.join("link")).expect("a link is made");
    let names = [
        &b"logs-old"[..],
        b"damaged-disks",
        b"snap-notes.tmp",
        b"a.1.removed",
        b".node.json.swp",
        b"caf\xe9",
    ];
    let mut entries: Vec<_> = names.iter().map(|name| folder.join(OsStr::from_bytes(name))).collect();
    entries.iter().for_each(|file| fs::write(file, "foreign").expect("a file is written"));
    entries.extend([folder.join("lost+found"), folder.join("link")]);
    entries
}

#[test]
fn foreign_entries_stay_through_a_rebuild_and_a_change_of_the_workers() {
    let mut cluster = Cluster::prepare(Options::default());
    let folder = cluster.node_folder(2);
    let foreign: Vec<_> = ["", "logs-1", "logs-1/worker-0"]
        .iter()
        .flat_map(|name| add_foreign_entries(&folder.join(name)))
        .collect();
    cluster.start_all();
    assert_eq!(cluster.client().call("SET k v"), "+OK\r\n");
    cluster.wait_until_equal();
    let store_id = |cluster: &Cluster| cluster.node_json(2).expect("n3 answers")["store_id"].clone();
    let old_store = store_id(&cluster);
    for (workers, arguments) in [(1, &["--rebuild"][..]), (2, &[])] {
        cluster.stop_node(2);
        cluster.options.workers = workers;
        cluster.start_node_with(2, arguments);
        cluster.wait_until_whole();
        cluster.wait_until_equal();
        assert_ne!(store_id(&cluster), old_store);
        assert_eq!(cluster.keys_on(2), Ok(1));
    }
    for entry in foreign {
        assert!(entry.symlink_metadata().is_ok(), "{} is gone", entry.display());
        if entry.ends_with("lost+found") {
            fs::set_permissions(entry, Permissions::from_mode(0o700)).expect("it can be removed again");
        }
    }
}

#[test]
fn a_file_that_cannot_be_opened_is_named_with_its_path() {
    let mut cluster = Cluster::one_node();
    cluster.stop_all();
    let folder = cluster.node_folder(0);
    let kept = cluster.folder.0.join("kept");
    for name in [
        "lock",
        "node.json",
        "cluster.json",
        "logs-1",
        "logs-1/worker-0",
        "logs-1/worker-0/log-0000000001.seg",
    ] {
        // Permissions would not stop root, but nobody can open a symbolic link that points to itself.
        let path = folder.join(name);
        fs::rename(&path, &kept).expect("it is moved away");
        symlink(&path, &path).expect("a link is made");
        let lines = cluster.node_with(0, &cluster.config_path(), &folder).refusal();
        assert!(
            lines[0].contains("cannot ") && lines[0].contains(&path.display().to_string()),
            "{name}: {lines:?}"
        );
        fs::remove_file(&path).and_then(|()| fs::rename(&kept, &path)).expect("it is moved back");
    }
}

#[test]
fn up_ignores_a_copy_of_another_clusters_folder() {
    let cluster = Cluster::prepare(Options::one_node());
    let data = cluster.folder.0.join("up");
    let other = crate::compatibility::data::unpack("d3c7652/planned");
    crate::compatibility::data::copy(&other.join("n1"), &data.join("n1.backup"));
    let mut up = cluster.start_up(&data);
    up.wait_until_it_says("is ready on");
    up.stop();
}
