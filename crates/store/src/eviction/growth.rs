//! Bounds how much a command can grow the keyspace, so that the leader can evict enough keys before it proposes the
//! command.

use ringfort_rdb::{FieldReader, Value};
use ringfort_resp::{Command, Rules};

use crate::{
    MADE_BYTES_MAX, Name, Store, VALUE_BYTES_MAX,
    commands::{
        BitAccesses, CopyOptions, GeoQuery, RangeQuery, SortQuery, bloom, json, open_payload, open_stream,
        parse_bit_offset, stream,
    },
    copied_keys,
    error::CommandError,
    number::parse_i64,
    record::{Kind, LOGICAL_EXPIRY_BYTES, LOGICAL_OVERHEAD_BYTES, Record},
    types::{
        COMPACT_BYTES_MAX, Hash, Set,
        element::{Digits, Element},
        hyperloglog,
        large_hash::{LOGICAL_EXPIRY_BYTES_MAX, LOGICAL_TIMED_BYTES},
        lock::Lock,
        score::ENCODED_BYTES_MAX,
    },
};

/// Maximum length of the integer that INCR and related commands write, in bytes.
const NUMBER_BYTES_MAX: u64 = 20;
/// Maximum length of the number that INCRBYFLOAT writes, in bytes.
const FLOAT_BYTES_MAX: usize = 5000;
/// Maximum bytes that INCRBYFLOAT adds to the longer operand: a carry, a decimal point and the decimals.
const FRACTION_BYTES_MAX: usize = 20;
/// Maximum overhead of an element beyond its text, in a compact or large collection.
const ELEMENT_BYTES_MAX: u64 = 16;
/// Maximum overhead of a list element beyond its encoded bytes.
const ITEM_BYTES_MAX: u64 = 2;
/// Maximum overhead of a score or member of a sorted set, beyond twice its text.
const SCORED_BYTES_MAX: u64 = 24;
/// The size of a range is computed exactly if it has at most this many entries, and estimated otherwise.
const WALKED_MAX: usize = 1000;
/// Bytes of a RESTORE payload's entries that are read to estimate its size.
pub(crate) const SAMPLE_BYTES: u64 = 128 << 10;
/// Maximum overhead of a collection beyond its record and elements.
pub(crate) const COLLECTION_BYTES_MAX: u64 = 128;

impl Store {
    /// An upper bound on the logical bytes by which a command grows `database`, given its arguments and the current
    /// keys. It is only an estimate for RESTORE of many entries, for a part of a large collection, for what SORT
    /// finds with GET, and for a JSON write with a long text or many matches.
    pub fn growth_max(&self, database: u8, command: Command, args: &[&[u8]]) -> u64 {
        Estimator { store: self, database }.growth_max(command, args)
    }

    /// Refuses a write to a document or a filter that could add more than a small node can spare. The fixed limits of those
    /// types suffice for other nodes, which therefore skip the estimate.
    pub(crate) fn check_growth(&self, command: Command, args: &[&[u8]]) -> Result<(), CommandError> {
        if self.limit().command_bytes as usize >= VALUE_BYTES_MAX {
            return Ok(());
        }
        self.limit().check_extension(0, self.growth_max(self.database, command, args) as usize)
    }
}

/// Computes growth bounds against the keys of one database.
struct Estimator<'a> {
    store: &'a Store,
    database: u8,
}

