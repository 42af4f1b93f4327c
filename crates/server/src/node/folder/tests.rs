use super::*;
use ringfort_engine::log::{HardState, Identity as ReplicaIdentity, Log, LogEntry};
use ringfort_testing::TempFolder;
use std::sync::Arc;

fn open(path: &Path, node: &NodeId, workers: u16, store_id: u128) -> anyhow::Result<Folder> {
    Folder::open(path, node, workers, store_id, Some("this boot".to_owned()))
}

#[test]
fn is_locked_and_belongs_to_one_node() {
    let path = TempFolder::missing();
    let n1 = NodeId("n1".into());
    let first = open(&path, &n1, 1, 7).unwrap();
    assert!(open(&path, &n1, 1, 8).unwrap_err().to_string().contains("in use"));
    assert_eq!(first.store_id().unwrap(), 7);
    drop(first);
    let again = open(&path, &n1, 1, 8).unwrap();
    assert_eq!(again.store_id().unwrap(), 7, "a store id is minted once");
    drop(again);
    let other = open(&path, &NodeId("n2".into()), 1, 8).unwrap_err();
    assert!(other.to_string().contains("is node n1's"), "{other}");
}

#[test]
fn tells_a_stop_of_the_machine_from_one_of_the_process() {
    let path = TempFolder::missing();
    let folder = open(&path, &NodeId("n1".into()), 1, 7).unwrap();
    assert_eq!(folder.last_stop(), LastStop::Process, "a new folder has lost nothing");
    drop(folder);
    let folder = used(&path, 1, 7);
    folder.record_boot().unwrap();
    drop(folder);
    let folder = open(&path, &NodeId("n1".into()), 1, 7).unwrap();
    assert_eq!(folder.last_stop(), LastStop::Process, "same boot");
    fs::write(path.join("boot"), "another boot").unwrap();
    assert_eq!(folder.last_stop(), LastStop::Machine);
    folder.record_clean_stop(&[]).unwrap();
    assert_eq!(folder.last_stop(), LastStop::Process);
    folder.forget_boot();
    assert_eq!(folder.last_stop(), LastStop::Machine);
}

#[test]
fn a_planned_stop_counts_until_the_next_start_with_or_without_a_boot_id() {
    for boot_id in [None, Some("this boot".to_owned())] {
        let path = TempFolder::missing();
        let start = || Folder::open(&path, &NodeId("n1".into()), 1, 7, boot_id.clone()).unwrap();
        drop(used(&path, 1, 7));
        let folder = start();
        folder.record_boot().unwrap();
        folder.record_clean_stop(&[]).unwrap();
        drop(folder);
        for _ in 0..2 {
            let folder = start();
            assert_eq!(folder.last_stop(), LastStop::Process, "a start that ends early changes nothing");
        }
        start().record_boot().unwrap();
        // Only the boot id can show that the machine kept running.
        let expected = if boot_id.is_some() { LastStop::Process } else { LastStop::Machine };
        assert_eq!(start().last_stop(), expected);
        let other = Folder::open(&path, &NodeId("n1".into()), 1, 7, Some("another boot".into())).unwrap();
        assert_eq!(other.last_stop(), LastStop::Machine);
        drop(other);
    }
}

#[test]
fn a_folder_is_set_aside_once_and_another_store_id_begins() {
    let path = TempFolder::missing();
    let n1 = NodeId("n1".into());
    set_aside(&path, &n1).unwrap();
    for store_id in [7, 8] {
        let folder = used(&path, 1, store_id);
        assert_eq!(folder.store_id().unwrap(), store_id, "a new folder");
        assert!(set_aside(&path, &n1).is_err(), "it is in use");
        drop(folder);
        set_aside(&path, &n1).unwrap();
        set_aside(&path, &n1).unwrap();
        let mut names: Vec<_> =
            fs::read_dir(&path).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        assert_eq!(names, [format!("damaged-{store_id:032x}"), "lock".to_owned()]);
        assert!(path.join(&names[0]).join("logs-1").join(SEGMENT).exists());
    }
    let folder = open(&path, &n1, 1, 9).unwrap();
    let map = ringfort_samples::sample_map();
    let mut alone = map.clone();
    alone.groups[3].replicas.truncate(1);
    let node = alone.groups[3].replicas[0].node.clone();
    folder.keep_map(&alone).unwrap();
    drop(folder);
    let error = set_aside(&path, &node).unwrap_err().to_string();
    assert!(error.contains("no majority"), "{error}");
    fs::write(path.join("cluster.json"), "{").unwrap();
    let error = set_aside(&path, &node).unwrap_err().to_string();
    assert!(error.contains("not known"), "{error}");
}

