//! The first line of a script (`#!lua flags=...`) or of a library of functions (`#!lua name=...`).

/// The flags that a script or function declares. The engine only parses them; the host enforces them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Flags(u8);

/// The names of the flags, indexed by bit number.
const NAMES: [&str; 5] = ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

/// The error for an invalid name. As in Redis, it speaks of libraries even if the name is a function's.
pub(crate) const WRONG_NAME: &str = "ERR Library names can only contain letters, numbers, or underscores(_) and must be \
    at least one character long";

/// Maximum bytes of an invalid word that an error message quotes.
const SHOWN_BYTES_MAX: usize = 128;

impl Flags {
    /// `no-writes`: the script only reads.
    pub const NO_WRITES: Self = Self(1);
    /// `allow-oom`: the script may write when memory is full.
    pub const ALLOW_OOM: Self = Self(2);
    /// `allow-stale`: the script may run on a replica that has lost its primary.
    pub const ALLOW_STALE: Self = Self(4);
    /// `no-cluster`: the script must not run in a cluster.
    pub const NO_CLUSTER: Self = Self(8);
    /// `allow-cross-slot-keys`: the script may access keys of several slots.
    pub const ALLOW_CROSS_SLOT_KEYS: Self = Self(16);

    /// Reads the flags of a script without compiling it; `None` if it has no shebang.
    ///
    /// # Errors
    /// The shebang is invalid. The error is the message for the client.
    pub fn of(source: &[u8]) -> Result<Option<Self>, Vec<u8>> {
        if !source.starts_with(b"#!") {
            return Ok(None);
        }
        let (engine, options) = words(source).ok_or("ERR Invalid script shebang")?;
        if engine != b"#!lua" {
            return Err(wrong("ERR Unexpected engine in script shebang: ", engine, ""));
        }
        let mut flags = Self::default();
        for option in options {
            let Some(names) = option.strip_prefix(b"flags=") else {
                return Err(wrong("ERR Unknown lua shebang option: ", option, ""));
            };
            for name in names.split(|byte| *byte == b',').filter(|_| !names.is_empty()) {
                flags = flags
                    .with(name)
                    .ok_or_else(|| wrong("ERR Unexpected flag in script shebang: ", name, ""))?;
            }
        }
        Ok(Some(flags))
    }

    /// Restores flags from the result of [`Flags::bits`].
    pub fn from_bits(bits: u8) -> Self {
        Self(bits)
    }

    /// Returns the flags as they are stored in logs and snapshots.
    pub fn bits(self) -> u8 {
        self.0
    }

    /// Whether `flag` is set.
    pub fn has(self, flag: Self) -> bool {
        self.0 & flag.0 != 0
    }

    /// Returns the names of the flags that are set, in the order of FUNCTION LIST.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        NAMES.into_iter().enumerate().filter(move |(bit, _)| self.0 >> bit & 1 == 1).map(|(_, name)| name)
    }

    /// Returns these flags plus the one called `name`, or `None` if the name is unknown.
    pub(crate) fn with(self, name: &[u8]) -> Option<Self> {
        NAMES.iter().position(|known| known.as_bytes() == name).map(|bit| Self(self.0 | 1 << bit))
    }
}

/// Reads the name of a library of functions without compiling it.
///
/// # Errors
/// The shebang is missing or invalid. The error is the message for the client.
pub fn library_name(source: &[u8]) -> Result<&[u8], Vec<u8>> {
    if !source.starts_with(b"#!") {
        return Err("ERR Missing library metadata".into());
    }
    let (engine, options) = words(source).ok_or("ERR Invalid library metadata")?;
    let mut name = None;
    for option in options {
        let Some((_, given)) =
            option.split_at_checked(5).filter(|(key, _)| key.eq_ignore_ascii_case(b"name="))
        else {
            return Err(wrong("ERR Invalid metadata value given: ", option, ""));
        };
        if name.replace(given).is_some() {
            return Err("ERR Invalid metadata value, name argument was given multiple times".into());
        }
    }
    let name = match name.ok_or("ERR Library name was not given")? {
        [b'"', name @ .., b'"'] | [b'\'', name @ .., b'\''] | name => name,
    };
    if !is_name(name) {
        return Err(WRONG_NAME.into());
    }
    if !engine.eq_ignore_ascii_case(b"#!lua") {
        return Err(wrong("ERR Engine '", &engine[2..], "' not found"));
    }
    Ok(name)
}

/// Returns the source without its shebang. The newline stays, so that line numbers do not change.
pub(crate) fn body(source: &[u8]) -> &[u8] {
    if source.starts_with(b"#!") { &source[memchr::memchr(b'\n', source).unwrap_or(0)..] } else { source }
}

/// Whether `name` is a valid name for a library or function.
pub(crate) fn is_name(name: &[u8]) -> bool {
    !name.is_empty() && name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
}

/// Splits the first line into its first word and the remaining words. Returns `None` if there is no newline.
fn words(source: &[u8]) -> Option<(&[u8], impl Iterator<Item = &[u8]>)> {
    let line = &source[..memchr::memchr(b'\n', source)?];
    let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    Some((words.next()?, words))
}

fn wrong(before: &str, word: &[u8], behind: &str) -> Vec<u8> {
    [before.as_bytes(), &word[..word.len().min(SHOWN_BYTES_MAX)], behind.as_bytes()].concat()
}
