//! Records which keys a command changed, for keyspace notifications, client-side caching and blocked clients.
//!
//! The list of changes is local to this replica, and never affects the state, a digest or a reply. However, the same
//! events update the [watch versions](crate::keyspace::watch_versions) and the [awaited] keys, which are replicated. Adding or
//! dropping an event of a command therefore needs a feature level.

pub(crate) mod awaited;
mod held;
pub(crate) mod modules;
mod stamps;

use ringfort_resp::Command;

use crate::keyspace::change_count::ChangeCount;
use crate::keyspace::watch_versions::{WatchVersions, deletion::Deletion};
use crate::{Name, Store, effects::CommandEvents};
use awaited::AwaitedKeys;
#[cfg(test)]
pub(crate) use held::HELD_BYTES_MAX;
use held::Held;
use modules::MODULE_CLASS;

/// One change of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// What happened.
    pub event: Event,
    /// The key; empty for [`Event::Flush`].
    pub key: Vec<u8>,
    /// The key's database.
    pub database: u8,
    /// Whether the change created the key.
    pub is_new: bool,
    /// Log index of the entry that made the change, as set by [`Store::set_index`].
    pub index: u64,
    /// Position of the operation within its entry, as set by [`Store::set_position`].
    pub position: usize,
    /// Sequence number of the change within its entry. Changes of all classes are counted, so the number is the same on
    /// all replicas that record any class.
    pub number: u64,
    /// The command that has made the change, if Redis has that command in a module.
    pub module_command: Option<Command>,
    /// The id and the rank that [`Store::set_stamp`] has given the change. The id is 0 if it has none.
    pub stamp: (u64, u32),
}

/// A keyspace event, as in Redis's notifications.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// A string was set, or a JSON document or Bloom filter was written.
    Set,
    /// A string was appended to.
    Append,
    /// A part of a string was overwritten.
    SetRange,
    /// A string was incremented by an integer.
    IncrBy,
    /// A string was incremented by a floating-point number.
    IncrByFloat,
    /// Fields were set.
    HSet,
    /// Fields were removed.
    HDel,
    /// A hash field was incremented by an integer.
    HIncrBy,
    /// A hash field was incremented by a floating-point number.
    HIncrByFloat,
    /// Hash fields got an expiry.
    HExpire,
    /// The expiry of hash fields was removed.
    HPersist,
    /// Fields have expired.
    HExpired,
    /// Members were added.
    SAdd,
    /// Members were removed.
    SRem,
    /// Random members were removed.
    SPop,
    /// An intersection was stored.
    SInterStore,
    /// A union was stored.
    SUnionStore,
    /// A difference was stored.
    SDiffStore,
    /// Elements were pushed to the head of a list.
    LPush,
    /// Elements were pushed to the tail of a list.
    RPush,
    /// The first elements of a list were removed.
    LPop,
    /// The last elements of a list were removed.
    RPop,
    /// An element of a list was replaced.
    LSet,
    /// An element was inserted before or after another one.
    LInsert,
    /// Elements of a list were removed by value.
    LRem,
    /// A list was trimmed.
    LTrim,
    /// Members of a sorted set were added, or have new scores.
    ZAdd,
    /// A score was incremented.
    ZIncr,
    /// Members of a sorted set were removed.
    ZRem,
    /// Members were removed by rank.
    ZRemRangeByRank,
    /// Members were removed by score.
    ZRemRangeByScore,
    /// Members were removed by lexicographical range.
    ZRemRangeByLex,
    /// The members with the lowest scores were removed.
    ZPopMin,
    /// The members with the highest scores were removed.
    ZPopMax,
    /// A range of a sorted set was stored.
    ZRangeStore,
    /// A union of sorted sets was stored.
    ZUnionStore,
    /// An intersection of sorted sets was stored.
    ZInterStore,
    /// A difference of sorted sets was stored.
    ZDiffStore,
    /// The result of GEOSEARCHSTORE was stored.
    GeoSearchStore,
    /// The result of GEORADIUS was stored.
    GeoRadiusStore,
    /// Bits of a string were set.
    SetBit,
    /// A HyperLogLog was added to.
    PfAdd,
    /// An entry was appended to a stream.
    XAdd,
    /// The first entries of a stream were removed.
    XTrim,
    /// Entries were removed by their IDs.
    XDel,
    /// The last ID of a stream was set.
    XSetId,
    /// A consumer group was created.
    XGroupCreate,
    /// The last delivered ID of a consumer group was set.
    XGroupSetId,
    /// A group was removed.
    XGroupDestroy,
    /// A consumer was created.
    XGroupCreateConsumer,
    /// A consumer was removed.
    XGroupDelConsumer,
    /// The result of SORT was stored.
    SortStore,
    /// The key was created by RESTORE.
    Restore,
    /// The key was deleted.
    Del,
    /// The key was renamed; this is its old name.
    RenameFrom,
    /// A key was renamed; this is its new name.
    RenameTo,
    /// A key was copied; this is the copy's name.
    CopyTo,
    /// The key was moved to another database.
    MoveFrom,
    /// The key was moved here from another database.
    MoveTo,
    /// The key got an expiry.
    Expire,
    /// The key's expiry was removed.
    Persist,
    /// The key has expired.
    Expired,
    /// The key was evicted.
    Evicted,
    /// All keys of the database are gone, by a flush or a swap; Redis has no event for it.
    Flush,
}