impl Estimator<'_> {
    fn growth_max(&self, command: Command, args: &[&[u8]]) -> u64 {
        let len = |arg: &[u8]| arg.len() as u64;
        match (command, args) {
            (Command::Set | Command::SetNx | Command::GetSet, [key, value, ..])
            | (Command::SetEx | Command::PSetEx, [key, _, value]) => {
                self.string_growth_max(key, |_| len(value))
            }
            (Command::LockAcquire, [key, owner, ..]) => {
                self.string_growth_max(key, |_| Lock::HEAD_BYTES as u64 + len(owner))
            }
            (Command::Append, [key, suffix]) => self.string_growth_max(key, |old| old + len(suffix)),
            (Command::SetRange, [key, offset, patch]) => {
                let offset = parse_i64(offset).and_then(|n| u64::try_from(n).ok()).unwrap_or(0);
                let end = if patch.is_empty() { 0 } else { offset.saturating_add(len(patch)) };
                self.string_growth_max(key, |old| old.max(end))
            }
            (Command::SetBit, [key, offset, _]) => parse_bit_offset(offset, 1)
                .map_or(0, |offset| self.string_growth_max(key, |old| old.max(offset as u64 / 8 + 1))),
            (Command::BitField, [key, accesses @ ..]) => {
                let end = BitAccesses::parse(accesses).ok().and_then(|accesses| accesses.written_len());
                end.map_or(0, |end| self.string_growth_max(key, |old| old.max(end as u64)))
            }
            (Command::BitOp, [_, target, sources @ ..]) => {
                let longest =
                    sources.iter().filter_map(|key| self.record_of(key)?.string().ok()).map(len).max();
                longest.map_or(0, |longest| self.string_growth_max(target, |_| longest))
            }
            (Command::PfAdd, [key, elements @ ..]) => {
                self.string_growth_max(key, |old| hyperloglog::len_max(old as usize, elements) as u64)
            }
            (Command::JsonMSet, parts) => {
                let part = |[key, rest @ ..]: &[&[u8]; 3]| {
                    self.flat_growth_max(key, Kind::Json, |old| json::growth(command, old, rest))
                };
                parts.as_chunks().0.iter().map(part).sum()
            }
            (_, [key, rest @ ..]) if command.is_json() => {
                self.flat_growth_max(key, Kind::Json, |old| json::growth(command, old, rest))
            }
            (_, [key, rest @ ..]) if command.is_bloom() => {
                self.flat_growth_max(key, Kind::Bloom, |old| bloom::growth(command, old, rest, self.store))
            }
            (Command::PfMerge, [key, ..]) => self.string_growth_max(key, |_| hyperloglog::DENSE_BYTES as u64),
            (Command::GeoSearchStore | Command::GeoRadius | Command::GeoRadiusByMember, _) => {
                self.found_growth_max(command, args).unwrap_or(0)
            }
            (Command::MSet | Command::MSetNx, pairs) => pairs
                .as_chunks::<2>()
                .0
                .iter()
                .map(|[key, value]| self.string_growth_max(key, |_| len(value)))
                .sum(),
            (Command::MSetEx, [count, rest @ ..]) => {
                let count = parse_i64(count).and_then(|count| usize::try_from(count).ok()).unwrap_or(0);
                let pairs = rest.as_chunks::<2>().0.iter().take(count);
                pairs.map(|[key, value]| self.string_growth_max(key, |_| len(value))).sum()
            }
            (Command::Copy, [source, key, options @ ..]) => {
                let Ok(options) = CopyOptions::parse(options, self.database, Rules::NEWEST) else { return 0 };
                self.sources_growth_max(&[source], Name { key, database: options.database })
            }
            // Only a guess. If a script adds more than its arguments, eviction catches up with the next entry.
            (_, [_, _, rest @ ..]) if command.is_script() => {
                rest.iter().map(|arg| len(arg) + LOGICAL_OVERHEAD_BYTES).sum()
            }
            (
                Command::XAdd
                | Command::XTrim
                | Command::XDel
                | Command::XDelEx
                | Command::XAckDel
                | Command::XNack
                | Command::XSetId
                | Command::XGroup
                | Command::XReadGroup
                | Command::XAck
                | Command::XClaim
                | Command::XAutoClaim,
                _,
            ) => stream::growth_max(self.store, self.database, command, args),
            (Command::Move | Command::SwapDb, _) => 0,
            (Command::SUnionStore, [target, sources @ ..]) => self.joined_growth_max(sources, target),
            // An intersection is a subset of its smallest source, and a difference of its first source.
            (Command::SInterStore, [target, sources @ ..]) => {
                let bytes = |key: &&&[u8]| self.record_of(key).map_or(0, Record::logical_bytes);
                let smallest = sources.iter().min_by_key(bytes);
                self.joined_growth_max(smallest.map_or(&[], core::slice::from_ref), target)
            }
            (Command::SDiffStore, [target, first, ..]) => {
                self.joined_growth_max(core::slice::from_ref(first), target)
            }
            (Command::HIncrByFloat, [key, field, by]) => {
                let hash = self.record_of(key).and_then(|record| record.hash().ok());
                let (old, mut digits) =
                    (hash.and_then(|hash| hash.get(Element::new(field))), Digits::default());
                let len = sum_len_max(old.map_or(&[], |old| old.text(&mut digits)), by);
                self.elements_growth_max(key, &[field, &vec![b'0'; len]])
            }
            (
                Command::HExpire
                | Command::HPExpire
                | Command::HExpireAt
                | Command::HPExpireAt
                | Command::HGetEx,
                [key, words @ ..],
            ) => self.record_of(key).map_or(0, |_| self.expiries_growth_max(key, words)),
            (Command::HSetEx, [key, words @ ..]) => {
                self.elements_growth_max(key, words) + self.expiries_growth_max(key, words)
            }
            (Command::IncrByFloat, [key, by]) => {
                let old = self.record_of(key).and_then(|record| record.string().ok());
                let len = sum_len_max(old.unwrap_or_default(), by) as u64;
                self.string_growth_max(key, |old| old.max(len))
            }
            (Command::IncrEx, [key, options @ ..]) => {
                let is_float = options.iter().any(|word| ringfort_resp::commands::is_option(word, "byfloat"));
                self.string_growth_max(key, |old| {
                    old.max(if is_float { FLOAT_BYTES_MAX as u64 } else { NUMBER_BYTES_MAX })
                })
            }
            (Command::Incr | Command::IncrBy | Command::Decr | Command::DecrBy, [key, ..]) => {
                self.string_growth_max(key, |old| old.max(NUMBER_BYTES_MAX))
            }
            (Command::ZAdd | Command::ZIncrBy | Command::GeoAdd, [key, scored @ ..]) => {
                self.entries_growth_max(key, scored, true)
            }
            (
                Command::ZUnionStore | Command::ZInterStore | Command::ZDiffStore,
                [target, count, keys @ ..],
            ) => self.combined_growth_max(command, target, count, keys),
            (Command::ZRangeStore, [target, source, query @ ..]) => {
                self.range_growth_max(target, source, query)
            }
            (Command::Sort, _) => self.sorted_growth_max(args),
            // Without REPLACE, RESTORE is refused for a key that exists and cannot expire first.
            (Command::Restore, [key, _, _])
                if self
                    .record_of(key)
                    .is_some_and(|old| old.expires_at_ms().or_else(|| old.field_expiry()).is_none()) =>
            {
                0
            }
            (Command::Restore, [key, _, payload, ..]) => self.restored_growth_max(key, payload),
            (Command::Put, [key, change]) => {
                let old_bytes = self.record_of(key).map_or(0, Record::logical_bytes);
                copied_keys::stored_bytes(key, change).saturating_sub(old_bytes)
            }
            (
                Command::LMove | Command::RPopLPush | Command::BLMove | Command::BRPopLPush,
                [source, target, ..],
            ) => self.moved_growth_max(source, target),
            (_, [key, elements @ ..]) if command.spec().may_need_memory() => {
                self.elements_growth_max(key, elements)
            }
            (Command::SMove, [_, target, member]) => self.elements_growth_max(target, &[member]),
            (Command::Rename | Command::RenameNx, [source, target]) => {
                self.record_of(source).map_or(0, |_| len(target).saturating_sub(len(source)))
            }
            // Any other command adds at most an expiry.
            (_, [key, ..]) => {
                let key = self.record_of(key).filter(|record| record.expires_at_ms().is_none());
                key.map_or(0, |_| LOGICAL_EXPIRY_BYTES)
            }
            (_, []) => 0,
        }
    }

    /// Growth bound for a string, given its new length as a function of the old one.
    fn string_growth_max(&self, key: &[u8], new_len: impl FnOnce(u64) -> u64) -> u64 {
        let (old_bytes, old_len) = self
            .record_of(key)
            .map_or((0, 0), |record| (record.logical_bytes(), record.stored().len() as u64));
        let new_len = new_len(old_len);
        if new_len > VALUE_BYTES_MAX as u64 {
            return 0; // the command will be refused
        }
        (LOGICAL_OVERHEAD_BYTES + LOGICAL_EXPIRY_BYTES + key.len() as u64 + new_len).saturating_sub(old_bytes)
    }

    /// Growth bound for a document or a filter, given the added bytes as a function of the old value.
    fn flat_growth_max(&self, key: &[u8], kind: Kind, added: impl Fn(Option<&[u8]>) -> u64) -> u64 {
        let record = self.record_of(key);
        let grown = record.and_then(|record| record.flat(kind).ok()).map_or(0, |old| added(Some(old)));
        // A key with an expiry may be gone when the command is applied.
        let may_be_new =
            record.is_none_or(|record| record.expires_at_ms().or_else(|| record.field_expiry()).is_some());
        if may_be_new { grown.max(self.string_growth_max(key, |_| added(None))) } else { grown }
    }

    /// Growth bound for storing the union, intersection or difference of the first `count` of `keys` in `target`.
    fn combined_growth_max(&self, command: Command, target: &[u8], count: &[u8], keys: &[&[u8]]) -> u64 {
        let count = parse_i64(count).and_then(|count| usize::try_from(count).ok()).unwrap_or(0);
        let sources = keys[..count.min(keys.len())].iter().map(|key| self.scored_bytes_max(key));
        self.replacing_growth_max(
            target,
            match command {
                Command::ZUnionStore => sources.sum(),
                Command::ZInterStore => sources.min().unwrap_or(0),
                _ => sources.take(1).sum(),
            },
        )
    }

    /// Growth bound for ZRANGESTORE.
    fn range_growth_max(&self, target: &[u8], source: &[u8], query: &[&[u8]]) -> u64 {
        let set = self.record_of(source).and_then(|record| record.sorted_set().ok()).unwrap_or_default();
        let numbers = RangeQuery::parse(Command::ZRangeStore, query).map_or(0..0, |query| query.numbers(set));
        let bytes = if numbers.len() <= WALKED_MAX {
            let entries = set.range(numbers.clone(), false).take(numbers.len());
            entries.map(|(member, _)| scored_entry_bytes(1, member.encoded_len())).sum()
        } else {
            share(self.scored_bytes_max(source), numbers.len(), set.len())
        };
        self.replacing_growth_max(target, bytes)
    }

    /// Growth bound for SORT.
    fn sorted_growth_max(&self, args: &[&[u8]]) -> u64 {
        let Ok(query @ SortQuery { target: Some(target), .. }) =
            SortQuery::parse_in(self.store, self.database, Command::Sort, args)
        else {
            return 0;
        };
        let (len, bytes) = self.record_of(query.key).map(Record::value).unwrap_or_default().size();
        let count = query.numbers(len).len();
        let each = share(bytes as u64, count, len) + count as u64 * ITEM_BYTES_MAX;
        self.replacing_growth_max(
            target,
            each.saturating_mul(query.gets.len() as u64).min(each.max(MADE_BYTES_MAX as u64)),
        )
    }

    /// Growth bound for a RESTORE that may replace `key`.
    fn restored_growth_max(&self, key: &[u8], payload: &[u8]) -> u64 {
        let stream = open_stream(payload, self.store.rules).map(|(_, pieces)| stream::restored_bytes(pieces));
        self.replacing_growth_max(key, stream.unwrap_or_else(|| restored_bytes(payload, self.store.rules)))
    }

    /// Growth bound for moving either end of the list `source` to `target`.
    fn moved_growth_max(&self, source: &[u8], target: &[u8]) -> u64 {
        let list = self.record_of(source).and_then(|record| record.list().ok()).unwrap_or_default();
        let ends = [Some(0), list.len().checked_sub(1)].map(|n| n.and_then(|n| list.nth(n)));
        let mut digits = [Digits::default(); 2];
        let texts = ends.iter().flatten().zip(&mut digits).map(|(end, digits)| end.text(digits));
        texts.map(|text| self.elements_growth_max(target, &[text])).max().unwrap_or(0)
    }

    /// Growth bound for storing some or all members of the sets `sources` in `target`.
    fn joined_growth_max(&self, sources: &[&[u8]], target: &[u8]) -> u64 {
        let target = Name { key: target, database: self.database };
        self.sources_growth_max(sources, target) + self.joining_growth_max(sources)
    }

    /// Growth bound for storing in `target` no more than the `sources` hold together.
    fn sources_growth_max(&self, sources: &[&[u8]], target: Name<'_>) -> u64 {
        let bytes = |key: &[u8]| self.record_of(key).map(Record::logical_bytes);
        let stored: u64 = sources.iter().filter_map(|key| bytes(key)).sum();
        if stored == 0 {
            return 0;
        }
        let new_bytes = stored + LOGICAL_EXPIRY_BYTES + target.key.len() as u64;
        new_bytes.saturating_sub(self.store.record_of(target).map_or(0, Record::logical_bytes))
    }

    /// Growth bound for giving an expiry to the fields among `words`, which also makes the hash large.
    fn expiries_growth_max(&self, key: &[u8], words: &[&[u8]]) -> u64 {
        let compact =
            self.record_of(key).and_then(|record| record.hash().ok()).filter(|hash| !hash.is_large());
        let grown = compact.map_or(0, |hash| COLLECTION_BYTES_MAX + hash.len() as u64 * ELEMENT_BYTES_MAX);
        let added: u64 = words.iter().map(|field| field.len() as u64 + LOGICAL_EXPIRY_BYTES_MAX).sum();
        LOGICAL_TIMED_BYTES + grown + added
    }

    /// The extra bytes that members of compact sets need once they are in a large set.
    fn joining_growth_max(&self, sources: &[&[u8]]) -> u64 {
        let compact = |key: &&[u8]| self.record_of(key).filter(|record| !record.is_large())?.set().ok();
        let members: usize = sources.iter().filter_map(compact).map(Set::len).sum();
        let is_large = sources.iter().any(|key| self.record_of(key).is_some_and(Record::is_large));
        if members <= self.store.thresholds().set_entries as usize && !is_large {
            return 0;
        }
        COLLECTION_BYTES_MAX + members as u64 * ELEMENT_BYTES_MAX
    }

    /// Growth bound for a geo search that stores its result; `None` if it stores nothing.
    fn found_growth_max(&self, command: Command, args: &[&[u8]]) -> Option<u64> {
        let source = GeoQuery::source(command, args).ok()?;
        let set = self.record_of(source)?.sorted_set().ok()?;
        let (query, target) = GeoQuery::parse(command, args, set).ok()?;
        Some(self.replacing_growth_max(
            target?,
            share(self.scored_bytes_max(source), query.len_max(set), set.len()),
        ))
    }

    /// An upper bound on the bytes of a sorted set with all members of this key.
    fn scored_bytes_max(&self, key: &[u8]) -> u64 {
        let Some(record) = self.record_of(key) else { return 0 };
        let set = record.set().map(|set| (set.len(), set.bytes_len()));
        let (len, bytes) =
            set.or_else(|_| record.sorted_set().map(|set| (set.len(), set.bytes_len()))).unwrap_or((0, 0));
        scored_entry_bytes(len, bytes)
    }

    /// Growth bound for replacing `target` by a collection whose entries have at most `bytes`.
    fn replacing_growth_max(&self, target: &[u8], bytes: u64) -> u64 {
        if bytes == 0 {
            return 0;
        }
        let old_bytes = self.record_of(target).map_or(0, Record::logical_bytes);
        let new_bytes = LOGICAL_OVERHEAD_BYTES + target.len() as u64 + COLLECTION_BYTES_MAX + bytes;
        new_bytes.saturating_sub(old_bytes)
    }

    /// Growth bound for adding `elements` to a key's collection. They may include arguments that are not elements.
    fn elements_growth_max(&self, key: &[u8], elements: &[&[u8]]) -> u64 {
        self.entries_growth_max(key, elements, false)
    }

    /// Like [`Estimator::elements_growth_max`]. `is_scored`: the elements are scores and members of a sorted set.
    fn entries_growth_max(&self, key: &[u8], elements: &[&[u8]], is_scored: bool) -> u64 {
        let cost = |text: &&[u8]| match is_scored {
            true => 2 * text.len() as u64 + SCORED_BYTES_MAX,
            false => text.len() as u64 + ELEMENT_BYTES_MAX,
        };
        let added: u64 = elements.iter().map(cost).sum();
        let new_bytes = LOGICAL_OVERHEAD_BYTES + key.len() as u64 + COLLECTION_BYTES_MAX;
        let Some(record) = self.record_of(key) else { return new_bytes + added };
        let (hash, set) = (record.hash().map_or(0, Hash::len), record.set().map_or(0, Set::len));
        let list = record.list().unwrap_or_default();
        let scored = record.sorted_set().unwrap_or_default();
        let entries = if record.is_large() { 0 } else { hash.max(set).max(list.len()).max(scored.len()) };
        let is_long = COMPACT_BYTES_MAX < record.stored().len() + added as usize;
        let may_exceed = match record.kind() {
            Kind::List => list.becomes_large(elements.iter().map(|text| text.len()).sum()),
            kind => self.store.thresholds().may_exceed(kind, entries, elements),
        };
        // The existing entries take more room if the collection becomes large.
        let joins = entries != 0 && (is_long || may_exceed);
        let again = if is_scored { scored.bytes_len() as u64 } else { 0 };
        let grown = if joins { COLLECTION_BYTES_MAX + entries as u64 * ELEMENT_BYTES_MAX + again } else { 0 };
        // The key may expire before the command is applied, and a new collection is created then.
        added + if record.expires_at_ms().is_some() { grown.max(new_bytes) } else { grown }
    }

    fn record_of(&self, key: &[u8]) -> Option<Record<'_>> {
        self.store.record_of(Name { key, database: self.database })
    }
}

