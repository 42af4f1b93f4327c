//! Redis and Valkey, where their formats differ.

/// Whose numbers of types and versions are meant. Both agree on all but what is newer than Redis 7.2.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Dialect {
    /// Redis of any version, and Valkey before 9.0.
    #[default]
    Redis,
    /// Valkey since 9.0.
    Valkey,
}

impl Dialect {
    /// Newest version that is read: Redis 8.8. As in Redis, what a newer server wrote is refused.
    const REDIS_VERSION_MAX: u16 = 14;
    /// The version of Valkey 9.0 and 9.1, far from Redis's so that nobody takes one for the other.
    const VALKEY_VERSION: u16 = 80;

    /// Who writes that version; `None` when it is not read here.
    pub(crate) fn of_version(version: u16) -> Option<Self> {
        match version {
            0..=Self::REDIS_VERSION_MAX => Some(Self::Redis),
            Self::VALKEY_VERSION => Some(Self::Valkey),
            _ => None,
        }
    }
}
