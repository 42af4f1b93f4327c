//! Data folders of earlier versions still open, are complete, and accept writes. They are in the archives
//! `tests/data/VERSION/STATE.tar.gz`, written by `scripts/data-fixture`.

use crate::membership::split::split;
use crate::support::client::{Client, json_at};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::note::remove_note;
use crate::support::tool::{ringfort, stdout_of};
use crate::support::wait::{equals, eventually};
use ringfort_ordered::OrderedSet;
use ringfort_resp::level;
use ringfort_testing::TempFolder;
use ringfort_wire::ClusterMap;
use serde_json::Value as Json;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A folder of the first release.
const OLDEST: &str = "34473f5/planned";
/// The releases that could not write a backup.
const RELEASES_WITHOUT_BACKUPS: [&str; 2] = ["0.1.0", "0.2.0"];
/// Number of keys that are written on top of the old data, enough to reach every partition.
const NEW_KEYS: usize = 200;

/// Commands for newer data types, which are sent after the upgrade is finished, in the format of [`assert_contents`].
const NEW_TYPES: &str = "\
XADD new:stream 1-1 f v\t$3\\r\\n1-1\\r\\n
XGROUP CREATE new:stream group 0\t+OK\\r\\n
XCLAIM new:stream group ada 0 1-1 FORCE JUSTID\t*1\\r\\n$3\\r\\n1-1\\r\\n
HSETEX new:hash EXAT 4102444800 FIELDS 1 f v\t:1\\r\\n
JSON.SET new:document $ [1,2]\t+OK\\r\\n
BF.ADD new:filter a\t:1\\r\\n
PFADD new:visitors a b\t:1\\r\\n
SCRIPT LOAD 'return 1'\t$40\\r\\ne0e1f9fabfc9d4800c877a703b823ac0578ff8db\\r\\n
FUNCTION LOAD \"#!lua name=new\\nredis.register_function('new', function() return 7 end)\"\t$3\\r\\nnew\\r\\n";
/// Commands that check the effects of [`NEW_TYPES`] after a restart.
const NEW_TYPES_KEPT: &str = "\
XACK new:stream group 1-1\t:1\\r\\n
HEXPIRETIME new:hash FIELDS 1 f\t*1\\r\\n:4102444800\\r\\n
JSON.GET new:document\t$5\\r\\n[1,2]\\r\\n
BF.EXISTS new:filter a\t:1\\r\\n
PFCOUNT new:visitors\t:2\\r\\n
EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 1 new:0\t:1\\r\\n
FCALL new 1 new:0\t:7\\r\\n";

pub(crate) fn entries(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    paths.sort();
    paths
}

fn tests_folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests")
}

/// `VERSION/STATE` of each archive. A version is named by its commit.
fn archives() -> impl Iterator<Item = String> {
    let data = tests_folder().join("data");
    entries(&data).into_iter().flat_map(|version| entries(&version)).map(move |archive| {
        let name = archive.strip_prefix(&data).ok().and_then(Path::to_str);
        name.and_then(|name| name.strip_suffix(".tar.gz")).expect("an archive").to_owned()
    })
}

/// Unpacks the archive `VERSION/STATE` into a folder whose path ends with that name.
pub(crate) fn unpack(name: &str) -> TempFolder {
    let mut folder = TempFolder::new();
    folder.0.push(name);
    fs::create_dir_all(&folder).expect("a folder is made");
    let archive = tests_folder().join(format!("data/{name}.tar.gz"));
    let status = Command::new("tar").arg("-xzf").arg(archive).current_dir(&folder).status();
    assert!(status.expect("tar starts").success(), "{name} cannot be unpacked");
    folder
}

/// `VERSION/STATE` for each version that has stored `state`, of which there is at least one.
pub(crate) fn stored(state: &str) -> Vec<String> {
    let names: Vec<_> = archives().filter(|name| Path::new(name).ends_with(state)).collect();
    assert!(!names.is_empty(), "no version has stored `{state}`");
    names
}

/// Unpacks, one by one, the clusters that `scripts/data-fixture` has written.
pub(crate) fn stored_clusters() -> impl Iterator<Item = TempFolder> {
    ["planned", "killed"].into_iter().flat_map(stored).map(|name| unpack(&name))
}

pub(crate) fn copy(from: &Path, to: &Path) {
    if !from.is_dir() {
        fs::copy(from, to).expect("a file is copied");
        return;
    }
    fs::create_dir_all(to).expect("a folder is made");
    for path in entries(from) {
        copy(&path, &to.join(path.file_name().expect("a name")));
    }
}

