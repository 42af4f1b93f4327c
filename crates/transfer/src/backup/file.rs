//! The output of a backup: a file that gets its name only when it is complete and synced, or a stream.

use std::fs::{self, File};
use std::io::{self, IsTerminal as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use ringfort_cluster::config::reason;
use ringfort_engine::files::{self, folder_of};

use crate::platform;
use crate::summed_file::SummedFile;

/// Bytes after which the file is synced. One sync of gigabytes at the end would hold up the logs of nodes on the same
/// disk.
const SYNC_BYTES: u64 = 32 << 20;

/// An RDB file that is being written. Dropping it before [`RdbFile::finish`] leaves nothing behind, except in a stream.
pub(super) struct RdbFile {
    pub(super) out: SummedFile,
    /// The file's name in messages.
    pub(super) name: String,
    pub(super) is_stdout: bool,
    /// Set if a single server writes the file, and so marks it as its own.
    pub(super) save: Option<ServerSave>,
    /// `None` for standard output, a pipe or a device.
    paths: Option<Paths>,
}

/// How the file of a single server differs from a backup.
pub struct ServerSave {
    /// The server whose place Ringfort has taken, such as `Valkey 9.1.0`.
    pub origin: String,
    /// Called once no further write can reach the file.
    pub cut_taken: Box<dyn Fn() + Send>,
}

struct Paths {
    target: PathBuf,
    /// The name from which the file is renamed.
    temporary: PathBuf,
    /// Whether the file has that name. Where the file system allows it, the file has none until it is complete, so that
    /// even a killed process leaves nothing.
    is_named: bool,
}

impl RdbFile {
    /// Starts the file `path`, or with `-` writes to standard output.
    ///
    /// # Errors
    /// The file cannot be created, or would go to a terminal.
    pub(super) fn create(path: &Path) -> anyhow::Result<Self> {
        let is_dash = path == Path::new("-");
        let name = if is_dash { "standard output".to_owned() } else { path.display().to_string() };
        let stdout = io::stdout().as_fd().try_clone_to_owned().map(File::from);
        let identity = |metadata: fs::Metadata| (metadata.dev(), metadata.ino());
        let of_stdout = stdout.as_ref().ok().and_then(|file| file.metadata().ok()).map(identity);
        // A name such as /dev/stdout must not get text either.
        let is_stdout =
            is_dash || fs::metadata(path).is_ok_and(|metadata| Some(identity(metadata)) == of_stdout);
        let opened = if is_stdout { stdout.map(|file| (file, None)) } else { open(path) };
        let (file, paths) =
            opened.map_err(|error| anyhow::anyhow!("cannot write {name}: {}", reason(&error)))?;
        anyhow::ensure!(!file.is_terminal(), "a backup is binary: name a file, or pipe it to a program");
        let out = SummedFile::new(file, paths.is_some().then_some(SYNC_BYTES));
        Ok(Self { out, name, is_stdout, save: None, paths })
    }

    /// Whether what has been written can be dropped, unlike in a stream.
    pub(super) fn can_start_again(&self) -> bool {
        self.paths.is_some()
    }

    /// Writes the end and the checksum, syncs the file and gives it its name. Returns its size.
    ///
    /// # Errors
    /// One of those steps has failed.
    pub(super) fn finish(mut self) -> io::Result<u64> {
        self.out.end()?;
        // Sync before the rename: otherwise a crash could replace the previous backup by an incomplete one.
        if self.out.file.metadata()?.is_file() {
            self.out.file.sync_all()?;
        }
        if let Some(paths) = &mut self.paths {
            if !paths.is_named {
                platform::link_unnamed(&self.out.file, &paths.temporary)?;
                paths.is_named = true;
            }
            files::rename_durably(&paths.temporary, &paths.target).map_err(files::cause)?;
            paths.is_named = false;
        }
        Ok(self.out.bytes)
    }
}

impl Drop for Paths {
    fn drop(&mut self) {
        if self.is_named {
            // The backup is failing with another error already.
            let _ = fs::remove_file(&self.temporary);
        }
    }
}

fn open(path: &Path) -> io::Result<(File, Option<Paths>)> {
    // A rename would replace a pipe or device. Opening a folder fails, with the right message.
    if fs::metadata(path).is_ok_and(|metadata| !metadata.is_file())
        || path.as_os_str().as_encoded_bytes().ends_with(b"/")
    {
        return Ok((File::options().write(true).open(path)?, None));
    }
    // A symbolic link stays, and its target is replaced.
    let target = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let number = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
    let temporary = folder_of(&target).join(format!(".ringfort-backup-{number:016x}"));
    let mut options = File::options();
    options.write(true).mode(0o600);
    let (file, is_named) = match platform::create_unnamed(folder_of(&target), &options) {
        Some(file) => (file, false),
        None => (options.create_new(true).open(&temporary)?, true),
    };
    Ok((file, Some(Paths { target, temporary, is_named })))
}
