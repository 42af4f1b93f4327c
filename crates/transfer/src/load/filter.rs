//! Decides into which database a key goes, or why it is left out. Does no I/O.

use std::ops::RangeInclusive;
use std::str::FromStr;

use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_ordered::OrderedSet;
use ringfort_rdb::Value;
use ringfort_ring::slot_of;
use ringfort_store::{DATABASES, KEY_BYTES_MAX, VALUE_BYTES_MAX};

use super::commands::{ENTRY_BYTES_MAX, skeleton_bytes};
use super::{Content, KeyRecord, Options, quoted};

/// Most fields of a stream's entry that fit into the arguments of one XADD.
const ENTRY_FIELDS_MAX: usize = (1 << 19) - 2;
/// Bytes that the store adds to each field of a stream's entry when it applies its limit, rounded up.
const ENTRY_FIELD_BYTES: usize = 48;

/// A value of `--database`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mapping {
    pub(crate) from: u64,
    pub(crate) to: u8,
}

/// What happens to a key whose expiry has passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Expired {
    Skip,
    /// The key is written, because a later command of its source may renew it.
    Write,
}

/// The slots that a server has in its cluster, ascending; `None` if the server has all keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Slots(pub(crate) Option<Vec<RangeInclusive<u16>>>);

/// Where a key goes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    Database(u8),
    Expired,
    /// Ringfort cannot hold the key. The text names it and says why.
    Unsupported(String),
}

/// The options that apply to single keys.
#[derive(Debug)]
pub(crate) struct Filter {
    mappings: Vec<Mapping>,
    only: Option<u64>,
    /// See [`Options::is_append_only`].
    pub(super) is_append_only: bool,
    /// Whether the function libraries are left out.
    pub(super) skips_functions: bool,
    /// For each database of the cluster, the source's database that has been routed to it.
    sources: [Option<u64>; DATABASES as usize],
    /// Keys that expire until then are left out, in ms since 1970.
    expired_ms: u64,
}

impl Slots {
    pub(crate) fn contains(&self, slot: u16) -> bool {
        self.0.as_ref().is_none_or(|ranges| ranges.iter().any(|range| range.contains(&slot)))
    }

    /// Whether clients can reach `key` on this server. A primary may hold keys of other primaries' slots, since Valkey 9.1
    /// executes MSETEX on any primary.
    #[expect(clippy::disallowed_methods, reason = "the source follows the rule of Redis")]
    pub(crate) fn serves(&self, key: &[u8]) -> bool {
        self.0.is_none() || self.contains(slot_of(key).0)
    }
}

impl FromStr for Mapping {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let numbers =
            text.split_once(':').and_then(|(from, to)| Some((from.parse().ok()?, to.parse::<u64>().ok()?)));
        let (from, to) = numbers.ok_or("expected two numbers, as in 0:16")?;
        let to = u8::try_from(to).ok().filter(|to| *to < DATABASES);
        Ok(Self { from, to: to.ok_or_else(|| format!("the databases are 0 to {}", DATABASES - 1))? })
    }
}

impl Filter {
    /// Creates the filter for one pass over the source.
    ///
    /// # Errors
    /// `--database` gives one database two destinations.
    pub(crate) fn new(options: &Options, expired: Expired) -> anyhow::Result<Self> {
        let mappings = options.databases.clone();
        for Mapping { from, to } in &mappings {
            let is_unique = mappings.iter().all(|other| other.from != *from || other.to == *to);
            anyhow::ensure!(is_unique, "--database gives database {from} two destinations");
        }
        let expired_ms = if expired == Expired::Skip { SystemClock.now().wall_ms } else { 0 };
        Ok(Self {
            mappings,
            only: options.only,
            is_append_only: options.is_append_only,
            skips_functions: options.is_one_database,
            sources: Default::default(),
            expired_ms,
        })
    }

    /// Whether a database of the source is to be loaded at all.
    pub(crate) fn includes(&self, source: u64) -> bool {
        self.only.is_none_or(|only| only == source)
    }

    /// Returns the cluster's database for a database of the source, or `None` if there is none.
    pub(crate) fn database(&self, source: u64) -> Option<u8> {
        let mapped = self.mappings.iter().find(|mapping| mapping.from == source).map(|mapping| mapping.to);
        mapped.or_else(|| u8::try_from(source).ok().filter(|database| *database < DATABASES))
    }

    /// Returns the cluster's databases for those of the source that have one.
    pub(crate) fn databases(&self, sources: &OrderedSet<u64>) -> OrderedSet<u8> {
        sources.iter().filter_map(|source| self.database(*source)).collect()
    }

    /// Decides where a key goes.
    ///
    /// # Errors
    /// Two databases of the source would share one, so that a key of one could overwrite a key of the other.
    pub(crate) fn route(&mut self, record: &KeyRecord) -> anyhow::Result<Destination> {
        // Redis reads an expiry as a signed number, so one with the highest bit set lies in the past.
        if record.expires_ms.is_some_and(|at| at <= self.expired_ms || i64::try_from(at).is_err()) {
            return Ok(Destination::Expired);
        }
        let (source, key) = (record.database, &record.key);
        let Some(database) = self.database(source) else {
            let why =
                format!("needs --database {source}:TO, because the databases are 0 to {}", DATABASES - 1);
            return Ok(Destination::Unsupported(describe(source, key, &why)));
        };
        if let Some(why) = excess(key, &record.value) {
            return Ok(Destination::Unsupported(describe(source, key, &why)));
        }
        let first = *self.sources[usize::from(database)].get_or_insert(source);
        anyhow::ensure!(
            first == source,
            "databases {first} and {source} would both go into database {database}: move one elsewhere with --database"
        );
        Ok(Destination::Database(database))
    }
}

