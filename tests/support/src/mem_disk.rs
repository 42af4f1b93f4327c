//! An in-memory [`Disk`] for tests and the simulator, with seeded crashes and injected failures.
//!
//! The simulated disk is harsher than common file systems, and as harsh as POSIX allows:
//! - After a machine crash, only a prefix of the unsynced data survives. The end of that prefix may be garbled, and
//!   sectors in it may read as zeros, since blocks reach the disk in any order.
//! - Each unsynced creation, rename or removal survives a machine crash or not, independently of the others.
//! - A process crash loses nothing that was written.
//! - Data that a failed sync did not write still reads back, even in later processes, but no later sync writes it
//!   unless it is written again (Rebello et al., *Can Applications Recover from fsync Failures?*, 2020).
//! - Handles from before a crash fail afterwards, because the process that held them is gone.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use ringfort_disk::{Disk, DiskFile};

use crate::Rng;

/// The unit in which unsynced data is torn.
const SECTOR_BYTES: usize = 512;

/// Size of a disk whose capacity has not been set, in bytes.
const CAPACITY_DEFAULT: u64 = 1 << 40;

/// A folder in memory. A clone is another handle to the same folder.
#[derive(Clone, Debug)]
pub struct MemDisk {
    shared: Arc<Mutex<Folder>>,
    generation: u64,
}

/// A file of a [`MemDisk`].
#[derive(Debug)]
struct MemFile {
    shared: Arc<Mutex<Folder>>,
    generation: u64,
    inode: u64,
}

/// Which unsynced data and names survive a machine crash; see [`MemDisk::crash_to`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashImage {
    /// Neither data nor names survive.
    Lost,
    /// Everything survives.
    Kept,
    /// All names survive but no data, so new files are empty.
    Names,
    /// All data survives but no names, so creations, renames and removals are undone.
    Data,
    /// All names survive, and the first half of what was appended to each file.
    Half,
    /// All names and all appended data survive, but the last sector of that data is zeros.
    Zeros,
    /// All data survives, and every second name change, starting with the first.
    OddNames,
    /// All data survives, and every second name change, starting with the second.
    EvenNames,
}

impl CrashImage {
    /// Every crash image.
    pub const ALL: [Self; 8] = [
        Self::Lost,
        Self::Kept,
        Self::Names,
        Self::Data,
        Self::Half,
        Self::Zeros,
        Self::OddNames,
        Self::EvenNames,
    ];

    fn keeps_name(self, change: usize) -> bool {
        match self {
            Self::Lost | Self::Data => false,
            Self::Kept | Self::Names | Self::Half | Self::Zeros => true,
            Self::OddNames => change.is_multiple_of(2),
            Self::EvenNames => !change.is_multiple_of(2),
        }
    }
}

#[derive(Clone, Debug)]
struct Folder {
    /// Number of crashes so far. Handles from an earlier generation fail.
    generation: u64,
    inodes: BTreeMap<u64, Inode>,
    next_inode: u64,
    names: BTreeMap<String, u64>,
    durable_names: BTreeMap<String, u64>,
    /// Name changes since the last sync of the folder, in order.
    unsynced: Vec<NameChange>,
    capacity: u64,
    /// Number of writing or syncing operations until the power fails. `None` means never.
    ops_left: Option<u64>,
    is_off: bool,
    ops: u64,
    fail_next: bool,
    /// Number of syncs that succeed before one fails. `None` means that none fails.
    syncs_left: Option<u64>,
}

#[derive(Clone, Debug, Default)]
struct Inode {
    data: Vec<u8>,
    /// Length of the durable prefix of `data`.
    synced: usize,
    /// The bytes that a failed sync dropped and that no later sync writes. A machine crash leaves zeros there.
    dropped: Range<usize>,
    /// The length up to which zeros follow `data`. They survive every crash, and can be overwritten.
    padded: usize,
    /// The length up to which space was preallocated.
    reserved: u64,
    /// The durable content from before an unsynced truncation, which a crash may bring back.
    before_truncate: Option<Vec<u8>>,
}

#[derive(Clone, Debug)]
enum NameChange {
    Create(String, u64),
    Rename(String, String, u64),
    Remove(String),
}

impl Default for MemDisk {
    fn default() -> Self {
        Self::new()
    }
}