#[test]
fn a_lost_log_is_no_beginning() {
    let path = TempFolder::missing();
    let folder = open(&path, &NodeId("n1".into()), 1, 7).unwrap();
    folder.record_run().unwrap();
    let log = folder.worker_path(0);
    drop(folder);
    fs::remove_dir_all(log).unwrap();
    let error = open(&path, &NodeId("n1".into()), 1, 7).unwrap_err();
    assert!(error.to_string().contains("are lost"), "{error}");
}

#[test]
fn another_number_of_workers_keeps_every_log() {
    let path = TempFolder::missing();
    let n1 = NodeId("n1".into());
    let folder = open(&path, &n1, 1, 7).unwrap();
    let entry = |index| LogEntry { index, term: 3, kind: 0, data: vec![index as u8; 10].into() };
    let (mut log, _) =
        Log::open(Arc::new(FsDisk::open(folder.worker_path(0)).unwrap()), LogOptions::default()).unwrap();
    for group in 1..=4 {
        log.stage_identity(
            group,
            &ReplicaIdentity { replica: u64::from(group), incarnation: 1, ..ReplicaIdentity::default() },
        )
        .unwrap();
        log.stage_entries(group, &[entry(1), entry(2)]).unwrap();
        log.stage_hard_state(group, &HardState { term: 3, vote: 1, commit: 2 }).unwrap();
    }
    log.write().unwrap();
    drop((log, folder));
    let folder = open(&path, &n1, 3, 7).unwrap();
    let mut found = Vec::new();
    for worker in 0..3 {
        let disk = FsDisk::open(folder.worker_path(worker)).unwrap();
        let (log, groups) = Log::open(Arc::new(disk), LogOptions::default()).unwrap();
        for group in groups {
            assert_eq!(worker, (group.group - 1) % 3);
            assert_eq!((group.last_index, group.hard_state.commit), (2, 2));
            assert_eq!(log.read(group.group, 1, 3, 1 << 20).unwrap(), [entry(1), entry(2)]);
            found.push(group.group);
        }
    }
    found.sort_unstable();
    assert_eq!(found, [1, 2, 3, 4]);
    drop(folder);
}

/// Creates a folder that has run, with a segment for each worker.
fn used(path: &Path, workers: u16, store_id: u128) -> Folder {
    let folder = open(path, &NodeId("n1".into()), workers, store_id).unwrap();
    for worker in 0..workers {
        Log::open(Arc::new(FsDisk::open(folder.worker_path(worker)).unwrap()), LogOptions::default())
            .unwrap();
    }
    folder.record_run().unwrap();
    folder
}

const SEGMENT: &str = "worker-0/log-0000000001.seg";

#[test]
fn foreign_entries_stay_through_starts_rebuilds_and_changes_of_the_workers() {
    use std::os::unix::ffi::OsStrExt as _;
    let path = TempFolder::missing();
    let mut foreign: Vec<PathBuf> = [
        "lost+found/#12",
        ".node.json.swp",
        "cluster.json~",
        "logs-old/notes",
        "logs-01/worker-0/log-0000000001.seg",
        "logs-2024/worker-0/log-0000000001.seg",
        "logs-2",
        "damaged-disks.txt",
        "damaged-00000000000000000000000000000007/notes",
        "logs-1/.snapshot/hourly",
        "logs-1/worker-0/snap-1-old.snap",
        "logs-1/worker-0/notes.1.removed",
    ]
    .map(|name| path.join(name))
    .into();
    foreign.push(path.join(std::ffi::OsStr::from_bytes(b"caf\xe9")));
    for file in &foreign {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, "foreign").unwrap();
    }
    std::os::unix::fs::symlink("nowhere", path.join("link")).unwrap();
    for store_id in [7, 8] {
        for workers in [1, 2, 1] {
            assert_eq!(used(&path, workers, store_id).store_id().unwrap(), store_id);
        }
        set_aside(&path, &NodeId("n1".into())).unwrap();
        assert!(path.join(format!("damaged-{store_id:032x}/logs-4/{SEGMENT}")).exists());
    }
    assert!(!path.join(format!("damaged-{:032x}/logs-4", 7)).exists(), "the older data is removed");
    drop(used(&path, 1, 9));
    delete_data(&path).unwrap();
    assert!(!path.join(NODE_FILE).exists() && !path.join("logs-1").join(SEGMENT).exists());
    for file in &foreign {
        assert_eq!(fs::read_to_string(file).ok().as_deref(), Some("foreign"), "{}", file.display());
    }
    assert!(path.join("link").is_symlink());
}

