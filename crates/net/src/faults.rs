//! Fault injection for tests on real processes (`--faults`, RINGFORT FAULT): network partitions, a full disk and a slow
//! disk.
//!
//! A *cut* blocks one direction: nothing that a given node (or any proxy) sends reaches this process. A socket filter
//! makes the kernel drop the packets, so TCP behaves as in a real outage. Connections stay open, nothing is
//! acknowledged, links time out, new connections fail, and data that was not abandoned arrives late after the heal. To
//! block the other direction, inject a cut in the other process.
//!
//! Every fault has an end time, enforced by a dedicated thread, so a test that dies leaves nothing broken. Without
//! `--faults`, the only cost is one check of a static.

use crate::platform::{can_cut, cut, each_socket};
use crate::system::now;
use core::fmt::Write as _;
use core::net::SocketAddr;
use core::sync::atomic::{AtomicBool, Ordering};
use core::time::Duration;
use parking_lot::{Condvar, Mutex};
use ringfort_ordered::{OrderedMap, OrderedSet};
use std::io;
use std::os::fd::OwnedFd;
use std::sync::OnceLock;
use std::time::Instant;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::watch;

/// Maximum duration of one fault.
const FAULT_MAX: Duration = Duration::from_secs(600);
/// The name that stands for all proxies in a cut.
const PROXY: &str = "proxy";
/// Number of remembered remote addresses of accepted links at which the closed ones are forgotten.
const GREETED_MAX: usize = 4096;
const NO_FILTERS: &str =
    "ERR RINGFORT FAULT CUT needs the socket filters of Linux, which some kernels allow only to root";

static FAULTS: OnceLock<Faults> = OnceLock::new();

#[derive(Debug)]
struct Faults {
    state: Mutex<State>,
    /// Wakes the timer thread when the state changes, since a fault may now end earlier.
    wake: Condvar,
    /// Wakes the accepted links that are waiting for a cut to end.
    changed: watch::Sender<()>,
    is_disk_full: AtomicBool,
    is_disk_slow: AtomicBool,
    /// Wakes delayed syncs when the state changes.
    quick: Condvar,
}

#[derive(Debug)]
struct State {
    /// Node names by peer address, from the config file.
    nodes: OrderedMap<SocketAddr, String>,
    /// The names of the peers of accepted links, by remote address.
    greeted: OrderedMap<SocketAddr, String>,
    /// The end time of the cut from each name.
    cuts: OrderedMap<String, Instant>,
    disk_full: Option<Instant>,
    /// The extra time that a sync takes, and the end of that fault.
    disk_slow: Option<(Duration, Instant)>,
}

impl State {
    fn is_cut(&self, name: &str) -> bool {
        self.cuts.contains_key(name)
    }

    fn name(&self, address: SocketAddr) -> Option<&str> {
        self.nodes.get(&address).or_else(|| self.greeted.get(&address)).map(String::as_str)
    }

    fn next_end(&self) -> Option<Instant> {
        let slow = self.disk_slow.map(|(_, until)| until);
        self.cuts.values().copied().chain(self.disk_full).chain(slow).min()
    }

    fn end_until(&mut self, time: Instant) {
        self.cuts.retain(|_, until| time < *until);
        self.disk_full = self.disk_full.filter(|until| time < *until);
        self.disk_slow = self.disk_slow.filter(|(_, until)| time < *until);
    }
}

/// Enables fault injection in this process. `nodes` are the cluster's peer addresses. Only the first call has an
/// effect.
///
/// # Errors
/// The timer thread cannot be started.
pub fn enable(nodes: impl IntoIterator<Item = (String, SocketAddr)>) -> io::Result<()> {
    let nodes = nodes.into_iter().map(|(name, address)| (address, name)).collect();
    let state = State {
        nodes,
        greeted: OrderedMap::new(),
        cuts: OrderedMap::new(),
        disk_full: None,
        disk_slow: None,
    };
    let faults = Faults {
        state: Mutex::new(state),
        wake: Condvar::new(),
        changed: watch::Sender::new(()),
        is_disk_full: AtomicBool::new(false),
        is_disk_slow: AtomicBool::new(false),
        quick: Condvar::new(),
    };
    if FAULTS.set(faults).is_ok() {
        tracing::warn!("faults are enabled: anyone who reaches a client port can cut links of this process");
        std::thread::Builder::new().name("faults".to_owned()).spawn(keep_time)?;
    }
    Ok(())
}

/// Ends each fault when its time is up. Never returns.
fn keep_time() {
    let Some(faults) = FAULTS.get() else { return };
    let mut state = faults.state.lock();
    loop {
        match state.next_end() {
            Some(end) if end <= now() => faults.change(&mut state, |state| state.end_until(now())),
            Some(end) => drop(faults.wake.wait_until(&mut state, end)),
            None => faults.wake.wait(&mut state),
        }
    }
}

/// Whether a full disk is being simulated.
pub fn is_disk_full() -> bool {
    FAULTS.get().is_some_and(|faults| faults.is_disk_full.load(Ordering::Relaxed))
}

/// Call before a sync. Blocks for the injected delay, or until that fault ends.
pub fn delay_sync() {
    let Some(faults) = FAULTS.get().filter(|faults| faults.is_disk_slow.load(Ordering::Relaxed)) else {
        return;
    };
    let began = now();
    let mut state = faults.state.lock();
    while let Some((longer, _)) = state.disk_slow
        && now() < began + longer
    {
        faults.quick.wait_until(&mut state, began + longer);
    }
}

