//! Restores each sample file, and compares the cluster with a real server that has loaded the same file.
//!
//! The files are outside the repository, in the folder `shared` beside it or in `RINGFORT_SHARED`. The server is the
//! `redis-server` in the path, which is asked about the files that it can load. `REDIS_8_BIN` and `VALKEY_9_BIN` name the
//! folders of newer servers; with both, every file is compared that loads without a module.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::restore;
use crate::support::client::Client;
use crate::support::cluster::{Cluster, Options, START};
use crate::support::contents::contents;
use crate::support::process::Process;
use crate::support::wait::eventually;

/// The files that no stock server loads, with the number of their keys that Ringfort can hold.
const FOREIGN: [(&str, usize); 6] = [
    ("misc_with_stream", 11),
    ("module", 0),
    ("module_aux_v12", 0),
    ("redis_40_with_module", 1),
    ("redis_60_with_module_aux", 0),
    ("redis_ent_opcode_ram_lru", 3),
];

/// The fields of XINFO STREAM FULL that Redis 7.0 has and that do not depend on the encoding.
const STREAM_FIELDS: &str = "length last-generated-id max-deleted-entry-id entries-added entries groups name last-delivered-id \
     entries-read lag pending consumers seen-time";

#[test]
fn each_sample_file_gives_the_keys_of_a_real_server() {
    let newer = |variable, name| Some(PathBuf::from(std::env::var_os(variable)?).join(name));
    let (redis, valkey) = (newer("REDIS_8_BIN", "redis-server"), newer("VALKEY_9_BIN", "valkey-server"));
    let has_both = redis.is_some() && valkey.is_some();
    if redis.is_none() && !ringfort_testing::require_program("redis-server") {
        return;
    }
    let redis = redis.unwrap_or_else(|| "redis-server".into());
    let Some(folder) = ringfort_testing::sample_files() else {
        return assert!(!has_both, "there are no sample files; RINGFORT_SHARED names their folder");
    };
    let entries =
        |folder: PathBuf| std::fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path());
    let files =
        entries(folder).flat_map(entries).filter(|path| path.extension().is_some_and(|it| it == "rdb"));
    let (cluster, unused, mut compared) = (Cluster::one_node(), Cluster::prepare(Options::default()), 0);
    for path in files {
        let (file, name) = (std::fs::read(&path).unwrap(), path.file_stem().unwrap().to_str().unwrap());
        restore(&cluster, &file, "--replace --skip-unsupported")
            .unwrap_or_else(|error| panic!("{name}: {error}"));
        cluster.wait_until_the_map_has_spread();
        let ours = contents(&mut cluster.client(), STREAM_FIELDS);
        if let Some((_, keys)) = FOREIGN.iter().find(|(foreign, _)| *foreign == name) {
            assert_eq!(ours.len(), *keys, "{name}");
            continue;
        }
        let server = valkey.as_ref().filter(|_| file.starts_with(b"VALKEY")).unwrap_or(&redis);
        let log = unused.folder.0.join(format!("{compared}-{name}.log"));
        let Some((_server, mut client)) = start(server, &path, unused.proxy_address, &log) else {
            assert!(!has_both, "{name}: {}", std::fs::read_to_string(log).unwrap());
            continue;
        };
        let theirs = contents(&mut client, STREAM_FIELDS);
        assert_eq!(ours.keys().collect::<Vec<_>>(), theirs.keys().collect::<Vec<_>>(), "{name}");
        ours.iter().for_each(|(key, value)| assert_eq!(*value, theirs[key], "{name}: {key}"));
        compared += 1;
    }
    assert!(compared >= 30, "only {compared} files were compared");
}

/// Starts a server on a file. Returns `None` if it refuses the file.
fn start(server: &Path, file: &Path, address: SocketAddr, log: &Path) -> Option<(Process, Client)> {
    let mut command = Command::new(server);
    command.arg("--dir").arg(file.parent()?).arg("--dbfilename").arg(file.file_name()?);
    command.args(["--bind", &address.ip().to_string(), "--port", &address.port().to_string()]);
    let mut server = Process::spawn(command.args(["--save", "", "--protected-mode", "no"]), log);
    let is_ready = eventually("the server's start", START, || match (server.is_running(), server.output()) {
        (false, _) => Ok(false),
        (true, output) if output.contains("Ready to accept") => Ok(true),
        (true, output) => Err(output),
    });
    is_ready.then(|| (server, Client::connect(address)))
}
