//! The import of a pool: independent servers, among which a proxy or the clients divide the keys.
//!
//! A pool is imported like a Redis Cluster, with the [`owners`] of the keys in the place of slots. This module learns them
//! from the copies, and [`batch`] from the streams. Behind twemproxy, only the server of its [`routing`] can own a key.

mod batch;
mod flags;
mod hash;
mod owners;
mod probe;
mod routing;
mod twemproxy;

use std::sync::{Arc, Once};
use std::time::Duration;

use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use ringfort_toolkit::terminal::output::counted;
use ringfort_toolkit::terminal::progress::{Progress, Total};
use serde_json::json;

use super::Args;
use super::live::uptime;
use super::source::Source;
use crate::load::{Codes, Expired, Input, quoted};
pub(super) use batch::Batch;
pub(crate) use flags::PoolFlags;
pub(super) use owners::Visibility;
use owners::{Dropped, Owners};
pub(super) use probe::Twemproxy;
pub(crate) use routing::Routing;

/// Least time between two reports of dropped keys. After a server is ejected, they come all the time.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// Most keys of a pool. Their owners take 16 GiB then.
const KEYS_MAX: usize = 1 << 30;
/// Most keys on several servers that one message names.
const LISTED_MAX: usize = 10;

/// What the threads of an import know about a pool. Servers are named by their index among the source's primaries.
pub(super) struct Pool<'a> {
    args: &'a Args,
    source: &'a Source,
    progress: &'a Progress,
    owners: Arc<Mutex<Owners>>,
    /// The function libraries of each server.
    libraries: Mutex<Vec<Codes>>,
    /// Each batch of a stream holds this for reading. Whoever deletes the keys of another server holds it for writing, so
    /// that no write which was admitted earlier lands afterwards.
    batches: RwLock<()>,
    /// The keys that the streams have dropped.
    dropped: Mutex<Duplicates>,
    /// Only the first write to a stranded key is reported.
    hidden_write: Once,
}

/// The keys that were found on several servers, or written together with such a key.
#[derive(Default)]
struct Duplicates {
    count: u64,
    /// How many of the keys were only written together with a key of several servers.
    dependent: u64,
    /// A sentence for each of the first ones.
    listed: Vec<String>,
    /// The uptime at which earlier ones were reported.
    reported_at: Duration,
}

impl<'a> Pool<'a> {
    /// Returns `None` if the source is no pool.
    pub(super) fn of(source: &'a Source, args: &'a Args, progress: &'a Progress) -> Option<Self> {
        source.is_pool().then(|| Self {
            args,
            source,
            progress,
            owners: Arc::new(Mutex::new(Owners::new(
                ringfort_net::system::random(),
                source.routing().cloned(),
            ))),
            libraries: Mutex::new(vec![Codes::new(); source.primaries.len()]),
            batches: RwLock::default(),
            dropped: Mutex::default(),
            hidden_write: Once::new(),
        })
    }