/// A class of events. Each is one bit of the mask that [`Store::record_changes`] takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u16)]
pub enum EventClass {
    /// Events that apply to keys of any type (`g`).
    Generic = 1,
    /// Strings (`$`).
    String = 1 << 1,
    /// Sets (`s`).
    Set = 1 << 2,
    /// Hashes (`h`).
    Hash = 1 << 3,
    /// Keys that expired (`x`).
    Expired = 1 << 4,
    /// Keys that were evicted (`e`).
    Evicted = 1 << 5,
    /// Lists (`l`).
    List = 1 << 6,
    /// Sorted sets (`z`).
    SortedSet = 1 << 7,
    /// Streams (`t`).
    Stream = 1 << 8,
}

impl EventClass {
    /// Iterates over all classes, with repetitions.
    pub fn all() -> impl Iterator<Item = Self> {
        Event::ALL.into_iter().map(|(.., class)| class)
    }

    /// The class's letter in `notify-keyspace-events`.
    pub fn letter(self) -> u8 {
        b"g$shxelzt"[(self as u16).ilog2() as usize]
    }
}

impl Event {
    /// Every event with its name and class in Redis.
    const ALL: [(Self, &'static str, EventClass); 64] = [
        (Self::Set, "set", EventClass::String),
        (Self::Append, "append", EventClass::String),
        (Self::SetRange, "setrange", EventClass::String),
        (Self::IncrBy, "incrby", EventClass::String),
        (Self::IncrByFloat, "incrbyfloat", EventClass::String),
        (Self::HSet, "hset", EventClass::Hash),
        (Self::HDel, "hdel", EventClass::Hash),
        (Self::HIncrBy, "hincrby", EventClass::Hash),
        (Self::HIncrByFloat, "hincrbyfloat", EventClass::Hash),
        (Self::HExpire, "hexpire", EventClass::Hash),
        (Self::HPersist, "hpersist", EventClass::Hash),
        (Self::HExpired, "hexpired", EventClass::Hash),
        (Self::SAdd, "sadd", EventClass::Set),
        (Self::SRem, "srem", EventClass::Set),
        (Self::SPop, "spop", EventClass::Set),
        (Self::SInterStore, "sinterstore", EventClass::Set),
        (Self::SUnionStore, "sunionstore", EventClass::Set),
        (Self::SDiffStore, "sdiffstore", EventClass::Set),
        (Self::LPush, "lpush", EventClass::List),
        (Self::RPush, "rpush", EventClass::List),
        (Self::LPop, "lpop", EventClass::List),
        (Self::RPop, "rpop", EventClass::List),
        (Self::LSet, "lset", EventClass::List),
        (Self::LInsert, "linsert", EventClass::List),
        (Self::LRem, "lrem", EventClass::List),
        (Self::LTrim, "ltrim", EventClass::List),
        (Self::ZAdd, "zadd", EventClass::SortedSet),
        (Self::ZIncr, "zincr", EventClass::SortedSet),
        (Self::ZRem, "zrem", EventClass::SortedSet),
        (Self::ZRemRangeByRank, "zremrangebyrank", EventClass::SortedSet),
        (Self::ZRemRangeByScore, "zremrangebyscore", EventClass::SortedSet),
        (Self::ZRemRangeByLex, "zremrangebylex", EventClass::SortedSet),
        (Self::ZPopMin, "zpopmin", EventClass::SortedSet),
        (Self::ZPopMax, "zpopmax", EventClass::SortedSet),
        (Self::ZRangeStore, "zrangestore", EventClass::SortedSet),
        (Self::ZUnionStore, "zunionstore", EventClass::SortedSet),
        (Self::ZInterStore, "zinterstore", EventClass::SortedSet),
        (Self::ZDiffStore, "zdiffstore", EventClass::SortedSet),
        (Self::GeoSearchStore, "geosearchstore", EventClass::SortedSet),
        (Self::GeoRadiusStore, "georadiusstore", EventClass::SortedSet),
        (Self::SetBit, "setbit", EventClass::String),
        (Self::PfAdd, "pfadd", EventClass::String),
        (Self::XAdd, "xadd", EventClass::Stream),
        (Self::XTrim, "xtrim", EventClass::Stream),
        (Self::XDel, "xdel", EventClass::Stream),
        (Self::XSetId, "xsetid", EventClass::Stream),
        (Self::XGroupCreate, "xgroup-create", EventClass::Stream),
        (Self::XGroupSetId, "xgroup-setid", EventClass::Stream),
        (Self::XGroupDestroy, "xgroup-destroy", EventClass::Stream),
        (Self::XGroupCreateConsumer, "xgroup-createconsumer", EventClass::Stream),
        (Self::XGroupDelConsumer, "xgroup-delconsumer", EventClass::Stream),
        (Self::SortStore, "sortstore", EventClass::List),
        (Self::Restore, "restore", EventClass::Generic),
        (Self::Del, "del", EventClass::Generic),
        (Self::RenameFrom, "rename_from", EventClass::Generic),
        (Self::RenameTo, "rename_to", EventClass::Generic),
        (Self::CopyTo, "copy_to", EventClass::Generic),
        (Self::MoveFrom, "move_from", EventClass::Generic),
        (Self::MoveTo, "move_to", EventClass::Generic),
        (Self::Expire, "expire", EventClass::Generic),
        (Self::Persist, "persist", EventClass::Generic),
        (Self::Expired, "expired", EventClass::Expired),
        (Self::Evicted, "evicted", EventClass::Evicted),
        (Self::Flush, "flush", EventClass::Generic),
    ];

    /// The event's name, as subscribers see it.
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    /// The event's class.
    fn class(self) -> EventClass {
        Self::ALL[self as usize].2
    }

    /// Whether the event gives a key a whole new value that may be a collection.
    pub(crate) fn replaces_key(self) -> bool {
        matches!(self, Self::Restore | Self::CopyTo | Self::RenameTo | Self::MoveTo | Self::SortStore)
            || matches!(self, Self::ZRangeStore | Self::ZUnionStore | Self::ZInterStore | Self::ZDiffStore)
            || matches!(self, Self::GeoSearchStore | Self::GeoRadiusStore)
    }

    /// The event with this number. The numbers are those of the variants, and enter the log in [`Command::Put`].
    pub(crate) fn from_number(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number)).map(|(event, ..)| *event)
    }

    /// The event that a command causes for the values that it writes.
    fn of(command: Command) -> Self {
        match command {
            Command::Append => Self::Append,
            Command::SetRange => Self::SetRange,
            Command::Incr | Command::IncrBy | Command::Decr | Command::DecrBy => Self::IncrBy,
            Command::IncrByFloat => Self::IncrByFloat,
            Command::Rename | Command::RenameNx => Self::RenameTo,
            Command::Copy => Self::CopyTo,
            Command::Move => Self::MoveTo,
            Command::HSet | Command::HMSet | Command::HSetNx => Self::HSet,
            Command::HDel => Self::HDel,
            Command::HIncrBy => Self::HIncrBy,
            Command::HIncrByFloat => Self::HIncrByFloat,
            Command::SAdd => Self::SAdd,
            Command::SRem => Self::SRem,
            Command::SPop => Self::SPop,
            Command::SInterStore => Self::SInterStore,
            Command::SUnionStore => Self::SUnionStore,
            Command::SDiffStore => Self::SDiffStore,
            Command::LPush | Command::LPushX => Self::LPush,
            Command::RPush | Command::RPushX => Self::RPush,
            Command::LPop | Command::BLPop => Self::LPop,
            Command::RPop | Command::BRPop => Self::RPop,
            Command::LSet => Self::LSet,
            Command::LInsert => Self::LInsert,
            Command::LRem => Self::LRem,
            Command::LTrim => Self::LTrim,
            Command::ZIncrBy => Self::ZIncr,
            Command::ZAdd | Command::GeoAdd => Self::ZAdd,
            Command::ZRem => Self::ZRem,
            Command::ZRemRangeByRank => Self::ZRemRangeByRank,
            Command::ZRemRangeByScore => Self::ZRemRangeByScore,
            Command::ZRemRangeByLex => Self::ZRemRangeByLex,
            Command::ZPopMin | Command::BZPopMin => Self::ZPopMin,
            Command::ZPopMax | Command::BZPopMax => Self::ZPopMax,
            Command::ZRangeStore => Self::ZRangeStore,
            Command::ZUnionStore => Self::ZUnionStore,
            Command::ZInterStore => Self::ZInterStore,
            Command::ZDiffStore => Self::ZDiffStore,
            Command::GeoSearchStore => Self::GeoSearchStore,
            Command::GeoRadius | Command::GeoRadiusByMember => Self::GeoRadiusStore,
            Command::SetBit | Command::BitField => Self::SetBit,
            Command::PfAdd | Command::PfMerge => Self::PfAdd,
            Command::Sort | Command::SortStore => Self::SortStore,
            Command::Restore => Self::Restore,
            _ => Self::Set,
        }
    }
}

