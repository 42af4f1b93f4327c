//! Tells a data folder from a copy of it, which may lack acknowledged writes.
//!
//! The file `original` holds its own inode number and creation time. A copy of the file has other ones. Each process
//! replaces the file, so an older content that is written over it does not match either.

use super::Folder;
use super::layout::ORIGINAL_FILE;
use ringfort_engine::internal::files::{self, PathContext as _};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::time::UNIX_EPOCH;

impl Folder {
    /// Whether the folder was put back from a copy since it was last marked.
    pub(in crate::node) fn is_copy(&self) -> bool {
        let read = |file: File| Ok(identity(&file)? != io::read_to_string(file)?);
        let differs = File::open(self.path.join(ORIGINAL_FILE)).and_then(read);
        differs.unwrap_or_else(|error| error.kind() != io::ErrorKind::NotFound)
    }

    /// Marks the folder as the original.
    pub(in crate::node) fn mark_original(&self) {
        let temporary = self.path.join(format!("{ORIGINAL_FILE}.tmp"));
        let replace = || {
            let mut file = File::create(&temporary)?;
            file.write_all(identity(&file)?.as_bytes())?;
            file.sync_all()?;
            fs::rename(&temporary, self.path.join(ORIGINAL_FILE))?;
            files::sync(&self.path)
        };
        if let Err(error) = replace().at("write", &temporary) {
            tracing::warn!(%error, "a copy of the data folder may not be told from the original");
        }
    }
}

fn identity(file: &File) -> io::Result<String> {
    let metadata = file.metadata()?;
    // Not every file system keeps the time of creation.
    let created = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    Ok(format!("{} {}\n", metadata.ino(), created.unwrap_or_default().as_nanos()))
}
