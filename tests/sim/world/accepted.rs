//! Checks `kept_acceptance`: clients write under `CLIENT ACKNOWLEDGE LEADER`, through proxies and nodes' ports.
//!
//! Each connection has a key of its own, whose number only grows: by SET or MSET in large steps, and by INCR. So a write
//! that is missed, overtaken or applied twice leaves a smaller number than one that was acknowledged. The connection reads
//! its key, another connection reads it just after an acknowledgement, and all keys are read once the faults are healed.

use super::local_clients::LocalClient;
use super::{Event, World};
use crate::client::classify_reply;
use crate::laws::{Assurance, kept_acceptance};
use crate::options::has_memory_limit;
use ringfort_resp::reply::Value;
use std::collections::VecDeque;

/// The first seed that runs this workload, and the distance to the next. The default seeds of other tests are lower.
pub(crate) const ACCEPTED_SEEDS: (u64, u64) = (1001, 23);
const WRITERS: usize = 3;
/// Most commands that a writer sends at once.
const DEPTH: u64 = 4;
/// The distance between the numbers of two SETs, which the INCRs between them never cover.
const STEP: u64 = 1000;

pub(super) fn is_in(seed: u64) -> bool {
    let after_first = (seed % (1 << 31)).checked_sub(ACCEPTED_SEEDS.0);
    after_first.is_some_and(|n| n.is_multiple_of(ACCEPTED_SEEDS.1)) && !has_memory_limit(seed)
}

#[derive(Clone, Copy)]
enum Sent {
    Choice,
    /// A SET or MSET of this number, sent after this many elections.
    Set(u64, u64),
    Incr,
    Get,
    Wait,
}

/// What is known of the key of one connection.
#[derive(Clone, Copy)]
struct Key {
    writer: LocalClient,
    acknowledged: u64,
    /// The number of elections when the last acknowledged SET was sent.
    elections: u64,
    /// The highest number that must survive every fault.
    committed: u64,
}

struct Writer {
    key: usize,
    last_sent: u64,
    unanswered: VecDeque<Sent>,
}

/// A read by another connection, with what was known of its keys when it was sent.
struct Reader {
    local: LocalClient,
    keys: Vec<Key>,
    is_final: bool,
}

#[derive(Default)]
pub(super) struct AcceptedWrites {
    writers: [Option<Writer>; WRITERS],
    readers: Vec<Reader>,
    keys: Vec<Key>,
    is_verified: bool,
}

/// Neighbours share a slot, so that reads also wait for the writes of other connections.
fn name(key: usize) -> String {
    format!("{{accepted:{}}}:{key}", key / 2)
}

fn number(reply: &Value) -> u64 {
    match reply {
        Value::Null => 0,
        Value::Integer(n) => n.cast_unsigned(),
        _ => str::from_utf8(reply.as_bytes().unwrap()).unwrap().parse().unwrap(),
    }
}

impl World {
    /// Lets each writer and reader take its replies, and the writers send more until the faults are healed.
    pub(super) fn use_accepted_writes(&mut self) -> Result<(), String> {
        for reader in std::mem::take(&mut self.accepted.readers) {
            self.follow_reader(reader)?;
        }
        for w in 0..WRITERS {
            self.accepted.writers[w] = match self.accepted.writers[w].take() {
                Some(writer) => self.follow_writer(writer)?,
                None if self.is_healed => None,
                None => self.open_local_client().map(|local| self.new_writer(local)),
            };
        }
        for key in &mut self.accepted.keys {
            if let LocalClient::Proxy { proxy, life, .. } = key.writer
                && self.proxies[proxy].life == life
                && self.proxies[proxy].core.unconfirmed_writes() == 0
            {
                key.committed = key.acknowledged;
            }
        }
        let is_quiet = self.accepted.writers.iter().all(Option::is_none)
            && self.accepted.readers.is_empty()
            && self.proxies.iter().all(|proxy| proxy.core.unconfirmed_writes() == 0);
        if self.is_healed && is_quiet && !self.accepted.is_verified {
            self.start_reader((0..self.accepted.keys.len()).collect(), true);
        }
        if !self.accepted.is_verified {
            let after = self.rng.spread(200, 100_000);
            self.after(after, Event::AcceptedWrites);
        }
        Ok(())
    }

    /// Fails if the final read has not succeeded although the cluster serves again.
    pub(super) fn are_accepted_writes_verified(&mut self) -> Result<bool, String> {
        if self.accepted.is_verified || !is_in(self.options.seed) {
            return Ok(true);
        }
        self.checks += 1;
        match self.checks < super::final_checks::CHECKS_MAX {
            true => Ok(false),
            false => Err(format!("liveness: accepted writes stay unconfirmed; {}", self.leaders())),
        }
    }

    fn new_writer(&mut self, writer: LocalClient) -> Writer {
        self.send_as(writer, "CLIENT ACKNOWLEDGE LEADER");
        self.accepted.keys.push(Key { writer, acknowledged: 0, elections: 0, committed: 0 });
        Writer { key: self.accepted.keys.len() - 1, last_sent: 0, unanswered: [Sent::Choice].into() }
    }