/// Determines which event is recorded when the current operation writes a value.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Cause {
    /// The usual event of this command.
    Command(Command),
    /// An event that the command has chosen explicitly.
    Event(Event),
    /// Two events, in this order.
    Both(Event, Event),
}

/// The changes that were recorded since they were last taken.
#[derive(Debug)]
pub(crate) struct Changes {
    /// Whether any class or effect is recorded, WATCH is tracked, or a key is awaited. If not, a write is only counted.
    is_observed: bool,
    /// Bit mask of the [`EventClass`]es that are recorded.
    wanted: u16,
    watch_versions: Option<Box<WatchVersions>>,
    pub(crate) awaited: AwaitedKeys,
    /// Whether the feature level has [versions of expiries](crate::keyspace::watch_versions::expiry).
    pub(crate) has_expiry_versions: bool,
    /// Log index of the entry that is being applied.
    pub(crate) index: u64,
    position: usize,
    /// Log index of the last observed change, and its sequence number within that entry.
    last: (u64, u64),
    pub(crate) cause: Cause,
    list: Vec<Change>,
    held: Held,
    stamps: stamps::Stamps,
    pub(crate) of_command: CommandEvents,
    pub(crate) count: ChangeCount,
}

impl Default for Changes {
    fn default() -> Self {
        Self {
            is_observed: false,
            wanted: 0,
            watch_versions: None,
            awaited: AwaitedKeys::default(),
            has_expiry_versions: true,
            index: 0,
            position: 0,
            last: (0, 0),
            cause: Cause::Event(Event::Set),
            list: Vec::new(),
            held: Held::default(),
            stamps: stamps::Stamps::default(),
            of_command: CommandEvents::default(),
            count: ChangeCount::default(),
        }
    }
}