/// Copies stored data as if to a new machine. An earlier test has run on it, so it would count as put back.
pub(super) fn copy_stored(from: &Path, to: &Path) {
    copy(from, to);
    let folders = entries(from).into_iter().chain([from.to_owned()]);
    folders.filter(|folder| folder.join("node.json").exists()).for_each(|folder| remove_note(&folder));
}

/// The map in a node's data folder.
pub(super) fn stored_map(node: &Path) -> ClusterMap {
    ClusterMap::from_json(&fs::read(node.join("cluster.json")).expect("a stored map")).expect("a valid map")
}

/// The feature level at which a stored cluster serves, until an operator raises it further.
pub(super) fn level_after_start(folder: &Path) -> u16 {
    stored_map(&folder.join("n1")).feature_level.max(level::OLDEST_SERVED)
}

pub(super) fn contents_of(folder: &Path) -> String {
    fs::read_to_string(folder.join("contents")).expect("the list of contents")
}

/// Returns a cluster with copies of the nodes' data in `folder`, without starting it.
#[expect(clippy::print_stdout, reason = "which folder a failure is about")]
pub(super) fn prepare(folder: &Path) -> Cluster {
    println!("{}", folder.display());
    let cluster = Cluster::of_file(&folder.join("cluster.toml"));
    for n in 0..cluster.options.nodes {
        copy_stored(&folder.join(format!("n{}", n + 1)), &cluster.node_folder(n));
    }
    cluster
}

/// Takes a machine-wide lock on the stored clusters' addresses. These are part of the data, so only one test run may
/// use them at a time.
fn claim_addresses() -> File {
    let path = std::env::temp_dir().join("ringfort-system-data.lock");
    // The file may belong to another user, and a lock needs no right to write.
    let file = File::open(&path).or_else(|_| File::create(&path)).expect("a lock file");
    file.lock().expect("the lock");
    file
}

/// Sends each command of `contents` and compares the reply. A line is a command, a tab, and the expected reply with
/// ASCII escapes.
#[track_caller]
pub(super) fn assert_contents(client: &mut Client, contents: &str) {
    for line in contents.lines() {
        let (command, expected) = line.split_once('\t').expect("a command and its reply");
        client.send(format!("{command}\r\n").as_bytes()).expect("sent");
        let reply = client.try_reply().unwrap_or_else(|error| panic!("{command}: {error}"));
        assert_eq!(reply.escape_ascii().to_string(), expected, "{command}");
    }
}

#[track_caller]
fn assert_new(client: &mut Client, value: &str) {
    for n in 0..NEW_KEYS {
        let reply = client.call(&format!("GET new:{n}"));
        assert_eq!(reply, format!("${}\r\n{value}\r\n", value.len()), "new:{n}");
    }
}

/// Starts a cluster on a copy of `folder`. Checks its contents through the automatic raise of an old level, new writes,
/// a kill, the end of the upgrade, a split and a planned restart.
fn open(folder: &Path) {
    let mut cluster = prepare(folder);
    let contents = contents_of(folder);
    cluster.start_all();
    // A killed node starts with the map that it had saved, and so with older settings.
    cluster.wait_until_the_map_has_spread();
    assert_eq!(cluster.map_json()["feature_level"], level_after_start(folder));
    assert_contents(&mut cluster.client(), &contents);
    cluster.wait_until_whole();
    cluster.wait_until_digests_are_equal();

    let mut client = cluster.client();
    for n in 0..NEW_KEYS {
        assert_eq!(client.call(&format!("SET new:{n} 41")), "+OK\r\n");
        assert_eq!(client.call(&format!("INCR new:{n}")), ":42\r\n");
    }
    cluster.wait_until_equal();
    cluster.kill_all();
    cluster.start_all();
    assert_contents(&mut cluster.client(), &contents);
    assert_new(&mut cluster.client(), "42");

    // The cluster serves once two nodes are up, so the third may still be loading its data.
    cluster.wait_until_equal();
    finish_upgrade(&cluster);
    if ringfort_testing::is_long_run() || folder.ends_with("killed") {
        // The import that these folders list would keep the partitions from splitting.
        if contents.contains("imported") {
            let done = ringfort(&["promote", "--force", "--at", &cluster.proxy_address.to_string()]);
            assert!(done.status.success(), "{done:?}");
        }
        let doubled = 2 * cluster.options.partitions;
        split(&mut cluster, doubled);
        assert_contents(&mut cluster.client(), &contents);
    }
    let mut client = cluster.client();
    for n in 0..NEW_KEYS {
        assert_eq!(client.call(&format!("INCR new:{n}")), ":43\r\n");
    }
    assert_eq!(client.call("RPUSH new:list a b"), ":2\r\n");
    assert_eq!(client.call("ZADD new:zset 1.5 a"), ":1\r\n");
    assert_contents(&mut client, NEW_TYPES);
    for line in ["SELECT 9", "WATCH new:0", "MULTI", "INCR new:0"] {
        assert!(client.call(line).starts_with('+'), "{line}");
    }
    assert_eq!(client.call("EXEC"), "*1\r\n:1\r\n");
    cluster.stop_all();
    cluster.start_all();
    assert_contents(&mut cluster.client(), &contents);
    assert_new(&mut cluster.client(), "43");
    assert_contents(&mut cluster.client(), NEW_TYPES_KEPT);
    assert_eq!(cluster.client().call("LINDEX new:list 1"), "$1\r\nb\r\n");
    assert_eq!(cluster.client().call("ZSCORE new:zset a"), "$3\r\n1.5\r\n");
    assert_eq!(cluster.client().call("MOVE new:0 9"), ":0\r\n", "that database has the key too");
    cluster.wait_until_equal();
    cluster.stop_all();
}

