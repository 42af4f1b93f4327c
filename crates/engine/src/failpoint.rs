//! Failpoints: named steps in the disk and network code at which a test can crash a running node or inject an I/O
//! error.
//!
//! They exist only in debug builds (`cfg(debug_assertions)`), which is what tests run. In a release build these
//! functions are empty and the names are not in the binary. They do nothing unless the environment names a control file
//! ([`CONTROL`]). A node reads that file at startup and checks it for changes every few milliseconds:
//!
//! | line | effect |
//! | --- | --- |
//! | `NAME=crash` | the process kills itself with SIGKILL when it reaches the step |
//! | `NAME=eio`, `NAME=enospc`, `NAME=eacces` | the step fails with that error every time it is reached |
//! | `NAME=hang` | the step blocks until the line is changed or removed; not for steps that tear a write |
//! | `limit.NAME=N` | overrides a constant ([`limit`]); sizes are read only at startup |
//! | `limit.election_ticks=N` | a replica gives up on its leader, or a leader on its quorum, after N ticks at the earliest |
//! | `limit.return_ticks=N` | leadership returns to the preferred replica after N ticks |
//! | `limit.request_deadline_ms=N` | a standalone proxy gives up on a request after N ms; read only at startup |
//! | `limit.slow_sync_ticks=N` | a disk counts as slow if a sync takes over N ticks |
//! | `limit.clock_ahead_ms=N` | the wall clock of the node's workers is N ms ahead |
//! | `limit.poll_ms=N` | the control file is read every N ms |
//! | `limit.fatal_command=N` | applying the command with that number panics |
//! | `limit.refuse.STEP=1` | a leader refuses that step of distributed transactions, such as `Commit`, as on a full disk |
//! | `limit.journal=1` | every change to the data folder is recorded in `FILE.journal` ([`note`]) |
//!
//! The process writes these files beside the control file:
//!
//! - `FILE.heard` holds the content that the process loaded last, so that a test can wait for a change to take effect.
//! - `FILE.hits` gets a line `NAME` when a process first reaches a step, and `NAME!` when the step first fails.
//! - `FILE.journal` lets a test rebuild the data folder as a power loss at any moment might leave it.
//!
//! A journal line is `MICROSECONDS OPERATION ARGUMENTS`, timed by CLOCK_BOOTTIME. `create PATH`, `write PATH OFFSET
//! HEX`, `cut PATH BYTES`, `rename FROM TO` and `remove PATH` are recorded after the operation. A sync is recorded
//! twice: `sync PATH NUMBER` or `sync-folder PATH NUMBER` before it, and `synced PATH NUMBER` or `synced-folder PATH
//! NUMBER` after it. So the journal never shows data as durable that is not.
//!
//! The `fail` crate does not fit: it cannot end a process as a crash does (a panic unwinds and ends one thread), it
//! keeps no list of points for a test to iterate over, and it reads its settings from the environment only at startup.

#[cfg(debug_assertions)]
pub mod hosts;

/// The environment variable that names a node's control file.
#[cfg(debug_assertions)]
pub const CONTROL: &str = "RINGFORT_FAILPOINTS";
/// The environment variable that names a hosts file to use instead of the name servers (`failpoint/hosts.rs`).
#[cfg(debug_assertions)]
pub const HOSTS: &str = "RINGFORT_FAILPOINTS_HOSTS";

macro_rules! points {
    ($($point:ident $name:literal $what:literal,)*) => {
        /// A step at which a test can make a node fail.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Point {
            $(#[doc = $what] $point,)*
        }

        #[cfg(debug_assertions)]
        impl Point {
            /// Every failpoint.
            pub const ALL: &[Self] = &[$(Self::$point,)*];

            /// Returns the failpoint's name in control files.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$point => $name,)*
                }
            }
        }
    };
}