impl Changes {
    /// Records that a value was written, with the event that `cause` determines.
    #[inline]
    pub(crate) fn push_written(&mut self, name: Name<'_>) {
        self.push_put(name, false);
    }

    /// Like [`Changes::push_written`], for a write that may have created the key.
    #[inline]
    pub(crate) fn push_put(&mut self, name: Name<'_>, is_new: bool) {
        self.count.raise_to(1);
        if self.is_observed {
            let first = self.list.len();
            match self.cause {
                Cause::Command(command) => self.observe(Event::of(command), name, is_new),
                Cause::Event(event) => self.observe(event, name, is_new),
                Cause::Both(first, second) => {
                    self.observe(first, name, is_new);
                    self.observe(second, name, false);
                }
            }
            if let Some(recorded) = self.list.get_mut(first) {
                recorded.is_new = is_new;
            }
        }
    }

    /// Records a specific event.
    #[inline]
    pub(crate) fn push(&mut self, event: Event, name: Name<'_>) {
        self.count.raise_to(usize::from(!matches!(event, Event::Expired | Event::HExpired | Event::Evicted)));
        if self.is_observed {
            self.observe(event, name, false);
        }
    }

    /// Records an event of an existing stream. As in Redis, WATCH sees only the events that change its entries.
    pub(crate) fn push_of_stream(&mut self, event: Event, name: Name<'_>) {
        if matches!(event, Event::XAdd | Event::XTrim | Event::XDel) {
            self.push(event, name);
        } else {
            self.count.raise_to(1);
            self.awaited.observe(event, name, false);
            self.push_wanted(event, name);
        }
    }