impl MemDisk {
    /// Returns an empty folder.
    #[must_use]
    pub fn new() -> Self {
        let folder = Folder {
            generation: 0,
            inodes: BTreeMap::new(),
            next_inode: 1,
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            unsynced: Vec::new(),
            capacity: CAPACITY_DEFAULT,
            ops_left: None,
            is_off: false,
            ops: 0,
            fail_next: false,
            syncs_left: None,
        };
        Self { shared: Arc::new(Mutex::new(folder)), generation: 0 }
    }

    /// Simulates a process crash. Keeps everything written, invalidates all other handles, and clears all injected
    /// failures.
    pub fn kill(&mut self) {
        let mut folder = self.shared.lock();
        folder.restart();
        self.generation = folder.generation;
    }

    /// Simulates a machine crash. `seed` decides which unsynced data and names are lost or torn, and the rest becomes
    /// durable. Invalidates all other handles and clears all injected failures.
    pub fn crash(&mut self, seed: u64) {
        let mut folder = self.shared.lock();
        folder.lose_unsynced(&mut Rng::new(seed));
        folder.restart();
        self.generation = folder.generation;
    }

    /// Simulates a machine crash like [`Self::crash`], but with a chosen outcome instead of a random one.
    pub fn crash_to(&mut self, image: CrashImage) {
        let mut folder = self.shared.lock();
        let mut change = 0;
        folder.keep_names(|| {
            change += 1;
            image.keeps_name(change - 1)
        });
        for inode in folder.inodes.values_mut() {
            inode.crash_to(image);
        }
        folder.restart();
        self.generation = folder.generation;
    }

    /// Returns an independent copy of the folder, including its unsynced state.
    #[must_use]
    pub fn fork(&self) -> Self {
        let folder = self.shared.lock().clone();
        let generation = folder.generation;
        Self { shared: Arc::new(Mutex::new(folder)), generation }
    }

    /// Returns a new folder with only the durable content of this one, which is the least that a machine crash can
    /// leave.
    #[must_use]
    pub fn synced(&self) -> Self {
        let folder = self.shared.lock();
        let durable = |inode: &Inode| match &inode.before_truncate {
            Some(before) => before.clone(),
            None => inode.data[..inode.synced].to_vec(),
        };
        Self::copy(&folder.durable_names, &folder.inodes, durable)
    }

    /// Returns a new folder with everything written to this one, which is what a process crash leaves.
    #[must_use]
    pub fn written(&self) -> Self {
        let folder = self.shared.lock();
        Self::copy(&folder.names, &folder.inodes, |inode| inode.data.clone())
    }

    fn copy(
        names: &BTreeMap<String, u64>,
        inodes: &BTreeMap<u64, Inode>,
        data: impl Fn(&Inode) -> Vec<u8>,
    ) -> Self {
        let copy = Self::new();
        let mut folder = copy.shared.lock();
        for (name, inode) in names {
            let data = inodes.get(inode).map(&data).unwrap_or_default();
            folder.inodes.insert(*inode, Inode { synced: data.len(), data, ..Inode::default() });
            folder.names.insert(name.clone(), *inode);
            folder.next_inode = folder.next_inode.max(inode + 1);
        }
        let names = folder.names.clone();
        folder.durable_names = names;
        drop(folder);
        copy
    }