points! {
    // The log: crates/engine/src/log/mod.rs, recover.rs, sync.rs, rewrite.rs.
    LogSegmentCreate "log.segment.create" "A new segment is about to be created.",
    LogSegmentTorn "log.segment.torn" "Half of a new segment's header and first write is in its file.",
    LogSegmentWritten "log.segment.written" "A new segment and its first write are in the page cache.",
    LogAppend "log.append" "A write is about to be appended.",
    LogAppendTorn "log.append.torn" "Half of a write is in the file.",
    LogAppended "log.appended" "A write is in the page cache, and nothing was acknowledged yet.",
    LogRead "log.read" "Entries that are no longer in memory are about to be read.",
    LogSync "log.sync" "Written segments are about to be synced.",
    LogSyncFolder "log.sync.folder" "The data is synced, and the folder with the new segments is about to be.",
    LogSynced "log.synced" "The log is synced, and the worker has not been notified.",
    LogSegmentRemove "log.segment.remove" "A dead segment is about to be removed.",
    LogSegmentRemoved "log.segment.removed" "A dead segment is removed, and the folder not synced yet.",
    LogRewrite "log.rewrite" "The live records of an old segment are about to be copied.",
    LogRewritten "log.rewritten" "Copies of live records are written, and the old segment is still there.",
    LogBegin "log.begin" "The first segment of a log is created and empty.",
    LogBegun "log.begun" "The header of a log's first segment is written and not synced.",
    LogCut "log.cut" "Recovery is about to truncate a torn tail.",
    LogCutDone "log.cut.done" "Recovery has truncated a torn tail and not synced.",
    LogTail "log.tail" "Recovery is about to rewrite the tail that may never have been synced.",
    LogRecovered "log.recovered" "Recovery has synced what it found.",
    LogHardState "log.hard-state" "A term, vote or commit index is about to be staged.",
    // Snapshots: crates/engine/src/log/snapshot.rs, crates/engine/src/worker/core.
    SnapshotCreate "snapshot.create" "The temporary file of a snapshot is about to be created.",
    SnapshotWriteTorn "snapshot.write.torn" "Half of a piece of a snapshot is in its file.",
    SnapshotSync "snapshot.sync" "A snapshot is about to be synced.",
    SnapshotRename "snapshot.rename" "A synced snapshot is about to be renamed to its final name.",
    SnapshotRenamed "snapshot.renamed" "A snapshot has its final name, and the folder is not synced.",
    SnapshotDurable "snapshot.durable" "A snapshot is durable, and the worker has not been notified.",
    SnapshotRemove "snapshot.remove" "An obsolete snapshot is about to be removed.",
    SnapshotMark "snapshot.mark" "A snapshot is the current one, and the log's snapshot point is about to be staged.",
    SnapshotReceive "snapshot.receive" "A snapshot is announced by a leader.",
    SnapshotReceived "snapshot.received" "All bytes of a snapshot have arrived.",
    SnapshotAcknowledge "snapshot.acknowledge" "A received snapshot is durable, and not yet acknowledged to its sender.",
    SnapshotInstall "snapshot.install" "Raft has accepted a snapshot.",
    SnapshotInstalled "snapshot.installed" "A snapshot is in memory, and the log's snapshot point is staged.",
    SnapshotSend "snapshot.send" "A leader is about to send a piece of a snapshot.",
    SnapshotSent "snapshot.sent" "A leader has sent all of a snapshot and waits for the acknowledgement.",
    // The data folder: crates/server/src/node/folder.rs.
    FolderMade "folder.made" "The data folder is there, and the store id is about to be written.",
    FolderWorkers "folder.workers" "The folders of the workers are there, and not synced.",
    NodeFileTorn "node.json.torn" "Half of the new node.json is in its temporary file.",
    NodeFileRename "node.json.rename" "The new node.json is about to replace the old one.",
    NodeFileRenamed "node.json.renamed" "The new node.json has replaced the old one; the folder is not synced.",
    MapFileTorn "cluster.json.torn" "Half of the new cluster.json is in its temporary file.",
    MapFileRename "cluster.json.rename" "The new cluster.json is about to replace the old one.",
    MapFileRenamed "cluster.json.renamed" "The new cluster.json has replaced the old one; the folder is not synced.",
    BootFileTorn "boot.torn" "Half of the new boot file is in its temporary file.",
    BootFileRename "boot.rename" "The new boot file is about to replace the old one.",
    BootFileRenamed "boot.renamed" "The new boot file has replaced the old one; the folder is not synced.",
    RehomeBegin "rehome.begin" "The folders for a new number of workers are created.",
    RehomeCopied "rehome.copied" "One group is copied for a new number of workers.",
    RehomeSynced "rehome.synced" "All groups are copied for a new number of workers; the old logs are still current.",
    RehomeSwitched "rehome.switched" "The logs for a new number of workers are current, and the old ones are still there.",
    RehomeRemove "rehome.remove" "An old generation of logs is about to be removed.",
    // Node startup and shutdown: crates/server/src/node/lifecycle/, control.rs.
    ClusterFormed "cluster.formed" "The node has formed the cluster, and its map is not on disk.",
    ClusterJoined "cluster.joined" "The node knows the map of the cluster that it joins, and has not stored it.",
    NodeMapKept "node.map-kept" "The map is on disk, and no replica has started.",
    NodeStarted "node.started" "All replicas have started, and node.json and the boot file do not record that yet.",
    StopLeft "stop.left" "A planned stop has transferred all leaderships.",
    StopSync "stop.sync" "A planned stop is about to sync the log for the last time.",
    StopNote "stop.note" "A planned stop is about to be recorded.",
    // Links: crates/server/src/node, crates/engine/src/worker/shell.rs.
    PeerAccept "peer.accept" "A link to the peer port was accepted.",
    PeerConnected "peer.connected" "A link to a peer has completed its handshake.",
    PeerSendTorn "peer.send.torn" "Half of a peer's frames are sent.",
    PeerReceive "peer.receive" "Bytes from a peer have arrived.",
    PeerReceived "peer.received" "Frames from a peer are processed, and nothing is persisted.",
    LinkReceive "link.receive" "Bytes from a proxy have arrived.",
    LinkReplyTorn "link.reply.torn" "Half of the replies to a proxy are sent.",
    ClientAccept "client.accept" "A client of the node's own port was accepted.",
    ClientReceive "client.receive" "Bytes from a client have arrived.",
    ClientReplyTorn "client.reply.torn" "Half of the replies to a client are sent.",

    // A split: crates/engine/src/worker/core/replicas/split.rs, crates/server/src/node/control.rs.
    SplitQuiet "split.quiet" "A worker's leaders are about to propose their seals.",
    SplitSealed "split.sealed" "A worker's replicas have applied their seals, and its log is not synced.",
    SplitSynced "split.synced" "A worker's seals are durable, and not reported.",
    SplitDecided "split.decided" "The node knows the map of a split, and has not stored it.",
    SplitStored "split.stored" "The map of a split is on disk, and a worker is about to divide its parents.",
    SplitChild "split.child" "A child without a snapshot has started.",
    SplitInherit "split.inherit" "A parent is about to be rebuilt from its files.",
    SplitSaved "split.saved" "A child has its first snapshot, and has not released its parent.",
    SplitRemove "split.remove" "The files of a parent are about to be removed.",
    SplitSettled "split.settled" "No file of a parent is left, and the node has not reported that.",
}