    /// Records an event that a command has caused in a scratch store.
    pub(crate) fn push_again(&mut self, cause: Cause, is_new: bool, name: Name<'_>) {
        if let Cause::Event(event) = cause
            && event.class() == EventClass::Stream
            && !is_new
        {
            return self.push_of_stream(event, name);
        }
        self.cause = cause;
        self.push_put(name, is_new);
    }

    /// Records that a key has lost the expiry that it had.
    #[inline]
    pub(crate) fn push_expiry_change(&mut self, name: Name<'_>) {
        if let Some(watch_versions) = &mut self.watch_versions
            && self.has_expiry_versions
        {
            watch_versions.record_expiry_change(name, self.index, |old| self.held.save(old));
        }
    }

    /// Records that a command has deleted or replaced a key or a database, even if that held nothing.
    #[inline]
    pub(crate) fn push_deletion(&mut self, deletion: Deletion<'_>) {
        if let Some(watch_versions) = &mut self.watch_versions {
            watch_versions.record_deletion(deletion, self.index, |old| self.held.save(old));
        }
    }

    /// Records that a flush or swap removed all keys of a database. `has_keys`: a swap brought in other keys.
    pub(crate) fn push_reset(&mut self, database: u8, has_keys: bool) {
        self.awaited.observe_reset(database, has_keys);
        if let Some(watch_versions) = &mut self.watch_versions {
            watch_versions.record_reset(database, has_keys, self.index, |old| self.held.save(old));
        }
        self.push_wanted(Event::Flush, Name { key: b"", database });
    }

    #[inline]
    pub(crate) fn watch_versions(&self) -> Option<&WatchVersions> {
        self.watch_versions.as_deref()
    }

    /// Takes the watch versions out. The caller must call [`Changes::set_watch_versions`] before the next write.
    pub(crate) fn take_watch_versions(&mut self) -> Option<Box<WatchVersions>> {
        self.watch_versions.take()
    }

    pub(crate) fn set_watch_versions(&mut self, watch_versions: Option<Box<WatchVersions>>) {
        self.watch_versions = watch_versions;
        self.want(self.wanted);
    }

    /// Forgets the events of the last command, and sets whether those of the next are collected for its effects.
    pub(crate) fn collect_events(&mut self, is_collecting: bool) {
        self.of_command.reset(is_collecting);
        self.want(self.wanted);
    }

    fn want(&mut self, classes: u16) {
        self.wanted = classes;
        self.is_observed = classes != 0
            || self.watch_versions.is_some()
            || self.of_command.is_collecting
            || !self.awaited.is_empty();
    }

