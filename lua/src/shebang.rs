//! The first line of a script (`#!lua flags=...`) or of a library of functions (`#!lua name=...`).

/// What a script or function declares of itself. The host enforces it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Flags(u8);

/// By bit.
const NAMES: [&str; 5] = ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

/// For names of libraries and of functions alike, as in Redis.
pub(crate) const WRONG_NAME: &str = "ERR Library names can only contain letters, numbers, or underscores(_) and must be \
    at least one character long";

/// Most bytes of a wrong word that an error repeats.
const SHOWN_BYTES_MAX: usize = 128;

impl Flags {
    /// It only reads.
    pub const NO_WRITES: Self = Self(1);
    /// It may write when memory is full.
    pub const ALLOW_OOM: Self = Self(2);
    /// It may run on a replica that has lost its primary.
    pub const ALLOW_STALE: Self = Self(4);
    /// It does not run in a cluster.
    pub const NO_CLUSTER: Self = Self(8);
    /// It may touch keys of several slots.
    pub const ALLOW_CROSS_SLOT_KEYS: Self = Self(16);

    /// Reads the flags of a script without compiling it; `None` if it has no shebang.
    ///
    /// # Errors
    /// The line is wrong: the error for the client.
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

    /// Reads what [`Flags::bits`] gave.
    pub fn from_bits(bits: u8) -> Self {
        Self(bits)
    }

    /// Returns them as logs and snapshots keep them.
    pub fn bits(self) -> u8 {
        self.0
    }

    /// Whether a flag is among them.
    pub fn has(self, flag: Self) -> bool {
        self.0 & flag.0 != 0
    }

    /// Returns their names, in the order of FUNCTION LIST.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        NAMES.into_iter().enumerate().filter(move |(bit, _)| self.0 >> bit & 1 == 1).map(|(_, name)| name)
    }

    /// These and one more; `None` if there is none of that name.
    pub(crate) fn with(self, name: &[u8]) -> Option<Self> {
        NAMES.iter().position(|known| known.as_bytes() == name).map(|bit| Self(self.0 | 1 << bit))
    }
}

/// Reads the name of a library of functions without compiling it.
///
/// # Errors
/// Its first line is wrong: the error for the client.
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

/// The text behind a shebang, with the same numbers of lines.
pub(crate) fn body(source: &[u8]) -> &[u8] {
    if source.starts_with(b"#!") { &source[memchr::memchr(b'\n', source).unwrap_or(0)..] } else { source }
}

/// Whether a library or function may be called so.
pub(crate) fn is_name(name: &[u8]) -> bool {
    !name.is_empty() && name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
}

/// The first word of the first line, and the others; `None` if the line has no end.
fn words(source: &[u8]) -> Option<(&[u8], impl Iterator<Item = &[u8]>)> {
    let line = &source[..memchr::memchr(b'\n', source)?];
    let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    Some((words.next()?, words))
}

fn wrong(before: &str, word: &[u8], behind: &str) -> Vec<u8> {
    [before.as_bytes(), &word[..word.len().min(SHOWN_BYTES_MAX)], behind.as_bytes()].concat()
}
