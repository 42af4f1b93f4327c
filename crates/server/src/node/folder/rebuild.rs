//! `ringfort node --rebuild`: moves a node's own files into the subfolder `damaged-ID`, so that it starts empty and is seeded
//! from the other nodes. Foreign entries stay where they are ([`layout`]).
//!
//! A node must never run on only some of its files, because it would have forgotten votes and acknowledged entries.
//! Hence these steps:
//!
//! 1. Rename `node.json` to `rebuilding.json`, durably. From here on every start finishes the rebuild before it does anything else.
//! 2. Move the other files. An entry that cannot be moved, for example because it is on another volume, is renamed in
//!    place with the suffix `.damaged-ID`.
//! 3. Move `rebuilding.json` too, as `node.json`.
//!
//! If an entry can be neither moved nor renamed, all steps are undone.

use super::lock;
use anyhow::Context as _;
use ringfort_cluster::meta::replace::can_lose;
use ringfort_engine::files::{self, PathContext as _};
use ringfort_engine::folder::kept::KeptFiles;
use ringfort_engine::folder::layout::{
    self, DAMAGED_UNKNOWN, LOCK_FILE, MAP_FILE, NODE_FILE, is_damaged_name,
};
use ringfort_engine::folder::{Identity, checksum, read_map};
use ringfort_engine::log::names::is_log_file;
use ringfort_net::event;
use ringfort_ordered::{OrderedSet, sort};
use ringfort_ring::NodeId;
use rustix::fs::Access;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The name of `node.json` while the other files are moved.
const MARKER_FILE: &str = "rebuilding.json";

/// Sets the data of `node` aside, and removes the data that an earlier rebuild has set aside.
///
/// # Errors
/// A group might lose its majority without this folder, or a file operation failed. Nothing has been moved in that
/// case.
pub(in crate::node) fn set_aside(folder: &Path, node: &NodeId) -> anyhow::Result<()> {
    if !exists(folder)? || !(exists(&folder.join(NODE_FILE))? || has_orphaned_logs(folder)?) {
        return Ok(());
    }
    let _lock = lock(folder)?;
    if exists(&folder.join(MARKER_FILE))? {
        return finish_interrupted(folder);
    }
    let map = read_map(folder).context(
        "it is not known whether the others can do without this data folder, so it is not set aside: unless its cluster needs \
         another version of Ringfort, copy the file cluster.json from another node's folder, and try again",
    )?;
    anyhow::ensure!(
        map.is_none_or(|map| can_lose(&map, node)),
        "the data folder {} holds replicas without which their groups have no majority, so it is not set aside: restore the \
         disk, or remove the folder by hand and see `ringfort recover`",
        folder.display()
    );
    let aside = move_files(folder)?;
    event!(WARN, %node, folder = %aside.display(), "the data folder was set aside; this node is seeded from the others");
    Ok(())
}

/// Moves the node's files, and returns the subfolder that holds them. The caller holds the folder's lock.
pub(super) fn move_files(folder: &Path) -> anyhow::Result<PathBuf> {
    Rebuild::new(folder, NODE_FILE).run()
}

/// Finishes a rebuild that a crash has interrupted, if there is one. The caller holds the folder's lock.
pub(super) fn finish_interrupted(folder: &Path) -> anyhow::Result<()> {
    if exists(&folder.join(MARKER_FILE))? {
        let aside = Rebuild::new(folder, MARKER_FILE).run()?;
        event!(WARN, folder = %aside.display(), "an interrupted --rebuild was finished; this node is seeded from the others");
    }
    Ok(())
}

/// Deletes the data of a node that has left its cluster, and the folder itself unless foreign entries remain in it.
///
/// # Errors
/// The folder is in use, or a file operation failed.
pub fn delete_data(folder: &Path) -> anyhow::Result<()> {
    let _lock = lock(folder)?;
    let identity_file = if exists(&folder.join(MARKER_FILE))? { MARKER_FILE } else { NODE_FILE };
    // Move the files aside first, so that a crash never leaves only some of them in use.
    Rebuild::new(folder, identity_file).run()?;
    remove_damaged(folder, None)?;
    KeptFiles::paths(folder)?.iter().try_for_each(|path| KeptFiles::remove(path))?;
    files::remove_if_present(&folder.join(LOCK_FILE))?;
    layout::remove_if_empty(folder);
    Ok(())
}