/// Raises the cluster to the newest feature level, after which it writes the newest formats.
fn finish_upgrade(cluster: &Cluster) {
    stdout_of(&mut cluster.tool("upgrade --finish"));
    eventually("the newest level", START, || {
        equals(cluster.map_json()["feature_level"].take(), level::NEWEST)
    });
    cluster.wait_until_the_map_has_spread();
}

/// All stored folders have the same addresses, so these checks cannot run side by side. As separate tests, two of them
/// would each block a test thread while they wait for the lock.
#[test]
fn data_of_released_versions_still_works() {
    let _claim = claim_addresses();
    super::tools::a_second_site_continues_without_a_new_copy();
    folders_of_earlier_versions_open_whole_and_go_on();
    super::interrupted::interrupted_clusters_go_on();
    logs_replay_to_the_digests_that_released_versions_computed();
    up_raises_an_existing_cluster_only_to_the_newest_final_level();
}

fn folders_of_earlier_versions_open_whole_and_go_on() {
    if ringfort_testing::is_long_run() {
        stored_clusters().for_each(|folder| open(&folder));
    } else {
        // The versions between these two are only replayed.
        let newest = releases().find_map(|release| release.replay).expect("a release");
        open(&unpack(OLDEST));
        open(&unpack(&format!("{newest}/killed")));
    }
}

#[test]
fn every_earlier_level_has_its_folders() {
    for stop in ["planned", "killed"] {
        let levels: Vec<_> =
            stored(stop).iter().map(|name| stored_map(&unpack(name).join("n1")).feature_level).collect();
        for level in level::FIRST..level::NEWEST {
            assert!(levels.contains(&level), "no folder `{stop}` has feature level {level}");
        }
    }
}

#[test]
fn backups_of_released_versions_are_restored() {
    for release in releases().filter(|release| !RELEASES_WITHOUT_BACKUPS.contains(&release.version)) {
        let folder = unpack(&format!("{}/backup", release.commit));
        let cluster = Cluster::start(Options { implied_tags: &["jobs:"], ..Options::one_node() });
        stdout_of(cluster.tool("restore").arg(folder.join("backup.rdb")));
        assert_contents(&mut cluster.client(), &contents_of(&folder));
    }
}

/// A line of `tests/releases.txt`.
struct Release {
    commit: &'static str,
    version: &'static str,
    /// The name of the release's folder in `tests/replay`.
    replay: Option<&'static str>,
}

/// Returns the releases, newest first.
fn releases() -> impl Iterator<Item = Release> {
    let lines = include_str!("../../releases.txt").lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| line.split(' ')).map(|mut words| Release {
        commit: words.next().expect("a commit"),
        version: words.next().expect("a version"),
        replay: words.next(),
    })
}

/// Returns `GROUP:APPLIED:DIGEST` for each group on node `n`, as `scripts/replay-fixture` records it.
fn digests(cluster: &Cluster, n: usize) -> Result<Vec<String>, String> {
    let json = json_at(cluster.addresses[n].client, "RINGFORT DIGEST")?;
    let describe = |group: &Json| {
        let name = group["partition"].as_u64().map_or_else(|| "meta".to_owned(), |number| number.to_string());
        format!("{name}:{}:{}", group["applied"], group["digest"].as_str().unwrap_or_default())
    };
    Ok(json["groups"].as_array().into_iter().flatten().map(describe).collect())
}