    /// Limits the total length of all files. A write beyond the limit stores what fits and fails with
    /// [`io::ErrorKind::StorageFull`]. `None` removes the limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.shared.lock().capacity = bytes.unwrap_or(CAPACITY_DEFAULT);
    }

    /// Returns the length up to which the file `name` has preallocated space.
    #[must_use]
    pub fn reserved_bytes(&self, name: &str) -> u64 {
        let folder = self.shared.lock();
        folder.names.get(name).and_then(|inode| folder.inodes.get(inode)).map_or(0, |inode| inode.reserved)
    }

    /// Returns the total length of all files that have a name. Removed files take no space.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.shared.lock().used()
    }

    /// Fails the next operation that writes or syncs.
    pub fn fail_next(&self) {
        self.shared.lock().fail_next = true;
    }

    /// Fails the next sync of a file or of the folder.
    pub fn fail_next_sync(&self) {
        self.fail_sync_after(0);
    }

    /// Lets `syncs` more syncs succeed, then fails one.
    pub fn fail_sync_after(&self, syncs: u64) {
        self.shared.lock().syncs_left = Some(syncs);
    }

    /// Lets `ops` more writing or syncing operations succeed, then fails all of them until [`Self::kill`] or
    /// [`Self::crash`]. This simulates a crash between any two steps. If the first operation to fail is a write, half
    /// of it is stored.
    pub fn power_off_after(&self, ops: u64) {
        let mut folder = self.shared.lock();
        if !folder.is_off {
            folder.ops_left = Some(ops);
        }
    }

    /// Returns the number of writing or syncing operations attempted so far.
    #[must_use]
    pub fn ops(&self) -> u64 {
        self.shared.lock().ops
    }

    /// Flips the bits of `mask` in one byte of a file, to simulate corruption. Returns `false` if there is no such
    /// byte.
    pub fn flip(&self, name: &str, offset: u64, mask: u8) -> bool {
        let mut folder = self.shared.lock();
        let Some(inode) = folder.names.get(name).copied() else { return false };
        let Some(inode) = folder.inodes.get_mut(&inode) else { return false };
        match usize::try_from(offset).ok().and_then(|offset| inode.data.get_mut(offset)) {
            Some(byte) => {
                *byte ^= mask;
                true
            }
            None => false,
        }
    }

    fn with<T>(&self, f: impl FnOnce(&mut Folder) -> io::Result<T>) -> io::Result<T> {
        let mut folder = self.shared.lock();
        folder.check_generation(self.generation)?;
        f(&mut folder)
    }

    fn file(&self, inode: u64) -> Arc<dyn DiskFile> {
        Arc::new(MemFile { shared: Arc::clone(&self.shared), generation: self.generation, inode })
    }
}

impl Folder {
    fn check_generation(&self, generation: u64) -> io::Result<()> {
        if generation == self.generation {
            Ok(())
        } else {
            Err(io::Error::other("the process that held this handle has crashed"))
        }
    }

    /// Counts one writing or syncing operation, and fails it if an injected failure is due.
    fn start_op(&mut self) -> io::Result<()> {
        self.ops += 1;
        match &mut self.ops_left {
            Some(0) => {
                self.is_off = true;
                return Err(io::Error::other("injected: power is off"));
            }
            Some(left) => *left -= 1,
            None => {}
        }
        if std::mem::take(&mut self.fail_next) {
            return Err(io::Error::other("injected: input/output error"));
        }
        Ok(())
    }

    /// Whether the power fails during the next operation, as opposed to being off already.
    fn is_power_failing(&self) -> bool {
        self.ops_left == Some(0) && !self.is_off
    }

    fn start_sync(&mut self) -> io::Result<()> {
        self.start_op()?;
        self.syncs_left = match self.syncs_left {
            Some(0) => {
                self.syncs_left = None;
                return Err(io::Error::other("injected: sync failed"));
            }
            left => left.map(|left| left - 1),
        };
        Ok(())
    }

    fn used(&self) -> u64 {
        self.names
            .values()
            .filter_map(|inode| self.inodes.get(inode))
            .map(|inode| inode.data.len() as u64)
            .sum()
    }

    fn restart(&mut self) {
        self.generation += 1;
        self.ops_left = None;
        self.is_off = false;
        self.fail_next = false;
        self.syncs_left = None;
        // Free the files without a name, which lived only while the crashed process held them open.
        let named: Vec<u64> = self.names.values().chain(self.durable_names.values()).copied().collect();
        let pending: Vec<u64> = self
            .unsynced
            .iter()
            .filter_map(|change| match change {
                NameChange::Create(_, inode) | NameChange::Rename(_, _, inode) => Some(*inode),
                NameChange::Remove(_) => None,
            })
            .collect();
        self.inodes.retain(|inode, _| named.contains(inode) || pending.contains(inode));
    }

    fn lose_unsynced(&mut self, rng: &mut Rng) {
        self.keep_names(|| rng.index(2) != 0);
        for inode in self.inodes.values_mut() {
            inode.lose_unsynced(rng);
        }
    }

    /// Resets the names to the durable ones, then replays each unsynced change for which `keeps` returns true.
    fn keep_names(&mut self, mut keeps: impl FnMut() -> bool) {
        let mut names = std::mem::take(&mut self.durable_names);
        for change in self.unsynced.drain(..) {
            if !keeps() {
                continue;
            }
            match change {
                NameChange::Create(name, inode) => {
                    names.insert(name, inode);
                }
                NameChange::Rename(from, to, inode) => {
                    names.remove(&from);
                    names.insert(to, inode);
                }
                NameChange::Remove(name) => {
                    names.remove(&name);
                }
            }
        }
        self.durable_names.clone_from(&names);
        self.names = names;
    }
}

