//! The first pass over RDB files, which counts what they hold and lists what cannot be loaded.

use ringfort_client::terminal::escape;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_rdb::{FileReader, ModuleType, Value};
use ringfort_session::functions::{examine, named};
use ringfort_toolkit::terminal::output::{self, Cell, Style, bytes, counted, grouped};
use ringfort_toolkit::terminal::progress::Progress;
use ringfort_wire::functions::{FUNCTIONS_MAX, LIBRARIES_BYTES_MAX, Library};
use serde::Serialize;
use serde_json::json;

use super::records::{self, Item};
use super::rights::NeededCommands;
use super::size::Sizes;
use super::{Content, Filter, Input, KeyRecord, Options, Setup, quoted};

/// Most unsupported values that a load lists. `--check` lists all.
pub(super) const LISTED_MAX: usize = 20;

/// Most bytes of the settings of a backup, which usually take 1 KiB.
const SETTINGS_JSON_BYTES_MAX: usize = 64 << 10;

/// The types, by the names that TYPE gives them.
const TYPES: [&str; 8] = ["string", "list", "set", "zset", "hash", "stream", "ReJSON-RL", "MBbloom--"];
/// How many of the [`TYPES`] need no module.
const PLAIN_TYPES: usize = 6;

/// What some files hold.
pub(crate) struct Survey {
    pub(crate) file_bytes: u64,
    /// The number of keys to load from each file.
    pub(crate) keys_by_file: Vec<u64>,
    /// In a feed's copy, the [last restore](ringfort_wire::backup::LAST_RESTORE) of its cluster; otherwise 0.
    pub(crate) last_restore: u64,
    pub(super) libraries: Vec<Library>,
    /// The settings and users of a backup.
    pub(super) setup: Setup,
    pub(super) sizes: Sizes,
    pub(super) commands: NeededCommands,
    /// Whether an earlier pass has printed the warnings already.
    pub(super) is_silent: bool,
    listed_max: usize,
    /// The keys by their database in the cluster.
    databases: OrderedMap<u8, Counts>,
    expired: u64,
    unsupported: u64,
    misplaced: u64,
    /// The RDB version, the writing program and the Unix time of the last file.
    version: u16,
    pub(crate) written_by: Option<String>,
    written_s: Option<u64>,
}

/// The keys of one database.
#[derive(Debug, Default, Serialize)]
struct Counts {
    /// The database's number in the file.
    from: u64,
    keys: u64,
    expiring: u64,
    /// The keys of each of the [`TYPES`].
    #[serde(skip)]
    types: [u64; TYPES.len()],
}

impl Survey {
    /// Starts a survey that prints up to `listed_max` unsupported values.
    pub(super) fn new(sizes: Sizes, listed_max: usize) -> Self {
        Self {
            file_bytes: 0,
            keys_by_file: Vec::new(),
            last_restore: 0,
            libraries: Vec::new(),
            setup: Setup::default(),
            sizes,
            commands: NeededCommands::default(),
            is_silent: false,
            listed_max,
            databases: OrderedMap::new(),
            expired: 0,
            unsupported: 0,
            misplaced: 0,
            version: 0,
            written_by: None,
            written_s: None,
        }
    }

    /// Starts a survey that prints nothing.
    pub(super) fn silent(sizes: Sizes) -> Self {
        Self { is_silent: true, ..Self::new(sizes, 0) }
    }

    /// Reads a file to its end.
    ///
    /// # Errors
    /// The file is unreadable, invalid or incomplete.
    pub(super) fn add(
        &mut self,
        input: &Input,
        filter: &mut Filter,
        progress: &Progress,
    ) -> anyhow::Result<()> {
        let mut misplaced = 0;
        records::read(input, filter, Some(progress), &mut |item| {
            match item {
                Item::Key(database, record) => return self.add_key(database, record),
                Item::Library(code) => {
                    if let Err(error) = self.add_library(code) {
                        let line = quoted(code.split(|byte| *byte == b'\n').next().unwrap_or_default());
                        self.list(
                            &format!("the library {line} is refused: {}", escape(&error.to_string())),
                            progress,
                        );
                    }
                }
                Item::Aux(name, value) => self.add_aux(name, value, progress),
                Item::Expired => self.expired += 1,
                Item::Misplaced => misplaced += 1,
                Item::Unsupported(what) => self.list(&what, progress),
                Item::End(reader, has_tail) => self.end_file(reader, has_tail, progress),
            }
            Ok(())
        })?;
        self.keys_by_file.push(self.keys() - self.keys_by_file.iter().sum::<u64>());
        self.misplaced += misplaced;
        if misplaced != 0 {
            let keys = counted(misplaced, "key", "keys");
            self.warn(
                &format!("left out {keys} that a primary holds outside its slots, hidden from clients"),
                progress,
            );
        }
        Ok(())
    }

