//! Which server of a pool has which key, and what that means for the writes of its stream. Does no I/O.
//!
//! A key is *dropped* once two servers have it. The cluster then lacks the key and skips its writes, until no server has it
//! any more, or the last one replaces its value.
//!
//! Behind twemproxy no key is dropped. The copies that it does not show are [stranded](super::routing), and own nothing.
//!
//! # Invariants
//! - A write that is admitted reads and changes only keys that no other server has.
//! - A server keeps a key until the cluster has applied the deletion, so that this cannot hit another server's new key.
//! - A dropped key stays dropped until the cluster has deleted it.

use std::collections::{BTreeMap, BTreeSet};

use ringfort_resp::Command;
use ringfort_resp::commands::{is_option, key_flags_among};
use twox_hash::XxHash3_64;

use super::Routing;
use crate::import::core::Write;

/// The keys of all servers, in about 16 bytes each. Servers are named by their index, and databases are the cluster's.
#[derive(Default)]
pub(super) struct Owners {
    /// Random, so that two keys with one hash do not stop the next import too.
    seed: u64,
    held: BTreeSet<Held>,
    dropped: BTreeMap<KeyId, Deletion>,
    /// The entries of `held` whose key is dropped. Counting them would lengthen the pause of the cut-over.
    dropped_copies: u64,
    routing: Option<Routing>,
    /// The stranded copies. One that has gone without a DEL stays here.
    stranded: BTreeSet<Held>,
}

/// What the clients of twemproxy see of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::import) enum Visibility {
    Shown,
    /// The write changes only stranded keys.
    Hidden,
    /// The write changes a key that is shown, and also uses a stranded one, which the cluster lacks.
    Mixed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(C, packed)]
pub(super) struct KeyId {
    database: u8,
    hash: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Held {
    key: KeyId,
    server: u8,
}

/// Whether the cluster has deleted a dropped key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Deletion {
    Pending,
    Done,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) database: u8,
    pub(super) name: Vec<u8>,
}

/// What is left to do once the cluster has applied a batch of one server's writes.
#[derive(Default)]
pub(super) struct Changes {
    /// The keys that the server has, or may have, removed.
    pub(super) removed: BTreeMap<Key, Removal>,
    pub(super) dropped: Vec<Dropped>,
}

/// A key that a write has dropped.
pub(super) struct Dropped {
    pub(super) key: Key,
    /// The other server that has the key. `None` if the write has used a key that was dropped before.
    pub(super) other: Option<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Removal {
    Certain,
    /// The stream has no DEL for a key that is renamed, or whose last element is removed.
    Possible,
}

/// A key that a write names.
struct Use {
    key: Key,
    /// The index of the argument.
    at: usize,
    is_written: bool,
}

impl Owners {
    pub(super) fn new(seed: u64, routing: Option<Routing>) -> Self {
        Self { seed, routing, ..Self::default() }
    }

    pub(super) fn id(&self, database: u8, name: &[u8]) -> KeyId {
        KeyId { database, hash: XxHash3_64::oneshot_with_seed(self.seed, name) }
    }

    pub(super) fn id_of(&self, key: &Key) -> KeyId {
        self.id(key.database, &key.name)
    }

    pub(super) fn len(&self) -> usize {
        self.held.len()
    }

    /// The server whose value the cluster has for a key.
    pub(super) fn owner(&self, key: KeyId) -> Option<u8> {
        self.servers_with(key).next().filter(|_| !self.is_dropped(key))
    }

    pub(super) fn is_dropped(&self, key: KeyId) -> bool {
        self.dropped.contains_key(&key)
    }

    /// How many of the servers' keys the cluster lacks, at most.
    pub(super) fn dropped_copies(&self) -> u64 {
        self.dropped_copies
    }

    pub(super) fn stranded_copies(&self) -> u64 {
        self.stranded.len() as u64
    }

    /// Whether clients can reach a key on this server.
    pub(super) fn is_shown(&self, server: u8, name: &[u8]) -> bool {
        self.routing.as_ref().is_none_or(|routing| routing.server_of(name) == usize::from(server))
    }

    pub(super) fn add_stranded(&mut self, server: u8, key: KeyId) {
        self.stranded.insert(Held { key, server });
    }

