//! The folder of `--state`, from which a restarted import continues.
//!
//! | file | content |
//! | --- | --- |
//! | `state.json` | [`Saved`] |
//! | `functions.json` | the source's function libraries |
//! | `stream-ID/` | a copy until it is loaded, the replication id, and the [spool](super::spool) |
//!
//! The cluster itself knows which writes it has. The folder says from where to read the stream again, and what the cluster
//! and the source must have at least.
//!
//! # Invariants
//! - `state.json` names a new stream once its copy is synced and checked, and before that copy replaces any key.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;

use anyhow::Context as _;
use parking_lot::Mutex;
use ringfort_engine::files::{self, ReplaceOptions};
use ringfort_net::system::random;
use ringfort_ordered::{OrderedMap, sort};
use ringfort_store::DATABASES;
use ringfort_wire::ClusterMap;
use ringfort_wire::feed::StateId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::libraries::Libraries;
use super::source_history::SourceHistory;
use super::spool::Spool;
use crate::import::core::{Checkpoint, SourceModules, Step};
use crate::load::Options;

const STATE: &str = "state.json";
const FUNCTIONS: &str = "functions.json";
const COPY: &str = "copy.rdb";
const REPLICATION_ID: &str = "replication-id";

/// An open and locked folder. Its methods fail if the disk does.
pub(super) struct State {
    pub(super) dir: PathBuf,
    saved: Mutex<Saved>,
    _lock: File,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Saved {
    /// The random number by which the cluster map knows the folder; never 0.
    pub(super) number: u32,
    /// The database of the URL, and the values of `--database`.
    selection: (Option<u64>, Vec<(u64, u8)>),
    /// The id of the source's cluster, if the source is a feed.
    pub(super) feed_of: Option<String>,
    #[serde(default)]
    pub(super) modules: SourceModules,
    pub(super) has_claimed: bool,
    pub(super) is_promoted: bool,
    /// For each database of the cluster that is ready for the stream, the source's database.
    pub(super) sources: [Option<u64>; DATABASES as usize],
    pub(super) stream: Option<SavedStream>,
    /// States that the cluster's partitions have had.
    #[serde(default)]
    pub(super) state_ids: Vec<StateId>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SavedStream {
    pub(super) id: u64,
    pub(super) is_loaded: bool,
    /// A position up to which the cluster has all writes.
    pub(super) checkpoint: Checkpoint,
    /// The cluster's id and [latest recovery](ringfort_wire::following::Following::recovered_ms) before the load.
    history: (u128, Option<u64>),
    /// The [places](KeptStream::places) at the checkpoint.
    #[serde(default)]
    pub(super) places: OrderedMap<u64, Step>,
    #[serde(default)]
    pub(super) has_lost_writes: bool,
    #[serde(default)]
    pub(super) source: SourceHistory,
}

/// The files of one copy and its stream. They are removed with this value, unless `state.json` has named them.
pub(super) struct KeptStream {
    /// A random number, which tells this stream's places from older ones.
    pub(super) id: u64,
    pub(super) spool: Spool,
    /// The step of the place that each database of the cluster has.
    pub(super) places: Mutex<OrderedMap<u64, Step>>,
    pub(super) replication_id: Mutex<String>,
    dir: PathBuf,
    is_named: AtomicBool,
}

impl State {
    /// Opens or creates the folder.
    ///
    /// # Errors
    /// Also if the folder is in use or damaged, or was made for other databases.
    pub(super) fn open(dir: &Path, options: &Options) -> anyhow::Result<Self> {
        files::create_folder(dir)?;
        let lock = files::lock(&dir.join("lock"))?.context("another process is using it")?;
        files::make_private(dir, |name| ["lock", STATE, FUNCTIONS].contains(&name));
        let mut mappings: Vec<_> = options.databases.iter().map(|it| (it.from, it.to)).collect();
        sort::by(&mut mappings, Ord::cmp);
        let selection = (options.only, mappings);
        let saved: Saved = read_json(dir, STATE)?;
        anyhow::ensure!(
            !saved.has_claimed || saved.selection == selection,
            "it was made for other databases: repeat the URL's database and --database, or name a new folder"
        );
        let number = if saved.number == 0 { random() as u32 | 1 } else { saved.number };
        let state =
            Self { dir: dir.to_owned(), saved: Saved { number, selection, ..saved }.into(), _lock: lock };
        state.update(|_| {})?;
        state.remove_other_streams()?;
        Ok(state)
    }

    pub(super) fn saved(&self) -> Saved {
        self.saved.lock().clone()
    }

    /// Changes `state.json` durably.
    pub(super) fn update(&self, change: impl FnOnce(&mut Saved)) -> anyhow::Result<()> {
        let mut saved = self.saved.lock();
        change(&mut saved);
        replace(&self.dir, STATE, &serde_json::to_vec(&*saved)?)
    }

    pub(super) fn libraries(&self) -> anyhow::Result<Libraries> {
        read_json(&self.dir, FUNCTIONS)
    }

    pub(super) fn save_libraries(&self, libraries: &Libraries) -> anyhow::Result<()> {
        replace(&self.dir, FUNCTIONS, &serde_json::to_vec(libraries)?)
    }

    /// Creates the files of a stream that begins at `offset`. Returns them with the empty file for its copy.
    pub(super) fn create_stream(
        &self,
        replication_id: &str,
        offset: u64,
    ) -> anyhow::Result<(KeptStream, File)> {
        let id = random();
        let dir = self.stream_dir(id);
        let create = || -> io::Result<_> {
            DirBuilder::new().mode(0o700).create(&dir)?;
            File::open(&self.dir)?.sync_all()?;
            Ok((
                files::private().read(true).create_new(true).open(dir.join(COPY))?,
                Spool::create(&dir, offset)?,
            ))
        };
        let (copy, spool) = create().with_context(|| format!("cannot write to {}", dir.display()))?;
        let stream = KeptStream {
            id,
            spool,
            places: Mutex::default(),
            replication_id: Mutex::default(),
            dir,
            is_named: false.into(),
        };
        stream.set_replication_id(replication_id)?;
        Ok((stream, copy))
    }

    /// Opens a stream. Returns it with its replication id, and with its copy unless that is loaded.
    pub(super) fn open_stream(&self, saved: &SavedStream) -> io::Result<(KeptStream, String, Option<File>)> {
        // The stream has only the changes of the functions.
        fs::metadata(self.dir.join(FUNCTIONS))?;
        let dir = self.stream_dir(saved.id);
        let spool = Spool::open(&dir, saved.checkpoint.offset)?;
        let replication_id = fs::read_to_string(dir.join(REPLICATION_ID))?;
        let copy = (!saved.is_loaded).then(|| File::open(dir.join(COPY))).transpose()?;
        let stream = KeptStream {
            id: saved.id,
            spool,
            places: Mutex::default(),
            replication_id: replication_id.clone().into(),
            dir,
            is_named: true.into(),
        };
        if saved.is_loaded {
            stream.remove_copy();
        }
        Ok((stream, replication_id, copy))
    }

    /// Makes `stream` the one that a restart loads into the cluster of `map`, and removes the previous one.
    pub(super) fn begin_load(
        &self,
        stream: &KeptStream,
        start: Checkpoint,
        map: &ClusterMap,
        source: SourceHistory,
    ) -> anyhow::Result<()> {
        File::open(stream.dir.join(COPY))?.sync_all()?;
        stream.is_named.store(true, SeqCst);
        let previous = self.saved().stream.filter(|previous| previous.id != stream.id);
        let new = SavedStream {
            id: stream.id,
            is_loaded: false,
            checkpoint: start,
            history: history(map),
            places: stream.places.lock().clone(),
            has_lost_writes: false,
            source,
        };
        self.update(|saved| saved.stream = Some(new))?;
        // The next start removes what is left.
        drop(previous.map(|previous| fs::remove_dir_all(self.stream_dir(previous.id))));
        Ok(())
    }

    /// Records that the cluster has the copy and the stream up to `checkpoint`, and frees their files.
    pub(super) fn advance(&self, stream: &KeptStream, checkpoint: Checkpoint) -> anyhow::Result<()> {
        let places = stream.places.lock().clone();
        self.update(|saved| {
            saved.stream =
                saved.stream.take().map(|old| SavedStream { is_loaded: true, checkpoint, places, ..old });
        })?;
        stream.remove_copy();
        Ok(stream.spool.free(checkpoint.offset)?)
    }

    /// Whether the cluster of `map` may have lost a part of what was written to it.
    pub(super) fn is_outdated(&self, map: &ClusterMap) -> bool {
        self.saved.lock().stream.as_ref().is_some_and(|stream| stream.history != history(map))
    }

    fn remove_other_streams(&self) -> io::Result<()> {
        let named = self.saved().stream.map(|stream| stream.id);
        for entry in fs::read_dir(&self.dir)? {
            let name = entry?.file_name();
            let digits =
                name.to_str().and_then(|name| name.strip_prefix("stream-")).filter(|it| it.len() == 16);
            if digits
                .and_then(|digits| u64::from_str_radix(digits, 16).ok())
                .is_some_and(|id| Some(id) != named)
            {
                fs::remove_dir_all(self.dir.join(name))?;
            }
        }
        Ok(())
    }

    fn stream_dir(&self, id: u64) -> PathBuf {
        self.dir.join(format!("stream-{id:016x}"))
    }
}

impl KeptStream {
    pub(super) fn set_replication_id(&self, id: &str) -> anyhow::Result<()> {
        id.clone_into(&mut self.replication_id.lock());
        replace(&self.dir, REPLICATION_ID, id.as_bytes())
    }

    fn remove_copy(&self) {
        // Mostly it is gone already.
        drop(fs::remove_file(self.dir.join(COPY)));
    }
}

impl Drop for KeptStream {
    fn drop(&mut self) {
        if !*self.is_named.get_mut() {
            // The next start removes what is left.
            drop(fs::remove_dir_all(&self.dir));
        }
    }
}

fn history(map: &ClusterMap) -> (u128, Option<u64>) {
    (map.cluster_id, map.following().recovered_ms())
}

/// Returns the default if the file does not exist.
fn read_json<T: DeserializeOwned + Default>(dir: &Path, name: &str) -> anyhow::Result<T> {
    match fs::read(dir.join(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        bytes => serde_json::from_slice(&bytes?)
            .with_context(|| format!("{name} is damaged, so only a new folder and --replace can go on")),
    }
}

/// Replaces a file atomically and durably.
fn replace(dir: &Path, name: &str, bytes: &[u8]) -> anyhow::Result<()> {
    files::replace(&dir.join(name), &dir.join(format!("{name}.new")), bytes, ReplaceOptions::default())
        .map_err(files::cause)
        .with_context(|| format!("cannot write to {}", dir.display()))
}