#[test]
fn logs_behind_a_link_are_set_aside_but_never_removed_through_it() {
    let (path, volume) = (TempFolder::missing(), TempFolder::missing());
    [&path, &volume].into_iter().for_each(|folder| fs::create_dir(folder).unwrap());
    std::os::unix::fs::symlink(&volume, path.join("logs-1")).unwrap();
    drop(used(&path, 1, 7));
    set_aside(&path, &NodeId("n1".into())).unwrap();
    assert!(!volume.join(SEGMENT).exists() && path.join("logs-1").is_symlink());
    drop(used(&path, 1, 8));
    std::os::unix::fs::symlink(&volume, path.join("logs-2")).unwrap();
    assert!(used(&path, 2, 8).worker_path(0).starts_with(path.join("logs-3")));
    assert!(volume.join(SEGMENT).exists());
}

#[test]
fn what_cannot_be_moved_is_renamed_and_a_rebuild_that_cannot_finish_is_undone() {
    let path = TempFolder::missing();
    let (n1, damaged) = (NodeId("n1".into()), format!("damaged-{:032x}", 7));
    used(&path, 1, 7).record_boot().unwrap();
    // Block both ways of moving `boot`: a file occupies the subfolder's name, and a folder its fallback name.
    fs::write(path.join(&damaged), "").unwrap();
    fs::create_dir(path.join(format!("boot.{damaged}"))).unwrap();
    let error = format!("{:#}", set_aside(&path, &n1).unwrap_err());
    assert!(
        error.contains(&format!("nothing was moved: cannot move or rename {}/boot:", path.display())),
        "{error}"
    );
    assert!(path.join("logs-1").join(SEGMENT).exists());
    assert_eq!(open(&path, &n1, 1, 8).unwrap().store_id().unwrap(), 7);

    fs::remove_dir(path.join(format!("boot.{damaged}"))).unwrap();
    set_aside(&path, &n1).unwrap();
    let renamed = path.join(format!("logs-1/{SEGMENT}.{damaged}"));
    assert!(renamed.exists());
    assert_eq!(used(&path, 1, 8).store_id().unwrap(), 8);
    set_aside(&path, &n1).unwrap();
    assert!(!renamed.exists(), "the next rebuild removes it");
}

#[test]
fn any_start_finishes_an_interrupted_rebuild() {
    let path = TempFolder::missing();
    drop(used(&path, 1, 7));
    fs::rename(path.join(NODE_FILE), path.join("rebuilding.json")).unwrap();
    let folder = open(&path, &NodeId("n1".into()), 1, 8).unwrap();
    assert_eq!(folder.store_id().unwrap(), 8);
    assert!(!path.join("logs-1").join(SEGMENT).exists());
    assert_eq!(
        read_identity(&path.join(format!("damaged-{:032x}", 7))).unwrap().map(|old| old.has_run),
        Some(true)
    );
}

#[test]
fn logs_without_their_identity_are_neither_used_nor_removed() {
    let (path, n1) = (TempFolder::missing(), NodeId("n1".into()));
    for workers in [1, 2] {
        drop(used(&path, workers, 7));
    }
    fs::remove_file(path.join(NODE_FILE)).unwrap();
    let error = open(&path, &n1, 1, 8).unwrap_err().to_string();
    assert!(error.contains("node.json is missing"), "{error}");
    set_aside(&path, &n1).unwrap();
    assert!(path.join("damaged-unknown/logs-2").join(SEGMENT).exists());
    assert_eq!(used(&path, 1, 8).store_id().unwrap(), 8);
}

#[test]
fn an_empty_log_folder_is_not_copied_for_another_number_of_workers() {
    let path = TempFolder::missing();
    drop(used(&path, 1, 7));
    fs::remove_file(path.join("logs-1").join(SEGMENT)).unwrap();
    let error = format!("{:#}", open(&path, &NodeId("n1".into()), 2, 7).unwrap_err());
    assert!(error.contains("logs-1/worker-0 is missing"), "{error}");
}

#[test]
fn a_wrong_number_in_an_identity_without_a_checksum_removes_no_log() {
    let path = TempFolder::missing();
    drop(used(&path, 1, 7));
    drop(used(&path, 3, 7));
    let whole = fs::read_to_string(path.join(NODE_FILE)).unwrap();
    for (right, wrong) in
        [("workers\": 3", "workers\": 2"), ("generation\": 2", "generation\": 1"), ("has_run", "has_rum")]
    {
        for text in [&whole[..], whole.trim_end()] {
            fs::write(path.join(NODE_FILE), text.replace(right, wrong)).unwrap();
            let error = format!("{:#}", open(&path, &NodeId("n1".into()), 4, 7).unwrap_err());
            assert!(error.contains("damaged") && error.contains("--rebuild"), "{wrong}: {error}");
            assert!(path.join("logs-2/worker-2/log-0000000001.seg").exists());
        }
    }
    fs::write(path.join(NODE_FILE), whole.trim_end()).unwrap();
    drop(used(&path, 3, 7));
    assert_eq!(fs::read_to_string(path.join(NODE_FILE)).unwrap(), whole, "it gets its checksum");
}