    /// Notes what a write of `server` does to stranded keys. Only a write that is shown may be [admitted](Owners::admit).
    pub(super) fn track_stranded(&mut self, server: u8, write: &Write) -> Visibility {
        if write.keys().all(|name| self.is_shown(server, name)) {
            return Visibility::Shown;
        }
        let (mut changes_shown, mut uses_stranded) = (false, false);
        for Use { key, is_written, .. } in uses(write) {
            let copy = Held { key: self.id_of(&key), server };
            if self.is_shown(server, &key.name) {
                changes_shown |= is_written;
            } else if is_deletion(write) {
                self.stranded.remove(&copy);
            } else {
                self.stranded.extend(is_written.then_some(copy));
                uses_stranded |= self.stranded.contains(&copy);
            }
        }
        match (changes_shown, uses_stranded) {
            (false, _) => Visibility::Hidden,
            (true, false) => Visibility::Shown,
            (true, true) => Visibility::Mixed,
        }
    }

    /// Adds a key of a server's copy, whose load replaces all keys without an owner. If that drops the key, returns the
    /// server that has owned it.
    pub(super) fn add_copied(&mut self, server: u8, key: KeyId) -> Option<u8> {
        let other = self.owner(key).filter(|owner| *owner != server);
        self.add(server, key);
        if other.is_some() {
            self.mark_dropped(key, Deletion::Done);
        }
        other
    }

    /// Whether a write of `server` would drop a key of another.
    pub(super) fn conflicts(&self, server: u8, write: &Write) -> bool {
        let is_foreign = |it: &Use| self.owner(self.id_of(&it.key)).is_some_and(|owner| owner != server);
        !is_deletion(write) && uses(write).iter().any(|it| it.is_written && is_foreign(it))
    }

    /// Takes a write of `server`, and returns whether the cluster must execute it.
    pub(super) fn admit(&mut self, server: u8, write: &mut Write, changes: &mut Changes) -> bool {
        let (written, read): (Vec<Use>, Vec<Use>) = uses(write).into_iter().partition(|it| it.is_written);
        if let ([Use { key, .. }], true) = (&written[..], is_deletion(write)) {
            // A server passes on a DEL of several keys whole, also the keys that are elsewhere.
            changes.removed.insert(key.clone(), Removal::Certain);
            return self.owner(self.id_of(key)) == Some(server);
        }
        for Use { key, .. } in &written {
            self.add_written(server, key, replaces_value(write), changes);
        }
        let is_unknown = |it: &Use| self.is_dropped(self.id_of(&it.key)) && self.holds(server, &it.key);
        if written.iter().chain(&read).any(is_unknown) {
            // The cluster cannot compute the result from a key that it lacks.
            written.iter().for_each(|it| self.drop_key(&it.key, None, changes));
            return false;
        }
        // The server has read the keys of other servers as empty.
        for Use { at, .. } in read.iter().filter(|it| !self.holds(server, &it.key)) {
            write.args[*at] = format!("ringfort-import:absent:{:016x}", self.seed).into_bytes();
        }
        if !keeps_keys(write) {
            changes.removed.extend(written.into_iter().map(|it| (it.key, Removal::Possible)));
        }
        true
    }

    /// Notes that a server lacks a key.
    pub(super) fn remove(&mut self, server: u8, key: KeyId) {
        if self.held.remove(&Held { key, server }) && self.is_dropped(key) {
            self.dropped_copies -= 1;
        }
        self.forget_if_unused(key);
    }

    /// Notes that a server lacks all keys of one database, or with `None` of all. Dropped keys stay so until
    /// [`Owners::forget_unused`].
    pub(super) fn remove_all(&mut self, server: u8, database: Option<u8>) {
        let stays = |held: &Held| held.server != server || database.is_some_and(|it| it != held.key.database);
        self.held.retain(stays);
        self.stranded.retain(stays);
        self.dropped_copies = self.count_dropped_copies();
    }

    /// Notes that the cluster has deleted a dropped key.
    pub(super) fn confirm_deletion(&mut self, key: KeyId) {
        let before = self.dropped.insert(key, Deletion::Done);
        debug_assert!(before == Some(Deletion::Pending), "a key stays dropped until it is deleted");
        self.forget_if_unused(key);
    }