/// An upper bound on the size of `len` sorted set entries whose encoded members have `bytes` in total. A large sorted
/// set stores each member and score twice.
fn scored_entry_bytes(len: usize, bytes: usize) -> u64 {
    2 * (bytes + len * ENCODED_BYTES_MAX) as u64 + len as u64 * ELEMENT_BYTES_MAX
}

/// Estimates the size of `count` out of `len` entries with `bytes` in total. It errs high, since they may be the longer
/// ones.
fn share(bytes: u64, count: usize, len: usize) -> u64 {
    bytes.min(SAMPLE_BYTES + 2 * bytes.div_ceil(len.max(1) as u64) * count as u64)
}

/// An upper bound on the bytes of a RESTORE payload's entries and expiry. For a long payload it is extrapolated from
/// the first entries.
fn restored_bytes(payload: &[u8], rules: Rules) -> u64 {
    let Ok(mut parts) = open_payload(payload, rules) else { return 0 };
    if let Some(fields) = FieldReader::of(&parts).filter(|_| rules.restores_json_and_bloom()) {
        return LOGICAL_EXPIRY_BYTES + crate::commands::estimated_len(fields) as u64;
    }
    let cost = |text: &[u8]| Element::new(text).encoded_len();
    let (mut bytes, mut trees) = (0, LOGICAL_TIMED_BYTES);
    while bytes < SAMPLE_BYTES
        && let Some(part) = parts.next()
    {
        bytes += match part {
            Ok(Value::String(text)) => text.len() as u64,
            Ok(Value::List(items)) => items.iter().map(|item| cost(item) as u64 + ITEM_BYTES_MAX).sum(),
            Ok(Value::Set(set)) => set.iter().map(|member| cost(member) as u64 + ELEMENT_BYTES_MAX).sum(),
            Ok(Value::Hash(hash)) => hash
                .iter()
                .map(|(field, value, expiry)| {
                    let timed = expiry.map_or(0, |_| {
                        core::mem::take(&mut trees) + field.len() as u64 + LOGICAL_EXPIRY_BYTES_MAX
                    });
                    (cost(field) + cost(value)) as u64 + ELEMENT_BYTES_MAX + timed
                })
                .sum(),
            Ok(Value::SortedSet(set)) => {
                set.iter().map(|(member, _)| scored_entry_bytes(1, cost(member))).sum()
            }
            Ok(Value::Stream(_)) | Err(_) => return 0, // the command will be refused
        };
    }
    let read = (payload.len() - parts.bytes_left()) as u64;
    LOGICAL_EXPIRY_BYTES + (bytes * payload.len() as u64 / read).min(MADE_BYTES_MAX as u64)
}

