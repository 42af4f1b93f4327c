//! `ringfort backup` writes a running cluster as one RDB file (`docs/internals/backup.md`).
//!
//! It takes a [`cut`], has the replicas keep their files for it ([`pins`]), rebuilds one partition after the other from
//! those ([`read`]), and writes their keys to the [`mod@file`].

mod cut;
mod file;
mod nodes;
mod pins;
mod read;

use std::io::Write as _;
use std::path::PathBuf;

use anyhow::Context as _;
use ringfort_rdb::write::file::{self as records, Format};
use ringfort_ring::UNSHARDED_DATABASES;
use ringfort_store::Exported;
use ringfort_wire::level;
use serde_json::json;

use super::client::AccessDenied;
use super::find::Target;
use super::output::{bytes, grouped};
use super::progress::{self, Progress, Stdout, Total};
use super::users;
use crate::clock::{Clock as _, SystemClock};
use crate::config::reason;
use cut::Cut;
use file::RdbFile;
use nodes::{Cluster, Patience};
use pins::Pins;

/// Nice value at which partitions are rebuilt. On a busy CPU the tool then gets half of a node's share.
#[cfg(target_os = "linux")]
const NICE: i32 = 3;

/// Write the whole cluster as one RDB file, while clients go on.
///
/// The file has every key, expiry, database, function and user, but no setting or lock, and of a password only its hash. It
/// holds every write that was acknowledged before the backup began, and never half a transaction. It appears under its name only when it is complete
/// and synced. Redis 7.0 and later, Valkey and `ringfort restore` open it.
///
/// The backup goes on if a node fails. It needs up to twice the memory of the largest partition.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort backup cluster.rdb
  ringfort backup cluster.rdb --config /etc/ringfort/cluster.toml
  ringfort backup dump.rdb --at 127.0.0.1:7001 --for valkey
  ringfort backup - | zstd > cluster.rdb.zst")]