    /// Forgets the dropped keys that no server has.
    pub(super) fn forget_unused(&mut self) {
        let keys: Vec<KeyId> = self.dropped.keys().copied().collect();
        keys.into_iter().for_each(|key| self.forget_if_unused(key));
    }

    fn add_written(&mut self, server: u8, key: &Key, is_replaced: bool, changes: &mut Changes) {
        let id = self.id_of(key);
        let other = self.servers_with(id).find(|other| *other != server);
        self.add(server, id);
        changes.removed.remove(key);
        if other.is_some() {
            self.drop_key(key, other, changes);
        } else if is_replaced && self.dropped.get(&id) == Some(&Deletion::Done) {
            self.dropped.remove(&id);
            self.dropped_copies -= 1;
        }
    }

    fn drop_key(&mut self, key: &Key, other: Option<u8>, changes: &mut Changes) {
        let id = self.id_of(key);
        if !self.is_dropped(id) {
            self.mark_dropped(id, Deletion::Pending);
            changes.dropped.push(Dropped { key: key.clone(), other });
        }
    }

    fn add(&mut self, server: u8, key: KeyId) {
        if self.held.insert(Held { key, server }) && self.is_dropped(key) {
            self.dropped_copies += 1;
        }
    }

    fn mark_dropped(&mut self, key: KeyId, deletion: Deletion) {
        self.dropped.insert(key, deletion);
        self.dropped_copies += self.servers_with(key).count() as u64;
    }

    fn count_dropped_copies(&self) -> u64 {
        self.dropped.keys().map(|key| self.servers_with(*key).count() as u64).sum()
    }

    fn forget_if_unused(&mut self, key: KeyId) {
        if self.dropped.get(&key) == Some(&Deletion::Done) && self.servers_with(key).next().is_none() {
            self.dropped.remove(&key);
        }
    }

    fn holds(&self, server: u8, key: &Key) -> bool {
        self.held.contains(&Held { key: self.id_of(key), server })
    }

    fn servers_with(&self, key: KeyId) -> impl Iterator<Item = u8> {
        self.held.range(Held { key, server: 0 }..).take_while(move |it| it.key == key).map(|it| it.server)
    }
}

fn uses(write: &Write) -> Vec<Use> {
    let (args, spec) = (&write.args, write.spec);
    let use_of = |database: u64, at: usize, is_written| Use {
        key: Key { database: database as u8, name: args[at].clone() },
        at,
        is_written,
    };
    let target = write.target().unwrap_or(write.database);
    match spec.command {
        Command::Move => vec![use_of(write.database, 1, true), use_of(target, 1, true)],
        Command::Copy => vec![use_of(write.database, 1, false), use_of(target, 2, true)],
        _ => {
            let is_written = |nth| !key_flags_among(spec, nth, args.len(), |i| &args[i]).contains(&"RO");
            let positions = spec.keys_among(args.len(), |i| &args[i]).enumerate();
            positions.map(|(nth, at)| use_of(write.database, at, is_written(nth))).collect()
        }
    }
}

/// The rewriter has divided a deletion into one for each key.
pub(super) fn is_deletion(write: &Write) -> bool {
    matches!(write.spec.command, Command::Del | Command::Unlink)
}

/// Whether the key's value and expiry afterwards do not depend on those before.
fn replaces_value(write: &Write) -> bool {
    write.spec.command == Command::Set && !write.args[3..].iter().any(|arg| is_option(arg, "keepttl"))
}

/// Whether a write is among the frequent ones that never remove a key. An omission here costs only time.
fn keeps_keys(write: &Write) -> bool {
    const NAMES: [&str; 24] = [
        "set",
        "append",
        "incr",
        "incrby",
        "decr",
        "decrby",
        "setrange",
        "setbit",
        "bitfield",
        "pfadd",
        "hset",
        "hmset",
        "hsetnx",
        "hincrby",
        "sadd",
        "lpush",
        "rpush",
        "zadd",
        "zincrby",
        "xadd",
        "xclaim",
        "xack",
        "pexpireat",
        "persist",
    ];
    NAMES.contains(&write.spec.name)
}

#[cfg(test)]
mod tests;
