//! What the process knows of one connection.

use core::fmt::Write as _;
use core::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU16, AtomicU64, Ordering::Relaxed};
use parking_lot::Mutex;
use ringfort_resp::{CommandSpec, commands};
use std::os::fd::AsRawFd as _;

/// The value of `Record::row` before the first command.
const NO_COMMAND: u16 = u16::MAX;

/// The addresses of a connection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Address {
    /// The client's address.
    pub peer: String,
    /// The local address that the client connected to.
    pub local: String,
    /// The socket's file descriptor.
    pub fd: i32,
}

impl Address {
    /// Reads the addresses of a socket. One that the system no longer knows is left empty.
    pub fn of(socket: &impl std::os::fd::AsFd) -> Self {
        let socket = socket2::SockRef::from(socket);
        // As in Redis, both ends of a Unix socket are shown as its path with the port 0.
        let local = socket.local_addr();
        if let Some(path) = local.as_ref().ok().and_then(socket2::SockAddr::as_pathname) {
            let name = format!("{}:0", path.display());
            return Self { peer: name.clone(), local: name, fd: socket.as_raw_fd() };
        }
        let text = |addr: std::io::Result<socket2::SockAddr>| {
            addr.ok().and_then(|addr| addr.as_socket()).map_or_else(String::new, |addr| addr.to_string())
        };
        Self { peer: text(socket.peer_addr()), local: text(local), fd: socket.as_raw_fd() }
    }

    /// Whether the client is on this machine.
    pub(crate) fn is_loopback(&self) -> bool {
        let is_unix_socket = self.local.ends_with(":0") && self.peer == self.local;
        is_unix_socket
            || self
                .peer
                .parse()
                .is_ok_and(|peer: core::net::SocketAddr| peer.ip().to_canonical().is_loopback())
    }
}

/// The names that a client has set with CLIENT SETNAME and CLIENT SETINFO.
#[derive(Debug, Default)]
pub(crate) struct Names {
    pub(crate) name: String,
    pub(crate) lib_name: String,
    pub(crate) lib_version: String,
}

/// How much memory a session holds, bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Held {
    /// Input that is not decoded.
    pub(crate) input: usize,
    /// Room left in the input buffer.
    pub(crate) input_free: usize,
    /// Replies not sent.
    pub(crate) output: usize,
    /// Replies that wait for the replies before them.
    pub(crate) waiting: usize,
}

/// The kinds of connection that CLIENT LIST and CLIENT KILL tell apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) enum Kind {
    Normal,
    Subscriber,
    /// A Redis client type, such as `replica`, that no Ringfort connection has.
    Absent,
}

impl Kind {
    pub(crate) fn parse(name: &[u8]) -> Result<Self, String> {
        let is = |known: &str| name.eq_ignore_ascii_case(known.as_bytes());
        if is("normal") {
            Ok(Self::Normal)
        } else if is("pubsub") {
            Ok(Self::Subscriber)
        } else if ["master", "replica", "slave"].into_iter().any(is) {
            Ok(Self::Absent)
        } else {
            Err(format!("ERR Unknown client type '{}'", String::from_utf8_lossy(name)))
        }
    }
}

