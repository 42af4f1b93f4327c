//! Loads an append-only file (AOF) into the empty cluster of a single server.
//!
//! Such a file has what a primary sends to a replica: perhaps RDB data, and then commands. So it is applied as by a live
//! import. The databases follow meanwhile, because a key must not expire before the later command that has renewed it.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::atomic::Ordering::SeqCst;

use anyhow::Context as _;
use clap::{Args as _, FromArgMatches as _};
use ringfort_client::Url;
use ringfort_store::DATABASES;
use ringfort_wire::PeerSecret;
use serde_json::json;

use super::Args;
use super::apply::Applier;
use super::live::{self, Live};
use super::source::Source;
use crate::cli::data::load::{Input, Options};
use crate::cli::terminal::output::{counted, grouped};
use crate::cli::terminal::progress::{Progress, Total};
use crate::clock::{Clock as _, SystemClock};
use crate::replication::internal::{AppendOnlyReader, SourceModules};
use ringfort_engine::internal::files::PathContext as _;

/// Bytes of commands that are applied at once.
const READ_BYTES: usize = 256 << 10;

/// Loads the `parts` of one file into the cluster at `url`. Returns a description of the last command, if that is cut off.
///
/// # Errors
/// A part is missing or damaged, or has something that Ringfort cannot hold. The cluster is then of no further use.
pub(in crate::cli) fn load(
    parts: &[PathBuf],
    url: &str,
    peer_secret: Option<PeerSecret>,
    options: &Options,
    progress: &Progress,
) -> anyhow::Result<Option<String>> {
    let files: Vec<File> =
        parts.iter().map(|path| File::open(path).at("read", path)).collect::<Result<_, _>>()?;
    // All other arguments have their defaults, and the source is never contacted.
    let parser = Args::augment_args(clap::Command::new("import"));
    let defaults = Args::from_arg_matches(&parser.try_get_matches_from(["import", "-", "--at", url])?)?;
    let args = Args { load: Options { is_append_only: true, ..options.clone() }, peer_secret, ..defaults };
    let source = Source::known(Url::default(), &args.source_tls, None)?;
    let live = live::connect(&args, &source, None, progress)?;

    let mut truncation = None;
    let mut modules = SourceModules::new(false, "");
    for (nth, (path, file)) in parts.iter().zip(&files).enumerate() {
        if let Some(truncation) = truncation {
            anyhow::bail!("{truncation}, although further files follow it");
        }
        let name = || path.display().to_string();
        let offset = if nth == 0 { load_base(&live, file, &mut modules).with_context(name)? } else { 0 };
        if let bytes @ 1.. = apply(&live, file, offset, &modules).with_context(name)? {
            truncation = Some(format!(
                "{} ends with {} of an incomplete command or transaction",
                name(),
                counted(bytes, "byte", "bytes")
            ));
        }
    }
    live.cluster.promote()?;
    let [commands, skipped] = [&live.commands, &live.skipped].map(|count| grouped(count.load(SeqCst)));
    progress
        .finish(&format!("commands of the append-only file: {commands} read, {skipped} skipped"), json!({}));
    Ok(truncation)
}

/// Makes all databases follow, and loads the RDB data at the start of `file`, if it has any. Returns the length of that.
///
/// Sets `modules` by the server that has written the data.
fn load_base(live: &Live<'_>, file: &File, modules: &mut SourceModules) -> anyhow::Result<u64> {
    let mut magic = [0; 6];
    file.read_at(&mut magic, 0)?;
    let is_rdb = magic.starts_with(b"REDIS") || magic.starts_with(b"VALKEY");
    let mut inputs: Vec<Input> = if is_rdb { vec![file.try_clone()?.into()] } else { Vec::new() };
    let plan = live.prepare_first((0..DATABASES.into()).collect(), &mut inputs)?;
    if let Some((server, version)) = plan.survey.written_by.as_ref().and_then(|it| it.split_once(' ')) {
        *modules = SourceModules::new(server == "Valkey", version);
    }
    for input in inputs {
        live.progress.phase("loading", Total::Bytes(plan.survey.file_bytes));
        let keys = live.loader.load(input)?;
        live.progress.say("loaded", &format!("loaded {}", plan.survey.contents(keys)), json!({}));
    }
    Ok(plan.survey.file_bytes)
}

/// Applies the commands from byte `offset` on. Returns the number of bytes after the last complete one.
fn apply(live: &Live<'_>, mut file: &File, offset: u64, modules: &SourceModules) -> anyhow::Result<u64> {
    live.progress.phase("applying", Total::Bytes(file.metadata()?.len().saturating_sub(offset)));
    file.seek(SeekFrom::Start(offset))?;
    let mut input = BufReader::with_capacity(READ_BYTES, file);
    let mut reader = AppendOnlyReader::new(offset);
    let mut applier = Applier::new(live, &live.feeds[0]);
    applier.modules = Some(modules);
    while let bytes @ [_, ..] = input.fill_buf()? {
        let len = bytes.len();
        applier.apply_all(reader.read(bytes, SystemClock.now().wall_ms)?)?;
        live.progress.add(0, len as u64);
        input.consume(len);
    }
    Ok(reader.incomplete_bytes())
}
