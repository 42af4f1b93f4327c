//! `ringfort backup` writes a running cluster as one RDB file (`docs/internals/backup.md`).
//!
//! It takes a [`cut`], has the replicas keep their files for it ([`pins`]), rebuilds one partition after the other from
//! those ([`read`]), and has the [`writer`] put their keys in the [`mod@file`]. With `--data-dir` the partitions come from
//! a stopped node's [`folder`] instead.

pub(crate) mod cut;
mod file;
mod folder;
mod nodes;
pub(crate) mod pins;
pub(crate) mod read;
mod writer;

use std::path::PathBuf;

use anyhow::Context as _;
use ringfort_cluster::config::settings::SettingValues;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_toolkit::access::client::AccessDenied;
use ringfort_toolkit::access::cluster::Cluster;
use ringfort_toolkit::access::find::Target;
use ringfort_toolkit::terminal::progress::{self, Progress, Stdout, Total};
use ringfort_toolkit::{settings, users};
use ringfort_wire::ClusterMap;

use cut::Cut;
use file::RdbFile;
pub use file::ServerSave;
use nodes::RETRY;
use pins::Pins;
use writer::{Head, Writer};
pub use writer::{SAVE_AUX_NAME, Server, Written};

/// Nice value at which partitions are rebuilt. On a busy CPU the tool then gets half of a node's share.
const NICE: i32 = 3;

/// Write the whole cluster as one RDB file, while clients go on.
///
/// The file has every key, expiry, database, function, user and setting, but no lock, and of a password only its hash. It
/// holds every write that was acknowledged before the backup began, and never half a transaction. It appears under its name only when it is complete
/// and synced. Redis 7.0 and later, Valkey and `ringfort restore` open it.
///
/// The backup goes on if a node fails. With several partitions it needs up to twice the memory of the largest.
///
/// With --data-dir it reads the folder of a stopped node instead, changes nothing there, and says what may be missing.
/// With --until it goes back in time, as to before a FLUSHALL; `ringfort restore --missing` then adds the lost keys.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort backup cluster.rdb
  ringfort backup cluster.rdb --config /etc/ringfort/cluster.toml
  ringfort backup dump.rdb --at 127.0.0.1:7001 --for valkey
  ringfort backup last.rdb --data-dir /var/lib/ringfort/cache-1
  ringfort backup before.rdb --data-dir copy --until 2027-01-31T03:15:07.123Z
  ringfort backup - | zstd > cluster.rdb.zst")]
pub struct Args {
    /// The file to write, or - for standard output
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The server that must open the file; a version also means all later ones. It matters only if hash fields expire,
    /// a stream has an element of 16,378 or 2,097,146 bytes, or a function library does not load everywhere
    #[arg(long = "for", value_enum, value_name = "SERVER", default_value = "redis")]
    server: Server,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    folder: folder::FolderArgs,
    #[command(flatten)]
    progress: progress::Options,
}

/// Runs `ringfort backup`.
pub fn run(args: Args) -> anyhow::Result<()> {
    let started_us = SystemClock.now().boot_us;
    args.folder.check_output(&args.file)?;
    // Open the file first, so that a wrong path costs the cluster nothing.
    let file = RdbFile::create(&args.file)?;
    let progress = Progress::new(args.progress, if file.is_stdout { Stdout::Data } else { Stdout::Text });
    let written = match args.folder.data_dir.is_empty() {
        false => folder::back_up(&args.folder, file, args.server, &progress)?,
        true => back_up_running(&args, file, &progress)?,
    };
    written.report(&progress, started_us);
    Ok(())
}

/// Backs up a running cluster, and starts once more if the node that it was reading has failed.
fn back_up_running(args: &Args, file: RdbFile, progress: &Progress) -> anyhow::Result<Written> {
    let can_start_again = file.can_start_again();
    let back_up = |file| back_up_cluster(Cluster::find(&args.target)?, args.server, file, progress);
    match back_up(file) {
        Err(error) if can_start_again && error.is::<read::Interrupted>() => {
            progress.warn(&format!("starting again, because of {error}"));
            back_up(RdbFile::create(&args.file)?)
        }
        result => result,
    }
}

/// Writes the data of the single server that has `map` to `path`.
pub fn save(
    map: &ClusterMap,
    path: &std::path::Path,
    server: Server,
    save: ServerSave,
    progress: &Progress,
) -> anyhow::Result<Written> {
    let mut file = RdbFile::create(path)?;
    file.save = Some(save);
    back_up_cluster(Cluster::of(map.clone()), server, file, progress)
}

fn back_up_cluster(
    mut cluster: Cluster,
    server: Server,
    file: RdbFile,
    progress: &Progress,
) -> anyhow::Result<Written> {
    let started_us = SystemClock.now().boot_us;
    write_cluster(&mut cluster, server, file, progress).inspect_err(|_| {
        let seconds = (SystemClock.now().boot_us - started_us) / 1_000_000;
        // The backup's own error matters more than a failure to record its event.
        let _ = cluster.ask_any(&["RINGFORT", "BACKUP", "FAILED", &seconds.to_string()]);
    })
}

