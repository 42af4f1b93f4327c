//! Keeps the owners of the keys up to date while one batch of a server's stream is applied.

use std::time::Duration;

use parking_lot::RwLockReadGuard;
use ringfort_resp::reply::Value;
use ringfort_resp::write_command;

use super::owners::{Changes, Dropped, Key, Removal, Visibility, is_deletion};
use super::{Pool, check_room};
use crate::import::apply::repeat;
use crate::import::core::Write;
use crate::import::flush;
use crate::import::live::{Live, uptime};

/// How long a write waits for another server's deletion of its key, since the streams have no order among them.
const MOVE_TIMEOUT: Duration = Duration::from_secs(2);

pub(in crate::import) struct Batch<'a> {
    live: &'a Live<'a>,
    pool: &'a Pool<'a>,
    server: u8,
    changes: Changes,
    running: RwLockReadGuard<'a, ()>,
}

impl<'a> Batch<'a> {
    /// Begins a batch of `server`. Returns `None` if the source is no pool.
    pub(in crate::import) fn begin(live: &'a Live<'a>, server: usize) -> Option<Self> {
        let pool = live.pool.as_ref()?;
        Some(Self {
            live,
            pool,
            server: server as u8,
            changes: Changes::default(),
            running: pool.batches.read(),
        })
    }

    /// Returns what the clients of twemproxy see of a write, which has the cluster's databases already.
    ///
    /// # Errors
    /// The pool has too many keys.
    pub(in crate::import) fn visibility(&self, write: &Write) -> anyhow::Result<Visibility> {
        let mut owners = self.pool.owners.lock();
        check_room(&owners)?;
        let visibility = owners.track_stranded(self.server, write);
        drop(owners);
        // Stranded keys expire and are evicted like any other.
        if visibility == Visibility::Hidden && !is_deletion(write) {
            self.pool.hidden_write.call_once(|| {
                self.live.progress.warn(&format!(
                    "{} has executed {}, but twemproxy asks another server for that key: such writes are left out",
                    self.pool.source.primaries[usize::from(self.server)].address,
                    write.describe()
                ));
            });
        }
        Ok(visibility)
    }

    /// Returns whether the cluster must execute a write that is shown.
    ///
    /// # Errors
    /// Another thread has failed.
    pub(in crate::import) fn admit(&mut self, write: &mut Write) -> anyhow::Result<bool> {
        let Self { live, pool, server, .. } = *self;
        let conflicts = || pool.owners.lock().conflicts(server, write);
        if !live.args.pool.drop_duplicates && self.changes.dropped.is_empty() && conflicts() {
            let until = uptime() + MOVE_TIMEOUT;
            live.threads.wait_until(|| !conflicts() || uptime() >= until)?;
        }
        Ok(pool.owners.lock().admit(server, write, &mut self.changes))
    }

    /// Removes the server's keys from a database of the cluster.
    ///
    /// # Errors
    /// The cluster refuses, or fails for long.
    pub(in crate::import) fn flush(&self, database: u8) -> anyhow::Result<()> {
        let is_own = |name: &[u8]| self.pool.owner(database, name) == Some(self.server.into());
        flush::of_pool(self.live, database, &is_own)?;
        let mut owners = self.pool.owners.lock();
        owners.remove_all(self.server, Some(database));
        owners.forget_unused();
        Ok(())
    }

    /// Ends the batch, which has been applied with `outcome`.
    ///
    /// # Errors
    /// A key is on several servers and must not be dropped, the cluster fails for long, or `outcome` is an error.
    pub(in crate::import) fn end(self, outcome: anyhow::Result<()>) -> anyhow::Result<()> {
        let outcome = outcome.and_then(|()| self.remove_keys());
        let Self { live, pool, server, changes, running } = self;
        drop(running);
        if !changes.dropped.is_empty() {
            pool.add_dropped(server, &changes.dropped)?;
            delete_dropped(live, pool, &changes.dropped)?;
        }
        outcome
    }

    /// Takes the keys that are gone away from the server.
    fn remove_keys(&self) -> anyhow::Result<()> {
        let with =
            |wanted| self.changes.removed.iter().filter(move |(_, it)| **it == wanted).map(|(key, _)| key);
        let doubtful: Vec<&Key> = with(Removal::Possible).collect();
        // This write has no effect. Unlike a read it also sees a key that is due, which the source may yet renew.
        let replies = send_each(self.live, &doubtful, |name| vec![b"RENAMENX", name, name])?;
        let mut owners = self.pool.owners.lock();
        let mut gone: Vec<_> = with(Removal::Certain).map(|key| owners.id_of(key)).collect();
        let absent =
            doubtful.iter().zip(replies).filter(|(_, reply)| reply.as_error() == Some("ERR no such key"));
        // The server may still have a key that the cluster lacks because it is dropped.
        gone.extend(absent.map(|(key, _)| owners.id_of(key)).filter(|key| !owners.is_dropped(*key)));
        gone.into_iter().for_each(|key| owners.remove(self.server, key));
        Ok(())
    }
}

/// Deletes keys from the cluster, once no stream can write them any more.
fn delete_dropped(live: &Live<'_>, pool: &Pool<'_>, dropped: &[Dropped]) -> anyhow::Result<()> {
    let _stopped = pool.stop_batches();
    let keys: Vec<&Key> = dropped.iter().map(|it| &it.key).collect();
    for (key, reply) in keys.iter().zip(send_each(live, &keys, |name| vec![b"UNLINK", name])?) {
        if reply.as_error().is_some() {
            live.cluster.with_connection(|connection| {
                connection.call(&["SELECT", &key.database.to_string()])?;
                repeat(connection, &[b"UNLINK", &key.name])
            })?;
        }
        let mut owners = pool.owners.lock();
        let id = owners.id_of(key);
        owners.confirm_deletion(id);
    }
    Ok(())
}

/// Sends one command for each key in a pipeline, and returns their replies.
fn send_each(
    live: &Live<'_>,
    keys: &[&Key],
    command: impl Fn(&[u8]) -> Vec<&[u8]>,
) -> anyhow::Result<Vec<Value>> {
    let mut replies = Vec::new();
    for keys in keys.chunk_by(|one, next| one.database == next.database) {
        let mut commands = Vec::new();
        keys.iter().for_each(|key| write_command(&command(&key.name), &mut commands));
        replies.extend(live.cluster.with_connection(|connection| {
            connection.call(&["SELECT", &keys[0].database.to_string()])?;
            connection.exchange(&commands, keys.len())
        })?);
    }
    Ok(replies)
}
