//! `ringfort backup --data-dir` writes the partitions in a stopped node's data folder, and says what may be missing.

mod events;
mod until;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringfort_cluster::meta::partitions_named;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::files::folder_of;
use ringfort_engine::folder::StoppedFolder;
use ringfort_engine::log::{Identity, LastStop, Standing, stored_id};
use ringfort_engine::shard::backup::{
    FileError, ReplayError, StoredCut, StoredLog, StoredPartitions, StoredReplica,
};
use ringfort_ordered::sort;
use ringfort_resp::level;
use ringfort_resp::reply::Value;
use ringfort_toolkit::status::following::databases_named;
use ringfort_toolkit::terminal::output::grouped;
use ringfort_toolkit::terminal::progress::{Progress, Total};
use ringfort_toolkit::terminal::time;
use ringfort_toolkit::{process, settings, users};
use ringfort_wire::{ClusterMap, GroupId};
use serde_json::json;

use super::file::RdbFile;
use super::writer::{Head, Server, Writer, Written};

/// The difference between the clocks of two nodes that is allowed for; see [`StoredPartitions::cut`].
const CLOCK_SKEW_MS: u64 = 1_000;
/// Up to this feature level, a node may be too old to record that the last entry of a log is committed.
const LAST_LEVEL_WITHOUT_COMMIT_RECORDS: u16 = level::BOUNDS;

#[derive(Debug, clap::Args)]
pub(super) struct FolderArgs {
    /// Read this data folder of a stopped node, instead of a running cluster; with --until it may be repeated
    #[arg(long, value_name = "DIR", conflicts_with_all = ["config", "at"])]
    pub(super) data_dir: Vec<PathBuf>,
    /// Write the data as it was at this time, such as 2027-01-31T03:15:00Z or 10m for ten minutes ago. The time that
    /// `ringfort events` prints for a flush means just before that flush
    #[arg(long, value_name = "TIME", requires = "data_dir", conflicts_with_all = ["config", "at"])]
    #[arg(value_parser = |text: &str| time::parse(text, SystemClock.now().wall_ms))]
    until: Option<u64>,
    /// Write the file although the folder lacks partitions, or parts of a restore or of transactions
    #[arg(long, requires = "data_dir", conflicts_with_all = ["config", "at"])]
    accept_loss: bool,
    /// Has no effect: the last logged writes are always applied
    #[arg(long, requires = "data_dir", conflicts_with_all = ["config", "at"])]
    whole_log: bool,
}

/// The files of a stopped node, and the losses that reading them has shown.
struct Reader<'a> {
    folder: &'a StoppedFolder,
    /// By worker.
    logs: &'a [Result<StoredLog, FileError>],
    progress: &'a Progress,
    /// The newest known map with the partitions that the node ran.
    map: ClusterMap,
    /// Each loss that needs `--accept-loss`.
    losses: Vec<String>,
}

/// What is written to the file.
struct Content<'a> {
    partitions: StoredPartitions<'a>,
    cut: StoredCut,
    /// Has the functions, users and settings.
    map: ClusterMap,
}

impl FolderArgs {
    /// Refuses a file within the data folder, where it might replace one of the node's.
    pub(super) fn check_output(&self, file: &Path) -> anyhow::Result<()> {
        let mut folders = self.data_dir.iter().filter_map(|folder| folder.canonicalize().ok());
        let place = file.canonicalize().or_else(|_| folder_of(file).canonicalize());
        anyhow::ensure!(
            file == Path::new("-")
                || !place.is_ok_and(|place| folders.any(|folder| place.starts_with(folder))),
            "{} is within the data folder, which a backup does not change: name a file elsewhere",
            file.display()
        );
        Ok(())
    }

    /// Opens the data folders. With `--until`, each is followed by the files that it has kept from before flushes.
    fn open(&self) -> anyhow::Result<Vec<StoppedFolder>> {
        anyhow::ensure!(
            self.data_dir.len() == 1 || self.until.is_some(),
            "several data folders need --until"
        );
        let mut folders: Vec<StoppedFolder> = Vec::new();
        for path in &self.data_dir {
            anyhow::ensure!(
                !ringfort_engine::folder::is_half_loaded(path),
                "the server of {} has not finished loading the files of Redis, which still have all data",
                path.display()
            );
            let folder = StoppedFolder::open(path)?;
            anyhow::ensure!(
                folders.iter().all(|other| other.map.cluster_id == folder.map.cluster_id),
                "{} belongs to another cluster than the first folder",
                path.display()
            );
            let kept = if self.until.is_some() { folder.before_flushes(path)? } else { Vec::new() };
            folders.extend([folder].into_iter().chain(kept));
        }
        Ok(folders)
    }
}

