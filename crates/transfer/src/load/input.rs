//! Opens the file to load. A pipe is copied to a temporary file, because it is read twice.

use std::fs::File;
use std::io::{ErrorKind, IsTerminal as _, Read as _, Seek as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use ringfort_cluster::config::reason;
use ringfort_toolkit::terminal::progress::{Progress, Total};

use super::diagnose;

/// The folder for the copy of a pipe unless TMPDIR is set. Unlike `/tmp` it is seldom kept in memory.
const SPOOL_FOLDER: &str = "/var/tmp";

/// An open file or pipe.
pub(super) struct Source {
    pub(super) file: File,
    /// The length of a regular file that is read from its start; `None` for anything else.
    len: Option<u64>,
}

/// Opens `path`, or stdin for `-`.
///
/// # Errors
/// The path cannot be opened, or names a folder or a terminal.
pub(super) fn open(path: &Path) -> anyhow::Result<Source> {
    let failed =
        |error: std::io::Error| anyhow::anyhow!("cannot read {}: {}", path.display(), reason(&error));
    let is_stdin = path == Path::new("-");
    let opened = if is_stdin {
        std::io::stdin().as_fd().try_clone_to_owned().map(File::from)
    } else {
        File::open(path)
    };
    let mut file = opened.map_err(failed)?;
    let metadata = file.metadata().map_err(failed)?;
    anyhow::ensure!(!metadata.is_dir(), diagnose::of_folder(path));
    anyhow::ensure!(!file.is_terminal(), "the input is a terminal: name a file, or pipe one in");
    let is_at_start = metadata.is_file() && file.stream_position().map_err(failed)? == 0;
    Ok(Source { file, len: is_at_start.then_some(metadata.len()) })
}

impl Source {
    pub(super) fn total(&self) -> Total {
        self.len.map_or(Total::Unknown, Total::Bytes)
    }

    /// Returns a file that can be read more than once.
    ///
    /// # Errors
    /// The pipe carries no RDB file, or there is no room for its copy.
    pub(super) fn into_file(mut self, progress: &Progress) -> anyhow::Result<File> {
        if self.len.is_some() {
            return Ok(self.file);
        }
        let unread = |error: std::io::Error| anyhow::anyhow!("cannot read the input: {}", reason(&error));
        progress.phase("receiving", Total::Unknown);
        let mut buffer = diagnose::read_head(&mut self.file).map_err(unread)?;
        diagnose::check_head(&buffer)?;
        let (mut copy, mut len) = (spool_file()?, buffer.len());
        buffer.resize(len.max(256 << 10), 0);
        while len != 0 {
            copy.write_all(&buffer[..len]).map_err(|error| no_room(&error))?;
            progress.add(0, len as u64);
            len = loop {
                match self.file.read(&mut buffer) {
                    Err(error) if error.kind() == ErrorKind::Interrupted => {}
                    read => break read.map_err(unread)?,
                }
            };
        }
        Ok(copy)
    }
}

/// Creates a temporary file that only this process can reach, and that disappears however the process ends.
///
/// # Errors
/// The folder takes no file.
pub(crate) fn spool_file() -> anyhow::Result<File> {
    let path = spool_folder().join(format!("ringfort-{:016x}.rdb", ringfort_net::system::random()));
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path);
    file.and_then(|file| std::fs::remove_file(&path).map(|()| file)).map_err(|error| no_room(&error))
}

/// The error for a failed write to a [`spool_file`].
pub(crate) fn no_room(error: &std::io::Error) -> anyhow::Error {
    let (folder, reason) = (spool_folder(), reason(error));
    anyhow::anyhow!(
        "cannot copy the input to {}: {reason}; set TMPDIR to a folder with room for it",
        folder.display()
    )
}

fn spool_folder() -> PathBuf {
    let folder = std::env::var_os("TMPDIR").filter(|folder| !folder.is_empty());
    folder.map_or_else(|| PathBuf::from(SPOOL_FOLDER), PathBuf::from)
}
