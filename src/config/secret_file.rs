//! Reads a file that holds a secret, and refuses one that other users of the machine can open.
//!
//! Kubernetes and Compose mount a secret read-only into one container, with mode 0644 unless told otherwise. Only that
//! container sees the mount, so there the mode does not matter.

use super::reason;
use anyhow::anyhow;
use rustix::fs::StatVfsMountFlags;
use rustix::process::{getegid, geteuid};
use std::fs::{File, Metadata};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// The permission bits for users other than the owner and the group.
const OTHERS: u32 = 0o007;
/// The permission bit that lets the group read.
const GROUP_READ: u32 = 0o040;

/// Reads the file of a secret. Errors call it `what`, such as "the peer secret", and name the config `key`.
///
/// Returns at most `bytes_max` + 3 bytes: the secret, a CRLF and one more, so that the caller can refuse a longer secret
/// instead of using a truncated one.
///
/// # Errors
/// The file is unreadable, or open to all users. The message says what to do.
pub(crate) fn read(path: &Path, what: &str, key: &str, bytes_max: usize) -> anyhow::Result<Vec<u8>> {
    let shown = path.display();
    let unreadable = |error: io::Error| {
        let is_denied = error.kind() == io::ErrorKind::PermissionDenied;
        let cure = path.metadata().ok().filter(|_| is_denied).map(|file| how_to_share(path, &file));
        anyhow!("{what} {shown} ({key}) cannot be read: {}{}", reason(&error), cure.unwrap_or_default())
    };
    let file = File::open(path).map_err(unreadable)?;
    let metadata = file.metadata().map_err(unreadable)?;
    anyhow::ensure!(
        metadata.mode() & OTHERS == 0 || is_mounted_secret(&file, &metadata),
        "{what} {shown} is open to everyone on this machine (mode {:03o}): chmod o-rwx {shown}, and make a new one if \
         somebody else may have read it; in a container, mount it read-only instead",
        metadata.mode() & 0o777
    );
    let mut bytes = Vec::new();
    file.take(bytes_max as u64 + 3).read_to_end(&mut bytes).map_err(unreadable)?;
    Ok(bytes)
}

/// Whether a file is on a read-only mount of another file system than `/`. Being read-only is not enough: systemd's
/// `ProtectSystem` shows all of `/etc` that way to a service.
fn is_mounted_secret(file: &File, metadata: &Metadata) -> bool {
    rustix::fs::fstatvfs(file).is_ok_and(|mount| mount.f_flag.contains(StatVfsMountFlags::RDONLY))
        && std::fs::metadata("/").is_ok_and(|root| root.dev() != metadata.dev())
}

/// Says how to let this process read a file whose mode keeps it out, as the continuation of an error.
fn how_to_share(path: &Path, file: &Metadata) -> String {
    let (shown, group) = (path.display(), getegid().as_raw());
    let in_compose = match file.mode() & GROUP_READ {
        0 => "do that to the file on the host".to_owned(),
        _ => format!("set group_add: [\"{}\"]", file.gid()),
    };
    format!(
        "; it belongs to {}:{} with mode {:03o}, and this process runs as {}:{group}: chgrp {group} {shown} && chmod g+r \
         {shown}; in Kubernetes, set the pod's securityContext.fsGroup: {group}; in Compose, {in_compose}",
        file.uid(),
        file.gid(),
        file.mode() & 0o777,
        geteuid().as_raw()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn a_file_of_another_group_gets_the_cure_for_each_platform() {
        let path = std::env::temp_dir().join(format!("ringfort-secret-file-{}", std::process::id()));
        fs::write(&path, "x").unwrap();
        let cure = |mode| {
            fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            how_to_share(&path, &path.metadata().unwrap())
        };
        let (shared, private) = (cure(0o440), cure(0o400));
        let (own, files) = (getegid().as_raw(), path.metadata().unwrap().gid());
        fs::remove_file(&path).unwrap();
        assert!(shared.contains(&format!("chgrp {own} {} && chmod g+r", path.display())), "{shared}");
        assert!(shared.contains(&format!("securityContext.fsGroup: {own};")), "{shared}");
        assert!(shared.ends_with(&format!("group_add: [\"{files}\"]")), "{shared}");
        assert!(private.ends_with("do that to the file on the host"), "a group that cannot read is no cure");
    }
}