    #[cold]
    fn observe(&mut self, event: Event, name: Name<'_>, is_new: bool) {
        self.awaited.observe(event, name, is_new);
        if event.replaces_key() || event == Event::Expired {
            self.push_deletion(Deletion::Key(name));
        }
        if event.changes_expiry() {
            self.push_expiry_change(name);
        }
        self.of_command.push(event, name.key);
        if let Some(watch_versions) = &mut self.watch_versions {
            watch_versions.record_change(name, self.index, |old| self.held.save(old));
        }
        self.push_wanted(event, name);
    }

    fn push_wanted(&mut self, event: Event, Name { key, database }: Name<'_>) {
        let Self { index, position, .. } = *self;
        // Number the change even if its class is not recorded: replicas that record different classes must agree on the
        // numbers.
        let number = if self.last.0 == index { self.last.1 + 1 } else { 0 };
        self.last = (index, number);
        let module_command = self.cause.module_command(event);
        let class = if module_command.is_some() { MODULE_CLASS } else { event.class() as u16 };
        if self.wanted & class != 0 && self.held.admit(key, &mut self.list) {
            self.list.push(Change {
                event,
                key: key.to_vec(),
                database,
                is_new: false,
                index,
                position,
                number,
                module_command,
                stamp: self.stamps.of(event, key),
            });
        }
    }
}

impl Store {
    /// Sets which changes are recorded from now on: a bit mask of [`EventClass`]es, or 0 for none. Recorded changes
    /// accumulate without limit, so the caller must call [`Store::take_changes`] after each operation.
    pub fn record_changes(&mut self, classes: u16) {
        self.changes.want(classes);
    }

    /// Sets the position, within its entry, of the operation that is applied next.
    #[inline]
    pub fn set_position(&mut self, position: usize) {
        (self.changes.position, self.changes.stamps.id) = (position, 0);
    }