/// Writes the data folders of `args`, which names at least one, to `file`.
///
/// # Errors
/// The folder is in use or unreadable, or lacks data whose loss is not accepted.
pub(super) fn back_up(
    args: &FolderArgs,
    file: RdbFile,
    server: Server,
    progress: &Progress,
) -> anyhow::Result<Written> {
    // Every segment stays open.
    process::raise_open_files();
    let folders = args.open()?;
    super::lower_priority();
    progress.phase("preparing", Total::Unknown);
    let open_logs = |folder: &StoppedFolder| {
        folder.disks.iter().map(|disk| StoredLog::open(Arc::new(disk.clone()), folder.last_stop)).collect()
    };
    let logs: Vec<Vec<_>> = folders.iter().map(open_logs).collect();
    let mut readers: Vec<_> =
        folders.iter().zip(&logs).map(|(folder, logs)| Reader::new(folder, logs, progress)).collect();
    let Content { partitions, cut, map } = match args.until {
        Some(until_ms) => until::read(&readers, until_ms, args)?,
        None => readers[0].read_last(args)?,
    };

    let map = &map;
    let head = Head {
        map,
        at_ms: args.until.unwrap_or_else(|| partitions.end_ms()),
        has_expiring_fields: partitions.has_expiring_fields(&cut)?,
        libraries: map.functions().libraries.iter().map(|library| library.code.to_vec()).collect(),
        users: (map.feature_level >= level::USERS).then(|| acl_file(map)).transpose()?,
        settings: Some(settings::of_map(map)),
    };
    let mut writer = Writer::begin(file, server, &head, progress)?;
    progress.phase("writing", Total::Keys(partitions.keys()));
    let mut loading = 0;
    for &partition in cut.indexes.keys() {
        let machine = partitions.rebuild(partition, &cut);
        let machine = machine.map_err(|why| anyhow::anyhow!("partition {}: {why}", partition.0))?;
        loading |= machine.store().loading();
        anyhow::ensure!(
            loading == 0 || args.accept_loss,
            "{}; --accept-loss writes that part",
            describe_loading(loading)
        );
        writer.write(&machine)?;
    }
    if loading != 0 {
        progress.warn(&describe_loading(loading));
    }
    writer.finish()
}

fn describe_loading(databases: u32) -> String {
    format!("a restore or an import had loaded only a part of {}", databases_named(databases))
}

impl<'a> Reader<'a> {
    fn new(
        folder: &'a StoppedFolder,
        logs: &'a [Result<StoredLog, FileError>],
        progress: &'a Progress,
    ) -> Self {
        Self { folder, logs, progress, map: folder.map.clone(), losses: Vec::new() }
    }