    fn add_key(&mut self, database: u8, record: &KeyRecord) -> anyhow::Result<()> {
        let counts = self.databases.entry(database).or_default();
        counts.from = record.database;
        counts.keys += 1;
        counts.expiring += u64::from(record.expires_ms.is_some());
        counts.types[match record.value {
            Content::Plain(Value::String(_)) => 0,
            Content::Plain(Value::List(_)) => 1,
            Content::Plain(Value::Set(_)) => 2,
            Content::Plain(Value::SortedSet(_)) => 3,
            Content::Plain(Value::Hash(_)) => 4,
            Content::Plain(Value::Stream(_)) => 5,
            Content::Module { module: ModuleType::Json, .. } => 6,
            Content::Module { module: ModuleType::Bloom, .. } => 7,
        }] += 1;
        self.sizes.add(database, record)?;
        self.commands.add(record)
    }

    /// Keeps a library if the cluster would accept it. The servers of a Redis Cluster each have a copy, so a later one
    /// replaces an earlier one of its name.
    fn add_library(&mut self, code: &[u8]) -> anyhow::Result<()> {
        let mut library = [named(code).map_err(anyhow::Error::msg)?];
        examine(&mut library).map_err(anyhow::Error::msg)?;
        let [library] = library;
        self.libraries.retain(|other| other.name != library.name);
        let all = || self.libraries.iter().chain([&library]);
        let functions: usize = all().map(|library| library.functions.len()).sum();
        if all().map(Library::bytes).sum::<usize>() > LIBRARIES_BYTES_MAX || functions > FUNCTIONS_MAX {
            anyhow::bail!("all libraries together may have 4 MiB and {FUNCTIONS_MAX} functions");
        }
        self.libraries.push(library);
        Ok(())
    }

    fn add_aux(&mut self, name: &[u8], value: &[u8], progress: &Progress) {
        let text = || escape(&String::from_utf8_lossy(&value[..value.len().min(40)]));
        match name {
            // Others also state the version of Redis that they imitate.
            b"redis-ver" => drop(self.written_by.get_or_insert_with(|| format!("Redis {}", text()))),
            b"valkey-ver" => self.written_by = Some(format!("Valkey {}", text())),
            b"ringfort-ver" => self.written_by = Some(format!("Ringfort {}", text())),
            b"ctime" => self.written_s = text().parse().ok(),
            _ if name == ringfort_wire::backup::LAST_RESTORE.as_bytes() => {
                self.last_restore = text().parse().unwrap_or(0)
            }
            _ if name == ringfort_toolkit::users::AUX_NAME.as_bytes() => {
                self.setup.users = String::from_utf8(value.to_vec()).ok()
            }
            _ if name == ringfort_toolkit::settings::AUX_NAME.as_bytes() => {
                let json = Some(value).filter(|json| json.len() <= SETTINGS_JSON_BYTES_MAX);
                self.setup.settings = json.and_then(|json| serde_json::from_slice(json).ok());
                if self.setup.settings.is_none() {
                    self.warn("the file's settings cannot be read", progress);
                }
            }
            b"aof-base" if value == b"1" => self.warn(
                "this is the base of an append-only file (AOF), which lacks all later writes",
                progress,
            ),
            _ => {}
        }
    }

    fn end_file(&mut self, reader: &FileReader, has_tail: bool, progress: &Progress) {
        self.file_bytes += reader.position();
        self.version = reader.version();
        if let Some(newer) = super::diagnose::unknown_version(self.version) {
            self.warn(&format!("{newer}; all of its records are of known types"), progress);
        }
        if !reader.has_checksum() {
            self.warn("the file has no checksum, so damage inside its strings cannot be noticed", progress);
        }
        if has_tail {
            self.warn(
                &format!("the bytes after the file's end at byte {} are ignored", reader.position()),
                progress,
            );
        }
        for module in reader.skipped_modules() {
            self.warn(
                &format!("the data that the module type '{module}' keeps outside of keys is ignored"),
                progress,
            );
        }
        for slots in reader.imported_slots() {
            let (first, last) = (slots.start(), slots.end());
            let text =
                format!("slots {first} to {last} are left out, because the server was still receiving them");
            self.warn(&text, progress);
        }
    }

    fn list(&mut self, what: &str, progress: &Progress) {
        self.unsupported += 1;
        if self.unsupported <= self.listed_max as u64 {
            self.warn(what, progress);
        } else if self.unsupported - 1 == self.listed_max as u64 {
            self.warn("there are more such values; --check lists them all", progress);
        }
    }

    fn warn(&self, text: &str, progress: &Progress) {
        if !self.is_silent {
            progress.warn(text);
        }
    }

    /// Warns of each mapping of a database that applies to no key, which is probably a mistake.
    pub(super) fn warn_of_mappings(&self, options: &Options, progress: &Progress) {
        for mapping in &options.databases {
            let (from, to) = (mapping.from, mapping.to);
            if self.databases.values().all(|counts| counts.from != from) {
                self.warn(&format!("database {from} has no key to load into database {to}"), progress);
            }
        }
    }

    /// An upper bound on the keys that are left out although they have not expired.
    pub(crate) fn omitted_keys(&self) -> u64 {
        self.unsupported + self.misplaced
    }