    /// Waits until no stream is being applied, and keeps it so until the guard is dropped.
    pub(super) fn stop_batches(&self) -> RwLockWriteGuard<'_, ()> {
        self.batches.write()
    }

    /// Like [`Pool::add_copies`], for one file of each server.
    ///
    /// # Errors
    /// Also if the servers have different code for a function library.
    pub(super) fn add_first_copies(&self, files: &mut [Input], expired: Expired) -> anyhow::Result<()> {
        self.add_copies(&Vec::from_iter(0..files.len()), files, expired)?;
        self.check_libraries()
    }

    /// Learns the keys and libraries of `servers` from their copies, and makes the `files` leave out the dropped and
    /// the stranded keys.
    ///
    /// # Errors
    /// A file is damaged, or a key is on several servers and must not be dropped.
    pub(super) fn add_copies(
        &self,
        servers: &[usize],
        files: &mut [Input],
        expired: Expired,
    ) -> anyhow::Result<()> {
        self.progress.phase("looking for duplicates", Total::Unknown);
        let (mut owners, mut duplicates) = (self.owners.lock(), Duplicates::default());
        servers.iter().for_each(|server| owners.remove_all(*server as u8, None));
        let stranded_before = owners.stranded_copies();
        for (&server, file) in servers.iter().zip(&mut *files) {
            self.libraries.lock()[server] =
                file.list(&self.args.load, expired, self.progress, |database, name| {
                    let key = owners.id(database, name);
                    if !owners.is_shown(server as u8, name) {
                        owners.add_stranded(server as u8, key);
                    } else if let Some(other) = owners.add_copied(server as u8, key) {
                        duplicates.add(|| self.describe(database, name, server as u8, Some(other)));
                    }
                    check_room(&owners)
                })?;
        }
        owners.forget_unused();
        if let stranded @ 1.. = owners.stranded_copies() - stranded_before {
            let keys = counted(stranded, "key", "keys");
            let text = format!(
                "left out {keys} that twemproxy does not show, because it asks another server for them"
            );
            self.progress.say("stranded", &text, json!({ "keys": stranded }));
        }
        for (&server, file) in servers.iter().zip(files) {
            let owners = self.owners.clone();
            file.is_left_out = Some(Box::new(move |database, name| {
                let owners = owners.lock();
                !owners.is_shown(server as u8, name) || owners.is_dropped(owners.id(database, name))
            }));
        }
        self.refuse(&duplicates)?;
        if duplicates.count != 0 {
            self.report(&duplicates);
        }
        Ok(())
    }

    /// The number of keys on all servers.
    pub(super) fn keys(&self) -> usize {
        self.owners.lock().len()
    }

    /// The server whose value the cluster has for a key.
    pub(super) fn owner(&self, database: u8, name: &[u8]) -> Option<usize> {
        let owners = self.owners.lock();
        owners.owner(owners.id(database, name)).map(usize::from)
    }

    pub(super) fn is_dropped(&self, database: u8, name: &[u8]) -> bool {
        let owners = self.owners.lock();
        owners.is_dropped(owners.id(database, name))
    }

    /// How many of the servers' keys twemproxy does not show, at most.
    pub(super) fn stranded_copies(&self) -> u64 {
        self.owners.lock().stranded_copies()
    }

    /// How many of the servers' keys the cluster lacks because they are dropped, at most.
    pub(super) fn dropped_copies(&self) -> u64 {
        self.owners.lock().dropped_copies()
    }

    /// Replaces the function libraries of one server by the result of `change`, and returns [all](Pool::libraries).
    pub(super) fn change_libraries(
        &self,
        server: usize,
        change: impl FnOnce(&Codes) -> anyhow::Result<Codes>,
    ) -> anyhow::Result<Codes> {
        let changed = change(&self.libraries.lock()[server])?;
        self.libraries.lock()[server] = changed;
        Ok(self.libraries())
    }

    /// The function libraries that any server has. While a new version reaches the servers one by one, the first one counts.
    pub(super) fn libraries(&self) -> Codes {
        self.libraries.lock().iter().rev().flat_map(Codes::clone).collect()
    }

    /// Checks that each function library has the same code on all servers that have it.
    pub(super) fn check_libraries(&self) -> anyhow::Result<()> {
        let all = self.libraries();
        for (codes, primary) in self.libraries.lock().iter().zip(&self.source.primaries) {
            if let Some((name, _)) = codes.iter().find(|(name, code)| all.get(*name) != Some(code)) {
                anyhow::bail!(
                    "{} has other code for the function library '{name}' than another server: load the same on all",
                    primary.address
                );
            }
        }
        Ok(())
    }

    /// Says how many keys the streams have dropped since the last report, if that is at least `interval` ago.
    pub(super) fn report_dropped(&self, interval: Duration) {
        let mut dropped = self.dropped.lock();
        let is_due = dropped.count != 0 && uptime() >= dropped.reported_at + interval;
        if is_due && self.args.pool.drop_duplicates {
            self.report(&dropped);
            *dropped = Duplicates { reported_at: uptime(), ..Duplicates::default() };
        }
    }

    /// Counts the keys that a batch of `server` has dropped, and fails if that is not allowed.
    fn add_dropped(&self, server: u8, keys: &[Dropped]) -> anyhow::Result<()> {
        let mut dropped = self.dropped.lock();
        for Dropped { key, other } in keys {
            dropped.add(|| self.describe(key.database, &key.name, server, *other));
            dropped.dependent += u64::from(other.is_none());
        }
        self.refuse(&dropped)
    }

    /// Fails if there are `duplicates` that must not be dropped.
    fn refuse(&self, duplicates: &Duplicates) -> anyhow::Result<()> {
        anyhow::ensure!(
            duplicates.count == 0 || self.args.pool.drop_duplicates,
            "{}\nfound {} on more than one server: delete the stale copies, which `ringfort compare` lists, or add \
             --drop-duplicates to leave such keys out",
            duplicates.listed.join("\n"),
            counted(duplicates.count - duplicates.dependent, "key", "keys")
        );
        Ok(())
    }

    fn report(&self, duplicates: &Duplicates) {
        duplicates.listed.iter().for_each(|sentence| self.progress.warn(sentence));
        let keys = counted(duplicates.count, "key", "keys");
        let text = match duplicates.dependent {
            0 => format!("dropped {keys} found on more than one server"),
            dependent => format!(
                "dropped {keys}: {} found on more than one server, and {dependent} written together with such a key",
                duplicates.count - dependent
            ),
        };
        self.progress.say("dropped", &text, json!({ "keys": duplicates.count }));
    }

    /// Forms the sentence for a key of `server` that is dropped. For `other`, see [`Dropped`].
    fn describe(&self, database: u8, name: &[u8], server: u8, other: Option<u8>) -> String {
        let address = |server: u8| &self.source.primaries[usize::from(server)].address;
        let predicate = match other {
            Some(other) => format!("is on {} and {}", address(other), address(server)),
            None => format!(
                "was written on {} together with a key that is on more than one server",
                address(server)
            ),
        };
        format!("key {} of database {database} {predicate}", quoted(name))
    }
}

impl Duplicates {
    fn add(&mut self, describe: impl FnOnce() -> String) {
        self.count += 1;
        self.listed.extend((self.listed.len() < LISTED_MAX).then(describe));
    }
}

fn check_room(owners: &Owners) -> anyhow::Result<()> {
    let keys = owners.len() + owners.stranded_copies() as usize;
    anyhow::ensure!(keys <= KEYS_MAX, "the pool has more than {KEYS_MAX} keys");
    Ok(())
}