/// Forms the sentence for a key that is left out. `why` is its predicate, such as `holds an array`.
pub(crate) fn describe(database: u64, key: &[u8], why: &str) -> String {
    format!("key {} of database {database} {why}", quoted(key))
}

/// Says which limit of the store a key or its value exceeds.
pub(crate) fn excess(key: &[u8], content: &Content) -> Option<String> {
    let over = |what: &str, len: usize, max: usize| {
        // Exact sizes, because rounded ones may be equal.
        (len > max).then(|| format!("has {what} of {len} bytes, and the limit is {max}"))
    };
    let element = |text: &[u8]| over("an element", text.len(), VALUE_BYTES_MAX);
    let of_plain = |value: &Value| match value {
        Value::String(string) => over("a string", string.len(), VALUE_BYTES_MAX),
        // No element can exceed a limit that the whole collection keeps.
        Value::List(_) | Value::Set(_) | Value::SortedSet(_) | Value::Hash(_)
            if value.text_bytes() <= VALUE_BYTES_MAX.min(ENTRY_BYTES_MAX) =>
        {
            None
        }
        Value::List(texts) | Value::Set(texts) => texts.iter().find_map(element),
        Value::SortedSet(set) => set.iter().find_map(|(member, _)| element(member)),
        Value::Hash(hash) => hash.iter().find_map(|(field, value, _)| {
            let pair = || over("a field and value", field.len() + value.len(), ENTRY_BYTES_MAX);
            element(field).or_else(|| element(value)).or_else(pair)
        }),
        Value::Stream(stream) if stream.max_deleted_id > stream.last_id => {
            Some("is a stream whose greatest deleted ID is above its last ID".to_owned())
        }
        Value::Stream(stream)
            if !(stream.entries.len() as u64..=i64::MAX as u64).contains(&stream.entries_added) =>
        {
            Some("is a stream with a wrong count of added entries".to_owned())
        }
        Value::Stream(stream) => {
            let entries = stream.entries.iter().find_map(|(_, mut texts)| {
                let (fields, text_bytes) = (texts.len() / 2, texts.clone().map(<[u8]>::len).sum::<usize>());
                let too_many =
                    (fields > ENTRY_FIELDS_MAX).then(|| format!("has an entry of {fields} fields"));
                let too_large = || over("an entry", text_bytes + fields * ENTRY_FIELD_BYTES, ENTRY_BYTES_MAX);
                too_many.or_else(too_large).or_else(|| texts.find_map(element))
            });
            entries.or_else(|| over("consumer groups", skeleton_bytes(stream), VALUE_BYTES_MAX))
        }
    };
    over("a name", key.len(), KEY_BYTES_MAX).or_else(|| match content {
        Content::Plain(value) => of_plain(value),
        Content::Module { stored_len: Err(error), .. } => {
            Some(format!("has a value that RESTORE refuses ({error})"))
        }
        Content::Module { payload, .. } => over("a value", payload.len(), VALUE_BYTES_MAX),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(mappings: &[&str], expired: Expired) -> anyhow::Result<Filter> {
        let databases = mappings.iter().map(|text| text.parse().unwrap()).collect();
        Filter::new(&Options { databases, ..Options::default() }, expired)
    }

    fn record(database: u64, value_bytes: usize, expires_ms: Option<u64>) -> KeyRecord {
        let value = Content::Plain(Value::String(vec![0; value_bytes]));
        KeyRecord { database, key: b"k".to_vec(), value, expires_ms }
    }

    #[test]
    fn databases_are_mapped_but_never_joined() {
        let mut filter = filter(&["0:16", "99:1"], Expired::Skip).unwrap();
        let mut route =
            |database| filter.route(&record(database, 1, None)).map_err(|error| error.to_string());
        assert_eq!([0, 99, 31].map(&mut route), [16, 1, 31].map(|to| Ok(Destination::Database(to))));
        assert!(matches!(route(32), Ok(Destination::Unsupported(why)) if why.contains("--database 32:TO")));
        assert!(route(16).unwrap_err().starts_with("databases 0 and 16 would both"));
        assert!(self::filter(&["0:1", "0:2"], Expired::Skip).is_err());
        assert!(["0:32", "0", "a:1", "-1:1"].iter().all(|text| text.parse::<Mapping>().is_err()));
    }

    #[test]
    fn expired_and_oversized_keys_are_left_out() {
        let route = |expired, record| filter(&[], expired).unwrap().route(&record).unwrap();
        assert_eq!(route(Expired::Skip, record(0, 1, Some(5))), Destination::Expired);
        assert_eq!(route(Expired::Write, record(0, 1, Some(5))), Destination::Database(0));
        assert_eq!(route(Expired::Write, record(0, 1, Some(u64::MAX))), Destination::Expired);
        assert_eq!(route(Expired::Skip, record(0, VALUE_BYTES_MAX, None)), Destination::Database(0));
        let why = "key 'k' of database 0 has a string of 33554433 bytes, and the limit is 33554432";
        assert_eq!(
            route(Expired::Skip, record(0, VALUE_BYTES_MAX + 1, None)),
            Destination::Unsupported(why.to_owned())
        );
    }
}