    /// Fails if there are unsupported values and `--skip-unsupported` is not given.
    pub(super) fn refuse_unsupported(&self, options: &Options) -> anyhow::Result<()> {
        anyhow::ensure!(
            self.unsupported == 0 || options.skip_unsupported,
            "the file has {} that Ringfort cannot hold: add --skip-unsupported to load the rest",
            counted(self.unsupported, "value", "values")
        );
        Ok(())
    }

    /// The cluster's databases that get keys.
    pub(crate) fn databases(&self) -> OrderedSet<u8> {
        self.databases.keys().copied().collect()
    }

    /// The files' numbers of the databases that have keys to load.
    pub(crate) fn source_databases(&self) -> impl Iterator<Item = u64> {
        self.databases.values().map(|counts| counts.from)
    }

    /// The number of keys to load.
    pub(crate) fn keys(&self) -> u64 {
        self.databases.values().map(|counts| counts.keys).sum()
    }

    /// Formats `keys` and the libraries, as in `28 keys and 1 function library`.
    pub(crate) fn contents(&self, keys: u64) -> String {
        let keys = counted(keys, "key", "keys");
        match self.libraries.len() as u64 {
            0 => keys,
            len => format!("{keys} and {}", counted(len, "function library", "function libraries")),
        }
    }

    /// Formats what is left out, as in `2 expired keys and 1 unsupported value`.
    pub(super) fn left_out(&self) -> Option<String> {
        let expired = (self.expired != 0).then(|| counted(self.expired, "expired key", "expired keys"));
        let unsupported = (self.unsupported != 0)
            .then(|| counted(self.unsupported, "unsupported value", "unsupported values"));
        expired.into_iter().chain(unsupported).reduce(|first, second| format!("{first} and {second}"))
    }

    /// The types of modules are shown only if there are such keys.
    fn shown_types(&self) -> impl Iterator<Item = &'static str> {
        let has_modules = self.databases.values().any(|counts| counts.types[PLAIN_TYPES..] != [0, 0]);
        TYPES.into_iter().take(if has_modules { TYPES.len() } else { PLAIN_TYPES })
    }

    /// Formats the result of `--check`.
    pub(super) fn report(&self) -> String {
        let mut text = format!("RDB version {}, {}", self.version, bytes(self.file_bytes));
        text.extend(self.written_by.iter().map(|program| format!(", written by {program}")));
        text.extend(self.written_s.map(|at| format!(", at {}", utc(at))));
        let head = ["DATABASE", "KEYS", "EXPIRING"].into_iter().chain(self.shown_types());
        let mut rows = vec![head.map(|name| Cell::plain(name.to_uppercase())).collect::<Vec<_>>()];
        for (database, counts) in &self.databases {
            let from = counts.from;
            let name =
                if from == u64::from(*database) { from.to_string() } else { format!("{from}:{database}") };
            let types = counts.types.into_iter().take(self.shown_types().count());
            let numbers = [counts.keys, counts.expiring].into_iter().chain(types).map(grouped);
            rows.push([name].into_iter().chain(numbers).map(Cell::plain).collect());
        }
        if !self.databases.is_empty() {
            let right: Vec<usize> = (1..rows[0].len()).collect();
            text +=
                &format!("\n{}", output::table(&rows, &right, Style::of_stdout(output::ColorChoice::Never)));
        }
        text +=
            &format!("\n{}, using {} of maxmemory", self.contents(self.keys()), bytes(self.sizes.total()));
        text.extend(self.left_out().map(|left_out| format!("; also {left_out}")));
        text
    }

    /// The fields of the result with `--json`.
    pub(super) fn json(&self) -> serde_json::Value {
        let databases = self.databases.iter().map(|(database, counts)| {
            let mut json = json!(counts);
            json["database"] = json!(database);
            json["types"] = json!({});
            self.shown_types().zip(counts.types).for_each(|(name, keys)| json["types"][name] = json!(keys));
            json
        });
        json!({
            "rdb_version": self.version,
            "written_by": self.written_by,
            "written_at_s": self.written_s,
            "bytes": self.file_bytes,
            "keys": self.keys(),
            "libraries": self.libraries.len(),
            "expired": self.expired,
            "unsupported": self.unsupported,
            "memory_bytes": self.sizes.is_exact().then(|| self.sizes.total()),
            "databases": databases.collect::<Vec<_>>(),
        })
    }
}

/// Formats a Unix time, as in `2026-03-01 04:30 UTC`.
pub(crate) fn utc(unix_s: u64) -> String {
    let time = ringfort_toolkit::terminal::time::format(unix_s.saturating_mul(1000));
    format!("{} UTC", time.rsplit_once(':').unwrap_or_default().0.replace('T', " "))
}

#[cfg(test)]
mod tests {
    #[test]
    fn times_are_shown_in_utc() {
        let times = ["1970-01-01 00:00 UTC", "2024-02-29 23:59 UTC", "2100-01-01 00:00 UTC"];
        assert_eq!([0, 1_709_251_199, 4_102_444_800].map(super::utc), times);
    }
}
