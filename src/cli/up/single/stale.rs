//! Keeps any server from loading append-only files that lack writes.
//!
//! Redis's append-only files have every write, so its users copy them at any time, and it starts from them after a crash.
//! This server appends nothing to them. So from before its first write until the save at its stop, they end with a *mark*
//! that no server accepts, and that each quotes in its error: a line in the manifest, or a command in the file of Redis
//! before 7.0. Removing the files would not do, because Redis would then start empty.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use anyhow::ensure;
use ringfort_engine::files::{self, PathContext as _, ReplaceOptions};

use super::origin::{self, Origin};
use super::redis_files::RedisFiles;

/// It has no word that is a key of a manifest.
const WARNING: &str = "STALE: only the data folder of Ringfort has all writes. Start Ringfort with appendonly yes, and stop it cleanly.";

/// The mark of a manifest.
pub(super) fn line() -> String {
    format!("{WARNING}\n")
}

/// The mark of a file with commands.
pub(super) fn command() -> String {
    format!("*1\r\n${}\r\n{WARNING}\r\n", WARNING.len())
}

/// The length of the mark at the end of the file at `path`; 0 if it has none.
pub(super) fn mark_len(path: &Path) -> u64 {
    let ends_with = |mark: &String| {
        // Opening a pipe would wait for its writer.
        let file = path.metadata().ok().filter(|file| file.is_file());
        let mut end = vec![0; mark.len()];
        file.and_then(|file| file.len().checked_sub(mark.len() as u64))
            .is_some_and(|at| File::open(path).and_then(|file| file.read_exact_at(&mut end, at)).is_ok())
            && end == mark.as_bytes()
    };
    [line(), command()].into_iter().find(ends_with).map_or(0, |mark| mark.len() as u64)
}

/// Whether the append-only files have a mark.
pub(super) fn is_marked(files: &RedisFiles) -> bool {
    // Redis 7 moves the file of an older version behind a new manifest before it finds the mark.
    let names = files.append_only_names();
    names.iter().any(|name| mark_len(&files.dir.join(name)) != 0)
}

/// Refuses the load of append-only files with a mark.
pub(super) fn check_unmarked(files: &RedisFiles) -> anyhow::Result<()> {
    ensure!(
        !is_marked(files),
        "the append-only files in {} are stale: they are from a server that was running or has crashed, and only its data \
         folder has the later writes",
        files.dir.display()
    );
    Ok(())
}

/// Marks the append-only files durably. If there are none, it creates one that has only the mark, in the form of `origin`.
///
/// The caller must have kept a copy of files that another server has written.
pub(super) fn mark(files: &RedisFiles, origin: &Origin) -> io::Result<()> {
    if is_marked(files) {
        return Ok(());
    }
    let manifest = files.dir.join(files.manifest_name());
    let is_old_form = files.has_old_form() || !manifest.exists() && origin.is_before_manifests();
    let (path, mark) =
        if is_old_form { (files.dir.join(files.old_name()), command()) } else { (manifest, line()) };
    // A symbolic link stays.
    let path = fs::canonicalize(&path).unwrap_or(path);
    // Appending rarely needs free space. But Redis's own file may end within a command, which would swallow the mark.
    let is_appendable = if is_old_form { origin::is_written_by_save(&path) } else { path.exists() };
    if is_appendable {
        return append(&path, &mark);
    }
    let folder = files::folder_of(&path);
    files::create_folder(folder).at("create", folder)?;
    let temporary = folder.join(format!("temp-mark-{}", path.file_name().unwrap_or_default().display()));
    files::replace(&path, &temporary, mark.as_bytes(), ReplaceOptions::default())?;
    files::sync(&files.dir)
}

/// Appends `text` to a file durably.
pub(super) fn append(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::options().append(true).open(path).at("open", path)?;
    file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).at("write", path)
}
