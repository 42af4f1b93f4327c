//! A node's files as they were just after a flush, when its logs still led to the deleted keys.
//!
//! | file | what |
//! | --- | --- |
//! | `before-flush-N/worker-W/` | hard links to the segments and snapshots of worker W |
//! | `before-flush-N/cluster.json` | the map at the flush |
//! | `before-flush-N/kept.json` | [`KeptFiles`]; written last and removed first |
//!
//! There is no `node.json`, because a node that started on these files would write to the log that is in use.

use super::checksum;
use super::layout::{self, MAP_FILE};
use crate::files::{self, PathContext as _, Readers, ReplaceOptions, parse_number};
use crate::log::names::{is_segment, parse_snapshot_name};
use crate::log::{ReadOnlyDisk, unpadded_bytes};
use ringfort_ordered::OrderedMap;
use ringfort_wire::ClusterMap;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::{fs, io};

pub(super) const PREFIX: &str = "before-flush-";
const KEPT_FILE: &str = "kept.json";
const TEMPORARY_FILE: &str = "kept.tmp";
/// How often a worker's files are listed before it counts as an error that they keep changing.
const LISTINGS_MAX: usize = 20;

/// Describes one such folder. Times are those of the node's clock, in ms since 1970.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct KeptFiles {
    /// The folder itself.
    #[serde(skip)]
    pub path: PathBuf,
    /// When the files were linked.
    pub kept_ms: u64,
    /// When the first part of the same flush was kept. A flush may reach the partitions at different moments.
    pub flush_ms: u64,
    /// By the stored id of each flushed group.
    pub flushed: OrderedMap<u16, Flushed>,
    /// For each worker, its last segment and the length that it had. Later records may compact the log.
    pub ends: Vec<(String, u64)>,
}

/// A flush in one group.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Flushed {
    /// The flush's entry. It is committed, although the log may not say so yet.
    pub index: u64,
    /// The logical bytes that the flush has deleted.
    pub bytes: u64,
}

impl KeptFiles {
    /// Lists these folders in a data folder, also the incomplete ones.
    pub fn paths(folder: &Path) -> io::Result<Vec<PathBuf>> {
        let paths =
            layout::paths(folder, |name| name.strip_prefix(PREFIX).and_then(parse_number::<u64>).is_some())?;
        Ok(paths.into_iter().filter(|path| layout::is_real_folder(path)).collect())
    }

    /// Returns `None` if the folder is incomplete.
    ///
    /// # Errors
    /// The folder's `kept.json` is damaged. The linked files may be intact.
    pub fn read(path: &Path) -> anyhow::Result<Option<Self>> {
        let file = path.join(KEPT_FILE);
        // A power cut before the sync leaves the file empty.
        if file.metadata().is_ok_and(|file| file.len() == 0) {
            return Ok(None);
        }
        let advice = "restore it to undo that flush, or delete its folder";
        let kept = checksum::read(&file, advice, |json| serde_json::from_slice::<Self>(json))?;
        Ok(kept.filter(|kept| !kept.ends.is_empty()).map(|kept| Self { path: path.to_owned(), ..kept }))
    }

    /// Links the files of the running `workers` into a new folder within `folder`.
    pub fn create(mut self, folder: &Path, workers: &[PathBuf], map: &ClusterMap) -> io::Result<Self> {
        let mut paths = (self.kept_ms..u64::MAX).map(|number| folder.join(format!("{PREFIX}{number}")));
        self.path = paths.find(|path| !path.exists()).unwrap_or_default();
        self.fill(workers, map).inspect_err(|_| drop(Self::remove(&self.path)))?;
        Ok(self)
    }

    fn fill(&mut self, workers: &[PathBuf], map: &ClusterMap) -> io::Result<()> {
        for (from, worker) in workers.iter().zip(0..) {
            self.ends.push(link_worker(from, &layout::worker_path(&self.path, worker))?);
        }
        let options = ReplaceOptions { readers: Readers::Owner, skips_syncs: true, failpoints: None };
        [(MAP_FILE, map.to_json()), (KEPT_FILE, serde_json::to_vec(self)?)].into_iter().try_for_each(
            |(name, bytes)| {
                files::replace(
                    &self.path.join(name),
                    &self.path.join(TEMPORARY_FILE),
                    &checksum::append(bytes),
                    options,
                )
            },
        )
    }

    /// Makes the folder at `path` durable. The workers sync the content of the linked files.
    pub fn sync(path: &Path) -> io::Result<()> {
        layout::paths(path, |_| true)?.iter().try_for_each(|entry| files::sync(entry))?;
        [path, files::folder_of(path)].into_iter().try_for_each(files::sync)
    }

    /// Removes the folder at `path`, apart from foreign entries.
    pub fn remove(path: &Path) -> io::Result<()> {
        [KEPT_FILE, MAP_FILE, TEMPORARY_FILE]
            .iter()
            .try_for_each(|name| files::remove_if_present(&path.join(name)))?;
        layout::remove_generation(path)
    }
}

/// Links a worker's files, and returns the end of its log.
///
/// The worker goes on meanwhile. But if the names are the same before and after the end is measured, the links show what a
/// crash at that moment would have left.
fn link_worker(from: &Path, to: &Path) -> io::Result<(String, u64)> {
    let list = |folder| files::list(folder, |name| is_segment(name) || parse_snapshot_name(name).is_some());
    files::create_folder(to).at("create", to)?;
    for _ in 0..LISTINGS_MAX {
        let (names, linked) = (list(from)?, list(to)?);
        for name in linked.iter().filter(|name| names.binary_search(name).is_err()) {
            files::remove_if_present(&to.join(name))?;
        }
        let mut new = names.iter().filter(|name| linked.binary_search(name).is_err());
        match new.try_for_each(|name| fs::hard_link(from.join(name), to.join(name))) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            result => result.at("link the files of", from)?,
        }
        let Some(last) = names.iter().rfind(|name| is_segment(name)) else { continue };
        let bytes = unpadded_bytes(&ReadOnlyDisk { path: to.to_owned(), end: None }, last)?;
        if list(from)? == names {
            return Ok((last.clone(), bytes));
        }
    }
    Err(io::Error::other(format!("the files in {} keep changing", from.display())))
}