    /// Reads the last state that the node had.
    fn read_last(&mut self, args: &FolderArgs) -> anyhow::Result<Content<'a>> {
        self.check_log_ends()?;
        let split_map = self.read_map();
        let partitions = self.read_partitions();
        let cut = partitions.cut(CLOCK_SKEW_MS);
        let left_out = self.check_cut(&cut)?;
        self.judge_losses(&cut, args)?;
        self.summarise(&cut, left_out, true, &[self.folder.node.to_string()]);
        Ok(Content { partitions, cut, map: split_map.unwrap_or_else(|| self.map.clone()) })
    }

    /// Reports the logs that end early, or in an incomplete write. After a planned stop, that is damage.
    fn check_log_ends(&mut self) -> std::io::Result<()> {
        for (worker, (disk, log)) in self.folder.disks.iter().zip(self.logs).enumerate() {
            let Ok(log) = log else { continue };
            if self.folder.last_writes.get(worker).is_some_and(|then| log.last_write() < *then) {
                let path = disk.path.display();
                self.losses.push(format!("the log in {path} is shorter than at the node's planned stop"));
            } else if log.intact_bytes() < disk.segments_bytes()? {
                let text = format!("the log in {} ends in an incomplete write", disk.path.display());
                match self.folder.is_stop_planned {
                    true => self.losses.push(format!("{text} despite a planned stop, so its end is lost")),
                    false => self.progress.warn(&format!("{text}, which is ignored")),
                }
            }
        }
        Ok(())
    }

    /// Replays the meta group, because the saved map may lack the last changes of functions and users.
    ///
    /// Returns a map with a further split instead of adopting it: a node starts no child before it has saved that map.
    fn read_map(&mut self) -> Option<ClusterMap> {
        let logged = self
            .replica(GroupId::META)
            .and_then(|replica| replica.map_or(Ok(None), |replica| replica.with_whole_log().map()));
        match logged {
            Ok(Some(map)) if map.splits() > self.map.splits() => return Some(map),
            Ok(Some(map)) if map.epoch > self.map.epoch => self.map = map,
            Ok(_) => {}
            Err(why) => self
                .progress
                .warn(&format!("the last changes of settings, functions and users may be missing: {why}")),
        }
        None
    }

    fn read_partitions(&mut self) -> StoredPartitions<'a> {
        let mut partitions = StoredPartitions::new(self.map.partitions, self.map.implied_tags().clone());
        let mut lost = Vec::new();
        for partition in self.map.partitions.iter() {
            let group = GroupId::of(partition);
            let added = self.replica(group).and_then(|replica| {
                let Some(replica) = replica else { return Ok(None) };
                let identity = replica.identity;
                partitions.add(partition, replica.with_whole_log()).map(|()| Some(identity))
            });
            let loss = match added {
                Ok(Some(identity)) if self.is_member(group, identity) => continue,
                Ok(None) => "missing: this node has no copy".to_owned(),
                Ok(Some(_)) => {
                    "perhaps far behind: this node's replica was still joining, or had been replaced"
                        .to_owned()
                }
                Err(why) => format!("missing: {why}"),
            };
            lost.push((loss, partition.0));
        }
        self.losses
            .extend(sort::groups(lost).iter().map(|(loss, of)| format!("{} {loss}", partitions_named(of))));
        partitions
    }

    fn replica(&self, group: GroupId) -> Result<Option<StoredReplica<'a>>, ReplayError> {
        let found = StoredReplica::find(self.logs, &self.folder.map, &self.folder.node, group)?;
        let Some(mut replica) = found else { return Ok(None) };
        replica.skips = &self.folder.skips;
        replica.now_ms = SystemClock.now().wall_ms;
        let stored = stored_id(group.0, self.folder.map.splits());
        if let Some(flushed) = self.folder.kept.as_ref().and_then(|kept| kept.flushed.get(&stored)) {
            replica.commit_index = replica.commit_index.max(flushed.index.min(replica.last_index));
        }
        // A group's only replica commits an entry by writing it.
        let own = [replica.identity.replica];
        let is_alone =
            self.map.group(group).is_some_and(|group| group.peers().map(|mapped| mapped.id).eq(own));
        if is_alone || self.folder.map.feature_level <= LAST_LEVEL_WITHOUT_COMMIT_RECORDS {
            replica.commit_index = replica.last_index;
        }
        Ok(Some(replica))
    }

    /// Whether a replica had been filled, and still counted for its group.
    fn is_member(&self, group: GroupId, Identity { replica, incarnation, .. }: Identity) -> bool {
        self.map.group(group).is_some_and(|group| {
            group.is_recovered_from(replica, incarnation)
                || group.counts(replica) && !group.joining.contains(&replica)
        })
    }

    /// Fails if data is lost and that is not accepted, or if nothing is left.
    fn judge_losses(&mut self, cut: &StoredCut, args: &FolderArgs) -> anyhow::Result<()> {
        if !cut.divided.is_empty() {
            let count = grouped(cut.divided.len() as u64);
            self.losses
                .push(format!("transactions that this node has in only some of their partitions: {count}"));
        }
        if !cut.unverified.is_empty() {
            let count = grouped(cut.unverified.len() as u64);
            let text = format!(
                "transactions that cannot be shown to be whole, because a snapshot has replaced their part of a log: {count}"
            );
            if args.until.is_some() {
                self.losses.push(text);
            } else {
                self.progress.warn(&text);
            }
        }
        let losses = self.losses.join("\n");
        anyhow::ensure!(!cut.indexes.is_empty(), "the folder has no partition that can be read\n{losses}");
        let advice = if args.until.is_some() { "add a --data-dir with" } else { "use" };
        anyhow::ensure!(
            args.accept_loss || losses.is_empty(),
            "the folder lacks data, so no file was written\n{losses}\n{advice} another node's folder, or add \
             --accept-loss to write the rest"
        );
        self.losses.iter().for_each(|loss| self.progress.warn(loss));
        Ok(())
    }

    /// Reports the writes that the logs may have lost, and those that `cut` leaves out. Returns the number of the latter.
    fn check_cut(&mut self, cut: &StoredCut) -> Result<u64, ReplayError> {
        let (mut left_out, mut shortened, mut quarantined) = (0, Vec::new(), Vec::new());
        for (partition, index) in &cut.indexes {
            let Some(replica) = self.replica(GroupId::of(*partition))? else { continue };
            let writes = replica.writes_above(*index)?;
            left_out += writes;
            shortened.extend((writes != 0).then_some(partition.0));
            quarantined.extend((replica.identity.standing != Standing::Active).then_some(partition.0));
        }
        if left_out != 0 {
            let (count, named) = (grouped(left_out), partitions_named(&shortened));
            self.losses.push(format!(
                "logged writes left out: {count}, the last of {named}: they may have been acknowledged, but begin with a \
                 transaction that another partition lacks"
            ));
        }
        self.warn_of_lost_ends(&quarantined);
        Ok(left_out)
    }

    /// Names the reasons for which logs may have lost their last writes.
    fn warn_of_lost_ends(&self, quarantined: &[u16]) {
        if !quarantined.is_empty() {
            let named = partitions_named(quarantined);
            self.progress.warn(&format!(
                "{named}: quarantined, so writes from a second before the quarantine on may be missing"
            ));
        }
        if self.folder.last_stop == LastStop::Machine && !self.folder.map.fsync {
            // Files from before a flush do not record how that run of the node has ended.
            let condition = match self.folder.kept {
                Some(_) => "if the node's machine crashed right after the flush",
                None => "the node stopped unplanned: if its machine crashed",
            };
            self.progress.warn(&format!("{condition}, the last second of writes may be missing"));
        }
    }

    /// `may_be_behind` says whether the logs may end before the time that the file should show. `nodes` are those
    /// whose logs were used.
    fn summarise(&self, cut: &StoredCut, left_out: u64, may_be_behind: bool, nodes: &[String]) {
        let (map, node) = (&self.map, &self.folder.node);
        let completed = sort::distinct(cut.completed.iter().map(|(id, _)| id)).len();
        let missing: Vec<_> =
            map.partitions.iter().filter(|p| !cut.indexes.contains_key(p)).map(|p| p.0).collect();
        let mut text = format!(
            "node {} of cluster {}: {} of {} partitions; decided transactions completed: {completed}",
            nodes.join(" and node "),
            map.name,
            cut.indexes.len(),
            map.partitions.get()
        );
        if map.nodes.len() > 1 && may_be_behind {
            text += "\nwrites that the other nodes committed while this one was stopped or behind are missing; a replica that was far behind may lack its part of a transaction";
            text += "\nthe last writes in the logs are included, and may never have been acknowledged";
        }
        let fields = json!({
            "node": node,
            "cluster": map.name,
            "missing_partitions": missing,
            "writes_left_out": left_out,
            "transactions_completed": completed,
            "transactions_divided": cut.divided.len(),
            "transactions_unverified": cut.unverified.len(),
        });
        self.progress.say("folder", &text, fields);
    }
}

/// The users of a map as an ACL file, from the lines that ACL LIST would return.
fn acl_file(map: &ClusterMap) -> anyhow::Result<String> {
    let line = |name| format!("user {name} {}", map.user_line(name).unwrap_or_default());
    users::file_of(&Value::Array(
        map.user_names().into_iter().map(|name| Value::Bulk(line(name).into())).collect(),
    ))
}