/// Whether a folder without `node.json` holds logs that a new node would use or remove.
pub(super) fn has_orphaned_logs(folder: &Path) -> io::Result<bool> {
    let has_logs =
        |generation| layout::has_logs(&layout::generation_path(folder, generation)).unwrap_or(false);
    Ok(layout::generations(folder, Some(1))?.into_iter().any(has_logs))
}

/// A rebuild in progress, with the renames that it would have to undo.
struct Rebuild<'a> {
    folder: &'a Path,
    /// The subfolder's name, `damaged-ID`.
    name: String,
    /// The valid generation of logs; `None` if `node.json` is unreadable.
    generation: Option<u32>,
    /// The renames so far, oldest first.
    renames: Vec<Rename>,
}

struct Rename {
    from: PathBuf,
    to: PathBuf,
}

impl<'a> Rebuild<'a> {
    fn new(folder: &'a Path, identity_file: &str) -> Self {
        let read =
            checksum::read(&folder.join(identity_file), "", |json| serde_json::from_slice::<Identity>(json));
        let identity = read.ok().flatten();
        let name = identity.as_ref().map(|identity| format!("damaged-{}", identity.store_id));
        Self {
            folder,
            // A damaged store id could be any text, even a path.
            name: name.filter(|name| is_damaged_name(name)).unwrap_or_else(|| DAMAGED_UNKNOWN.to_owned()),
            generation: identity.map(|identity| identity.generation),
            renames: Vec::new(),
        }
    }

    /// Moves the node's files, and returns the subfolder that holds them.
    fn run(mut self) -> anyhow::Result<PathBuf> {
        let (shown, is_resumed) = (self.folder.display(), exists(&self.folder.join(MARKER_FILE))?);
        if !is_resumed {
            // Remove earlier rebuilds first, which frees space on a full disk. Keep the subfolder of this same store,
            // because version 0.2.0 may have moved some of its files there.
            let kept = Some(self.name.as_str()).filter(|&name| name != DAMAGED_UNKNOWN);
            if let Err(error) = remove_damaged(self.folder, kept) {
                event!(WARN, %error, "the data that an earlier --rebuild set aside is not removed: delete it by hand");
            }
        }
        if let Err(error) = self.move_all(is_resumed) {
            let is_undone = self.undo().is_ok() && !exists(&self.folder.join(MARKER_FILE))?;
            let outcome = if is_undone { "nothing was moved" } else { "the next start tries to finish that" };
            return Err(error).context(format!("the data folder {shown} cannot be set aside; {outcome}"));
        }
        files::sync(self.folder)?;
        Ok(self.folder.join(&self.name))
    }

    fn move_all(&mut self, is_resumed: bool) -> io::Result<()> {
        let (node_file, marker) = (self.folder.join(NODE_FILE), self.folder.join(MARKER_FILE));
        if exists(&node_file)? {
            self.rename(&node_file, marker.clone()).at("rename", &node_file)?;
        } else if !is_resumed {
            files::private().create(true).truncate(true).open(&marker).at("create", &marker)?;
        }
        // The marker must be durable before any other file moves.
        files::sync(self.folder)?;
        let mut emptied = Vec::new();
        for generation in layout::generations(self.folder, self.generation)? {
            self.move_generation(&layout::generation_path(self.folder, generation), &mut emptied)?;
        }
        let mut state_files = layout::paths(self.folder, layout::is_state_file)?;
        // Move the map last, because `ringfort up` takes it as the sign that the folder still holds data.
        sort::by_key(&mut state_files, |file| file.ends_with(MAP_FILE));
        state_files.iter().try_for_each(|file| self.move_entry(file, file))?;
        // Move the marker only once all other renames are durable.
        self.sync_renames()?;
        self.move_entry(&marker, &node_file)?;
        emptied.iter().for_each(|folder| layout::remove_if_empty(folder));
        Ok(())
    }

