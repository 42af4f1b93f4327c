//! Sends a reader its copy and then the stream, both from the disk. So a reader that stops takes no memory, and delays
//! nobody.

use std::cell::Cell;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::Duration;

use ringfort_resp::{Protocol, ReplyWriter};
use tokio::time::{Instant, sleep, timeout};

use super::{Connection, Input, READER_TIMEOUT, RIGHTS_INTERVAL, send};
use crate::feed::copies::{FullCopy, functions_file, stopped_reply};
use crate::feed::core::{BacklogReader, ReaderRequest};
use crate::feed::history::{Held, refusal_of_copy};
use crate::feed::readers::{Phase, READERS_MAX, Registration};
use crate::feed::rights::Verdict;
use crate::feed::shared::StreamOffset;

/// Bytes of a copy that are sent at once.
const PIECE_BYTES: usize = 256 << 10;
/// Time between the newlines that keep a reader waiting for its copy.
const NEWLINE_INTERVAL: Duration = Duration::from_secs(1);

struct Replication<'a> {
    connection: &'a Connection<'a>,
    registration: Registration<'a>,
    /// The reader's last sign of life.
    alive_at: Cell<Instant>,
    /// Once a reader acknowledges, only its input is a sign of life: a socket takes the PINGs of hours.
    acknowledges: Cell<bool>,
}

/// Answers SYNC or PSYNC, for as long as the connection lasts.
pub(super) async fn run(
    connection: &Connection<'_>,
    input: Input<'_>,
    request: ReaderRequest,
) -> anyhow::Result<()> {
    let (shared, reader) = (connection.shared, connection.address);
    let stopped = shared.feed.lock().stopped().map(stopped_reply);
    if let Some(error) = stopped {
        return refuse(connection, &error).await;
    }
    let Some(registration) = Registration::new(&shared.readers, reader) else {
        return refuse(connection, &format!("ERR a feed serves at most {READERS_MAX} readers")).await;
    };
    let replication = Replication {
        connection,
        registration,
        alive_at: Cell::new(Instant::now()),
        acknowledges: Cell::new(false),
    };
    let outcome = tokio::select! {
        outcome = replication.serve(request) => outcome,
        outcome = replication.listen(input) => outcome,
        outcome = replication.supervise() => outcome,
    };
    outcome.inspect_err(|error| tracing::info!(%reader, "a reader is disconnected: {error:#}"))
}

/// Answers SYNC with a copy that has only the function libraries. No stream can follow such a copy.
pub(super) async fn send_functions(
    connection: &Connection<'_>,
    request: &ReaderRequest,
) -> anyhow::Result<()> {
    if *request != ReaderRequest::Sync {
        return refuse(connection, "ERR only SYNC takes a filter").await;
    }
    let reply = match connection.blocking(functions_file).await {
        Ok(file) => [format!("${}\r\n", file.len()).into_bytes(), file].concat(),
        Err(error) => return refuse(connection, &format!("ERR {error:#}")).await,
    };
    Ok(timeout(READER_TIMEOUT, send(connection.stream, &reply)).await??)
}

async fn refuse(connection: &Connection<'_>, error: &str) -> anyhow::Result<()> {
    let mut reply = Vec::new();
    ReplyWriter::new(&mut reply, Protocol::Resp2).error(error);
    Ok(timeout(READER_TIMEOUT, send(connection.stream, &reply)).await??)
}