#[cfg(debug_assertions)]
pub use armed::{hit, limit, note, note_sync, note_write, torn, watch};

#[cfg(debug_assertions)]
pub(crate) use armed::refuses_step;

/// The no-op versions for release builds.
#[cfg(not(debug_assertions))]
mod none {
    use super::Point;
    use std::io;

    /// Does nothing in a release build.
    ///
    /// # Errors
    /// Never fails in this build.
    #[inline(always)]
    pub fn hit(_point: Point) -> io::Result<()> {
        Ok(())
    }

    /// Writes all of `bytes`.
    ///
    /// # Errors
    /// `write` fails.
    #[inline(always)]
    pub fn torn<T>(_point: Point, bytes: &[u8], write: impl FnOnce(&[u8]) -> io::Result<T>) -> io::Result<T> {
        write(bytes)
    }

    /// Returns the default.
    #[inline(always)]
    pub fn limit(_name: &str, default: u64) -> u64 {
        default
    }

    /// Does nothing in a release build.
    #[inline(always)]
    pub fn note(_line: impl FnOnce() -> String) {}

    /// Does nothing in a release build.
    #[inline(always)]
    pub fn note_write(_path: &std::path::Path, _offset: u64, _bytes: &[u8]) {}

    /// Calls `sync`. A release build keeps no journal.
    ///
    /// # Errors
    /// `sync` fails.
    #[inline(always)]
    pub fn note_sync(
        _what: &str,
        _path: &std::path::Path,
        sync: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        sync()
    }