    /// Moves the files of a generation, and adds the folders that may be empty now to `emptied`, inner ones first.
    fn move_generation(&mut self, generation: &Path, emptied: &mut Vec<PathBuf>) -> io::Result<()> {
        let workers = self.list_or_move(generation, layout::workers)?;
        for worker in workers {
            for file in self.list_or_move(&worker, layout::log_files)? {
                self.move_entry(&file, &file)?;
            }
            emptied.push(worker);
        }
        emptied.push(generation.to_owned());
        Ok(())
    }

    /// Lists one of our folders. A folder that cannot be listed or changed is of no use to the new logs either, so it is moved as
    /// a whole.
    fn list_or_move(
        &mut self,
        folder: &Path,
        list: fn(&Path) -> io::Result<Vec<PathBuf>>,
    ) -> io::Result<Vec<PathBuf>> {
        if !folder.is_dir() {
            return Ok(Vec::new());
        }
        match list(folder) {
            Ok(entries) if rustix::fs::access(folder, Access::WRITE_OK | Access::EXEC_OK).is_ok() => {
                Ok(entries)
            }
            _ => self.move_entry(folder, folder).map(|()| Vec::new()),
        }
    }

    /// Moves `entry` to the place in the subfolder that corresponds to `original`, or else renames it in its own folder.
    fn move_entry(&mut self, entry: &Path, original: &Path) -> io::Result<()> {
        let target =
            self.folder.join(&self.name).join(original.strip_prefix(self.folder).unwrap_or(original));
        // Only the owner may read the subfolder, because the log contains the cluster's password.
        let make_parent = |parent| fs::DirBuilder::new().recursive(true).mode(0o700).create(parent);
        let moved = target.parent().map_or(Ok(()), make_parent).and_then(|()| self.rename(entry, target));
        let Err(error) = moved else { return Ok(()) };
        let renamed = original.with_added_extension(&self.name);
        self.rename(entry, renamed.clone()).at("move or rename", entry)?;
        event!(WARN, path = %renamed.display(), %error, "this entry could not be moved, so it was renamed in its place");
        Ok(())
    }

    fn rename(&mut self, from: &Path, to: PathBuf) -> io::Result<()> {
        fs::rename(from, &to)?;
        self.renames.push(Rename { from: from.to_owned(), to });
        Ok(())
    }

    fn sync_renames(&self) -> io::Result<()> {
        let paths = self.renames.iter().flat_map(|rename| [&rename.from, &rename.to]);
        let folders: OrderedSet<&Path> = paths.filter_map(|path| path.parent()).collect();
        folders.into_iter().try_for_each(files::sync)
    }

    fn undo(&self) -> io::Result<()> {
        for Rename { from, to } in self.renames.iter().rev() {
            if to.ends_with(MARKER_FILE) {
                // Restore `node.json` only once all other files are durably back.
                self.sync_renames()?;
            }
            fs::rename(to, from)?;
        }
        files::sync(self.folder)
    }
}

/// Removes the files that rebuilds have set aside, except the subfolder `kept`.
pub(super) fn remove_damaged(folder: &Path, kept: Option<&str>) -> io::Result<()> {
    let subfolders = layout::paths(folder, |name| is_damaged_name(name) && Some(name) != kept)?;
    for subfolder in subfolders.iter().filter(|subfolder| layout::is_real_folder(subfolder)) {
        for generation in layout::generations(subfolder, None)? {
            layout::remove_generation(&layout::generation_path(subfolder, generation))?;
        }
        layout::paths(subfolder, layout::is_state_file)?
            .iter()
            .try_for_each(|file| files::remove_if_present(file))?;
        layout::remove_if_empty(subfolder);
    }
    let is_renamed = |name: &str| {
        name.rsplit_once('.').is_some_and(|(before, ending)| is_log_file(before) && is_damaged_name(ending))
    };
    for generation in layout::generations(folder, None)? {
        for worker in layout::workers(&layout::generation_path(folder, generation)).unwrap_or_default() {
            let renamed = layout::paths(&worker, is_renamed).unwrap_or_default();
            renamed.iter().try_for_each(|file| files::remove_if_present(file))?;
        }
    }
    Ok(())
}

/// Whether there is an entry of this name, even a broken symbolic link.
fn exists(path: &Path) -> io::Result<bool> {
    match path.symlink_metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        examined => examined.map(|_| true).at("examine", path),
    }
}
