//! Acts as a replica of one primary: receives its RDB file, and then spools its stream.
//!
//! A broken connection is continued from the backlog of the primary or of its successor. If that no longer reaches back, a new
//! copy is received.

use std::fs::File;
use std::io::{Seek as _, Write as _};
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use anyhow::Context as _;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_toolkit::access::client::{Busy, Client};
use ringfort_toolkit::access::find::in_parallel;
use ringfort_toolkit::process::pause;
use ringfort_toolkit::terminal::progress::{Progress, Total};

use super::feed::{Feed, FullCopy};
use super::inspect;
use super::live::{Live, uptime};
use super::replica_set::follow_failover;
use super::source::Source;
use super::source_history::{self, Relation, SourceLoss};
use crate::feed::core::Stop;
use crate::import::core::{Checkpoint, Info, Piece, Transfer, TransferError};
use crate::load::{Input, no_room, spool_file};

/// Time between two acknowledgements. The primary starts the stream only after one that follows the file by a moment.
const ACK_INTERVAL: Duration = Duration::from_millis(200);
/// Silence after which a connection counts as broken. By default a primary sends a PING every 10 s.
const SILENCE: Duration = Duration::from_secs(120);
/// A feed sends one every second.
const FEED_SILENCE: Duration = Duration::from_secs(30);
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);
/// Most causes that are reported for one break.
const CAUSES_MAX: usize = 8;
/// How long a server is tried that has not even begun a copy. After that there is no limit, as for a Redis replica.
const FIRST_CONNECT_US: u64 = 60_000_000;
/// Each copy makes the source fork. So the pause between copies doubles up to this, until a stream has lasted that long.
const COPY_PAUSE_MAX: Duration = Duration::from_secs(60);

/// The receiving side of one primary.
pub(super) struct Receiver<'a> {
    source: &'a Source,
    feed: &'a Feed<'a>,
    progress: &'a Progress,
    /// `None` if only one copy is wanted, and from this very server.
    live: Option<&'a Live<'a>>,
    /// The RDB file while it is incomplete.
    file: Option<File>,
    /// The uptime at which the latest complete copy ended.
    copied_at: Option<Duration>,
    copy_pause: Duration,
    /// The most doubtful of the copies that have begun since the last complete one.
    relation: Relation,
    /// The causes that were reported since the connection broke.
    causes: Vec<String>,
}

/// Why a connection has ended.
enum Failure {
    /// Another connection may continue it.
    Broken(anyhow::Error),
    Final(anyhow::Error),
}

/// Receives the RDB file of each primary, and nothing after it.
///
/// # Errors
/// A primary refuses or fails, or there is no room for the files.
pub(super) fn copy(source: &Source, progress: &Progress) -> anyhow::Result<Vec<Input>> {
    progress.phase("receiving", Total::Unknown);
    let copies = in_parallel(&source.primaries, |primary| {
        let feed = Feed::new(primary);
        Receiver::new(source, &feed, progress, None).run()?;
        feed.copy.into_inner().map(|copy| primary.input(copy.file)).context("the transfer has ended early")
    });
    copies.into_iter().collect()
}

impl<'a> Receiver<'a> {
    pub(super) fn new(
        source: &'a Source,
        feed: &'a Feed<'a>,
        progress: &'a Progress,
        live: Option<&'a Live<'a>>,
    ) -> Self {
        Self {
            source,
            feed,
            progress,
            live,
            file: None,
            // An import that continues from `--state` has its copy.
            copied_at: feed.servers.id().map(|_| uptime()),
            copy_pause: Duration::ZERO,
            relation: Relation::Related,
            causes: Vec::new(),
        }
    }