/// One connection, written by its session and read by all.
#[derive(Debug, Default)]
pub(crate) struct Record {
    pub(crate) id: u64,
    pub(crate) address: Address,
    pub(crate) worker: usize,
    opened_us: u64,
    /// The key under which the worker stores the session.
    key: AtomicU64,
    last_us: AtomicU64,
    /// Index of the last command in the command table.
    row: AtomicU16,
    pub(crate) database: AtomicU8,
    /// Number of commands queued since MULTI, or -1 outside a transaction.
    queued: AtomicI64,
    queued_bytes: AtomicU64,
    pub(crate) watched_keys: AtomicU64,
    /// The numbers of subscribed channels, patterns and shard channels.
    subscriptions: [AtomicU64; 3],
    /// What CLIENT GETREDIR answers: -1 without tracking.
    redirect: AtomicI64,
    pub(crate) is_redirect_broken: AtomicBool,
    is_broadcast: AtomicBool,
    /// Length-prefixed invalidations redirected from other connections, which the session has not taken yet.
    redirected: Mutex<Vec<u8>>,
    pub(crate) is_readonly: AtomicBool,
    pub(crate) is_monitor: AtomicBool,
    pub(crate) is_paused: AtomicBool,
    pub(crate) blocking: super::Blocking,
    pub(crate) is_no_evict: AtomicBool,
    pub(crate) is_no_touch: AtomicBool,
    pub(crate) is_resp3: AtomicBool,
    pub(crate) is_killed: AtomicBool,
    /// Whether the port is cut off, so that the connection is to end once its writes are answered.
    pub(crate) is_cut_off: AtomicBool,
    /// Set by a [`Drain`](super::Drain), and cleared by the session when it has no write in flight.
    pub(crate) may_have_writes: AtomicBool,
    pub(crate) admission: super::admissions::Admission,
    input: AtomicU64,
    input_free: AtomicU64,
    output: AtomicU64,
    waiting: AtomicU64,
    /// The largest value of `output` so far.
    output_peak: AtomicU64,
    pub(crate) names: Mutex<Names>,
    /// Lines for a monitor that its session has not taken yet.
    lines: Mutex<Vec<u8>>,
}

impl Record {
    pub(crate) fn new(id: u64, address: Address, worker: usize, now_us: u64) -> Self {
        Self {
            id,
            address,
            worker,
            opened_us: now_us,
            last_us: AtomicU64::new(now_us),
            row: AtomicU16::new(NO_COMMAND),
            queued: AtomicI64::new(-1),
            redirect: AtomicI64::new(-1),
            ..Self::default()
        }
    }

    pub(crate) fn set_key(&self, key: u64) {
        self.key.store(key, Relaxed);
    }

    pub(crate) fn key(&self) -> u64 {
        self.key.load(Relaxed)
    }

    /// Records the latest command and its time.
    pub(crate) fn asked(&self, spec: &CommandSpec, now_us: u64) {
        self.row.store(spec.row() as u16, Relaxed);
        self.last_us.store(now_us, Relaxed);
    }

    /// Sets the number and bytes of the queued commands; `None` if no transaction is open.
    pub(crate) fn set_queued(&self, queued: Option<(usize, usize)>) {
        self.queued.store(queued.map_or(-1, |(commands, _)| commands as i64), Relaxed);
        self.queued_bytes.store(queued.map_or(0, |(_, bytes)| bytes as u64), Relaxed);
    }

    pub(crate) fn is_in_transaction(&self) -> bool {
        self.queued.load(Relaxed) >= 0
    }

    pub(crate) fn set_subscriptions(&self, counts: [usize; 3]) {
        self.subscriptions.iter().zip(counts).for_each(|(shown, count)| shown.store(count as u64, Relaxed));
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.is_paused.load(Relaxed) || self.blocking.is_blocked()
    }

    /// Records the tracking state. `redirect` is `None` if tracking is off, and 0 if it is on without REDIRECT.
    pub(crate) fn set_tracking(&self, redirect: Option<u64>, is_broadcast: bool) {
        self.redirect.store(redirect.map_or(-1, u64::cast_signed), Relaxed);
        self.is_redirect_broken.store(false, Relaxed);
        self.is_broadcast.store(is_broadcast, Relaxed);
    }

    pub(crate) fn redirect(&self) -> i64 {
        self.redirect.load(Relaxed)
    }

    /// Queues a redirected invalidation. Returns whether the worker must be signalled. A connection that falls too far
    /// behind is killed.
    pub(crate) fn push_redirected(&self, keys: &[u8], bytes_max: usize) -> bool {
        let mut redirected = self.redirected.lock();
        if redirected.len() + keys.len() > bytes_max {
            return !self.is_killed.swap(true, Relaxed);
        }
        let is_first = redirected.is_empty();
        ringfort_wire::frame::put_bytes(&mut redirected, keys);
        is_first
    }

    pub(crate) fn take_redirected(&self) -> Vec<u8> {
        core::mem::take(&mut *self.redirected.lock())
    }

    pub(crate) fn kind(&self) -> Kind {
        if self.subscriptions.iter().any(|count| count.load(Relaxed) != 0) {
            Kind::Subscriber
        } else {
            Kind::Normal
        }
    }

