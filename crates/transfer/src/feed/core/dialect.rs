//! What the target of a feed can take. A replica reports no error to its primary, so the feed must know that beforehand.

use ringfort_lua::OtherServer;
use ringfort_rdb::payload::restore_extended;
use ringfort_rdb::write::file::Format;
use ringfort_rdb::write::{code, stream};
use ringfort_rdb::{self as rdb, Backlen, Features, ModuleType, Value, dump_stream};
use ringfort_ring::UNSHARDED_DATABASES;

const DATABASES: usize = UNSHARDED_DATABASES.end as usize;
/// The default of Redis's and Valkey's setting `databases`.
const DEFAULT_DATABASES: u8 = 16;
/// Most bytes by which a payload grows when it is decoded. The entries of a stream share their field names in it.
const EXPANDED_BYTES_MAX: usize = 256 << 20;
/// Most bytes of a key in a message.
const SHOWN_BYTES_MAX: usize = 128;

/// The kind of server that follows a feed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Server {
    /// Redis 7.0 and 7.2, and Valkey before 9.0
    #[value(name = "redis-7.0")]
    Redis7_0 = 1,
    /// Redis from 7.4, but before 8.8
    #[value(name = "redis-7.4")]
    Redis7_4,
    /// Redis from 8.8
    #[value(name = "redis-8.8")]
    Redis8_8,
    /// Any Valkey from 9.0
    #[value(name = "valkey-9")]
    Valkey9,
    /// Only Valkey 9.0
    #[value(name = "valkey-9.0")]
    Valkey9_0,
    /// Valkey from 9.1
    #[value(name = "valkey-9.1")]
    Valkey9_1,
    /// `ringfort import`
    Ringfort,
}

/// The cluster has something that the target lacks. The text names it and the cure.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}, and restart the feed")]
pub struct Lacking(pub(super) String);

/// Why a value of `--database` cannot be followed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum MappingError {
    /// The first number is too high.
    #[error("--database {0}:{1}: the cluster has only {DATABASES} databases")]
    NotInCluster(u8, u8),
    /// The second number is not below the third, the number of the target's databases.
    #[error("--database {0}:{1}: the target has only {2} databases, unless --databases says more")]
    NotInTarget(u8, u8, u8),
    /// An earlier pair has one of the numbers.
    #[error("--database {0}:{1}: another --database has one of these numbers")]
    Repeated(u8, u8),
}

/// A kind of server, and the numbers that the cluster's databases have in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dialect {
    pub(super) server: Server,
    /// The number of the target's databases.
    databases: u8,
    numbers: [Option<u8>; DATABASES],
    /// Whether a Redis or Valkey has its modules for JSON and Bloom filters.
    has_modules: bool,
}

impl Dialect {
    /// `mapped` has pairs of a database in the cluster and in the target. Any other keeps its number, if that is free.
    ///
    /// # Errors
    /// A database does not exist, or is in two pairs.
    pub fn new(server: Server, databases: Option<u8>, mapped: &[(u8, u8)]) -> Result<Self, MappingError> {
        let default = if server == Server::Ringfort { UNSHARDED_DATABASES.end } else { DEFAULT_DATABASES };
        let databases = databases.unwrap_or(default);
        let is_free = |number: &u8| *number < databases && mapped.iter().all(|(_, to)| to != number);
        let mut numbers: [_; DATABASES] = std::array::from_fn(|number| Some(number as u8).filter(is_free));
        for (nth, &(from, to)) in mapped.iter().enumerate() {
            if usize::from(from) >= DATABASES {
                return Err(MappingError::NotInCluster(from, to));
            } else if to >= databases {
                return Err(MappingError::NotInTarget(from, to, databases));
            } else if mapped[..nth].iter().any(|earlier| earlier.0 == from || earlier.1 == to) {
                return Err(MappingError::Repeated(from, to));
            }
            numbers[usize::from(from)] = Some(to);
        }
        Ok(Self { server, databases, numbers, has_modules: false })
    }

    /// Sets the value of `--modules`.
    #[must_use]
    pub(crate) fn with_modules(self, has_modules: bool) -> Self {
        Self { has_modules: has_modules && self.server != Server::Ringfort, ..self }
    }

    /// The value of `--for`.
    pub(crate) fn name(&self) -> String {
        clap::ValueEnum::to_possible_value(&self.server)
            .map(|it| it.get_name().to_owned())
            .unwrap_or_default()
    }

    /// The format of a copy. It is the target's own, so that an older server or one of the other kind refuses it.
    pub fn format(&self) -> Format {
        match self.server {
            Server::Redis7_0 => Format::Common,
            Server::Redis7_4 => Format::Redis,
            Server::Redis8_8 | Server::Ringfort => Format::RedisFrom8_8,
            Server::Valkey9 | Server::Valkey9_0 | Server::Valkey9_1 => Format::Valkey,
        }
    }

    /// The width of the backlens in streams.
    pub(crate) fn backlen(&self) -> Backlen {
        match self.server {
            Server::Redis8_8 | Server::Valkey9_1 => Backlen::Short,
            _ => Backlen::Padded,
        }
    }

    /// Whether XTRIM takes ACKED.
    pub(super) fn has_acked_trims(&self) -> bool {
        matches!(self.server, Server::Redis8_8 | Server::Ringfort)
    }

    /// The database that a copy must name even if it is empty. A replica without it then refuses the copy, whereas it would
    /// ignore a SELECT in the stream, and write to the wrong database.
    pub(crate) fn last_database(&self) -> Option<u8> {
        self.numbers.into_iter().flatten().max().filter(|_| self.server != Server::Ringfort)
    }