impl Inode {
    fn len(&self) -> usize {
        self.data.len().max(self.padded)
    }

    fn lose_dropped(&mut self) {
        let dropped = std::mem::take(&mut self.dropped);
        self.data[dropped].fill(0);
    }

    /// Handles a write of `bytes` that are already at `offset`, so that the next sync stores them after all. Returns
    /// `false` if the file holds other bytes there.
    fn write_again(&mut self, offset: usize, bytes: &[u8]) -> bool {
        let end = offset + bytes.len();
        let is_there = self.data.get(offset..end).is_some_and(|there| there == bytes);
        if is_there && offset <= self.dropped.start {
            self.dropped.start = end.min(self.dropped.end).max(self.dropped.start);
        }
        is_there
    }

    fn cut(&mut self, bytes: usize) {
        self.data.truncate(bytes);
        self.dropped.end = self.dropped.end.min(bytes);
        self.dropped.start = self.dropped.start.min(self.dropped.end);
    }

    fn crash_to(&mut self, image: CrashImage) {
        self.lose_dropped();
        let before = self.before_truncate.take();
        if let Some(before) = before.filter(|_| matches!(image, CrashImage::Lost | CrashImage::Names)) {
            self.data = before;
        } else {
            let unsynced = self.data.len() - self.synced;
            match image {
                CrashImage::Lost | CrashImage::Names => self.data.truncate(self.synced),
                CrashImage::Half => self.data.truncate(self.synced + unsynced / 2),
                CrashImage::Zeros => {
                    let start = self.data.len() - unsynced.min(SECTOR_BYTES);
                    self.data[start..].fill(0);
                }
                CrashImage::Kept | CrashImage::Data | CrashImage::OddNames | CrashImage::EvenNames => {}
            }
        }
        self.synced = self.data.len();
    }

    fn lose_unsynced(&mut self, rng: &mut Rng) {
        self.lose_dropped();
        if let Some(before) = self.before_truncate.take()
            && rng.index(2) == 0
        {
            self.synced = before.len();
            self.data = before;
            return;
        }
        let unsynced = self.data.len() - self.synced;
        // Make keeping all, nothing and a part each likely, so that each case is tested.
        let kept = match rng.index(4) {
            0 => unsynced,
            1 => 0,
            _ => rng.index(unsynced + 1),
        };
        self.data.truncate(self.synced + kept);
        let tail = &mut self.data[self.synced..];
        if rng.index(2) == 0 {
            let garbled = rng.index(tail.len().min(2 * SECTOR_BYTES) + 1);
            let start = tail.len() - garbled;
            let zeros = rng.index(2) == 0;
            for byte in &mut tail[start..] {
                *byte = if zeros { 0 } else { rng.next_u64().to_le_bytes()[0] };
            }
        }
        // Blocks reach the disk in any order, so sometimes one in the middle is missing.
        if rng.index(4) == 0 && !tail.is_empty() {
            let start = rng.index(tail.len());
            let end = (start + SECTOR_BYTES).min(tail.len());
            tail[start..end].fill(0);
        }
        self.synced = self.data.len();
    }
}

impl Disk for MemDisk {
    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.with(|folder| {
            folder.start_op()?;
            let inode = folder.next_inode;
            folder.next_inode += 1;
            folder.inodes.insert(inode, Inode::default());
            folder.names.insert(name.to_owned(), inode);
            folder.unsynced.push(NameChange::Create(name.to_owned(), inode));
            Ok(self.file(inode))
        })
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.with(|folder| match folder.names.get(name) {
            Some(inode) => Ok(self.file(*inode)),
            None => Err(io::ErrorKind::NotFound.into()),
        })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.with(|folder| {
            folder.start_op()?;
            let Some(inode) = folder.names.remove(from) else { return Err(io::ErrorKind::NotFound.into()) };
            folder.names.insert(to.to_owned(), inode);
            folder.unsynced.push(NameChange::Rename(from.to_owned(), to.to_owned(), inode));
            Ok(())
        })
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.with(|folder| {
            folder.start_op()?;
            if folder.names.remove(name).is_none() {
                return Err(io::ErrorKind::NotFound.into());
            }
            folder.unsynced.push(NameChange::Remove(name.to_owned()));
            Ok(())
        })
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.with(|folder| Ok(folder.names.keys().cloned().collect()))
    }

    fn sync_folder(&self) -> io::Result<()> {
        self.with(|folder| {
            folder.start_sync()?;
            folder.durable_names.clone_from(&folder.names);
            folder.unsynced.clear();
            Ok(())
        })
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.with(|folder| Ok(folder.capacity.saturating_sub(folder.used())))
    }
}