    /// Receives until the import ends.
    ///
    /// # Errors
    /// The primary refuses the first copy, `--merge` forbids a further one, or the spool is full.
    pub(super) fn run(mut self) -> anyhow::Result<()> {
        while !self.is_done() {
            let address = self.feed.servers.primary();
            let outcome = match self.receive(&address) {
                Err(Failure::Broken(error)) if !self.is_done() => self.note_break(&address, error),
                Err(Failure::Final(error)) => Err(error),
                _ => Ok(()),
            };
            outcome.with_context(|| format!("the source {address}"))?;
            if self.file.take().is_some() {
                self.feed.stream().has_ended.store(true, SeqCst);
            }
            let is_stable = self.copied_at.is_some_and(|at| uptime() > at + COPY_PAUSE_MAX);
            if is_stable && self.feed.stream().is_loaded.load(SeqCst) {
                self.copy_pause = Duration::ZERO;
            }
            let needs_copy = self.feed.stream().has_ended.load(SeqCst);
            let until =
                uptime() + if needs_copy { self.copy_pause.max(RECONNECT_PAUSE) } else { RECONNECT_PAUSE };
            while uptime() < until && !self.is_done() {
                pause(RECONNECT_PAUSE / 4);
            }
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        // A copy after the cut-over would show nothing.
        let is_over =
            |live: &Live<'_>| live.threads.is_over() || self.is_promoted() && self.feed.applied().is_none();
        self.live.map_or_else(|| self.copied_at.is_some(), is_over)
    }

    fn is_promoted(&self) -> bool {
        self.live.is_some_and(|live| live.promotion.is_done())
    }

    /// Reports a broken connection, and returns `error` if it is not tried again.
    fn note_break(&mut self, address: &str, error: anyhow::Error) -> anyhow::Result<()> {
        if self.feed.disconnected_us().is_none() {
            self.causes.clear();
        }
        // The cause that lasts, such as a refused login, is rarely the one that broke the connection.
        let cause = format!("{error:#}");
        if !self.is_promoted() && self.causes.len() < CAUSES_MAX && !self.causes.contains(&cause) {
            self.progress.warn(&format!("the source {address}: {cause}; connecting again"));
            self.causes.push(cause);
        }
        let Some(broken_us) = self.feed.disconnected_us() else {
            *self.feed.broken_us.lock() = Some(SystemClock.now().boot_us);
            return Ok(());
        };
        let is_busy = error.is::<Busy>() || error.downcast_ref().is_some_and(is_temporary);
        let has_begun =
            self.live.is_some_and(|live| live.state.is_some() || self.feed.servers.id().is_some());
        if is_busy || has_begun || broken_us < FIRST_CONNECT_US { Ok(()) } else { Err(error) }
    }

    /// Receives on one connection, for as long as that is wanted.
    fn receive(&mut self, address: &str) -> Result<(), Failure> {
        let Some((mut connection, info)) = self.request(address).map_err(Failure::Broken)? else {
            return Ok(());
        };
        let (mut transfer, mut heard_at, mut acknowledged_at) =
            (Transfer::default(), uptime(), Duration::ZERO);
        let mut has_stream = false;
        while !self.is_done() && self.feed.servers.primary() == address {
            let (bytes, now) = (connection.read_bytes().map_err(Failure::Broken)?, uptime());
            heard_at = if bytes.is_empty() { heard_at } else { now };
            let silence = if self.source.is_feed() { FEED_SILENCE } else { SILENCE };
            if now > heard_at + silence {
                return Err(Failure::Broken(anyhow::anyhow!(
                    "it has been silent for {} s",
                    silence.as_secs()
                )));
            }
            transfer.push(bytes);
            while let Some(piece) = transfer.next_piece().map_err(|error| self.failure(error))? {
                has_stream |= matches!(piece, Piece::FileEnd | Piece::Continued(_));
                self.take(piece, &info).map_err(Failure::Final)?;
            }
            if has_stream && self.feed.stream().has_ended.load(SeqCst) {
                break;
            }
            if has_stream && now >= acknowledged_at + ACK_INTERVAL {
                let offset = self.offset_to_acknowledge(&info).to_string();
                connection.send_command(&["REPLCONF", "ACK", &offset]).map_err(Failure::Broken)?;
                acknowledged_at = now;
            }
        }
        Ok(())
    }

    fn offset_to_acknowledge(&self, info: &Info) -> u64 {
        let stream = self.feed.stream();
        // SHUTDOWN waits up to ten seconds for a replica that is behind.
        if self.feed.servers.is_stopping(info) {
            return stream.received.load(SeqCst);
        }
        harmless_offset(stream.applied.load(SeqCst), !self.feed.servers.others().is_empty())
    }

    /// Connects, and asks for the rest of the stream or for the whole data. `None` if the server has a successor.
    fn request(&self, address: &str) -> anyhow::Result<Option<(Client, Info)>> {
        let servers = &self.feed.servers;
        let mut connection = self.feed.primary.access.connect_without_waiting(address)?;
        let info = inspect::replication_info(&mut connection, "default")?;
        self.source.check_same_cluster(&info)?;
        if servers.ids().is_followed(&info) {
            servers.update(&info);
        } else if self.live.is_some_and(|live| follow_failover(live, self.feed, address, Some(&info))) {
            return Ok(None);
        }
        // Servers refuse what they do not know. Without a version, Valkey 9 breaks off at a hash field that expires.
        drop(connection.try_call(&["REPLCONF", "capa", "eof", "capa", "psync2"])?);
        drop(connection.try_call(&["REPLCONF", "version", "9.0.0"])?);
        if let Some(live) = self.live.filter(|_| self.source.is_feed()) {
            source_history::announce(live, &mut connection)?;
        }
        let stream = self.feed.stream();
        match servers.id().filter(|_| !stream.has_ended.load(SeqCst)) {
            None => connection.send_command(&["PSYNC", "?", "-1"])?,
            Some(id) => {
                connection.send_command(&["PSYNC", &id, &(stream.received.load(SeqCst) + 1).to_string()])?
            }
        }
        Ok(Some((connection, info)))
    }

    fn failure(&self, error: TransferError) -> Failure {
        if matches!(&error, TransferError::Refused(text) if text.starts_with(Stop::GONE_BACK.as_bytes()))
            && !self.is_promoted()
        {
            // The cluster may be all that is left, so it gets every whole transaction that has arrived.
            self.feed.stream().has_ended.store(true, SeqCst);
            drop(
                self.live
                    .map(|live| live.threads.wait_until(|| live.threads.is_over() || !self.feed.is_busy())),
            );
            return Failure::Final(SourceLoss(format!("it has gone back: {error}")).into());
        }
        if self.feed.servers.id().is_some() || is_temporary(&error) {
            return Failure::Broken(error.into());
        }
        if self.source.is_feed() {
            return Failure::Final(error.into());
        }
        Failure::Final(anyhow::anyhow!("{error}; --scan copies a server without PSYNC"))
    }

    /// Takes a piece from the server that has answered with `info`.
    fn take(&mut self, piece: Piece<'_>, info: &Info) -> anyhow::Result<()> {
        let feed = self.feed;
        match (piece, &mut self.file) {
            (Piece::Full { id, offset }, _) => self.start_copy(id, offset, info)?,
            (Piece::Continued(id), _) if self.copied_at.is_some() => {
                if let Some(id) = id.filter(|id| feed.servers.id().as_ref() != Some(id)) {
                    feed.stream().kept.iter().try_for_each(|kept| kept.set_replication_id(&id))?;
                    feed.servers.set_id(id);
                }
                feed.history.lock().set_process(feed.servers.primary(), info);
                // A stream also continues while its copy waits to be judged.
                if let Some(live) = self.live.filter(|_| feed.applied().is_some()) {
                    live.accepts_loss.store(false, SeqCst);
                    live.save_source_history(feed)?;
                }
                *feed.broken_us.lock() = None;
            }
            _ if feed.stream().has_ended.load(SeqCst) && self.copied_at.is_some() => {}
            (Piece::File(bytes), Some(file)) => {
                file.write_all(bytes).map_err(|error| match self.live.and_then(|live| live.state) {
                    Some(state) => anyhow::anyhow!("cannot write to {}: {error}", state.dir.display()),
                    None => no_room(&error),
                })?;
                self.progress.add(0, bytes.len() as u64);
            }
            (Piece::FileEnd, _) => {
                let mut file = self.file.take().ok_or(TransferError::Malformed)?;
                file.rewind()?;
                let mut copy = feed.copy.lock();
                let relation = std::mem::take(&mut self.relation)
                    .max(copy.as_ref().map(|it| it.relation).unwrap_or_default());
                *copy = Some(FullCopy { file, stream: feed.stream(), relation });
                self.copied_at = Some(uptime());
            }
            (Piece::Stream(bytes), _) => feed.stream().add(bytes)?,
            _ => anyhow::bail!(TransferError::Malformed),
        }
        Ok(())
    }

    fn start_copy(&mut self, id: String, offset: u64, info: &Info) -> anyhow::Result<()> {
        let servers = &self.feed.servers;
        let was_asked_for = self.feed.stream().has_ended.swap(true, SeqCst);
        if self.is_promoted() {
            return Ok(());
        }
        if !was_asked_for {
            let why = match servers.id().as_ref() == Some(&id) {
                true if self.source.is_feed() => "its --backlog is too small",
                false if self.source.is_feed() => "it has had a gap, or has a new folder",
                true => "its repl-backlog-size or its client-output-buffer-limit for replicas is too small",
                false => "it has restarted or failed over, and may have lost its latest writes",
            };
            anyhow::ensure!(
                self.live.is_none_or(|live| !live.args.load.merge),
                "it cannot continue its stream, because {why}, and with --merge a new copy replaces nothing"
            );
            self.progress.warn(&format!("copying the source {} again, because {why}", servers.primary()));
        }
        if self.copied_at.is_some() {
            self.relation = self.relation.max(source_history::relation(self.feed, info));
        }
        self.copy_pause = (2 * self.copy_pause).clamp(RECONNECT_PAUSE / 4, COPY_PAUSE_MAX);
        let state = self.live.and_then(|live| live.state);
        let (kept, file) = state.map(|state| state.create_stream(&id, offset)).transpose()?.unzip();
        self.file = Some(file.map_or_else(spool_file, Ok)?);
        self.feed.start_stream(Checkpoint { offset, ..Checkpoint::default() }, kept);
        servers.set_id(id);
        let mut history = self.feed.history.lock();
        history.set_process(servers.primary(), info);
        history.covered = None;
        drop(history);
        *self.feed.broken_us.lock() = None;
        Ok(())
    }
}

/// The offset to acknowledge when the cluster has the stream up to `applied`.
///
/// FAILOVER promotes any replica that acknowledges exactly the primary's offset, so this one is never the end of a command.
/// Beside real replicas it does not grow either: WAIT must count only those, whose writes survive a failover.
fn harmless_offset(applied: u64, has_replicas: bool) -> u64 {
    if has_replicas { 1 } else { applied.saturating_sub(1).max(1) }
}

/// Whether a server refuses PSYNC only for now. NOMASTERLINK is its answer during a failover.
fn is_temporary(error: &TransferError) -> bool {
    matches!(error, TransferError::Refused(text) if Busy::matches(text) || text.starts_with(b"NOMASTERLINK"))
}

#[cfg(test)]
mod tests {
    use super::harmless_offset;

    #[test]
    fn the_offset_of_the_primary_is_never_acknowledged() {
        assert_eq!([0, 14, 500].map(|applied| harmless_offset(applied, false)), [1, 13, 499]);
        assert_eq!(harmless_offset(500, true), 1);
    }
}
