//! Replaces a file atomically: writes a temporary file, syncs it, renames it, and syncs the folder.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::fchown;
use std::path::Path;

use super::{PathContext as _, folder_of, private, remove_if_present, sync};
use crate::failpoint::{self, Point};

/// How [`replace`] writes a file.
#[derive(Debug, Clone, Copy, Default)]
pub struct ReplaceOptions {
    /// Who may read the file.
    pub readers: Readers,
    /// Without the syncs, the replacement is atomic if the process crashes, but not if the machine does.
    pub skips_syncs: bool,
    /// Where a test can interrupt: in the middle of the write, before the renaming, and after it.
    pub failpoints: Option<[Point; 3]>,
}

/// Who may read a file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Readers {
    /// Only the user of this process.
    #[default]
    Owner,
    /// Only the user with this id. It takes root to name another than one's own.
    User(u32),
}

/// Gives `path` the content `bytes`. The file `temporary` must be in the same folder, and may remain after a failure.
pub fn replace(path: &Path, temporary: &Path, bytes: &[u8], options: ReplaceOptions) -> io::Result<()> {
    let mut file = create(temporary, options.readers)?;
    failpoint::note(|| format!("create {}", temporary.display()));
    let mut write = |bytes: &[u8]| file.write_all(bytes).at("write", temporary);
    match options.failpoints {
        Some([torn, ..]) => failpoint::torn(torn, bytes, write)?,
        None => write(bytes)?,
    }
    failpoint::note_write(temporary, 0, bytes);
    if !options.skips_syncs {
        failpoint::note_sync("sync", temporary, || file.sync_all().at("sync", temporary))?;
    }
    rename(temporary, path, options)
}

/// The last steps of [`replace`], for a file that the caller has written and synced.
pub fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    rename(from, to, ReplaceOptions::default())
}

fn create(path: &Path, readers: Readers) -> io::Result<File> {
    // A leftover file may belong to another user or be a symbolic link, so remove it instead of writing to it.
    remove_if_present(path)?;
    let file = private().create_new(true).open(path).at("create", path)?;
    if let Readers::User(user) = readers {
        fchown(&file, Some(user), None).at("set the owner of", path)?;
    }
    Ok(file)
}

fn rename(from: &Path, to: &Path, options: ReplaceOptions) -> io::Result<()> {
    options.failpoints.map_or(Ok(()), |[_, before, _]| failpoint::hit(before))?;
    fs::rename(from, to).at("rename", from)?;
    failpoint::note(|| format!("rename {} {}", from.display(), to.display()));
    options.failpoints.map_or(Ok(()), |[.., after]| failpoint::hit(after))?;
    if options.skips_syncs {
        return Ok(());
    }
    failpoint::note_sync("sync-folder", folder_of(to), || sync(folder_of(to)))
}