/// The lines of all files `tests/replay/*/digests`. Several releases record the same line.
fn recorded_digests() -> OrderedSet<String> {
    let releases = entries(&tests_folder().join("replay"));
    let read = |release: &PathBuf| fs::read_to_string(release.join("digests")).expect("the recorded digests");
    releases.iter().map(read).collect::<String>().lines().map(str::to_owned).collect()
}

#[test]
fn every_stored_node_has_its_digests() {
    let recorded = recorded_digests();
    let replayed = releases().filter_map(|release| release.replay);
    let mut nodes: Vec<_> = replayed.map(|name| format!("replay/{name}/n1")).collect();
    // A cluster of one node cannot be replayed without a majority.
    for name in archives().filter(|name| unpack(name).join("n3").exists()) {
        nodes.extend(["n1", "n2", "n3"].map(|node| format!("data/{name}/{node}")));
    }
    for node in nodes {
        let start = format!("{node} ");
        assert!(recorded.iter().any(|line| line.starts_with(&start)), "no digests of {start}");
    }
}

/// A digest covers the keys, the replies that sessions keep, and where scripts hit their limits. Each node is started
/// alone: without a majority it appends nothing, so its state comes only from its files.
fn logs_replay_to_the_digests_that_released_versions_computed() {
    for line in recorded_digests() {
        let (name, expected) = line.split_once(' ').expect("a folder and its digests");
        // A short run takes n3, which was seeded by snapshots or has crashed first.
        let is_sample = name.starts_with("replay/") || name.ends_with("/n3") && !name.contains("/killed/");
        if !is_sample && !ringfort_testing::is_long_run() {
            continue;
        }
        let (place, node) = name.rsplit_once('/').expect("a cluster and its node");
        let unpacked = place.strip_prefix("data/").map(unpack);
        let folder = unpacked.as_deref().map_or_else(|| tests_folder().join(place), Path::to_owned);
        let n = ["n1", "n2", "n3"].iter().position(|id| *id == node).expect("a node's folder");
        let mut cluster = Cluster::of_file(&folder.join("cluster.toml"));
        copy_stored(&folder.join(node), &cluster.node_folder(n));
        if name.contains("/killed/") {
            claim_this_boot(&cluster.node_folder(n));
        }
        cluster.start_node(n);
        eventually(name, START, || {
            let found = digests(&cluster, n)?;
            match expected.split(' ').find(|digest| !found.iter().any(|own| own == digest)) {
                Some(missing) => Err(format!("{missing} is not among {found:?}")),
                None => Ok(()),
            }
        });
    }
}

/// Lets a killed node believe that its machine has not booted since. Otherwise it quarantines its replicas.
fn claim_this_boot(node: &Path) {
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id").expect("the id of this boot");
    let file = File::options().write(true).open(node.join("boot")).expect("the boot file");
    file.write_all_at(id.trim().as_bytes(), 0).expect("the id is written");
}

fn up_raises_an_existing_cluster_only_to_the_newest_final_level() {
    let folder = unpack(OLDEST);
    let cluster = Cluster::of_file(&folder.join("cluster.toml"));
    let data = cluster.folder.0.join("up");
    copy_stored(&folder, &data);
    let text = fs::read_to_string(cluster.config_path()).expect("the config file");
    fs::write(
        cluster.config_path(),
        text.replace("[cluster]", "[cluster]\nleaders = 'auto'\ndurability = 'fsync'"),
    )
    .expect("it is written");
    let mut up = cluster.start_up(&data);
    up.wait_until_it_says("is ready on");
    assert_eq!(
        cluster.map_json()["feature_level"],
        level::NEWEST_FINAL,
        "the first client can use the level"
    );
    // The nodes raise the level themselves, but only to the oldest that is served.
    if level::NEWEST_FINAL > level::OLDEST_SERVED {
        let level = level::NEWEST_FINAL;
        up.wait_until_it_says(&format!("the upgrade is finished: the cluster is at feature level {level}"));
    }
    if level::DRAFT != 0 {
        up.wait_until_it_says(&format!("the cluster stays at feature level {}", level::NEWEST_FINAL));
    }
    // The old level refuses a change of the durability.
    up.wait_until_it_says("done in");
    assert_eq!(cluster.status()["durability"], "fsync");
    eventually("the key in the map", START, || {
        equals(cluster.status()["leadership"]["configured"].take(), "auto")
    });
    up.stop();
}