impl Replication<'_> {
    async fn serve(&self, request: ReaderRequest) -> anyhow::Result<()> {
        let Connection { shared, address: reader, is_copy_only, .. } = *self.connection;
        let durable = shared.durable();
        let unreadable = shared.readers.lock().unreadable;
        let why = match &request {
            ReaderRequest::PSync(Some((id, offset)))
                if durable.continues(id, *offset) && Some(*offset) > unreadable =>
            {
                let at = StreamOffset { id: durable.checkpoint.id.clone(), offset: *offset };
                shared.readers.lock().continued += 1;
                tracing::info!(%reader, offset = at.offset, "a reader continues");
                self.enter(Phase::Streaming, &at);
                self.send(format!("+CONTINUE {}\r\n", at.id).as_bytes()).await?;
                return self.send_stream(at).await;
            }
            ReaderRequest::PSync(Some((id, offset))) if durable.checkpoint.continues(id, *offset) => {
                "the backlog does not have its offset"
            }
            _ => "it has nothing of this stream",
        };
        tracing::info!(%reader, "a reader needs a copy, because {why}");
        let held = self.connection.held.clone().unwrap_or_else(|| match &request {
            ReaderRequest::PSync(place) => Held { state_ids: Vec::new(), place: place.clone() },
            _ => Held::default(),
        });
        if let Some(error) =
            self.connection.blocking(move |shared| Ok(refusal_of_copy(shared, &held))).await?
        {
            return refuse(self.connection, &error).await;
        }
        self.delay_copy().await?;
        let mut order = shared.orders.add();
        let copy = loop {
            match timeout(NEWLINE_INTERVAL, &mut order).await.ok().transpose()? {
                Some(Ok(copy)) => break copy,
                Some(Err(error)) => return refuse(self.connection, &error).await,
                None => self.send(b"\n").await?,
            }
        };
        let at = copy.at.clone();
        shared.readers.lock().count_copy(reader);
        self.enter(Phase::Copying, &at);
        if request != ReaderRequest::Sync {
            self.send(format!("+FULLRESYNC {} {}\r\n", at.id, at.offset).as_bytes()).await?;
        }
        self.send_copy(copy).await?;
        self.enter(Phase::Streaming, &at);
        if is_copy_only { Ok(()) } else { self.send_stream(at).await }
    }

    async fn delay_copy(&self) -> anyhow::Result<()> {
        let Connection { shared, address: reader, .. } = *self.connection;
        let Some(delay) = shared.readers.lock().copy_delay(reader) else { return Ok(()) };
        tracing::warn!(%reader, ?delay, "a replica has not loaded its last copies: see its log, and check --for");
        let until = Instant::now() + delay;
        while Instant::now() < until {
            sleep(NEWLINE_INTERVAL).await;
            self.send(b"\n").await?;
        }
        Ok(())
    }

    fn enter(&self, phase: Phase, at: &StreamOffset) {
        self.registration.update(|reader| {
            reader.phase = phase;
            reader.id.clone_from(&at.id);
            reader.sent = at.offset;
        });
    }

    async fn send_copy(&self, copy: Arc<FullCopy>) -> anyhow::Result<()> {
        self.send(format!("${}\r\n", copy.bytes).as_bytes()).await?;
        let mut piece = vec![0; PIECE_BYTES];
        for offset in (0..copy.bytes).step_by(PIECE_BYTES) {
            piece.truncate((copy.bytes - offset) as usize);
            copy.file.read_exact_at(&mut piece, offset)?;
            self.send(&piece).await?;
        }
        Ok(())
    }

    async fn send_stream(&self, at: StreamOffset) -> anyhow::Result<()> {
        let shared = self.connection.shared;
        let mut backlog = BacklogReader::new(Arc::new(shared.setup.folder.disk.clone()), at.offset);
        let mut changes = shared.durable.subscribe();
        loop {
            let durable = Arc::clone(&changes.borrow_and_update());
            let checkpoint = &durable.checkpoint;
            let has_more = checkpoint.is_open() || backlog.offset() < durable.extent.end;
            anyhow::ensure!(
                checkpoint.id == at.id && has_more,
                "its stream has ended: {}",
                checkpoint.last_gap
            );
            let bytes =
                backlog.read(&durable.extent).map_err(|error| self.explain(error, backlog.offset()))?;
            if bytes.is_empty() {
                changes.changed().await?;
            } else {
                self.registration.update(|reader| reader.sent = backlog.offset());
                self.send(&bytes).await?;
            }
        }
    }

    /// Describes why the backlog cannot be read at `offset`.
    fn explain(&self, error: std::io::Error, offset: u64) -> anyhow::Error {
        let mut readers = self.connection.shared.readers.lock();
        // Without this, the reader would continue at the same offset and fail again, for ever.
        readers.unreadable = readers.unreadable.max(Some(offset));
        match error.kind() {
            ErrorKind::NotFound => anyhow::anyhow!("it is further behind than the backlog reaches"),
            _ => anyhow::Error::new(error).context("the backlog is damaged"),
        }
    }

    async fn send(&self, bytes: &[u8]) -> anyhow::Result<()> {
        send(self.connection.stream, bytes).await?;
        if !self.acknowledges.get() {
            self.alive_at.set(Instant::now());
        }
        // A reader that takes everything at once must not keep the others waiting.
        tokio::task::yield_now().await;
        Ok(())
    }

    /// Takes the reader's acknowledgements. Like Redis, this answers nothing, since the stream has the connection.
    async fn listen(&self, mut input: Input<'_>) -> anyhow::Result<()> {
        loop {
            while let Some(request) = input.decoder.next_request()? {
                let ReaderRequest::Ack(offset) = request else { continue };
                self.connection.shared.readers.lock().note_loaded(self.connection.address);
                self.registration.update(|reader| {
                    if reader.phase != Phase::AwaitingCopy && offset <= reader.sent {
                        reader.acknowledged = Some(offset);
                        self.acknowledges.set(true);
                    }
                });
            }
            input.fill().await?;
            self.alive_at.set(Instant::now());
        }
    }

    /// Fails once the reader has stopped, or has lost its rights. While no node answers it keeps them, so that it gets the
    /// rest of a lost cluster's stream.
    async fn supervise(&self) -> anyhow::Result<()> {
        loop {
            sleep(RIGHTS_INTERVAL).await;
            if let Verdict::Denied(error) = self.connection.judge().await {
                anyhow::bail!("its user is no longer accepted: {error}");
            }
            anyhow::ensure!(
                self.alive_at.get().elapsed() < READER_TIMEOUT,
                "it has stood still for a minute"
            );
        }
    }
}