/// Maximum length of the text of the sum of two numbers. If either has an exponent, the sum may have any length.
fn sum_len_max(a: &[u8], b: &[u8]) -> usize {
    let is_plain = |text: &[u8]| text.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'.' | b'-' | b'+'));
    if is_plain(a) && is_plain(b) { a.len().max(b.len()) + FRACTION_BYTES_MAX } else { FLOAT_BYTES_MAX }
}

#[cfg(test)]
mod tests {
    use ringfort_resp::Command;

    use crate::{VALUE_BYTES_MAX, commands::testing::Session};

    #[test]
    fn growth_is_never_above_its_bound() {
        let mut session = Session::new();
        for line in [
            "SET k 12345 EX 10",
            "SET k 1 KEEPTTL",
            "APPEND k 0123456789",
            "SETRANGE k 40 xyz",
            "SETRANGE n 9 x",
            "COPY k c",
            "COPY k c REPLACE",
            "SETEX s 10 value",
            "PSETEX s 10000 v",
            "SETNX k v",
            "GETSET g value",
            "MSET m 1 n 2 o 333333333333",
            "MSETNX p 1 q 2",
            "MSETEX 2 r 1 t 2 EX 10",
            "INCR i",
            "INCRBY i 999999999999",
            "DECR j",
            "INCRBYFLOAT f 0.1",
            "INCRBYFLOAT f 12345678901234567890123456789",
            "APPEND new x",
            "SETBIT b 9000 1",
            "BITFIELD b SET u8 #2000 1 GET u8 #9000",
            "BITOP OR to k b",
            "PFADD seen a b c",
            "PFADD seen d",
        ] {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let command = ringfort_resp::commands::lookup(words[0]).unwrap().command;
            let bound = session.store.growth_max(0, command, &words[1..]);
            let before = session.store.logical_bytes();
            assert!(!session.run(line).starts_with('-'), "{line}");
            let grown = session.store.logical_bytes().saturating_sub(before);
            assert!(grown <= bound && bound <= grown + 60, "{line}: {grown} of {bound}");
        }
        // No key may be evicted for a command that will be refused.
        for (offset, patch) in [(i64::MAX, "x"), (i64::MAX, ""), (VALUE_BYTES_MAX as i64, "x")] {
            let args = [&b"k"[..], &offset.to_string().into_bytes(), patch.as_bytes()];
            let bound = session.store.growth_max(0, Command::SetRange, &args);
            assert!(bound < 60, "{offset} {patch}: {bound}");
        }
    }

