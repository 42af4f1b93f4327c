//! A feed's folder. Beside the backlog it has a lock, the socket for `--cut-over`, and the id of the feed's cluster.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::path::Path;

use anyhow::Context as _;
use ringfort_engine::files::{self, PathContext as _, ReplaceOptions};
use ringfort_engine::log::FsDisk;
use ringfort_toolkit::access::find::description;
use ringfort_wire::ClusterMap;

const LOCK: &str = "feed.lock";
const SOCKET: &str = "feed.sock";
/// The ids of the cluster and of the feed, in hexadecimal.
const IDENTITY: &str = "feed.id";
/// The name of a file for the moment between its creation and its renaming or removal.
const TEMPORARY: &str = "feed.tmp";

/// A folder that this process has locked.
pub(super) struct Folder {
    pub(super) disk: FsDisk,
    _lock: File,
}

impl Folder {
    /// Creates or locks the folder, and binds its socket. No other thread may use a relative path meanwhile.
    pub(super) fn open(path: &Path) -> anyhow::Result<(Self, UnixListener)> {
        // The folder's mode changes below, which must not happen to one that has another use.
        if path.is_dir() && !path.join(LOCK).exists() {
            let others = files::list(path, |name| name != "lost+found")?;
            anyhow::ensure!(
                others.is_empty(),
                "{} has other files: give the feed a folder of its own",
                path.display()
            );
        }
        let disk = FsDisk::open(path)?;
        fs::set_permissions(path, fs::Permissions::from_mode(0o700)).at("restrict", path)?;
        let lock = files::lock(&path.join(LOCK)).at("create", &path.join(LOCK))?;
        let Ok(lock) = lock else { anyhow::bail!("another feed runs in {}", path.display()) };
        let is_left =
            |name: &str| name == SOCKET || name.starts_with("backlog-") && name.ends_with(".removed");
        files::list(path, is_left)?.iter().try_for_each(|name| files::remove_if_present(&path.join(name)))?;
        let listener = at_socket(path, |socket| UnixListener::bind(socket)).at("bind a socket in", path)?;
        Ok((Self { disk, _lock: lock }, listener))
    }

    /// Ties the folder to a cluster, and returns the number by which the nodes know the feed.
    ///
    /// # Errors
    /// Also if the folder has served another cluster. Its replicas would lose their data to a copy of this one.
    pub(super) fn claim(&self, map: &ClusterMap) -> anyhow::Result<u64> {
        let folder = self.disk.folder();
        let (path, cluster) = (folder.join(IDENTITY), format!("{:032x}", map.cluster_id));
        if let Some(bytes) = files::read_if_present(&path)? {
            let ids = str::from_utf8(&bytes).ok().and_then(|text| text.trim_end().split_once(' '));
            let ids = ids.and_then(|(cluster, feed)| Some((cluster, u64::from_str_radix(feed, 16).ok()?)));
            let (served, number) =
                ids.with_context(|| format!("{} is damaged: empty its folder", path.display()))?;
            anyhow::ensure!(
                served == cluster,
                "{} has served another cluster than {}, or this one before a recovery: empty the folder only if the \
                 replicas should replace all their data by a copy of this cluster",
                folder.display(),
                description()
            );
            return Ok(number);
        }
        let number = ringfort_net::system::random();
        // A backlog without the identity may be that of any cluster.
        for name in files::list(folder, |name| name.starts_with("backlog-"))? {
            files::remove_if_present(&folder.join(name))?;
        }
        let ids = format!("{cluster} {number:016x}\n");
        files::replace(&path, &folder.join(TEMPORARY), ids.as_bytes(), ReplaceOptions::default())?;
        Ok(number)
    }

    /// Creates a file without a name, so that even a killed process leaves nothing.
    pub(super) fn create_unnamed(&self) -> io::Result<File> {
        let path = self.disk.folder().join(TEMPORARY);
        let file = files::private().read(true).create(true).truncate(true).open(&path);
        file.at("create", &path).and_then(|file| files::remove_if_present(&path).map(|()| file))
    }
}

/// Connects to the feed that runs in `folder`.
pub(super) fn connect(folder: &Path) -> io::Result<UnixStream> {
    at_socket(folder, |socket| UnixStream::connect(socket))
}

/// The path of a socket has at most about 100 bytes, so a longer one is reached from within its folder.
fn at_socket<T>(folder: &Path, open: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    let path = folder.join(SOCKET);
    if SocketAddr::from_pathname(&path).is_ok() {
        return open(&path);
    }
    let before = std::env::current_dir()?;
    std::env::set_current_dir(folder)?;
    let opened = open(Path::new(SOCKET));
    std::env::set_current_dir(before).and(opened)
}