fn write_cluster(
    cluster: &mut Cluster,
    server: Server,
    file: RdbFile,
    progress: &Progress,
) -> anyhow::Result<Written> {
    progress.phase("preparing", Total::Unknown);
    let first_map = cluster.map.clone();
    cut::shorten_logs(cluster);
    let (cut, pins) = pinned_cut(cluster, progress)?;
    check_nothing_lost(&first_map, &cut)?;
    let head = Head {
        map: &cluster.map,
        at_ms: cut.at_ms,
        has_expiring_fields: cut.probes.iter().any(|probe| probe.has_expiring_fields),
        libraries: libraries(cluster)?,
        // Redis's users hand its files around, and do not expect the hash of a password in them.
        users: if file.save.is_some() { None } else { acl_file(cluster, progress)? },
        settings: fetch_settings(cluster, progress)?,
    };
    match &file.save {
        // A server keeps its priority: Debian's unit for redis-server kills a process that changes it.
        Some(save) => (save.cut_taken)(),
        None => lower_priority(),
    }
    let mut writer = Writer::begin(file, server, &head, progress)?;

    progress.phase("writing", Total::Keys(cut.probes.iter().map(|probe| probe.keys).sum()));
    read::each_partition(cluster, &cut, &pins, progress, |machine| writer.write(machine))?;
    let written = writer.finish()?;
    drop(pins);

    let done = ["RINGFORT", "BACKUP", "DONE", &(cut.at_ms / 1000).to_string()];
    if let Err(error) = cluster.ask_any(&done) {
        progress
            .warn(&format!("the backup is complete, but the metric of its time is not updated: {error:#}"));
    }
    Ok(written)
}

/// Refuses a cut that has waited for a lost partition to restart by itself. Its file would silently replace a whole one.
fn check_nothing_lost(first_map: &ClusterMap, cut: &Cut) -> anyhow::Result<()> {
    // After a split the numbers name other partitions, and a loss cancels an open split.
    if !first_map.empties_lost_partitions() || first_map.groups.len() != cut.probes.len() {
        return Ok(());
    }
    for (partition, (group, probe)) in first_map.groups.iter().zip(&cut.probes).enumerate() {
        let was_restarting = group.recovery.as_ref().is_some_and(|recovery| recovery.is_awaited);
        if was_restarting || probe.incarnation != group.incarnation {
            return Err(restarted_empty(partition));
        }
    }
    Ok(())
}

fn restarted_empty(partition: usize) -> anyhow::Error {
    anyhow::anyhow!(
        "partition {partition} has restarted empty since the backup began: run it again to back up what is left"
    )
}

/// Takes cuts until one is pinned in every partition.
fn pinned_cut(cluster: &mut Cluster, progress: &Progress) -> anyhow::Result<(Cut, Pins)> {
    let mut retry = RETRY;
    loop {
        let pinned = Cut::take(cluster).and_then(|cut| Ok((Pins::start(cluster, &cut)?, cut)));
        match pinned {
            Ok((pins, cut)) => return Ok((cut, pins)),
            Err(error) if error.is::<pins::TooManyBackups>() => return Err(error),
            Err(error) => {
                let why = format!("{error:#}");
                progress.detail(format!("trying again: {why}"), serde_json::json!({ "last_error": why }));
                retry.wait_after(error).context("the backup cannot start")?;
            }
        }
        cluster.refresh();
    }
}

/// Fetches the sources of the function libraries.
pub(crate) fn libraries(cluster: &Cluster) -> anyhow::Result<Vec<Vec<u8>>> {
    use ringfort_wire::functions::{FUNCTIONS_MAX, LIBRARIES_BYTES_MAX};
    let dump = cluster.ask_any(&["FUNCTION", "DUMP"]).context("cannot fetch the functions")?;
    ringfort_rdb::functions::restore(dump.as_bytes().unwrap_or_default(), FUNCTIONS_MAX, LIBRARIES_BYTES_MAX)
        .context("cannot read the functions")
}

/// Fetches the users as an ACL file. `None` if this user may not list them.
fn acl_file(cluster: &Cluster, progress: &Progress) -> anyhow::Result<Option<String>> {
    match cluster.ask_any(&["ACL", "LIST"]) {
        Err(error) if matches!(error.downcast_ref(), Some(AccessDenied::NotPermitted)) => {
            progress.warn("the file will have no users, because this user lacks +acl|list");
            Ok(None)
        }
        list => list.and_then(|list| users::file_of(&list)).map(Some).context("cannot fetch the users"),
    }
}

/// Fetches the settings. `None` if this user may not read them.
fn fetch_settings(cluster: &Cluster, progress: &Progress) -> anyhow::Result<Option<SettingValues>> {
    match cluster.ask_any(&settings::GET_ALL) {
        Err(error) if matches!(error.downcast_ref(), Some(AccessDenied::NotPermitted)) => {
            progress.warn("the file will have no settings, because this user lacks +config|get");
            Ok(None)
        }
        reply => {
            let values =
                reply.and_then(|reply| settings::of_reply(&reply)).context("cannot fetch the settings")?;
            Ok(Some(settings::with_auto(values, cluster.map.sizing().is_maxmemory_auto)))
        }
    }
}

/// Lets the nodes on this machine, if any, run first. The threads that renew the pins keep their priority.
fn lower_priority() {
    crate::platform::lower_thread_priority(NICE);
}
