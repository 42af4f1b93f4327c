//! Writes rebuilt partitions as an RDB file for one kind of server, and reports the result.

use std::io::Write as _;

use ringfort_cluster::config::reason;
use ringfort_cluster::config::settings::SettingValues;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::shard::machine::PartitionMachine;
use ringfort_lua::OtherServer;
use ringfort_rdb::write::file::{self as records, Format};
use ringfort_rdb::{Backlen, Features, ModuleType};
use ringfort_ring::UNSHARDED_DATABASES;
use ringfort_store::{Export, Exported};
use ringfort_toolkit::status::following::databases_named;
use ringfort_toolkit::terminal::output::{bytes, counted, grouped};
use ringfort_toolkit::terminal::progress::{self, Progress};
use ringfort_toolkit::{settings, users};
use ringfort_wire::ClusterMap;
use serde_json::json;

use super::file::RdbFile;

/// The first auxiliary field of a file that a single server has written. It names the server that the file is for.
pub const SAVE_AUX_NAME: &str = "ringfort-save";

/// Most Bloom filters that a backup for Valkey names.
const NAMED_FILTERS_MAX: u64 = 20;

/// The server that must be able to read a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
#[expect(missing_docs, reason = "a comment would appear in --help")]
pub enum Server {
    Redis,
    Valkey,
    #[value(name = "redis-8.8")]
    RedisFrom8_8,
    #[value(name = "valkey-9.1")]
    ValkeyFrom9_1,
}

/// All that must be known before the first key is written.
pub(super) struct Head<'a> {
    pub(super) map: &'a ClusterMap,
    /// The time that the file shows, in ms since 1970.
    pub(super) at_ms: u64,
    pub(super) has_expiring_fields: bool,
    pub(super) libraries: Vec<Vec<u8>>,
    /// The users, as an ACL file.
    pub(super) users: Option<String>,
    pub(super) settings: Option<SettingValues>,
}

/// A backup whose head is written.
pub(super) struct Writer<'a> {
    file: RdbFile,
    progress: &'a Progress,
    written: Written,
}

/// What a backup has written.
pub struct Written {
    /// The file as messages name it.
    pub name: String,
    server: Server,
    format: Format,
    at_ms: u64,
    totals: Exported,
    libraries: usize,
    /// The names of the libraries that `server` would refuse.
    refused_libraries: Vec<String>,
    /// Whether a library keeps the other one of Redis and Valkey from opening the file.
    is_refused_by_other: bool,
    backlen_dependent_keys: u64,
    documents: u64,
    filters: u64,
    file_bytes: u64,
}

impl Server {
    fn is_redis(self) -> bool {
        matches!(self, Self::Redis | Self::RedisFrom8_8)
    }

    /// The oldest server of this kind that is to load the libraries of a file, and then that of the other kind.
    fn loaders(self, format: Format) -> [OtherServer; 2] {
        let redis = match (self, format) {
            (Self::RedisFrom8_8, _) => OtherServer::Redis(8, 8),
            (_, Format::Redis) => OtherServer::Redis(7, 4),
            _ => OtherServer::Redis(7, 0),
        };
        if self.is_redis() { [redis, OtherServer::Valkey] } else { [OtherServer::Valkey, redis] }
    }

    fn backlen(self) -> Backlen {
        match self {
            Self::Redis | Self::Valkey => Backlen::Padded,
            Self::RedisFrom8_8 | Self::ValkeyFrom9_1 => Backlen::Short,
        }
    }
}

