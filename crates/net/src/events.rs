//! Writes the events of this process to its log, and sends them to the nodes that keep them.

use crate::logging::output::LogDeferral;
use crate::page::Process;
use crate::system::wall_us;
use core::convert::Infallible;
use core::time::Duration;
use ringfort_resolver::next_finished;
use ringfort_ring::NodeId;
use ringfort_session::{Event, EventKind, journal};
use ringfort_wire::hello::Hello;
use ringfort_wire::{ClusterMap, FrameKind, frame};
use std::io;
use std::sync::Arc;
use tokio::time::{sleep, timeout};

/// Pause between two looks at the journal.
pub const EVENTS_PAUSE: Duration = Duration::from_millis(100);
/// Pause after a delivery that no node has confirmed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const SEND_TIMEOUT: Duration = Duration::from_secs(1);
/// The nodes that get an event, so that it can be read while some are down.
const COPIES: usize = 3;

/// Logs a line at once, like [`event!`](crate::event), and records it as an event: `cluster_event!(WARN, Unfit, text, fields)`.
#[macro_export]
macro_rules! cluster_event {
    ($level:ident, $kind:ident, $text:expr $(, $($fields:tt)+)?) => {{
        let text = String::from($text);
        $crate::event!($level, $($($fields)+,)? "{text}");
        $crate::record_logged($crate::tracing::Level::$level, $crate::EventKind::$kind, text);
    }};
}

/// Records an event whose log line the caller has written at this level.
#[cold]
pub fn record_logged(level: tracing::Level, kind: EventKind, text: String) {
    let event =
        Event { is_trouble: level != tracing::Level::INFO, ..Event::new(kind, text, wall_us() / 1000) };
    journal().record(event, true);
}

/// Encodes events as lines of JSON, for a link or a file.
pub fn encode_events(events: &[Arc<Event>]) -> Vec<u8> {
    let lines = events.iter().filter_map(|event| serde_json::to_string(&**event).ok());
    lines.map(|line| line + "\n").collect::<String>().into_bytes()
}

/// Decodes such lines, and skips damaged ones.
pub fn decode_events(bytes: &[u8]) -> impl Iterator<Item = Event> {
    bytes.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok())
}

/// Passes on the events of one process.
pub struct EventPublisher {
    process: Arc<dyn Process>,
    hello: Hello,
    /// The journal's version up to which some node has confirmed the events.
    sent_version: u64,
    /// The position of the first receiver among the other nodes.
    first_node: usize,
}

impl EventPublisher {
    /// `hello` opens a control link.
    pub fn new(process: Arc<dyn Process>, hello: Hello) -> Self {
        Self { process, hello, sent_version: 0, first_node: 0 }
    }

    /// Looks at the journal after each `pause` until `stopped` is ready, and then passes on the last events.
    pub async fn run_until<T>(mut self, stopped: impl Future<Output = T>, pause: impl AsyncFn()) -> T {
        let mut deferral = LogDeferral::default();
        let outcome = tokio::select! {
            outcome = stopped => outcome,
            never = keep_logging(&mut deferral, &pause) => match never {},
            never = self.keep_sending(&pause) => match never {},
        };
        log_new(&mut deferral);
        self.send_new().await;
        outcome
    }

    async fn keep_sending(&mut self, pause: impl AsyncFn()) -> Infallible {
        loop {
            if self.send_new().await { pause().await } else { sleep(RETRY_PAUSE).await }
        }
    }

    /// Returns `false` if events remain to be sent.
    async fn send_new(&mut self) -> bool {
        let version = journal().version();
        let mut events = journal().own_after(self.sent_version);
        // Every node sees these for itself.
        events.retain(|event| {
            event.client.is_some()
                || !matches!(event.kind, EventKind::Node | EventKind::Leaders | EventKind::Move)
        });
        let is_sent = events.is_empty() || self.send(&events).await;
        if is_sent {
            self.sent_version = version;
        } else {
            self.first_node += COPIES;
        }
        is_sent
    }

    async fn send(&self, events: &[Arc<Event>]) -> bool {
        let Some(map) = self.process.map() else { return false };
        let mut frame = Vec::new();
        frame::put(&mut frame, FrameKind::Events, |out| out.extend(encode_events(events)));
        let others: Vec<_> =
            map.nodes.iter().map(|node| &node.id).filter(|id| id.0 != self.hello.node).collect();
        let receivers = (0..others.len().min(COPIES)).map(|n| others[(self.first_node + n) % others.len()]);
        let mut running: Vec<_> =
            receivers.map(|node| Box::pin(timeout(SEND_TIMEOUT, self.send_to(&map, node, &frame)))).collect();
        let mut is_sent = others.is_empty();
        while let Some(outcome) = next_finished(&mut running).await {
            is_sent |= matches!(outcome, Ok(Ok(())));
        }
        is_sent
    }

    async fn send_to(&self, map: &ClusterMap, node: &NodeId, frame: &[u8]) -> io::Result<()> {
        let (directory, secret) = (self.process.directory(), self.process.secret());
        let (mut link, _) = directory.connect_within(SEND_TIMEOUT, map, node, &self.hello, secret).await?;
        link.write_all(frame).await?;
        link.read_frame(&mut Vec::new()).await.map(drop)
    }
}

async fn keep_logging(deferral: &mut LogDeferral, pause: impl AsyncFn()) -> Infallible {
    loop {
        pause().await;
        log_new(deferral);
    }
}

fn log_new(deferral: &mut LogDeferral) {
    let events = journal().tick(wall_us() / 1000);
    // This thread also accepts a node's clients, and must not wait for a log that nobody reads.
    deferral.set(!events.is_empty());
    for event in events {
        let (kind, time_ms, count) =
            (event.kind.name(), event.time_ms, Some(event.count).filter(|count| *count > 1));
        match event.is_trouble {
            true => crate::event!(WARN, kind, time_ms, count, "{}", event.sentence()),
            false => crate::event!(INFO, kind, time_ms, count, "{}", event.sentence()),
        }
    }
    deferral.set(false);
}

/// The name of this machine.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}
