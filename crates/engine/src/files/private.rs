//! Keeps other users of the machine out of Ringfort's files, which hold the keys and the passwords.
//!
//! Each file and folder gets its mode when it is created, because the folder above it may be open to all, as the top of a
//! volume usually is.

use std::fs::{self, DirBuilder, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

use super::{PathContext as _, list};

/// The permission bits of the group and of other users.
const OTHERS: u32 = 0o077;

/// Options for writing to a file, which only its owner can open if they create it.
pub fn private() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).mode(0o600);
    options
}

/// Creates a folder and its missing parents, which only their owner can enter. Those that exist stay as they are.
pub fn create_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Takes all rights of other users from the entries of `folder` that `is_ours` accepts, and from everything in them. Older
/// versions left the modes to the umask, and so does a copy.
///
/// A failure is only logged, because some file systems have no modes.
pub fn make_private(folder: &Path, is_ours: impl Fn(&str) -> bool) {
    if let Err(error) = restrict_entries(folder, &is_ours) {
        ringfort_net::event!(WARN, %error, "other users of this machine may be able to read the data");
    }
}

/// Goes on after an error, and returns the first.
fn restrict_entries(folder: &Path, is_ours: &dyn Fn(&str) -> bool) -> io::Result<()> {
    let mut outcome = Ok(());
    for name in list(folder, is_ours)? {
        let restricted = restrict(&folder.join(name));
        // An obsolete file may be deleted meanwhile.
        if !restricted.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
            outcome = outcome.and(restricted);
        }
    }
    outcome
}

fn restrict(path: &Path) -> io::Result<()> {
    let metadata = path.symlink_metadata().at("examine", path)?;
    // A link may lead to anything, which is not ours to change.
    if metadata.is_symlink() {
        return Ok(());
    }
    let mode = metadata.permissions().mode();
    let restricted = match mode & OTHERS {
        0 => Ok(()),
        _ => fs::set_permissions(path, Permissions::from_mode(mode & !OTHERS)).at("restrict", path),
    };
    // The top of a mounted volume and its `lost+found` belong to root. It is enough that the files are private.
    let is_folder_of_root = metadata.is_dir() && metadata.uid() == 0;
    // The entries are restricted even if their folder could not be.
    let entries = if metadata.is_dir() { restrict_entries(path, &|_| true) } else { Ok(()) };
    if is_folder_of_root { Ok(()) } else { restricted.and(entries) }
}