    /// Records the session's buffer sizes, and restarts its idle time.
    pub(crate) fn hold(&self, held: Held, now_us: u64) {
        self.last_us.store(now_us, Relaxed);
        self.input.store(held.input as u64, Relaxed);
        self.input_free.store(held.input_free as u64, Relaxed);
        self.output.store(held.output as u64, Relaxed);
        self.waiting.store(held.waiting as u64, Relaxed);
        if self.output_peak.load(Relaxed) < held.output as u64 {
            self.output_peak.store(held.output as u64, Relaxed);
        }
    }

    /// Seconds since the connection was made.
    pub(crate) fn age_s(&self, now_us: u64) -> u64 {
        now_us.saturating_sub(self.opened_us) / 1_000_000
    }

    /// Returns the seconds since the connection was last active.
    pub(crate) fn idle_s(&self, now_us: u64) -> u64 {
        now_us.saturating_sub(self.last_us.load(Relaxed)) / 1_000_000
    }

    /// Queues a line for this monitor. Returns whether the worker must be signalled. A monitor that falls too far
    /// behind is killed.
    pub(crate) fn push_line(&self, line: &[u8], bytes_max: usize) -> bool {
        let mut lines = self.lines.lock();
        if lines.len() + line.len() > bytes_max {
            self.is_killed.store(true, Relaxed);
            return true;
        }
        lines.extend_from_slice(line);
        // Only the first line needs a signal: the worker takes all of them together.
        lines.len() == line.len()
    }

    pub(crate) fn take_lines(&self) -> Vec<u8> {
        core::mem::take(&mut *self.lines.lock())
    }

    fn flags(&self) -> String {
        let all = [
            (self.is_monitor.load(Relaxed), 'O'),
            (self.kind() == Kind::Subscriber, 'P'),
            (self.is_in_transaction(), 'x'),
            (self.is_blocked(), 'b'),
            (self.redirect() >= 0, 't'),
            (self.is_redirect_broken.load(Relaxed), 'R'),
            (self.is_broadcast.load(Relaxed), 'B'),
            (self.is_readonly.load(Relaxed), 'r'),
            (self.is_no_evict.load(Relaxed), 'e'),
            (self.is_no_touch.load(Relaxed), 'T'),
        ];
        let flags: String = all.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).collect();
        if flags.is_empty() { "N".to_owned() } else { flags }
    }

    /// Appends the connection's line of CLIENT LIST, including the newline.
    pub(crate) fn write_line(&self, now_us: u64, out: &mut String) {
        let at = |value: &AtomicU64| value.load(Relaxed);
        let (input, free, output, waiting) =
            (at(&self.input), at(&self.input_free), at(&self.output), at(&self.waiting));
        let (database, queued, queued_bytes) =
            (self.database.load(Relaxed), self.queued.load(Relaxed), at(&self.queued_bytes));
        let total = queued_bytes + input + free + output + waiting + size_of::<Self>() as u64;
        let spec = commands::rows().nth(usize::from(self.row.load(Relaxed)));
        let names = self.names.lock();
        let [sub, psub, ssub] = self.subscriptions.each_ref().map(at);
        let Address { peer, local, fd } = &self.address;
        writeln!(
            out,
            "id={} addr={peer} laddr={local} fd={fd} name={} age={} idle={} flags={} db={database} \
             sub={sub} psub={psub} ssub={ssub} multi={queued} watch={} \
             qbuf={input} qbuf-free={free} argv-mem=0 multi-mem={queued_bytes} rbs={output} rbp={} obl={output} oll=0 \
             omem={waiting} tot-mem={total} events={} cmd={} user={} redir={} resp={} lib-name={} lib-ver={}",
            self.id,
            names.name,
            self.age_s(now_us),
            self.idle_s(now_us),
            self.flags(),
            at(&self.watched_keys),
            at(&self.output_peak),
            if output > 0 { "rw" } else { "r" },
            spec.map_or("NULL", |spec| spec.name),
            self.admission.user_name(),
            self.redirect(),
            if self.is_resp3.load(Relaxed) { 3 } else { 2 },
            names.lib_name,
            names.lib_version,
        )
        .expect("a String takes every write");
    }
}