pub(super) struct Args {
    /// The file to write, or - for standard output
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The server that must open the file if hash fields expire, since Redis and Valkey store those differently
    #[arg(long = "for", value_enum, value_name = "SERVER", default_value = "redis")]
    server: Server,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    progress: progress::Options,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Server {
    Redis,
    Valkey,
}

pub(super) fn run(args: Args) -> anyhow::Result<()> {
    let started_us = SystemClock.now().boot_us;
    // Open the file first, so that a wrong path costs the cluster nothing.
    let mut file = RdbFile::create(&args.file)?;
    let name = file.name().to_owned();
    let cannot_write = |error: std::io::Error| anyhow::anyhow!("cannot write {name}: {}", reason(&error));
    let progress = Progress::new(args.progress, if file.is_stdout() { Stdout::Data } else { Stdout::Text });
    let mut cluster = Cluster::find(&args.target)?;
    progress.phase("preparing", Total::Unknown);
    cut::shorten_logs(&cluster);
    let (cut, pins) = pinned_cut(&mut cluster)?;
    let format = match (cut.probes.iter().any(|probe| probe.has_expiring_fields), args.server) {
        (false, _) => Format::Common,
        (true, Server::Redis) => Format::Redis,
        (true, Server::Valkey) => Format::Valkey,
    };
    let libraries = libraries(&cluster)?;
    let uses_server = |code: &Vec<u8>| code.windows(24).any(|text| text == b"server.register_function");
    if args.server == Server::Redis && libraries.iter().any(uses_server) {
        progress.warn(
            "only Valkey will open this file: a function library uses `server`, which Redis calls `redis`",
        );
    }
    if let databases @ 1.. = cluster.map.following().databases() {
        let named = super::promote::databases_named(databases);
        progress.warn(&format!("{named}: following an import, so the file may hold only a part of the keys"));
    }
    let users = acl_file(&cluster, &progress)?;
    file.write_all(&head(format, &cluster, &cut, &libraries, users.as_deref())).map_err(cannot_write)?;

    lower_priority();
    progress.phase("writing", Total::Keys(cut.probes.iter().map(|probe| probe.keys).sum()));
    let (mut reader, mut totals) = (read::Reader::new(&cluster, &cut, &progress), Exported::default());
    for partition in cluster.map.partitions.iter() {
        let machine = reader.read(partition)?;
        pins.release_through(partition);
        machine
            .store()
            .export(format, machine.log_time_ms(), &mut totals, &mut file)
            .map_err(cannot_write)?;
        progress.set(totals.keys, file.bytes());
    }
    let file_bytes = file.finish().map_err(cannot_write)?;
    drop(pins);

    let done = ["RINGFORT", "BACKUP", "DONE", &(cut.at_ms / 1000).to_string()];
    if let Err(error) = cluster.ask_any(&done) {
        progress
            .warn(&format!("the backup is complete, but the metric of its time is not updated: {error:#}"));
    }
    let seconds = SystemClock.now().boot_us.saturating_sub(started_us) as f64 / 1e6;
    report(
        &progress,
        &Written { name, format, totals, libraries: libraries.len(), file_bytes, seconds },
        &cut,
    );
    Ok(())
}

/// Takes cuts until one is pinned in every partition.
fn pinned_cut(cluster: &mut Cluster) -> anyhow::Result<(Cut, Pins)> {
    let mut patience = Patience::new();
    loop {
        let pinned = Cut::take(cluster).and_then(|cut| Ok((Pins::start(cluster, &cut)?, cut)));
        match pinned {
            Ok((pins, cut)) => return Ok((cut, pins)),
            Err(error) if error.is::<pins::TooManyBackups>() => return Err(error),
            Err(error) => patience.wait_after(error).context("the backup cannot start")?,
        }
        cluster.refresh();
    }
}

/// Fetches the sources of the function libraries.
fn libraries(cluster: &Cluster) -> anyhow::Result<Vec<Vec<u8>>> {
    use ringfort_wire::functions::{FUNCTIONS_MAX, LIBRARIES_BYTES_MAX};
    if cluster.map.feature_level < level::SCRIPTS {
        return Ok(Vec::new());
    }
    let dump = cluster.ask_any(&["FUNCTION", "DUMP"]).context("cannot fetch the functions")?;
    ringfort_rdb::functions::restore(dump.as_bytes().unwrap_or_default(), FUNCTIONS_MAX, LIBRARIES_BYTES_MAX)
        .context("cannot read the functions")
}

/// Fetches the users as an ACL file. `None` if the cluster has none yet, or this user may not list them.
fn acl_file(cluster: &Cluster, progress: &Progress) -> anyhow::Result<Option<String>> {
    if cluster.map.feature_level < level::BOUNDS {
        return Ok(None);
    }
    match cluster.ask_any(&["ACL", "LIST"]) {
        Err(error) if matches!(error.downcast_ref(), Some(AccessDenied::NotPermitted)) => {
            progress.warn("the file will have no users, because this user lacks +acl|list");
            Ok(None)
        }
        list => list.and_then(|list| users::file_of(&list)).map(Some).context("cannot fetch the users"),
    }
}

/// Encodes all that precedes the keys.
fn head(format: Format, cluster: &Cluster, cut: &Cut, libraries: &[Vec<u8>], users: Option<&str>) -> Vec<u8> {
    let mut out = Vec::new();
    records::header(format, &mut out);
    records::aux("ctime", &(cut.at_ms / 1000).to_string(), &mut out);
    records::aux("ringfort-ver", env!("CARGO_PKG_VERSION"), &mut out);
    records::aux("ringfort-cluster", &cluster.map.name, &mut out);
    users.iter().for_each(|file| records::aux(users::AUX_NAME, file, &mut out));
    libraries.iter().for_each(|code| records::library(code, &mut out));
    out
}

/// Lets the nodes on this machine, if any, run first. The threads that renew the pins keep their priority.
fn lower_priority() {
    // A failure only leaves the priority as it is.
    #[cfg(target_os = "linux")]
    if rustix::process::getpriority_process(Some(rustix::thread::gettid())).is_ok_and(|nice| nice < NICE) {
        let _ = rustix::process::setpriority_process(Some(rustix::thread::gettid()), NICE);
    }
}

/// What a complete backup has written.
struct Written {
    name: String,
    format: Format,
    totals: Exported,
    libraries: usize,
    file_bytes: u64,
    seconds: f64,
}

fn report(progress: &Progress, written: &Written, cut: &Cut) {
    let Written { name, format, totals, libraries, file_bytes, seconds } = written;
    let (version, readers) = match format {
        Format::Redis => {
            (12, "Redis 7.4 and later; hash fields expire, so Valkey needs a backup with --for valkey")
        }
        Format::Valkey => {
            (80, "Valkey 9.0 and later; hash fields expire, so Redis needs a backup with --for redis")
        }
        _ => (10, "Redis 7.0 and later, and for Valkey"),
    };
    let mut text = format!(
        "wrote {} {} to {name} in {}: {}, for {readers}",
        grouped(totals.keys),
        if totals.keys == 1 { "key" } else { "keys" },
        progress::duration(*seconds),
        bytes(*file_bytes)
    );
    if totals.last_database >= UNSHARDED_DATABASES.start {
        text += &format!(
            "\nit has keys in database {}: start Redis or Valkey with `--databases {}`",
            totals.last_database, UNSHARDED_DATABASES.end
        );
    }
    if totals.locks != 0 {
        text += &format!("\nlocks are not backed up: {} left out", grouped(totals.locks));
    }
    let fields = json!({
        "keys": totals.keys,
        "bytes": file_bytes,
        "seconds": seconds,
        "libraries": libraries,
        "locks_left_out": totals.locks,
        "last_database": totals.last_database,
        "rdb_version": version,
        "at_ms": cut.at_ms,
    });
    progress.finish(&text, fields);
}