    /// Takes the changes that were recorded since the last call, in order. The changes of an open undo log
    /// are left until it is committed.
    pub fn take_changes(&mut self) -> Vec<Change> {
        self.changes.take_released()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::testing::Session;

    fn changes(session: &mut Session) -> String {
        let change = |change: Change| format!("{} {}", change.event.name(), change.key.escape_ascii());
        session.store.take_changes().into_iter().map(change).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn every_event_has_its_row() {
        assert!(Event::ALL.iter().enumerate().all(|(i, (event, ..))| *event as usize == i));
    }

    #[test]
    fn records_the_same_events_as_redis() {
        let mut session = Session::new();
        session.run("SET before v");
        session.store.record_changes(u16::MAX);
        for (line, expected) in [
            ("SET k v", "set k"),
            ("SET k v NX", ""),
            ("SET k v EX 10", "set k, expire k"),
            ("SET k v KEEPTTL", "set k"),
            ("SET k v PXAT 1", "del k"),
            ("SETEX k 10 v", "set k, expire k"),
            ("MSET a 1 b 2", "set a, set b"),
            ("INCR a", "incrby a"),
            ("DECRBY a 7", "incrby a"),
            ("INCRBYFLOAT a 1", "incrbyfloat a"),
            ("APPEND a 1", "append a"),
            ("SETRANGE a 0 7", "setrange a"),
            ("RENAME a c", "rename_from a, rename_to c"),
            ("COPY c d", "copy_to d"),
            ("EXPIRE d 10", "expire d"),
            ("PERSIST d", "persist d"),
            ("GETEX d EX 5", "expire d"),
            ("GETDEL d", "del d"),
            ("EXPIRE c 0", "del c"),
            ("GET b", ""),
            ("DEL b x", "del b"),
            ("SETBIT bits 0 0", "setbit bits"),
            ("SETBIT bits 1 0", ""),
            ("BITFIELD bits SET u8 8 1 SET u8 0 1", "setbit bits"),
            ("BITOP NOT bits bits", "set bits"),
            ("BITOP NOT bits none", "del bits"),
            ("PFADD seen a", "pfadd seen"),
            ("PFADD seen a", ""),
            ("PFMERGE seen", "pfadd seen"),
            ("GEOADD map 1 1 a", "zadd map"),
            ("GEORADIUS map 1 1 1 km STORE map", "georadiusstore map"),
            ("GEOSEARCHSTORE map map FROMMEMBER a BYRADIUS 1 m", "geosearchstore map"),
            ("BZPOPMAX map 0", "zpopmax map, del map"),
            ("RPUSH jobs a", "rpush jobs"),
            ("BLPOP jobs 0", "lpop jobs, del jobs"),
            ("HSET h f 1 g 2", "hset h"),
            ("HSETNX h f 1", ""),
            ("HINCRBY h f 1", "hincrby h"),
            ("HINCRBYFLOAT h f 1", "hincrbyfloat h"),
            ("HDEL h x", ""),
            ("HDEL h f", "hdel h"),
            ("HDEL h g", "hdel h, del h"),
            ("SADD s 1 2 3", "sadd s"),
            ("SADD s 1", ""),
            ("SREM s 1", "srem s"),
            ("SMOVE s t 2", "srem s, sadd t"),
            ("SMOVE s t x", ""),
            ("SMOVE s t 3", "srem s, del s, sadd t"),
            ("SUNIONSTORE u t s", "sunionstore u"),
            ("SINTERSTORE u t s", "del u"),
            ("SDIFFSTORE u t s", "sdiffstore u"),
            ("SPOP u", "spop u"),
            ("SPOP u 5", "spop u, del u"),
            ("RPUSH l a b c d e f", "rpush l"),
            ("LPUSH l x", "lpush l"),
            ("RPUSHX m x", ""),
            ("LPOP l", "lpop l"),
            ("RPOP l 1", "rpop l"),
            ("LSET l 0 x", "lset l"),
            ("LINSERT l BEFORE x y", "linsert l"),
            ("LINSERT l BEFORE none y", ""),
            ("LREM l 0 none", ""),
            ("LREM l 0 y", "lrem l"),
            ("LTRIM l 0 2", "ltrim l"),
            ("LTRIM l 0 -1", "ltrim l"),
            ("LTRIM none 0 -1", ""),
            ("RPOPLPUSH l l", "lpush l, rpop l"),
            ("LMOVE l m LEFT RIGHT", "rpush m, lpop l"),
            ("LMPOP 1 l RIGHT", "rpop l"),
            ("RPOPLPUSH l m", "lpush m, rpop l, del l"),
            ("LTRIM m 5 6", "ltrim m, del m"),
            ("ZADD z 1 a 2 b 3 c 4 d 5 e 6 f", "zadd z"),
            ("ZADD z 1 a", ""),
            ("ZADD z INCR 1 a", "zincr z"),
            ("ZINCRBY z 1 a", "zincr z"),
            ("ZREM z x a", "zrem z"),
            ("ZPOPMIN z", "zpopmin z"),
            ("ZMPOP 1 z MAX", "zpopmax z"),
            ("ZREMRANGEBYRANK z 7 8", ""),
            ("ZREMRANGEBYRANK z 0 0", "zremrangebyrank z"),
            ("ZUNIONSTORE y 1 z", "zunionstore y"),
            ("ZINTERSTORE y 1 none", "del y"),
            ("ZDIFFSTORE y 1 z", "zdiffstore y"),
            ("ZRANGESTORE y z 0 0", "zrangestore y"),
            ("ZREMRANGEBYSCORE z 0 4", "zremrangebyscore z"),
            ("ZREMRANGEBYLEX z - +", "zremrangebylex z, del z"),
            ("MOVE y 1", "move_from y, move_to y"),
            ("SWAPDB 1 2", "flush , flush "),
            ("FLUSHDB", "flush "),
            ("SET k v PX 5", "set k, expire k"),
        ] {
            session.run(line);
            assert_eq!(changes(&mut session), expected, "{line}");
        }
        session.now_ms += 5;
        session.run("SET k v NX");
        assert_eq!(changes(&mut session), "expired k, set k");
        session.store.record_changes(EventClass::Generic as u16);
        session.script("SET k w -> +OK\nDEL k -> :1");
        assert_eq!(changes(&mut session), "del k", "what nobody wants is not kept");
        session.store.record_changes(0);
        session.run("SET k v");
        assert_eq!(changes(&mut session), "");
    }
}