    #[test]
    fn growth_of_collections_is_never_above_its_bound() {
        let mut session = Session::new();
        let many = |from: i32, to: i32| (from..to).map(|n| format!(" m{n}")).collect::<String>();
        let fields = |from: i32, to: i32| (from..to).map(|n| format!(" f{n} v")).collect::<String>();
        for line in [
            "HSET h f v".to_owned(),
            "HSET h f a-longer-value".into(),
            "HMSET h f w g v".into(),
            "HSETNX h i 12345678901".into(),
            "HINCRBY h n 1".into(),
            "HINCRBY h n 1234567890123".into(),
            "HINCRBYFLOAT h n 0.12345678901234567".into(),
            "HINCRBYFLOAT e n 1e4900".into(),
            "HINCRBYFLOAT e n 1".into(),
            format!("HSET h{}", fields(0, 300)),
            format!("HSET h{}", fields(300, 600)),
            "HSET h last v".into(),
            "HSET long f ".to_owned() + &"x".repeat(65),
            "SADD s 1 2 3".into(),
            "SADD s x".into(),
            format!("SADD s{}", many(0, 100)),
            format!("SADD t{}", many(100, 200)),
            "SUNIONSTORE u s t".into(),
            "SUNIONSTORE u s s".into(),
            "SINTERSTORE i u s".into(),
            "SDIFFSTORE d u t".into(),
            format!("SADD s{}", many(0, 200)),
            "SUNIONSTORE s s t u".into(),
            format!("RPUSH l{}", many(0, 1000)),
            format!("RPUSH l{}", many(0, 1000)),
            "LPUSH l x".into(),
            "LSET l 7 a-longer-element".into(),
            "LINSERT l BEFORE m7 x".into(),
            "RPOPLPUSH l k".into(),
            "LMOVE l k LEFT LEFT".into(),
            "ZADD z 1 a 2.5 b".into(),
            "ZADD z 0.1 a".into(),
            "ZINCRBY z 0.1 c".into(),
            format!("ZADD z{}", (0..60).map(|n| format!(" 0.{n} m{n}")).collect::<String>()),
            format!("ZADD z{}", (0..100).map(|n| format!(" 0.{n} n{n}")).collect::<String>()),
            "ZADD z 0.1 n7".into(),
            "ZADD other 1 ".to_owned() + &"x".repeat(65),
            "ZADD other 1 ".to_owned() + &"x".repeat(300),
            "ZUNIONSTORE y 2 z s WEIGHTS 0.1 0.2".into(),
            "ZUNIONSTORE y 1 other".into(),
            "ZINTERSTORE x 2 z z".into(),
            "ZDIFFSTORE x 2 z other".into(),
            "ZRANGESTORE w z 3 9".into(),
            "ZRANGESTORE w z 0 -1".into(),
            format!("GEOADD g{}", (0..128).map(|n| format!(" 1 1 {n}")).collect::<String>()),
            "GEOADD g 1 1 a".into(),
            "GEORADIUS g 1 1 1 km STOREDIST near".into(),
            format!("PFADD seen{}", many(0, 2000)),
            "PFMERGE merged seen".into(),
            "BRPOPLPUSH l taken 0".into(),
            "COPY z another-copy".into(),
            "COPY l copy".into(),
            "COPY s another".into(),
            "COPY h other".into(),
        ] {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let command = ringfort_resp::commands::lookup(words[0]).unwrap().command;
            let bound = session.store.growth_max(0, command, &words[1..]);
            let before = session.store.logical_bytes();
            assert!(!session.run(&line).starts_with('-'), "{line}");
            let grown = session.store.logical_bytes().saturating_sub(before);
            assert!(grown <= bound, "{line}: {grown} of {bound}");
        }
    }
}