impl MemFile {
    fn with<T>(&self, f: impl FnOnce(&mut Folder) -> io::Result<T>) -> io::Result<T> {
        let mut folder = self.shared.lock();
        folder.check_generation(self.generation)?;
        f(&mut folder)
    }
}

impl Folder {
    fn inode(&mut self, inode: u64) -> io::Result<&mut Inode> {
        self.inodes.get_mut(&inode).ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

fn to_usize(offset: u64) -> io::Result<usize> {
    usize::try_from(offset).map_err(|_| io::ErrorKind::InvalidInput.into())
}

impl DiskFile for MemFile {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let offset = to_usize(offset)?;
        self.with(|folder| {
            let is_cut_short = folder.is_power_failing();
            let begun = folder.start_op();
            if begun.is_err() && !is_cut_short {
                return begun;
            }
            let free = folder.capacity.saturating_sub(folder.used());
            let inode = folder.inode(self.inode)?;
            if begun.is_ok() && !bytes.is_empty() && inode.write_again(offset, bytes) {
                return Ok(());
            }
            // The model is append-only: replacing durable bytes with different ones is not modelled, so it is refused.
            if offset < inode.synced || inode.data.len() < offset {
                begun?;
                return Err(io::ErrorKind::InvalidInput.into());
            }
            inode.cut(offset);
            let wanted = if is_cut_short { bytes.len() / 2 } else { bytes.len() };
            let fitting = wanted.min(usize::try_from(free).unwrap_or(usize::MAX));
            inode.data.extend_from_slice(&bytes[..fitting]);
            begun?;
            if fitting < bytes.len() { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
        })
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let offset = to_usize(offset)?;
        self.with(|folder| {
            let inode = folder.inode(self.inode)?;
            if offset.saturating_add(buffer.len()) > inode.len() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let data = inode.data.get(offset..).unwrap_or_default();
            let (stored, padding) = buffer.split_at_mut(buffer.len().min(data.len()));
            stored.copy_from_slice(&data[..stored.len()]);
            padding.fill(0);
            Ok(())
        })
    }

    fn bytes(&self) -> io::Result<u64> {
        self.with(|folder| Ok(folder.inode(self.inode)?.len() as u64))
    }

    fn truncate(&self, bytes: u64) -> io::Result<()> {
        let bytes = to_usize(bytes)?;
        self.with(|folder| {
            folder.start_op()?;
            let inode = folder.inode(self.inode)?;
            if inode.len() < bytes {
                return Err(io::ErrorKind::InvalidInput.into());
            }
            // Padding completes a torn write that ends in zeros.
            inode.data.resize(inode.data.len().max(bytes), 0);
            inode.padded = 0;
            if bytes < inode.synced {
                if inode.before_truncate.is_none() {
                    inode.before_truncate = Some(inode.data[..inode.synced].to_vec());
                }
                inode.synced = bytes;
            }
            inode.cut(bytes);
            Ok(())
        })
    }

    fn reserve(&self, offset: u64, bytes: u64) {
        let _ = self.with(|folder| {
            let inode = folder.inode(self.inode)?;
            inode.reserved = inode.reserved.max(offset + bytes);
            Ok(())
        });
    }

    fn pad(&self, range: Range<u64>) {
        let _ = self.with(|folder| {
            let inode = folder.inode(self.inode)?;
            assert!(inode.data.len() as u64 <= range.start, "padding would overwrite data");
            inode.padded = inode.padded.max(to_usize(range.end)?);
            Ok(())
        });
    }

    fn sync(&self) -> io::Result<()> {
        self.with(|folder| {
            let is_off = folder.is_off || folder.is_power_failing();
            let begun = folder.start_sync();
            let inode = folder.inode(self.inode)?;
            // As on Linux, a failed sync drops the dirty pages: they still read back, but no later sync writes them.
            if begun.is_err() && !is_off {
                let from = if inode.dropped.is_empty() { inode.synced } else { inode.dropped.start };
                inode.dropped = from..inode.data.len();
            }
            begun?;
            inode.synced = if inode.dropped.is_empty() {
                inode.data.len()
            } else {
                inode.dropped.start.max(inode.synced)
            };
            inode.before_truncate = None;
            Ok(())
        })
    }
}