impl<'a> Writer<'a> {
    /// Writes all that precedes the keys.
    pub(super) fn begin(
        mut file: RdbFile,
        server: Server,
        head: &Head<'_>,
        progress: &'a Progress,
    ) -> anyhow::Result<Self> {
        let format = match (head.has_expiring_fields, server.is_redis()) {
            (false, _) => Format::Common,
            (true, true) => Format::Redis,
            (true, false) => Format::Valkey,
        };
        let [target, other] = server.loaders(format);
        let refused_libraries = warn_of_refusals(target, &head.libraries, progress);
        let is_refused_by_other = head.libraries.iter().any(|code| other.refusal(code).is_some());
        if let databases @ 1.. = head.map.following().databases() {
            let named = databases_named(databases);
            progress
                .warn(&format!("{named}: following an import, so the file may hold only a part of the keys"));
        }

        let name = file.name.clone();
        file.out
            .write_all(&head.encode(format, file.save.as_ref().map(|save| save.origin.as_str())))
            .map_err(|error| cannot_write(&name, &error))?;
        let written = Written {
            name,
            server,
            format,
            at_ms: head.at_ms,
            totals: Exported::default(),
            libraries: head.libraries.len(),
            refused_libraries,
            is_refused_by_other,
            backlen_dependent_keys: 0,
            documents: 0,
            filters: 0,
            file_bytes: 0,
        };
        Ok(Self { file, progress, written })
    }

    /// Writes the keys of a partition.
    pub(super) fn write(&mut self, machine: &PartitionMachine) -> anyhow::Result<()> {
        let Self { file, progress, written } = self;
        let backlen = written.server.backlen();
        let on_key = &mut |database: u8, key: &[u8], features: Features| {
            if features.depends_on_backlen {
                written.backlen_dependent_keys += 1;
                progress.warn(&backlen_warning(backlen, database, key));
            }
            written.documents += u64::from(features.module == Some(ModuleType::Json));
            if features.module == Some(ModuleType::Bloom) {
                written.filters += 1;
                if !written.server.is_redis() && written.filters <= NAMED_FILTERS_MAX {
                    progress.warn(&format!(
                        "Valkey will not open this file, because it cannot read the Bloom filter \"{}\" in database \
                         {database}: delete the key, and back up again",
                        key.escape_ascii()
                    ));
                }
            }
            Ok(database)
        };
        Export { format: written.format, backlen, on_key }
            .write(machine.store(), machine.log_time_ms(), &mut written.totals, &mut file.out)
            .map_err(|error| cannot_write(&written.name, &error))?;
        progress.set(written.totals.keys, file.out.bytes);
        Ok(())
    }

    /// Completes the file, and gives it its name.
    pub(super) fn finish(self) -> anyhow::Result<Written> {
        let file_bytes = self.file.finish().map_err(|error| cannot_write(&self.written.name, &error))?;
        Ok(Written { file_bytes, ..self.written })
    }
}

impl Head<'_> {
    fn encode(&self, format: Format, origin: Option<&str>) -> Vec<u8> {
        let mut out = Vec::new();
        records::header(format, &mut out);
        if let Some(origin) = origin {
            records::aux(SAVE_AUX_NAME, origin, &mut out);
        }
        records::aux("ctime", &(self.at_ms / 1000).to_string(), &mut out);
        records::aux("ringfort-ver", env!("CARGO_PKG_VERSION"), &mut out);
        records::aux("ringfort-cluster", &self.map.name, &mut out);
        self.users.iter().for_each(|file| records::aux(users::AUX_NAME, file, &mut out));
        if let Some(values) = &self.settings {
            records::aux(settings::AUX_NAME, &json!(values).to_string(), &mut out);
        }
        self.libraries.iter().for_each(|code| records::library(code, &mut out));
        out
    }
}

