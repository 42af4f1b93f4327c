//! Reads a file that holds a secret, and refuses one that other users of the machine can open.
//!
//! Kubernetes and Compose mount a secret read-only into one container, with mode 0644 unless told otherwise. Only that
//! container sees the mount, so there the file may be readable by all.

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
/// The permission bit that lets those other users write.
const OTHERS_WRITE: u32 = 0o002;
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
        is_private(metadata.mode(), || is_mounted_secret(&file, &metadata)),
        "{what} {shown} is open to everyone on this machine (mode {:03o}): chmod o-rwx {shown}, and make a new one if \
         somebody else may have read it; in a container, mount it read-only instead",
        metadata.mode() & 0o777
    );
    let mut bytes = Vec::new();
    file.take(bytes_max as u64 + 3).read_to_end(&mut bytes).map_err(unreadable)?;
    Ok(bytes)
}

/// Whether a file's mode is safe for a secret. A read-only mount does not excuse a mode that lets all users write, because
/// they may reach the file by another mount.
fn is_private(mode: u32, is_mounted_secret: impl FnOnce() -> bool) -> bool {
    mode & OTHERS == 0 || (mode & OTHERS_WRITE == 0 && is_mounted_secret())
}

/// Whether this process runs in a container of Docker, Podman or Kubernetes, and not as a service of systemd, which can
/// also run inside a container.
fn is_container(has_variable: impl Fn(&str) -> bool, has_file: impl Fn(&str) -> bool) -> bool {
    !has_variable("INVOCATION_ID")
        && (has_variable("KUBERNETES_SERVICE_HOST")
            || has_file("/.dockerenv")
            || has_file("/run/.containerenv"))
}

/// Whether a file is in a container, on a read-only mount of another file system than `/`. The mount alone proves nothing:
/// systemd's `ProtectSystem=strict` shows nearly every mount as read-only to a service.
fn is_mounted_secret(file: &File, metadata: &Metadata) -> bool {
    is_container(|name| std::env::var_os(name).is_some(), |path| Path::new(path).exists())
        && rustix::fs::fstatvfs(file).is_ok_and(|mount| mount.f_flag.contains(StatVfsMountFlags::RDONLY))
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
    fn only_a_mount_in_a_container_excuses_a_mode_that_lets_all_read() {
        let accepted =
            |is_mounted| [0o600, 0o440, 0o644, 0o666, 0o602].map(|mode| is_private(mode, || is_mounted));
        assert_eq!(accepted(false), [true, true, false, false, false]);
        assert_eq!(accepted(true), [true, true, true, false, false]);
        let with = |signs: &[&str]| is_container(|name| signs.contains(&name), |path| signs.contains(&path));
        assert!(!with(&[]));
        for sign in ["/.dockerenv", "/run/.containerenv", "KUBERNETES_SERVICE_HOST"] {
            assert!(with(&[sign]) && !with(&[sign, "INVOCATION_ID"]), "{sign}");
        }
    }

    #[test]
    fn a_file_of_another_group_gets_the_cure_for_each_platform() {
        let folder = ringfort_testing::TempFolder::new();
        let path = folder.write("secret", "x");
        let cure = |mode| {
            fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            how_to_share(&path, &path.metadata().unwrap())
        };
        let (shared, private) = (cure(0o440), cure(0o400));
        let (own, files) = (getegid().as_raw(), path.metadata().unwrap().gid());
        assert!(shared.contains(&format!("chgrp {own} {} && chmod g+r", path.display())), "{shared}");
        assert!(shared.contains(&format!("securityContext.fsGroup: {own};")), "{shared}");
        assert!(shared.ends_with(&format!("group_add: [\"{files}\"]")), "{shared}");
        assert!(private.ends_with("do that to the file on the host"), "a group that cannot read is no cure");
    }
}
