//! Checks `changed_by_import_alone`: an import increments counters that are long past their expiry, while clients try to
//! change them. A second database begins and ends to follow all the time, so that `Follow` meets holds and faults.
//!
//! It checks `exact_place` too: each transaction stores its number both in a key and as its place, and the next one must find
//! the two equal. One with a command that fails must be discarded.
//!
//! Each request has a connection of its own. After the faults the import is promoted, and the final checks demand that every
//! partition learns of that and removes the counters.

use super::local_clients::LocalClient;
use super::{Event, World, restores};
use crate::laws::{changed_by_import_alone, keeps_its_databases};
use crate::options::{Options, has_memory_limit};
use ringfort_resp::reply::Value;
use ringfort_wire::MetaChange;
use ringfort_wire::following::{Change, Completed};

/// The first seed that runs this workload, and the distance to the next. The default seeds of other tests are lower.
pub(crate) const IMPORT_SEEDS: (u64, u64) = (1002, 23);
/// The request number of all changes of the map, which identifies their answers.
pub(super) const IMPORTS: u64 = (1 << 42) + 1;
/// The import's database, which no other workload uses.
const DATABASE: u8 = 11;
pub(super) const ID: u32 = 1;
/// The change that the first map already has.
pub(super) const BEGIN: Change = Change::Begin(ID, 1 << DATABASE);
/// Keys in two partitions.
const COUNTERS: [&str; 2] = ["lock", "far"];
/// Writes of clients. Each has one reply.
const CLIENT_WRITES: [&str; 5] = [
    "SET lock 1000000",
    "DEL far",
    "RENAME lock far",
    "FLUSHDB",
    "EVAL \"return redis.call('DEL', 'far')\" 0",
];

pub(super) fn is_in(options: &Options) -> bool {
    let after_first = (options.seed % (1 << 31)).checked_sub(IMPORT_SEEDS.0);
    after_first.is_some_and(|n| n.is_multiple_of(IMPORT_SEEDS.1))
        && !has_memory_limit(options.seed)
        && !options.is_upgrading
        && (options.follows_map() || options.nodes <= 3)
}

#[derive(Clone, Copy)]
enum Action {
    Sync,
    Announce,
    /// Increments the first so many counters.
    Increment(usize),
    ClientWrite,
    Restore(restores::Request),
}

#[derive(Clone, Copy)]
struct Call {
    local: LocalClient,
    action: Action,
    /// The replies that precede the last one.
    skipped: usize,
}

#[derive(Default)]
pub(super) struct Imports {
    call: Option<Call>,
    /// Whether every partition is known to follow.
    is_synced: bool,
    /// The last value of each counter that the import has seen.
    seen: [u64; 2],
    /// The increments of each counter that the import has sent.
    sent: [u64; 2],
    restored: restores::Progress,
}

impl World {
    /// Handles the last reply or sends the next request. After the faults, asks for the promotion until the map shows it.
    pub(super) fn use_import(&mut self) -> Result<(), String> {
        self.imports.call = match self.imports.call {
            Some(call) if self.is_local_client_paused(call.local) => Some(call),
            Some(call) => self.follow_import_call(call)?,
            None if self.is_healed => None,
            None => self.begin_import_call(),
        };
        if self.is_healed && self.imports.call.is_none() {
            if self.newest_map().following().import(ID).is_none() {
                return Ok(());
            }
            self.change_imports(Change::Forget(self.listed_restore().map_or(ID, |restore| restore.id)));
        } else if self.rng.one_in(12) {
            let following = self.newest_map().following().clone();
            keeps_its_databases(&following, ID, 1 << DATABASE).map_err(|violation| violation.to_string())?;
            let version = following.version() as u32;
            let changes = [
                Change::Begin(2, 2 << DATABASE),
                Change::Claim { id: 2, databases: 2 << DATABASE, version },
                Change::Forget(2),
                Change::Abandon(2),
                Change::Complete(Completed {
                    id: 2,
                    databases: 2 << DATABASE,
                    hold_s: 0,
                    complete_until_s: 0,
                    omissions: None,
                }),
                Change::Probe(ID, version),
                Change::Answer(ID, version),
                Change::Refuse(ID, version % 2),
                // The delayed claim of an import that saw the database free, before the first import began.
                Change::Claim { id: 3, databases: 1 << DATABASE, version: 0 },
            ];
            let change = changes[self.rng.index(changes.len())];
            self.change_imports(change);
        }
        let after = self.rng.spread(200, 50_000);
        self.after(after, Event::Import);
        Ok(())
    }

