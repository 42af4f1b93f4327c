//! Remembers the log index at which each key last changed, so that a read can tell since when its reply has been true.
//!
//! Keys share the cells of a fixed table, so an index may be too high, but is never too low. The table is not replicated.
//! It is made when a read first asks, and dropped when all keys change at once.

use super::{KeyLocation, KeyPlace, Store};
use std::cell::OnceCell;

/// Cells for each slot of the partition. All partitions together have 65,536, which take 512 KiB.
const CELLS_PER_SLOT: usize = 4;

#[derive(Debug, Default)]
pub(super) struct LastChanges(OnceCell<Table>);

#[derive(Debug)]
struct Table {
    /// Its length is a power of two.
    by_hash: Box<[u64]>,
    of_any_key: u64,
}

impl Table {
    #[inline]
    fn cell_of(&self, place: KeyPlace) -> usize {
        place.hash as usize & (self.by_hash.len() - 1)
    }
}

impl LastChanges {
    #[inline(always)]
    pub(super) fn record(&mut self, place: KeyPlace, index: u64) {
        if let Some(table) = self.0.get_mut() {
            table.by_hash[table.cell_of(place)] = index;
            table.of_any_key = index;
        }
    }

    pub(super) fn forget(&mut self) {
        self.0.take();
    }
}

impl Store {
    /// An index above which no entry has changed the key at `location`. `applied` is the index of the last applied entry.
    #[inline]
    pub fn last_change_at(&self, KeyLocation(place): KeyLocation, applied: u64) -> u64 {
        let table = self.last_changes(applied);
        table.by_hash[table.cell_of(place)]
    }

    /// Like [`Store::last_change_at`], for all keys.
    pub fn last_change(&self, applied: u64) -> u64 {
        self.last_changes(applied).of_any_key
    }

    /// Whether a key is a hash with fields that are due at `now_ms`. Reads miss those although no entry has changed them.
    pub fn has_due_fields_at(&self, KeyLocation(place): KeyLocation, key: &[u8], now_ms: u64) -> bool {
        self.tables(place).is_some_and(|tables| tables.timed_len() != 0)
            && self.find(place, key).is_some_and(|record| record.has_due_fields(now_ms))
    }

