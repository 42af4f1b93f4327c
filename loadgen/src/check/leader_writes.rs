//! Counts what is lost of the writes that only a leader has acknowledged (`CLIENT ACKNOWLEDGE LEADER`).
//!
//! Each writer sets blocks of new keys, and sends WAIT after every second block. Another connection then reads the block.
//! A complete block is deleted. One that misses a key is read again when the faults are over, which tells a write that
//! came late from one that is lost. Only the loss of a write that WAIT has confirmed breaks a promise.

use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use ringfort_resp::reply::Value;
use serde::Serialize;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep};

use super::delivery::link::{Answer, Link};
use super::history::Violations;
use super::{Shared, VERIFY_MAX, refresh_routes};

const WRITERS: usize = 8;
/// Keys of a block, which share a slot.
const BLOCK_KEYS: usize = 16;
/// Most blocks that are kept for the final read. Writers stop at this number.
const KEPT_MAX: usize = 100_000;
/// How long a proxy may still be resending a write once the faults are over.
const RESEND_MAX: Duration = Duration::from_secs(3);
/// Time between two blocks of a writer, and between two final reads.
const REST: Duration = Duration::from_millis(5);

/// What has become of the writes under `CLIENT ACKNOWLEDGE LEADER`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct LeaderWrites {
    /// Writes that were acknowledged.
    pub acknowledged: u64,
    /// Acknowledged writes that another connection missed at first, and that were there in the end.
    pub late: u64,
    /// Acknowledged writes that are gone, and that no WAIT had confirmed.
    pub lost: u64,
    /// Writes that are gone although WAIT had confirmed them. These also count as lost in the [`Report`](super::Report).
    pub lost_after_wait: u64,
}

impl fmt::Display for LeaderWrites {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { acknowledged, late, lost, lost_after_wait } = self;
        write!(
            f,
            "leader writes: acknowledged {acknowledged}, seen late {late}, lost {lost}, lost after WAIT {lost_after_wait}"
        )
    }
}

/// The counts so far, and the blocks that are left for the final read.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) counts: LeaderWrites,
    kept: Vec<Block>,
}

#[derive(Debug)]
struct Block {
    /// What the keys start with, including their hash tag.
    tag: String,
    /// How many of the first keys were acknowledged, all on one connection.
    acknowledged: usize,
    is_confirmed: bool,
    /// How many of them the first successful read has missed.
    missed: Option<usize>,
}

impl Block {
    fn command(&self, name: &str, keys: usize) -> String {
        (0..keys).fold(name.to_owned(), |line, n| format!("{line} {}:{n}", self.tag))
    }

    /// Sets the keys until one fails, and then waits for them if `waits`.
    async fn write(&mut self, link: &mut Link<'_>, waits: bool) -> Option<()> {
        call(link, &self.tag, "CLIENT ACKNOWLEDGE LEADER").await.ok()?;
        while self.acknowledged < BLOCK_KEYS {
            // No routing from here on: WAIT covers only the writes of its own connection.
            link.call(&format!("SET {}:{} 1", self.tag, self.acknowledged)).await.ok()?;
            self.acknowledged += 1;
        }
        self.is_confirmed = waits && matches!(link.call("WAIT 1 2000").await, Ok(Value::Integer(1..)));
        Some(())
    }

    /// Returns how many acknowledged keys are missing; `None` if the read failed.
    async fn read(&self, link: &mut Link<'_>) -> Option<usize> {
        let reply = call(link, &self.tag, &self.command("MGET", BLOCK_KEYS)).await.ok()?;
        Some(
            reply
                .elements()?
                .iter()
                .take(self.acknowledged)
                .filter(|value| value.as_bytes().is_none())
                .count(),
        )
    }

    async fn delete(&self, link: &mut Link<'_>, shared: &RefCell<Shared>) {
        if !shared.borrow().options.keep {
            // Cleanup is best effort.
            let _ = call(link, &self.tag, &self.command("DEL", BLOCK_KEYS)).await;
        }
    }
}

/// Sends a command to the server of `key`, and learns the new leaders if it fails.
pub(super) async fn call(link: &mut Link<'_>, key: &str, line: &str) -> Answer {
    link.route_by(key);
    let answer = link.call(line).await;
    if answer.is_err() {
        refresh_routes(link.shared).await;
    }
    answer
}

/// Starts the writers. Their tasks end when the run is over.
pub(super) fn spawn(shared: &Rc<RefCell<Shared>>) -> impl Iterator<Item = JoinHandle<()>> {
    (0..WRITERS).map(|writer| spawn_local(write_blocks(Rc::clone(shared), writer)))
}

async fn write_blocks(shared: Rc<RefCell<Shared>>, writer: usize) {
    let (mut link, mut other) = (Link::new(&shared, writer), Link::new(&shared, writer + 1));
    let goes_on = || !shared.borrow().is_over() && shared.borrow().leader_writes.kept.len() < KEPT_MAX;
    for number in (0_u64..).take_while(|_| goes_on()) {
        let tag = format!("rfcheck:{}:leader:{{{writer}.{number}}}", shared.borrow().report.run);
        let mut block = Block { tag, acknowledged: 0, is_confirmed: false, missed: None };
        block.write(&mut link, number % 2 == 1).await;
        shared.borrow_mut().leader_writes.counts.acknowledged += block.acknowledged as u64;
        block.missed = block.read(&mut other).await;
        if block.missed == Some(0) || block.acknowledged == 0 {
            block.delete(&mut other, &shared).await;
        } else {
            shared.borrow_mut().leader_writes.kept.push(block);
        }
        sleep(REST).await;
    }
}

/// Reads the blocks that were incomplete or unreadable, and counts what they still miss.
pub(super) async fn verify(shared: &RefCell<Shared>) {
    let (blocks, start) = (std::mem::take(&mut shared.borrow_mut().leader_writes.kept), Instant::now());
    let mut link = Link::new(shared, 0);
    for block in blocks {
        let missing = loop {
            match block.read(&mut link).await {
                Some(missing) if missing == 0 || start.elapsed() > RESEND_MAX => break Some(missing),
                None if start.elapsed() > VERIFY_MAX => break None,
                _ => sleep(REST).await,
            }
        };
        block.delete(&mut link, shared).await;
        let shared = &mut *shared.borrow_mut();
        let Some(missing) = missing else {
            shared.report.keys_unread += block.acknowledged as u64;
            continue;
        };
        let (counts, lost) = (&mut shared.leader_writes.counts, missing as u64);
        let late = block.missed.unwrap_or(0).saturating_sub(missing) as u64;
        counts.late += late;
        *if block.is_confirmed { &mut counts.lost_after_wait } else { &mut counts.lost } += lost;
        if block.is_confirmed && lost + late > 0 {
            let complaint = format!("after WAIT, {lost} writes are gone and {late} were missed by a read");
            shared.history.add_violations(
                &block.tag,
                Violations { lost, stale: late, duplicated: 0 },
                &[complaint],
            );
        }
    }
}
