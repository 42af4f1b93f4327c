//! The difference between the RDB formats of Redis and Valkey.

/// Which server's type codes and version numbers apply. The two agree on everything up to Redis 7.2.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Dialect {
    /// Redis of any version, and Valkey before 9.0.
    #[default]
    Redis,
    /// Valkey since 9.0.
    Valkey,
}

impl Dialect {
    /// The newest RDB version that is known, that of Redis 8.8.
    pub(crate) const REDIS_VERSION_MAX: u16 = 14;
    /// The RDB version of Valkey 9.0 and 9.1. It is far above Redis's, so the two cannot be confused.
    pub(crate) const VALKEY_VERSION: u16 = 80;

    /// Returns the dialect that uses an RDB version, or `None` if the version is not supported.
    pub fn of_version(version: u16) -> Option<Self> {
        match version {
            0..=Self::REDIS_VERSION_MAX => Some(Self::Redis),
            Self::VALKEY_VERSION => Some(Self::Valkey),
            _ => None,
        }
    }
}