/// Opens a TCP connection. If the node is cut off, its answer is dropped and the attempt hangs.
pub(crate) async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let Some(faults) = FAULTS.get() else { return TcpStream::connect(address).await };
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    let is_cut = |state: &State| state.name(address).is_some_and(|name| state.is_cut(name));
    let was_cut = is_cut(&faults.state.lock());
    cut(&socket, was_cut)?;
    let stream = socket.connect(address).await?;
    // Check again: a change made while connecting has missed this socket, which had no peer address yet.
    cut(&stream, is_cut(&faults.state.lock()))?;
    Ok(stream)
}

/// Registers a link accepted from the node `name`, or from a proxy if `name` is empty. Waits while that peer is cut
/// off.
pub async fn greeted(stream: &TcpStream, name: &str) {
    let (Some(faults), Ok(address)) = (FAULTS.get(), stream.peer_addr()) else { return };
    let name = if name.is_empty() { PROXY } else { name };
    let mut changes = faults.changed.subscribe();
    {
        let mut state = faults.state.lock();
        if GREETED_MAX <= state.greeted.len() {
            let mut open = OrderedSet::new();
            let note = |_: &OwnedFd, address| {
                open.insert(address);
            };
            if each_socket(note).is_ok() {
                state.greeted.retain(|address, _| open.contains(address));
            }
        }
        state.greeted.insert(address, name.to_owned());
    }
    loop {
        let is_cut = faults.state.lock().is_cut(name);
        // This fails only on a socket that is already broken.
        let _ = cut(stream, is_cut);
        if !is_cut || changes.changed().await.is_err() {
            return;
        }
    }
}

/// Executes RINGFORT FAULT, and returns the active faults as JSON.
///
/// # Errors
/// The text of the error reply: faults are not enabled, the arguments are invalid, or the process cannot cut links.
pub fn command(args: &[&[u8]]) -> Result<String, String> {
    let faults = FAULTS
        .get()
        .ok_or("ERR faults are for tests and not enabled in this process: start it with --faults")?;
    let is = |word: &[u8], name: &str| word.eq_ignore_ascii_case(name.as_bytes());
    let time = |millis: &[u8]| {
        let millis = core::str::from_utf8(millis).ok().and_then(|text| text.parse().ok());
        let time = millis.map(Duration::from_millis).filter(|time| *time <= FAULT_MAX);
        time.ok_or_else(|| format!("ERR a fault lasts 0 to {} ms", FAULT_MAX.as_millis()))
    };
    let until = |millis: &[u8]| time(millis).map(|time| now() + time);
    let mut state = faults.state.lock();
    match args {
        [] => return Ok(describe(&state)),
        [word] if is(word, "heal") => faults.change(&mut state, |state| {
            state.cuts.clear();
            (state.disk_full, state.disk_slow) = (None, None);
        }),
        [word, millis] if is(word, "disk-full") => {
            let until = until(millis)?;
            faults.change(&mut state, |state| state.disk_full = Some(until));
        }
        [word, longer, millis] if is(word, "disk-slow") => {
            let slow = (time(longer)?, until(millis)?);
            faults.change(&mut state, |state| state.disk_slow = Some(slow));
        }
        [word, name, millis] if is(word, "cut") => {
            let name = String::from_utf8_lossy(name).into_owned();
            if name != PROXY && !state.nodes.values().any(|node| *node == name) {
                return Err(format!(
                    "ERR '{}' is no node of the config file, and not '{PROXY}'",
                    name.escape_debug()
                ));
            }
            let until = until(millis)?;
            if !can_cut() {
                return Err(NO_FILTERS.to_owned());
            }
            faults.change(&mut state, |state| {
                state.cuts.insert(name, until);
            });
        }
        _ => {
            return Err("ERR RINGFORT FAULT takes CUT node milliseconds, DISK-FULL milliseconds, \
                 DISK-SLOW longer-ms milliseconds, or HEAL"
                .to_owned());
        }
    }
    Ok(describe(&state))
}

fn describe(state: &State) -> String {
    let left = |until: &Instant| {
        u64::try_from(until.saturating_duration_since(now()).as_millis()).unwrap_or(u64::MAX)
    };
    let cuts: OrderedMap<_, _> = state.cuts.iter().map(|(name, until)| (name, left(until))).collect();
    let slow = state.disk_slow.as_ref().map(|(_, until)| left(until));
    serde_json::json!({ "cuts": cuts, "disk_full": state.disk_full.as_ref().map(left), "disk_slow": slow })
        .to_string()
}

impl Faults {
    /// Applies a change to the state, and to all open sockets.
    fn change(&self, state: &mut State, change: impl FnOnce(&mut State)) {
        change(state);
        self.is_disk_full.store(state.disk_full.is_some(), Ordering::Relaxed);
        self.is_disk_slow.store(state.disk_slow.is_some(), Ordering::Relaxed);
        self.quick.notify_all();
        if let Err(error) = cut_open_sockets(state) {
            tracing::error!(%error, "cannot cut links");
        }
        self.wake.notify_one();
        self.changed.send_replace(());
        let mut text = String::new();
        for name in state.cuts.keys() {
            let _ = write!(text, " {name}");
        }
        tracing::warn!(
            cut_off = text.trim_start(),
            disk_full = state.disk_full.is_some(),
            disk_slow = state.disk_slow.is_some(),
            "faults"
        );
    }
}

/// Cuts or heals every socket of this process whose peer is known by name.
fn cut_open_sockets(state: &State) -> io::Result<()> {
    each_socket(|socket, address| {
        if let Some(name) = state.name(address) {
            // A socket that has been closed meanwhile needs no cut.
            let _ = cut(socket, state.is_cut(name));
        }
    })
}
