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
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::files::PathContext as _;
use ringfort_store::DATABASES;
use ringfort_toolkit::terminal::output::{counted, grouped};
use ringfort_toolkit::terminal::progress::{Progress, Total};
use ringfort_wire::PeerSecret;
use serde_json::json;

use super::Args;
use super::apply::Applier;
use super::live::{self, Live};
use super::source::Source;
use crate::import::core::{AppendOnlyError, AppendOnlyReader, SourceModules};
use crate::load::{Input, Options};

/// Bytes of commands that are applied at once.
const READ_BYTES: usize = 256 << 10;

/// An append-only file, and how Redis would read it.
pub struct AppendOnly<'a> {
    /// The base file, and then the incremental files.
    pub parts: &'a [PathBuf],
    /// The modules of the server that has written the commands.
    pub modules: SourceModules,
    /// The value of `aof-load-truncated`.
    pub allows_truncation: bool,
    /// The value of `aof-load-corrupt-tail-max-size`.
    pub damaged_bytes_max: u64,
}

/// The bytes at the end of a part that are not applied.
enum Tail {
    Incomplete(u64),
    Damaged(u64),
}

/// Loads `aof` into the cluster at `url`. Returns a description of its end, if that is left out.
///
/// # Errors
/// A part is missing or damaged, or has something that Ringfort cannot hold. The cluster is then of no further use.
pub fn load(
    aof: &AppendOnly<'_>,
    url: &str,
    peer_secret: Option<PeerSecret>,
    options: &Options,
    progress: &Progress,
) -> anyhow::Result<Option<String>> {
    let files: Vec<File> =
        aof.parts.iter().map(|path| File::open(path).at("read", path)).collect::<Result<_, _>>()?;
    // All other arguments have their defaults, and the source is never contacted.
    let parser = Args::augment_args(clap::Command::new("import"));
    let defaults = Args::from_arg_matches(&parser.try_get_matches_from(["import", "-", "--at", url])?)?;
    let args = Args { load: Options { is_append_only: true, ..options.clone() }, peer_secret, ..defaults };
    let source = Source::new(&[Url::default()], &args.source_tls)?;
    let live = live::connect(&args, &source, None, progress)?;

    let mut left_out = None;
    for (nth, (path, file)) in aof.parts.iter().zip(&files).enumerate() {
        if let Some(left_out) = left_out {
            anyhow::bail!("{left_out}, although further files follow it");
        }
        let name = || path.display().to_string();
        let offset = if nth == 0 { load_base(&live, file).with_context(name)? } else { 0 };
        left_out = match apply(&live, file, offset, aof).with_context(name)? {
            Tail::Incomplete(0) => None,
            Tail::Incomplete(bytes) => {
                let bytes = counted(bytes, "byte", "bytes");
                let problem = format!("{} ends with {bytes} of an incomplete command or transaction", name());
                let is_last = nth + 1 == files.len();
                anyhow::ensure!(
                    aof.allows_truncation || !is_last,
                    "{problem}, and aof-load-truncated is off"
                );
                Some(problem)
            }
            Tail::Damaged(bytes) => {
                Some(format!("{} has a damaged end of {}", name(), counted(bytes, "byte", "bytes")))
            }
        };
    }
    live.cluster.promote()?;
    let [commands, skipped] =
        [&live.counts.commands, &live.counts.skipped].map(|count| grouped(count.load(SeqCst)));
    progress
        .finish(&format!("commands of the append-only file: {commands} read, {skipped} skipped"), json!({}));
    Ok(left_out)
}

/// Makes all databases follow, and loads the RDB data at the start of `file`, if it has any. Returns the length of that.
fn load_base(live: &Live<'_>, file: &File) -> anyhow::Result<u64> {
    let mut magic = [0; 6];
    file.read_at(&mut magic, 0)?;
    let is_rdb = magic.starts_with(b"REDIS") || magic.starts_with(b"VALKEY");
    let mut inputs: Vec<Input> = if is_rdb { vec![file.try_clone()?.into()] } else { Vec::new() };
    let plan = live.prepare_first((0..DATABASES.into()).collect(), &mut inputs)?;
    for input in inputs {
        live.progress.phase("loading", Total::Keys(plan.survey.keys()));
        let keys = live.loader.load(input)?;
        live.progress.say("loaded", &format!("loaded {}", plan.survey.contents(keys)), json!({}));
    }
    Ok(plan.survey.file_bytes)
}

/// Applies the commands from byte `offset` on.
fn apply(live: &Live<'_>, mut file: &File, offset: u64, aof: &AppendOnly<'_>) -> anyhow::Result<Tail> {
    let file_bytes = file.metadata()?.len();
    live.progress.phase("applying", Total::Bytes(file_bytes.saturating_sub(offset)));
    file.seek(SeekFrom::Start(offset))?;
    let mut input = BufReader::with_capacity(READ_BYTES, file);
    let mut reader = AppendOnlyReader::new(offset);
    let mut applier = Applier::new(live, &live.feeds[0]);
    applier.modules = Some(&aof.modules);
    while let bytes @ [_, ..] = input.fill_buf()? {
        let len = bytes.len();
        let mut commands = Vec::new();
        let read = reader.read(bytes, SystemClock.now().wall_ms, &mut commands);
        applier.apply(commands, 0)?;
        match read {
            Err(AppendOnlyError::Damaged(at)) if file_bytes.saturating_sub(at) <= aof.damaged_bytes_max => {
                return Ok(Tail::Damaged(file_bytes.saturating_sub(at)));
            }
            read => read?,
        }
        live.progress.add(0, len as u64);
        input.consume(len);
    }
    Ok(Tail::Incomplete(reader.incomplete_bytes()))
}
