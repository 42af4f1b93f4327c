//! Checks `growing_token`: clients contend for one lock through proxies and nodes' ports, and write behind its fence.
//!
//! A holder writes until it has released the lock or is fenced, so short leases end under it. Each request has a connection
//! of its own, and some waiters disconnect. A write replaces a key's value by its token, and so learns that of the write
//! before it.

use super::local_clients::LocalClient;
use super::{Event, World};
use crate::laws::{TokenUse, growing_token};
use crate::options::has_memory_limit;
use ringfort_resp::reply::Value;

/// The first seed that runs this workload, and the distance to the next. The default seeds of other tests are lower.
pub(crate) const LOCK_SEEDS: (u64, u64) = (1000, 23);
const CONTENDERS: usize = 4;
/// The keys that the lock protects: one in its slot, and one in another partition.
const PROTECTED: [&str; 2] = ["{lock}near", "far"];

pub(super) fn is_in(seed: u64) -> bool {
    let after_first = (seed % (1 << 31)).checked_sub(LOCK_SEEDS.0);
    after_first.is_some_and(|n| n.is_multiple_of(LOCK_SEEDS.1)) && !has_memory_limit(seed)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Acquire,
    Write(u64),
    Release,
}

#[derive(Clone, Copy)]
struct Call {
    local: LocalClient,
    action: Action,
    /// The replies that precede the last one.
    skipped: usize,
    /// The highest token that any client had when the call was sent.
    newest: u64,
}

#[derive(Clone, Copy, Default)]
struct Contender {
    /// The token that the client believes to hold the lock.
    token: Option<u64>,
    call: Option<Call>,
}

#[derive(Default)]
pub(super) struct Locks {
    contenders: [Contender; CONTENDERS],
    newest: u64,
    owners: u64,
}

impl World {
    /// Lets each contender handle its reply or send its next request, until the faults are healed.
    pub(super) fn use_locks(&mut self) -> Result<(), String> {
        for n in 0..CONTENDERS {
            let mut contender = self.locks.contenders[n];
            contender.call = match contender.call {
                Some(call) if self.is_local_client_paused(call.local) => Some(call),
                Some(call) => self.follow_lock_call(call, &mut contender.token)?,
                None if self.is_healed => None,
                None => self.open_local_client().map(|local| self.send_lock_call(local, contender.token)),
            };
            self.locks.contenders[n] = contender;
        }
        if !self.is_healed || self.locks.contenders.iter().any(|contender| contender.call.is_some()) {
            let after = self.rng.spread(200, 50_000);
            self.after(after, Event::Locks);
        }
        Ok(())
    }

    fn send_lock_call(&mut self, local: LocalClient, token: Option<u64>) -> Call {
        let key = PROTECTED[self.rng.index(PROTECTED.len())];
        let (action, lines) = match token {
            None => {
                self.locks.owners += 1;
                let (lease_ms, wait_ms) = (self.rng.spread(5, 500), self.rng.spread(1, 2000));
                (
                    Action::Acquire,
                    format!("LOCK.ACQUIRE lock {} {lease_ms} WAIT {wait_ms}", self.locks.owners),
                )
            }
            Some(token) if self.rng.one_in(4) => (Action::Release, format!("LOCK.RELEASE lock {token}")),
            Some(token) if self.rng.one_in(2) => {
                let script = "redis.call('LOCK.FENCE', KEYS[1], ARGV[1]) return {redis.call('GETSET', KEYS[2], ARGV[1])}";
                (Action::Write(token), format!("EVAL \"{script}\" 2 lock {key} {token}"))
            }
            Some(token) => (
                Action::Write(token),
                format!("MULTI\r\nGETSET {key} {token}\r\nLOCK.FENCE lock {token}\r\nEXEC"),
            ),
        };
        self.send_as(local, &lines);
        Call { local, action, skipped: lines.lines().count() - 1, newest: self.locks.newest }
    }

    /// Checks the reply to a call, if it has come. Returns the call if the client goes on waiting.
    fn follow_lock_call(&mut self, mut call: Call, token: &mut Option<u64>) -> Result<Option<Call>, String> {
        while call.skipped > 0 && self.local_clients.read(call.local)?.is_some() {
            call.skipped -= 1;
        }
        let reply = self.local_clients.read(call.local)?;
        let gives_up = self.is_healed || call.action == Action::Acquire && self.rng.one_in(50);
        if reply.is_none() && !gives_up && !self.is_local_client_closed(call.local) {
            return Ok(Some(call));
        }
        self.line(|| format!("{:?} <- {reply:?}", call.local));
        match (call.action, reply) {
            (Action::Acquire, Some(Value::Integer(granted))) => {
                let granted = granted.cast_unsigned();
                growing_token(call.newest, TokenUse::Granted(granted)).map_err(|v| v.to_string())?;
                (*token, self.locks.newest) = (Some(granted), self.locks.newest.max(granted));
            }
            (Action::Write(used), Some(Value::Array(replies))) => {
                let before =
                    replies[0].as_bytes().map_or(0, |text| str::from_utf8(text).unwrap().parse().unwrap());
                growing_token(call.newest.max(before), TokenUse::Fenced(used)).map_err(|v| v.to_string())?;
                self.report.fenced_writes += 1;
            }
            (Action::Write(used), Some(Value::Error(error))) if error.contains("FENCED") => {
                self.report.old_tokens += u64::from(used < call.newest);
                // Some holders do not take the hint.
                *token = token.filter(|_| self.rng.one_in(2));
            }
            (Action::Release, _) => *token = None,
            _ => {}
        }
        self.close_local_client(call.local);
        Ok(None)
    }
}
