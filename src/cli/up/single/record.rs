//! What a server knows about the files of Redis: which ones its data comes from, and whether they have all of that data.
//!
//! | file in the data folder | meaning |
//! | --- | --- |
//! | `loading.json` | The record of a load that has not finished. A start that finds it deletes the data. |
//! | `loaded.json` | The record. A save adds its files before they get their names, so a crash leaves none unknown. |
//! | `appends` | The path within `dir` of the manifest that the server saves to. It is absent under `appendonly no`. |
//! | `saved` | The last run has ended with a save, so the folder has no write that the files lack. |

use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use ringfort_ordered::OrderedMap;
use serde::{Deserialize, Serialize};

use super::redis_files::RedisFile;
use ringfort_engine::files::{self, PathContext as _, ReplaceOptions};

pub(super) const LOADED_FILE: &str = "loaded.json";
const SAVED_FILE: &str = "saved";
const APPENDS_FILE: &str = "appends";

/// The files that a server has found at its load, or has written since.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) files: Vec<RedisFile>,
    /// When the data folder was created. A copy of all of `dir` has another time here, as it may have for each file.
    folder_created: Option<SystemTime>,
}

impl Record {
    pub(super) fn new(files: Vec<RedisFile>) -> Self {
        Self { files, folder_created: None }
    }

    /// Reads the record in `folder`. A missing or damaged one knows no file.
    pub(super) fn read(folder: &Path) -> io::Result<Self> {
        let json = files::read_if_present(&folder.join(LOADED_FILE))?.unwrap_or_default();
        let mut record: Self = serde_json::from_slice(&json).unwrap_or_else(|_| Self::of_version_0_5(&json));
        if record.folder_created.is_none() || record.folder_created != created(folder) {
            record.files.iter_mut().for_each(|file| file.modified = None);
        }
        Ok(record)
    }

    /// That version has recorded only fingerprints, also of files that it has not loaded.
    fn of_version_0_5(json: &[u8]) -> Self {
        let fingerprints: OrderedMap<PathBuf, String> = serde_json::from_slice(json).unwrap_or_default();
        let file = |(name, fingerprint)| RedisFile { name, fingerprint, ..RedisFile::default() };
        Self::new(fingerprints.into_iter().map(file).collect())
    }

    /// Stores the record durably as the file `name` in `folder`.
    pub(super) fn write(&mut self, folder: &Path, name: &str) -> io::Result<()> {
        self.folder_created = created(folder);
        let path = folder.join(name);
        let json = serde_json::to_vec_pretty(self)?;
        files::replace(&path, &path.with_extension("tmp"), &json, ReplaceOptions::default())
    }

    /// The entry with the name and the content of `file`.
    pub(super) fn find(&self, file: &RedisFile) -> Option<&RedisFile> {
        self.files.iter().rfind(|known| known.has_content_of(file))
    }

    /// Whether `file` is new, has changed, or has been put back with the same content.
    pub(super) fn lacks(&self, file: &RedisFile) -> bool {
        let is_same = |known: &RedisFile| {
            known.has_content_of(file)
                && known.modified.zip(file.modified).is_none_or(|(one, other)| one == other)
        };
        !self.files.iter().any(is_same)
    }
}

/// Whether the server has left all the data of `folder` in the files of Redis.
pub(super) fn is_saved(folder: &Path) -> bool {
    folder.join(SAVED_FILE).exists()
}

pub(super) fn mark_saved(folder: &Path) -> io::Result<()> {
    let path = folder.join(SAVED_FILE);
    files::private().create(true).open(&path).at("create", &path)?;
    files::sync(folder)
}

/// Must be called before the folder takes a write. It needs no free space.
pub(super) fn mark_unsaved(folder: &Path) -> io::Result<()> {
    files::remove_if_present(&folder.join(SAVED_FILE))?;
    files::sync(folder)
}

/// Whether the server of `folder` saves to the append-only files with this `manifest`.
pub(super) fn appends_to(folder: &Path, manifest: &Path) -> bool {
    std::fs::read(folder.join(APPENDS_FILE)).is_ok_and(|name| name == manifest.as_os_str().as_encoded_bytes())
}

/// Records the manifest that the server of `folder` saves to. Only a change needs free space.
pub(super) fn mark_appends(folder: &Path, manifest: Option<&Path>) -> io::Result<()> {
    let path = folder.join(APPENDS_FILE);
    match manifest {
        None => files::remove_if_present(&path),
        Some(manifest) if appends_to(folder, manifest) => Ok(()),
        Some(manifest) => {
            let name = manifest.as_os_str().as_encoded_bytes();
            files::replace(&path, &path.with_extension("tmp"), name, ReplaceOptions::default())
        }
    }
}

fn created(folder: &Path) -> Option<SystemTime> {
    folder.metadata().and_then(|folder| folder.created()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_testing::TempFolder;

    fn dump(fingerprint: &str, modified_s: u64) -> RedisFile {
        let modified = Some(SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(modified_s));
        RedisFile {
            name: "dump.rdb".into(),
            fingerprint: fingerprint.to_owned(),
            modified,
            ..RedisFile::default()
        }
    }

    #[test]
    fn another_time_of_a_file_counts_only_beside_the_same_folder() {
        let folder = TempFolder::new();
        let mut record = Record::new(vec![dump("a", 1)]);
        assert!(!record.lacks(&dump("a", 1)) && record.lacks(&dump("a", 2)));
        record.folder_created = Some(SystemTime::UNIX_EPOCH);
        std::fs::write(folder.join(LOADED_FILE), serde_json::to_vec(&record).unwrap()).unwrap();
        let copied = Record::read(&folder.0).unwrap();
        assert!(!copied.lacks(&dump("a", 2)) && copied.lacks(&dump("b", 1)));
    }

    #[test]
    fn the_files_of_version_0_5_are_known_but_may_not_be_loaded() {
        let folder = TempFolder::new();
        std::fs::write(folder.join(LOADED_FILE), r#"{"dump.rdb": "a"}"#).unwrap();
        let record = Record::read(&folder.0).unwrap();
        assert!(!record.lacks(&dump("a", 1)) && !record.find(&dump("a", 1)).unwrap().is_loaded);
    }
}