    /// Sends a change to every node, of which only the meta group's leader takes it.
    pub(super) fn change_imports(&mut self, change: Change) {
        self.ask_all_nodes(IMPORTS, &MetaChange::Import(change).to_json());
    }

    fn begin_import_call(&mut self) -> Option<Call> {
        let local = self.open_local_client()?;
        // A node's own port has no SELECT.
        if matches!(local, LocalClient::Node { .. }) {
            self.close_local_client(local);
            return None;
        }
        Some(if !self.imports.is_synced {
            self.send_import_call(local, Action::Sync, "RINGFORT IMPORT SYNC")
        } else if self.rng.one_in(2) {
            let (request, lines) = self.next_restore_request(self.imports.restored);
            self.send_import_call(local, Action::Restore(request), &lines)
        } else if self.rng.one_in(3) {
            let write = CLIENT_WRITES[self.rng.index(CLIENT_WRITES.len())];
            self.send_import_call(local, Action::ClientWrite, &format!("SELECT {DATABASE}\r\n{write}"))
        } else {
            self.send_import_call(
                local,
                Action::Announce,
                &format!("SELECT {DATABASE}\r\nRINGFORT IMPORT WRITES {ID}"),
            )
        })
    }

    fn send_import_call(&mut self, local: LocalClient, action: Action, lines: &str) -> Call {
        self.send_as(local, lines);
        Call { local, action, skipped: lines.lines().count() - 1 }
    }

    /// Checks the reply to a call, if it has come. Returns the call that the client now waits for.
    fn follow_import_call(&mut self, mut call: Call) -> Result<Option<Call>, String> {
        while call.skipped > 0 && self.local_clients.read(call.local)?.is_some() {
            call.skipped -= 1;
        }
        let reply = self.local_clients.read(call.local)?;
        // A client's write must be answered before the promotion, which would let it succeed.
        if reply.is_none() && !self.is_local_client_closed(call.local) {
            return Ok(Some(call));
        }
        self.line(|| format!("{:?} <- {reply:?}", call.local));
        match (call.action, reply) {
            (Action::Sync, Some(Value::Simple(_))) => self.imports.is_synced = true,
            (Action::Announce, Some(Value::Simple(_))) => {
                let len = 1 + self.rng.index(COUNTERS.len());
                self.imports.sent[..len].iter_mut().for_each(|sent| *sent += 1);
                let writes = COUNTERS.map(|key| format!("INCR {key}\r\nPEXPIREAT {key} 1\r\n"));
                // A partition has one place for each database, so both counters may share it.
                let place = if self.options.first_partitions() == 1 { 0 } else { len - 1 };
                let (number, key) = (self.imports.sent[0], COUNTERS[place]);
                let failing = if self.rng.one_in(8) { "LPUSH lock wrong\r\n" } else { "" };
                let lines = format!(
                    "MULTI\r\n{}{failing}SET {{lock}}{key} {number} GET PXAT 1\r\nRINGFORT IMPORT PLACE {key}\r\n\
                     RINGFORT IMPORT PLACE {key} {number}\r\nEXEC",
                    writes[..len].concat()
                );
                return Ok(Some(self.send_import_call(call.local, Action::Increment(len), &lines)));
            }
            (Action::Increment(len), Some(Value::Array(replies))) => {
                for n in 0..len {
                    let counter = replies[2 * n].as_integer().unwrap_or(0).cast_unsigned();
                    changed_by_import_alone(counter, self.imports.seen[n] + 1..=self.imports.sent[n])
                        .map_err(|violation| violation.to_string())?;
                    self.imports.seen[n] = counter;
                }
                match &replies[2 * len..] {
                    [last, place, _] if Some(last.as_bytes().unwrap_or_default()) == place.as_bytes() => {}
                    _ => return Err(format!("exact_place: an import's transaction is answered {replies:?}")),
                }
                self.report.imported_writes += 1;
            }
            (Action::Restore(restores::Request::Announce(progress)), Some(Value::Simple(_))) => {
                let (request, line) = progress.next_write();
                return Ok(Some(self.send_import_call(call.local, Action::Restore(request), &line)));
            }
            (Action::Restore(request), Some(reply)) => {
                if let Some(progress) = self.check_restore_reply(request, reply)? {
                    self.imports.restored = progress;
                }
            }
            (Action::ClientWrite, Some(Value::Error(error))) => {
                self.report.read_only_writes += u64::from(error.contains("READONLY"));
            }
            (Action::ClientWrite, Some(reply)) => {
                return Err(format!("a client's write to a following database is answered {reply:?}"));
            }
            _ => {}
        }
        self.close_local_client(call.local);
        Ok(None)
    }
}