    /// Returns the number that a key's database has in the target.
    ///
    /// # Errors
    /// The target lacks that database, or one of the key's features.
    #[inline]
    pub(crate) fn admit(&self, database: u8, key: &[u8], features: Features) -> Result<u8, Lacking> {
        match self.number_of(database) {
            Some(number) if features == Features::default() => Ok(number),
            number => self.examine(database, key, number, features),
        }
    }

    /// The number that a database of the cluster has in the target.
    pub(crate) fn number_of(&self, database: u8) -> Option<u8> {
        self.numbers.get(usize::from(database)).copied().flatten()
    }

    #[cold]
    fn examine(
        &self,
        database: u8,
        key: &[u8],
        number: Option<u8>,
        features: Features,
    ) -> Result<u8, Lacking> {
        let lacks = |what, cure| format!("has {what}, which {} lacks: {cure}", self.name());
        let why = if features.has_expiring_fields && self.format() == Format::Common {
            lacks(
                "a hash field that expires",
                "use a server of --for redis-7.4 or valkey-9, or send HPERSIST",
            )
        } else if features.has_released && self.format() != Format::RedisFrom8_8 {
            lacks("an entry that XNACK has released", "use a server of --for redis-8.8, or claim the entry")
        } else if features.depends_on_backlen && self.server == Server::Valkey9 {
            "has an element that Valkey 9.0 and 9.1 encode differently: use --for valkey-9.0 or valkey-9.1"
                .to_owned()
        } else if features.module == Some(ModuleType::Bloom) && self.format() == Format::Valkey {
            "is a Bloom filter, which Valkey cannot read even with its module: delete the key".to_owned()
        } else if features.module == Some(ModuleType::Bloom) && self.format() == Format::Common {
            // Valkey loads this format too, so the target may be one.
            "is a Bloom filter, at which a Valkey would exit: use a server of --for redis-7.4 with --modules, or delete \
                 the key".to_owned()
        } else if let Some(module) = features.module
            && !self.has_modules
            && self.server != Server::Ringfort
        {
            let what = if module == ModuleType::Json { "JSON document" } else { "Bloom filter" };
            format!("is a {what}: add --modules if the target has that module, or else delete the key")
        } else if let Some(number) = number {
            return Ok(number);
        } else {
            format!("has no place in the target: {}", self.cure_for(database))
        };
        Err(Lacking(format!("the key \"{}\" in database {database} {why}", shown(key))))
    }

    pub(super) fn cure_for(&self, database: u8) -> String {
        let map = format!("map it to an unused database by --database {database}:N");
        if database < self.databases {
            format!("--database has taken its number, so {map}")
        } else {
            format!("{map}, or give both the replica and the feed --databases {DATABASES}")
        }
    }

    /// Converts a payload of our DUMP. `None` if the target reads it as it is.
    pub(super) fn convert(
        &self,
        database: u8,
        key: &[u8],
        payload: &[u8],
    ) -> Result<Option<Vec<u8>>, Lacking> {
        self.admit(database, key, Features { module: ModuleType::of(payload), ..Features::default() })?;
        let differing =
            [code::EXPIRING_HASH_REDIS, stream::code(false), stream::code(true), stream::CODE_WITH_RELEASED];
        if self.server == Server::Ringfort || !payload.first().is_some_and(|code| differing.contains(code)) {
            return Ok(None);
        }
        let value = restore_extended(payload, EXPANDED_BYTES_MAX).map_err(|error| {
            let key = shown(key);
            Lacking(format!(
                "the key \"{key}\" in database {database} cannot be converted ({error}): accept a new copy"
            ))
        })?;
        self.admit(database, key, Features::of(&value))?;
        Ok(match &value {
            Value::Stream(stream) => Some(dump_stream(stream, self.format(), self.backlen())),
            _ => (self.format() == Format::Valkey).then(|| rdb::dump(&value, rdb::Dialect::Valkey)),
        })
    }

    /// Fails for a function library that the target would not load.
    pub(super) fn admit_library(&self, code: &[u8]) -> Result<(), Lacking> {
        let server = match self.server {
            Server::Redis7_0 => OtherServer::Redis(7, 0),
            Server::Redis7_4 => OtherServer::Redis(7, 4),
            Server::Redis8_8 => OtherServer::Redis(8, 8),
            Server::Valkey9 | Server::Valkey9_0 | Server::Valkey9_1 => OtherServer::Valkey,
            Server::Ringfort => return Ok(()),
        };
        let Some(error) = server.refusal(code) else { return Ok(()) };
        let head = shown(code.split(|byte| *byte == b'\n').next().unwrap_or_default());
        Err(Lacking(format!(
            "{} would refuse the function library \"{head}\" ({}): replace the library",
            server.name(),
            ringfort_client::terminal::escape(&String::from_utf8_lossy(&error))
        )))
    }

    /// Differs between any two dialects that write different streams.
    pub(super) fn fingerprint(&self) -> Vec<u8> {
        self.numbers
            .iter()
            .map(|number| number.unwrap_or(u8::MAX))
            .chain([self.server as u8])
            .chain(self.has_modules.then_some(1))
            .collect()
    }
}

impl Lacking {
    pub(super) fn unreadable() -> Self {
        Self(
            "a node has recorded a change that this program cannot read: install the nodes' version"
                .to_owned(),
        )
    }
}

fn shown(text: &[u8]) -> String {
    let more = if text.len() > SHOWN_BYTES_MAX { "..." } else { "" };
    format!("{}{more}", text[..text.len().min(SHOWN_BYTES_MAX)].escape_ascii())
}