    #[inline]
    fn last_changes(&self, applied: u64) -> &Table {
        self.last_changes.0.get_or_init(|| {
            let cells = (CELLS_PER_SLOT * self.databases.slots_len()).next_power_of_two();
            Table { by_hash: vec![applied; cells].into(), of_any_key: applied }
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::{START_MS, Session};
    use crate::{Evictor, MemoryLimit, Name, Policy, Store};
    use ringfort_resp::reply::{array_elements, bulk_content};
    use ringfort_resp::{Command, Rules, commands};
    use ringfort_testing::generator::{Generator, shown};
    use std::collections::BTreeMap;

    /// An index above those of all tests. A table that is made anew has it in every cell.
    const APPLIED: u64 = 1 << 40;

    fn last_change(store: &Store, key: &[u8]) -> u64 {
        store.last_change_at(store.key_location(Name { key, database: 0 }).unwrap(), APPLIED)
    }

    /// A store that has applied `lines` up to index 1, has then made its table, and is at index 2.
    fn after(lines: &[&str]) -> Session {
        let mut session = Session::new();
        lines.iter().for_each(|line| drop(session.run(line)));
        session.store.last_change(1);
        session.store.set_index(2);
        session
    }

    /// The value and the expiry of each key.
    fn contents(store: &Store) -> BTreeMap<Vec<u8>, [Vec<u8>; 2]> {
        let read = |command, key: &[u8]| {
            let mut out = Vec::new();
            let reply = &mut ringfort_resp::ReplyWriter::new(&mut out, ringfort_resp::Protocol::Resp2);
            store.read(START_MS, command, &[key], reply, &mut Vec::new());
            out
        };
        let all = read(Command::Keys, b"*");
        let keys = array_elements(&all).unwrap().into_iter().map(|key| bulk_content(key).unwrap());
        keys.map(|key| (key.to_vec(), [read(Command::Dump, key), read(Command::PExpireTime, key)])).collect()
    }

    #[test]
    fn a_write_raises_only_the_cell_of_its_key() {
        let mut session = after(&["SET a 1", "SET b 1"]);
        session.script("GET b -> $1|1\nINCR a -> :2");
        assert_eq!([b"a", b"b"].map(|key| last_change(&session.store, key)), [2, 1]);
        assert_eq!(session.store.last_change(APPLIED), 2);
    }

    #[test]
    fn every_command_raises_the_cells_of_the_keys_that_it_changes() {
        let mut generator = Generator::among_others(1, vec!["{t}".to_owned()]);
        let (mut session, mut before) = (Session::of_tag(), BTreeMap::new());
        let commands = core::iter::repeat_with(|| generator.step()).flatten();
        for (index, words) in (1..ringfort_testing::repetitions(3000)).zip(commands) {
            let args: Vec<&[u8]> = words[1..].iter().map(Vec::as_slice).collect();
            let spec = commands::lookup(&words[0]).filter(|spec| spec.is_write && !spec.is_blocking);
            let Some(spec) = spec.filter(|spec| spec.validate(args.iter().copied()).is_ok()) else {
                continue;
            };
            session.store.last_change(index - 1);
            session.store.set_index(index);
            session.run_args(spec.command, &args);
            let now = contents(&session.store);
            for key in before.keys().chain(now.keys()).filter(|key| before.get(*key) != now.get(*key)) {
                assert_eq!(last_change(&session.store, key), index, "{}", shown(&words));
            }
            before = now;
        }
        assert!(before.len() > 20, "the commands have stored only {} keys", before.len());
    }

    #[test]
    fn changes_in_place_and_to_large_collections_raise_the_cell() {
        let large = |command: &str| (0..600).fold(command.to_owned(), |line, n| format!("{line} {n} {n}"));
        for (setup, change) in [
            (format!("SET k {}", "x".repeat(100_000)), "SETBIT k 7 1"),
            (large("RPUSH k"), "LPOP k"),
            (large("SADD k"), "SREM k 1"),
            (large("HSET k"), "HEXPIRE k 5 FIELDS 1 1"),
            (large("ZADD k"), "ZINCRBY k 1 1"),
            ("SET k v".to_owned(), "MOVE k 1"),
        ] {
            let mut session = after(&[&setup]);
            session.run(change);
            assert_eq!(last_change(&session.store, b"k"), 2, "{change}");
        }
    }

    #[test]
    fn expiry_and_eviction_raise_the_cell() {
        let mut store =
            after(&["SET k v PX 5", "HSET h f v g v", "HPEXPIRE h 5 FIELDS 1 f", "SET e v"]).store;
        let location = store.key_location(Name { key: b"h", database: 0 }).unwrap();
        assert_eq!([0, 6].map(|ms| store.has_due_fields_at(location, b"h", START_MS + ms)), [false, true]);
        for due in store.due(START_MS + 6, 9) {
            assert!(store.expire(due.name(), due.expires_at_ms));
        }
        assert_eq!([b"k", b"h", b"e"].map(|key| last_change(&store, key)), [2, 2, 1]);
        store.set_limit(MemoryLimit { quota_bytes: 1, policy: Policy::AllKeysLru, ..MemoryLimit::default() });
        for victim in store.victims(&mut Evictor::new(1), u64::MAX, 9) {
            store.evict(victim.name(), victim.digest);
        }
        assert_eq!(last_change(&store, b"e"), 2);
    }

    #[test]
    fn a_flush_and_a_swap_raise_all_cells() {
        for line in ["FLUSHDB", "FLUSHALL", "SWAPDB 0 1"] {
            let mut session = after(&["SET k v"]);
            session.run(line);
            assert_eq!(last_change(&session.store, b"k"), APPLIED, "{line}");
        }
    }

    #[test]
    fn a_snapshot_and_a_split_raise_all_cells() {
        let (mut store, mut snapshot) = (after(&["SET k v"]).store, Vec::new());
        store.snapshot_begin(Rules::NEWEST);
        while !store.snapshot_next(usize::MAX, &mut snapshot) {}
        let mut restorer = Store::restorer(store.first_slot(), store.last_slot(), Rules::NEWEST);
        restorer.push(&snapshot).unwrap();
        for copy in store.divide(2).into_iter().chain([restorer.finish().unwrap()]) {
            assert_eq!(copy.last_change(APPLIED), APPLIED);
        }
    }
}
