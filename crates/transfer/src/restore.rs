//! `ringfort restore` loads a backup, or any other RDB file, into a running cluster.

use std::path::PathBuf;

use ringfort_toolkit::access::find::Target;
use ringfort_toolkit::terminal::progress::{self, Progress, Stdout};

use super::load::{self, Scope};

/// Load a backup, or any RDB file of Redis or Valkey, into a running cluster.
///
/// The cluster may have any number of nodes and partitions. If it has keys, --replace, --merge or --missing is needed.
/// --replace deletes all databases and functions; with --database or --only-database, it deletes only the databases that are
/// written.
///
/// Except with --missing, clients of the databases that change get LOADING until the restore has ended. If it is
/// interrupted, that lasts until another restore succeeds, or until `ringfort promote --force`.
///
/// The whole file is checked first. If it is damaged, cut off or too large for maxmemory, nothing is changed. A pipe is
/// copied to a temporary file for that, in TMPDIR or /var/tmp.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort restore backup.rdb
  ringfort restore backup.rdb --settings --users
  ringfort restore before.rdb --missing --only-database 3
  ringfort restore --check backup.rdb
  zstd -dc backup.rdb.zst | ringfort restore --replace -
  ringfort restore dump.rdb --database 0:16 --at 127.0.0.1:7001")]
pub struct Args {
    /// The RDB file, or - for stdin
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Only read the file, and print what it holds; needs no cluster
    #[arg(long)]
    check: bool,
    /// Add only the keys and function libraries that the cluster lacks, and with --users only such users; clients may
    /// go on writing
    #[arg(long, conflicts_with_all = ["replace", "merge", "settings"])]
    missing: bool,
    /// Load only the keys that the file has in this database, and no function library
    #[arg(long, value_name = "N")]
    only_database: Option<u64>,
    #[command(flatten)]
    load: load::Options,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    progress: progress::Options,
}

/// Runs `ringfort restore`.
pub fn run(mut args: Args) -> anyhow::Result<()> {
    args.load.consent = args.load.consent.reading(&args.file);
    args.load.is_missing_only = args.missing;
    args.load.replace_functions |= args.load.merge;
    args.load.merge |= args.missing;
    args.load.only = args.only_database;
    args.load.is_one_database = args.only_database.is_some();
    let progress = Progress::new(args.progress, Stdout::Text);
    if args.check {
        return load::check_file(&args.file, &args.load, &progress);
    }
    let is_whole = args.load.databases.is_empty() && args.only_database.is_none() && !args.missing;
    let scope = if is_whole { Scope::Cluster } else { Scope::Written };
    load::load_file(&args.file, &args.target, &args.load, scope, &progress)
}