    fn follow_writer(&mut self, mut writer: Writer) -> Result<Option<Writer>, String> {
        let local = self.accepted.keys[writer.key].writer;
        if self.is_local_client_paused(local) {
            return Ok(Some(writer));
        }
        let (mut goes, mut has_written) = (self.is_healed, false);
        while let Some(reply) = self.local_clients.read(local)? {
            self.line(|| format!("{local:?} <- {reply:?}"));
            classify_reply(&reply)?;
            let sent =
                writer.unanswered.pop_front().ok_or("accepted writes: a reply that nobody asked for")?;
            let mut key = self.accepted.keys[writer.key];
            match (sent, &reply) {
                // A node redirects the commands for partitions that it does not lead. And only the first WAIT reports a loss.
                (_, Value::Error(_)) => {
                    goes = true;
                    break;
                }
                (Sent::Set(number, elections), _) => {
                    (key.acknowledged, key.elections, has_written) = (number, elections, true);
                }
                (Sent::Get | Sent::Incr, _) => {
                    let is_proxy = matches!(local, LocalClient::Proxy { .. });
                    self.check_seen(key, number(&reply), is_proxy)?;
                    // Reads and INCR show only what is committed.
                    (key.acknowledged, key.committed) =
                        (key.acknowledged.max(number(&reply)), number(&reply));
                }
                (Sent::Wait, Value::Integer(1..)) => {
                    self.report.accepted_waits += u64::from(key.committed < key.acknowledged);
                    key.committed = key.acknowledged;
                }
                (Sent::Wait | Sent::Choice, _) => {}
            }
            self.accepted.keys[writer.key] = key;
        }
        if has_written {
            self.start_reader(vec![writer.key], false);
        }
        // Some clients leave as soon as they have their OK.
        if goes || has_written && self.rng.one_in(20) || self.is_local_client_closed(local) {
            self.close_local_client(local);
            return Ok(None);
        }
        if writer.unanswered.is_empty() {
            let lines: Vec<_> =
                (0..self.rng.spread(1, DEPTH)).map(|_| self.draw_line(&mut writer, local)).collect();
            self.send_as(local, &lines.join("\r\n"));
        }
        Ok(Some(writer))
    }

    fn draw_line(&mut self, writer: &mut Writer, local: LocalClient) -> String {
        let (key, next) = (name(writer.key), writer.last_sent + STEP);
        let set = Sent::Set(next, self.invariants.elections);
        let (sent, line) = match self.rng.below(10) {
            0 => (Sent::Incr, format!("INCR {key}")),
            1 | 2 => (Sent::Get, format!("GET {key}")),
            3 => (Sent::Wait, format!("WAIT 1 {}", self.rng.spread(1, 2000))),
            4 if matches!(local, LocalClient::Proxy { .. }) => {
                (set, format!("MSET {key} {next} accepted:other 0"))
            }
            _ => (set, format!("SET {key} {next}")),
        };
        writer.last_sent = next;
        writer.unanswered.push_back(sent);
        line
    }

    /// Reads keys through a new connection. An MGET with a key of another slot travels in bundles.
    fn start_reader(&mut self, keys: Vec<usize>, is_final: bool) {
        let Some(local) = self.open_local_client() else { return };
        let names = keys.iter().map(|key| name(*key)).collect::<Vec<_>>().join(" ");
        let is_mget = is_final || matches!(local, LocalClient::Proxy { .. }) && self.rng.one_in(2);
        self.send_as(
            local,
            &if is_mget { format!("MGET {names} accepted:other") } else { format!("GET {names}") },
        );
        let keys = keys.into_iter().map(|key| self.accepted.keys[key]).collect();
        self.accepted.readers.push(Reader { local, keys, is_final });
    }

    fn follow_reader(&mut self, reader: Reader) -> Result<(), String> {
        let local = reader.local;
        let is_paused = self.is_local_client_paused(local);
        let reply = if is_paused { None } else { self.local_clients.read(local)? };
        if is_paused || reply.is_none() && !self.is_local_client_closed(local) {
            self.accepted.readers.push(reader);
            return Ok(());
        }
        self.line(|| format!("{local:?} <- {reply:?}"));
        self.close_local_client(local);
        let values = match reply {
            None | Some(Value::Error(_)) => return Ok(()),
            Some(Value::Array(values)) => values,
            Some(value) => vec![value],
        };
        for (key, value) in reader.keys.into_iter().zip(&values) {
            self.check_seen(key, number(value), false)?;
            self.report.accepted_reads += u64::from(key.committed < key.acknowledged);
        }
        self.accepted.is_verified |= reader.is_final;
        Ok(())
    }

    /// Checks the number that a command has found. `is_through_its_proxy` says that the key's own connection has sent it.
    fn check_seen(&mut self, key: Key, seen: u64, is_through_its_proxy: bool) -> Result<(), String> {
        let has_same_leader = key.elections == self.invariants.elections;
        let assurance = match (is_through_its_proxy, has_same_leader) {
            (true, _) => Assurance::ProxyLives,
            (false, true) => Assurance::LeaderLives,
            (false, false) => Assurance::None,
        };
        self.report.accepted_failovers += u64::from(!has_same_leader && key.committed < key.acknowledged);
        kept_acceptance(key.committed, Assurance::Confirmed, seen)
            .and_then(|()| kept_acceptance(key.acknowledged, assurance, seen))
            .map_err(|violation| format!("{violation}, in the key of {:?}", key.writer))
    }
}