impl Written {
    /// Prints the result of a backup that began at the boot time `started_us`.
    pub fn report(self, progress: &Progress, started_us: u64) {
        let Self {
            name,
            server,
            format,
            at_ms,
            totals,
            libraries,
            refused_libraries,
            is_refused_by_other,
            backlen_dependent_keys,
            documents,
            filters,
            file_bytes,
        } = self;
        let seconds = SystemClock.now().boot_us.saturating_sub(started_us) as f64 / 1e6;
        let (version, readers) = match format {
            Format::Redis => {
                (12, "Redis 7.4 and later; hash fields expire, so Valkey needs a backup with --for valkey")
            }
            Format::Valkey => {
                (80, "Valkey 9.0 and later; hash fields expire, so Redis needs a backup with --for redis")
            }
            _ => (10, "Redis 7.0 and later, and for Valkey"),
        };
        let readers = match (backlen_dependent_keys, format, server.backlen()) {
            (0, ..) => readers,
            (_, Format::Redis, Backlen::Padded) => "Redis from 7.4 but before 8.8",
            (_, Format::Redis, Backlen::Short) => "Redis 8.8 and later",
            (_, Format::Valkey, Backlen::Padded) => "Valkey 9.0",
            (_, Format::Valkey, Backlen::Short) => "Valkey 9.1 and later",
            (.., Backlen::Padded) => "Redis from 7.0 but before 8.8, and for Valkey before 9.1",
            (.., Backlen::Short) => "Redis 8.8, Valkey 9.1 and later",
        };
        let [target, other] = server.loaders(format).map(OtherServer::name);
        let readers = if !refused_libraries.is_empty() {
            format!(
                "`ringfort restore`; {target} refuses these function libraries: {}",
                refused_libraries.join(", ")
            )
        } else if filters != 0 && (format == Format::Common || !server.is_redis()) {
            let reader = if server.is_redis() { target } else { "`ringfort restore`" };
            format!("{reader}; Valkey cannot read its Bloom filters")
        } else if is_refused_by_other && format == Format::Common {
            format!("{target}; a function library keeps {other} from opening it")
        } else {
            readers.to_owned()
        };
        let mut text = format!(
            "wrote {} {} to {name} in {}: {}, for {readers}",
            grouped(totals.keys),
            if totals.keys == 1 { "key" } else { "keys" },
            progress::duration(seconds),
            bytes(file_bytes)
        );
        if totals.last_database >= UNSHARDED_DATABASES.start {
            text += &format!(
                "\nit has keys in database {}: start Redis or Valkey with `--databases {}`",
                totals.last_database, UNSHARDED_DATABASES.end
            );
        }
        let modules = [(documents, "JSON"), (filters, "Bloom")];
        for (keys, module) in modules.into_iter().filter(|(keys, _)| *keys != 0) {
            text += &format!(
                "\na server needs the {module} module to open it, for {}",
                counted(keys, "key", "keys")
            );
        }
        if totals.locks != 0 {
            text += &format!("\nlocks are not backed up: {} left out", grouped(totals.locks));
        }
        let fields = json!({
            "keys": totals.keys,
            "bytes": file_bytes,
            "seconds": seconds,
            "libraries": libraries,
            "refused_libraries": refused_libraries,
            "locks_left_out": totals.locks,
            "last_database": totals.last_database,
            "rdb_version": version,
            "at_ms": at_ms,
            "json_documents": documents,
            "bloom_filters": filters,
            "version_dependent_keys": backlen_dependent_keys,
        });
        progress.finish(&text, fields);
    }
}

/// Warns of each library that `server` would refuse, and returns their names.
fn warn_of_refusals(server: OtherServer, libraries: &[Vec<u8>], progress: &Progress) -> Vec<String> {
    let mut names = Vec::new();
    for code in libraries {
        let Some(error) = server.refusal(code) else { continue };
        let name = ringfort_lua::library_name(code).unwrap_or_default().escape_ascii().to_string();
        progress.warn(&format!(
            "{} will not open this file, because it refuses the function library '{name}' ({}): replace the library, and \
             back up again",
            server.name(),
            String::from_utf8_lossy(&error)
        ));
        names.push(name);
    }
    names
}

fn backlen_warning(width: Backlen, database: u8, key: &[u8]) -> String {
    let flags = match width {
        Backlen::Padded => "--for redis-8.8 or --for valkey-9.1",
        Backlen::Short => "--for redis or --for valkey",
    };
    format!(
        "the stream \"{}\" in database {database} would crash {}, which encode an element of its length differently: \
         back up with {flags} for them",
        key.escape_ascii(),
        servers_without(width)
    )
}

/// The servers that cannot read backlens of this width.
fn servers_without(width: Backlen) -> &'static str {
    match width {
        Backlen::Padded => "Redis from 8.8 and Valkey from 9.1",
        Backlen::Short => "Redis before 8.8 and Valkey before 9.1",
    }
}

fn cannot_write(name: &str, error: &std::io::Error) -> anyhow::Error {
    anyhow::anyhow!("cannot write {name}: {}", reason(error))
}