    /// Does nothing in a release build.
    ///
    /// # Errors
    /// Never fails in this build.
    #[inline(always)]
    pub fn watch() -> io::Result<()> {
        Ok(())
    }
}

#[cfg(not(debug_assertions))]
pub use none::{hit, limit, note, note_sync, note_write, torn, watch};

/// Marks a step that cannot return an error. A test can only crash the process here.
#[inline]
pub fn pass(point: Point) {
    let _ = hit(point);
}

#[cfg(debug_assertions)]
mod armed {
    use super::{CONTROL, Point};
    use crate::clock::{Clock as _, SystemClock};
    use parking_lot::Mutex;
    use ringfort_ordered::OrderedMap;
    use rustix::io::Errno;
    use rustix::process::{Signal, getpid, kill_process};
    use std::fs::File;
    use std::io::{self, Write as _};
    use std::path::{Path, PathBuf};
    use std::sync::OnceLock;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;

    /// Default time between two reads of the control file.
    const POLL_MS: u64 = 5;

    /// What happens when a step is reached.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub(super) enum Action {
        Crash,
        Hang,
        Fail(Errno),
    }

    /// The parsed control file.
    #[derive(Debug, Default, PartialEq, Eq)]
    pub(super) struct Settings {
        pub(super) actions: OrderedMap<&'static str, Action>,
        pub(super) limits: OrderedMap<String, u64>,
    }

    impl Settings {
        pub(super) fn parse(text: &str) -> Result<Self, String> {
            let mut settings = Self::default();
            for line in text.lines() {
                let bad = || format!("not a line of a control file of failpoints: {line}");
                let (name, value) = line.split_once('=').ok_or_else(bad)?;
                if let Some(limit) = name.strip_prefix("limit.") {
                    settings.limits.insert(limit.to_owned(), value.parse().map_err(|_| bad())?);
                    continue;
                }
                let name = Point::ALL
                    .iter()
                    .map(|point| point.name())
                    .find(|known| *known == name)
                    .ok_or_else(bad)?;
                let action = match value {
                    "crash" => Action::Crash,
                    "hang" if !name.ends_with(".torn") => Action::Hang,
                    "eio" => Action::Fail(Errno::IO),
                    "enospc" => Action::Fail(Errno::NOSPC),
                    "eacces" => Action::Fail(Errno::ACCESS),
                    _ => return Err(bad()),
                };
                settings.actions.insert(name, action);
            }
            Ok(settings)
        }
    }

    struct Watched {
        control: PathBuf,
        settings: Mutex<Settings>,
        hits: Mutex<Hits>,
        journal: Option<Mutex<File>>,
    }

    struct Hits {
        file: File,
        recorded: Vec<String>,
    }

    /// Set by [`watch`] if the environment names a control file.
    static WATCHED: OnceLock<Watched> = OnceLock::new();

    impl Watched {
        fn open(control: PathBuf) -> io::Result<Self> {
            let beside = |suffix: &str| {
                let mut path = control.clone().into_os_string();
                path.push(suffix);
                File::options().create(true).append(true).open(path)
            };
            let settings = read(&control)?;
            let journal = settings.limits.contains_key("journal").then(|| beside(".journal")).transpose()?;
            let hits = Mutex::new(Hits { file: beside(".hits")?, recorded: Vec::new() });
            Ok(Self { settings: Mutex::new(settings), hits, journal: journal.map(Mutex::new), control })
        }

        fn record_hit(&self, line: String) {
            let mut hits = self.hits.lock();
            if !hits.recorded.contains(&line) {
                let _ = hits.file.write_all(format!("{line}\n").as_bytes());
                hits.recorded.push(line);
            }
        }
    }

    fn read(control: &Path) -> io::Result<Settings> {
        Settings::parse(&std::fs::read_to_string(control)?).map_err(io::Error::other)
    }

    /// Reads the control file, if the environment names one, and starts a thread that reloads it when it changes.
    ///
    /// # Errors
    /// The file is unreadable or has an invalid line.
    pub fn watch() -> io::Result<()> {
        let Some(control) = std::env::var_os(CONTROL) else { return Ok(()) };
        let watched = Watched::open(control.into())?;
        let watched = WATCHED.get_or_init(|| watched);
        std::thread::Builder::new().name("failpoints".to_owned()).spawn(move || {
            let mut ack_file = watched.control.clone().into_os_string();
            ack_file.push(".heard");
            let mut loaded = None;
            loop {
                #[expect(clippy::disallowed_methods, reason = "another process changes the control file")]
                std::thread::sleep(Duration::from_millis(limit("poll_ms", POLL_MS)));
                if let Ok(content) = std::fs::read_to_string(&watched.control)
                    && loaded.as_ref() != Some(&content)
                    && let Ok(settings) = Settings::parse(&content)
                {
                    *watched.settings.lock() = settings;
                    // Acknowledge only after the settings are in effect: a test may be waiting for this file.
                    let _ = std::fs::write(&ack_file, &content);
                    loaded = Some(content);
                }
            }
        })?;
        Ok(())
    }

    fn action(name: &str) -> Option<(Action, &'static Watched)> {
        let watched = WATCHED.get()?;
        watched.record_hit(name.to_owned());
        let action = watched.settings.lock().actions.get(name).copied()?;
        Some((action, watched))
    }

    fn act(name: &str, action: Action, watched: &Watched) -> io::Result<()> {
        watched.record_hit(format!("{name}!"));
        match action {
            Action::Crash => {
                let _ = kill_process(getpid(), Signal::KILL);
                // Nothing after the step may run while the signal is being delivered.
                loop {
                    std::thread::park();
                }
            }
            Action::Hang => {
                while watched.settings.lock().actions.get(name) == Some(&Action::Hang) {
                    std::thread::park_timeout(Duration::from_millis(POLL_MS));
                }
                hit_by_name(name)
            }
            Action::Fail(errno) => Err(errno.into()),
        }
    }

    /// Marks a step, and performs the action that the control file sets for it.
    ///
    /// # Errors
    /// The error that the test injects.
    pub fn hit(point: Point) -> io::Result<()> {
        hit_by_name(point.name())
    }

    fn hit_by_name(name: &str) -> io::Result<()> {
        match action(name) {
            Some((action, watched)) => act(name, action, watched),
            None => Ok(()),
        }
    }

    /// Whether the control file says to refuse `command`, as a step of a distributed transaction. Every refusal adds
    /// a line `refuse.STEP!` to the file of hits.
    pub(crate) fn refuses_step(command: &[u8]) -> bool {
        let Some(watched) = WATCHED.get() else { return false };
        let Some(step) = ringfort_wire::distributed::step_of(command) else { return false };
        let name = match step {
            ringfort_resp::Command::Order => "refuse.Commit".to_owned(),
            ringfort_resp::Command::RunShared => "refuse.Run".to_owned(),
            _ => format!("refuse.{step:?}"),
        };
        let is_refused = limit(&name, 0) != 0;
        if is_refused {
            let _ = watched.hits.lock().file.write_all(format!("{name}!\n").as_bytes());
        }
        is_refused
    }

    /// Writes `bytes`. If the control file sets an action for `point`, writes only the first half and then performs the
    /// action.
    ///
    /// # Errors
    /// `write` fails, or the test injects an error.
    pub fn torn<T>(point: Point, bytes: &[u8], write: impl FnOnce(&[u8]) -> io::Result<T>) -> io::Result<T> {
        let Some((action, watched)) = action(point.name()) else { return write(bytes) };
        let written = write(&bytes[..bytes.len() / 2])?;
        act(point.name(), action, watched).map(|()| written)
    }

    /// Returns the control file's override for the constant `name`, or `default`.
    pub fn limit(name: &str, default: u64) -> u64 {
        WATCHED.get().and_then(|w| w.settings.lock().limits.get(name).copied()).unwrap_or(default)
    }

    /// Records an operation on the data folder in the journal, if the journal is enabled.
    pub fn note(line: impl FnOnce() -> String) {
        let Some(journal) = WATCHED.get().and_then(|watched| watched.journal.as_ref()) else { return };
        let line = line();
        let mut journal = journal.lock();
        // Read the clock under the lock, so that the times in the journal never go back.
        let now_us = SystemClock.now().boot_us;
        let _ = journal.write_all(format!("{now_us} {line}\n").as_bytes());
    }

    /// Records in the journal that `bytes` were written to a file of the data folder.
    pub fn note_write(path: &Path, offset: u64, bytes: &[u8]) {
        note(|| {
            let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            format!("write {} {offset} {hex}", path.display())
        });
    }

    /// Syncs a file or a folder, and records the start and the end of the sync in the journal.
    ///
    /// # Errors
    /// `sync` fails.
    pub fn note_sync(what: &str, path: &Path, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        /// Pairs the start and end of a sync, since several threads may sync one folder at the same time.
        static NUMBER: AtomicU64 = AtomicU64::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        note(|| format!("{what} {} {number}", path.display()));
        sync()?;
        note(|| format!("{} {} {number}", what.replace("sync", "synced"), path.display()));
        Ok(())
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn a_control_file_is_understood_or_refused() {
            let settings =
                Settings::parse("log.append=enospc\nlimit.segment_bytes=9\nboot.rename=crash").unwrap();
            assert_eq!(settings.limits["segment_bytes"], 9);
            assert_eq!(
                settings.actions.into_iter().collect::<Vec<_>>(),
                [("boot.rename", Action::Crash), ("log.append", Action::Fail(Errno::NOSPC))]
            );
            for bad in ["log.append", "log.append=burn", "no.such=crash", "limit.x=y"] {
                assert!(Settings::parse(bad).unwrap_err().contains(bad));
            }
        }

        #[test]
        fn every_name_is_given_once() {
            let mut names: Vec<_> = Point::ALL.iter().map(|point| point.name()).collect();
            names.sort_unstable();
            names.dedup();
            assert_eq!(names.len(), Point::ALL.len());
        }

        #[test]
        fn without_a_control_file_nothing_happens() {
            assert!(Point::ALL.iter().all(|point| hit(*point).is_ok()));
            assert_eq!(torn(Point::LogAppendTorn, b"whole", |bytes| Ok(bytes.len())).unwrap(), 5);
            assert_eq!(limit("segment_bytes", 7), 7);
        }
    }
}
