//! Error replies of commands, with the same texts as in Redis.

use core::fmt;

use ringfort_rdb::{PayloadError, ReadError};
use ringfort_resp::reply::LINE_BYTES_MAX;
use ringfort_resp::timeout::TimeoutError;
use ringfort_resp::{ReplyWriter, Rules, ScanError};

use crate::{
    commands::{BitError, GeoError, StringError, json::JsonError, stream::StreamError},
    record::WrongType,
    types::{bloom::BloomError, hyperloglog::SketchError},
};

/// Maximum length of an error that quotes a key. Proxies and scripts parse the error, and refuse a line that is too long.
const QUOTING_BYTES_MAX: usize = LINE_BYTES_MAX / 2;

/// A limit of Ringfort that refuses a command which Redis may execute. It displays as a noun phrase, such as "the largest
/// reply (48 MiB)".
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// The longest key of the feature level, in bytes.
    Key(usize),
    /// [`VALUE_BYTES_MAX`](crate::VALUE_BYTES_MAX), for a string, an element or an entry of a stream.
    Value,
    /// [`REPLY_BYTES_MAX`](crate::REPLY_BYTES_MAX), or the number of elements in one reply.
    Reply,
    /// The memory into which one command may expand its input, as RESTORE, SORT and LCS do.
    Expansion,
    /// The length of a pattern of KEYS or of a scan, or the size of one in a JSON path.
    Pattern,
    /// The steps of one command on a JSON document or a Bloom filter.
    Work,
    /// The number of layers of a Bloom filter.
    Layers,
    /// The nesting of a JSON document.
    Depth,
    /// The length or the nesting of a JSON path, or the number of its matches.
    Path,
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key(bytes) => write!(f, "the longest key ({bytes} bytes)"),
            Self::Value => write!(f, "the largest value ({} MiB)", crate::VALUE_BYTES_MAX >> 20),
            Self::Reply => write!(f, "the largest reply ({} MiB)", crate::REPLY_BYTES_MAX >> 20),
            Self::Expansion => f.write_str("the working memory of one command"),
            Self::Pattern => f.write_str("the longest pattern"),
            Self::Work => f.write_str("the work of one command"),
            Self::Depth => f.write_str("the deepest JSON document"),
            Self::Path => f.write_str("the size or the matches of a JSON path"),
            Self::Layers => f.write_str("the most layers of a Bloom filter"),
        }
    }
}

/// The reason why a command failed without changing anything. The error's text is the reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CommandError {
    /// An option is unknown, or conflicts with another option.
    #[error("ERR syntax error")]
    Syntax,
    /// Too few or too many arguments.
    #[error("ERR wrong number of arguments for '{0}' command")]
    Arity(&'static str),
    /// The key holds a value of another type.
    #[error("WRONGTYPE Operation against a key holding the wrong kind of value")]
    WrongType,
    /// An argument, or the value to increment, is not a 64-bit integer.
    #[error("ERR value is not an integer or out of range")]
    NotInteger,
    /// The result of an increment does not fit into a 64-bit integer.
    #[error("ERR increment or decrement would overflow")]
    Overflow,
    /// DECRBY by `i64::MIN`, which cannot be negated.
    #[error("ERR decrement would overflow")]
    DecrementOverflow,
    /// An argument, or the value to increment, is not a number.
    #[error("ERR value is not a valid float")]
    NotFloat,
    /// The result of an increment is NaN or infinite.
    #[error("ERR increment would produce NaN or Infinity")]
    NotFinite,
    /// A negative offset.
    #[error("ERR offset is out of range")]
    Offset,
    /// RENAME of a key that does not exist.
    #[error("ERR no such key")]
    NoSuchKey,
    /// LSET with an index outside the list.
    #[error("ERR index out of range")]
    IndexOutOfRange,
    /// LPOS with RANK 0.
    #[error(
        "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start \
         from the end of the list"
    )]
    RankZero,
    /// The COUNT of LPOS is negative or not an integer.
    #[error("ERR COUNT can't be negative")]
    NegativeCount,
    /// The MAXLEN of LPOS is negative or not an integer.
    #[error("ERR MAXLEN can't be negative")]
    NegativeMaxLen,
    /// The COUNT of LMPOP is not a positive integer.
    #[error("ERR count should be greater than 0")]
    CountZero,
    /// COPY or MOVE of a key to itself.
    #[error("ERR source and destination objects are the same")]
    SameKey,
    /// A database number is not a 32-bit integer.
    #[error("ERR value is out of range, value must between -2147483648 and 2147483647")]
    NotInt32,
    /// A database number is out of range.
    #[error("ERR DB index is out of range")]
    Database,
    /// MOVE, COPY or SWAPDB between an unsharded database and another one; not in Redis.
    #[error("ERR databases 16 to 31 are unsharded, and exchange no keys with another database")]
    UnshardedExchange,
    /// An argument of SWAPDB is not a 32-bit integer.
    #[error("ERR invalid {0} DB index")]
    SwapIndex(&'static str),
    /// LCS of a value that is not a string.
    #[error("ERR The specified keys must contain string values")]
    LcsWrongType,
    /// LCS with both LEN and IDX.
    #[error("ERR If you want both the length and indexes, please just use IDX.")]
    LcsLenAndIdx,
    /// The table of LCS would be larger than [`VALUE_BYTES_MAX`](crate::VALUE_BYTES_MAX).
    #[error("ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len")]
    LcsTooLarge,
    /// An expiry that is not positive where it must be, or too far away to be stored.
    #[error("ERR invalid expire time in '{0}' command")]
    ExpireTime(&'static str),
    /// An unknown option of a command in the EXPIRE family.
    #[error("ERR Unsupported option {}", .0.escape_ascii())]
    UnsupportedOption(Vec<u8>),
    /// NX together with XX, GT or LT, in the EXPIRE family.
    #[error("ERR NX and XX, GT or LT options at the same time are not compatible")]
    NxWithOther,
    /// GT together with LT, in the EXPIRE family.
    #[error("ERR GT and LT options at the same time are not compatible")]
    GtWithLt,
    /// The resulting value is longer than [`VALUE_BYTES_MAX`](crate::VALUE_BYTES_MAX).
    #[error("ERR string exceeds maximum allowed size (proto-max-bulk-len)")]
    ValueTooLong,
    /// The key is longer than this many bytes; not in Redis, which allows 512 MiB.
    #[error("ERR key exceeds maximum allowed size ({0} bytes)")]
    KeyTooLong(usize),
    /// The reply is longer than [`REPLY_BYTES_MAX`](crate::REPLY_BYTES_MAX); not in Redis, which disconnects the client
    /// instead.
    #[error("ERR the reply is too large; ask for fewer keys at once")]
    ReplyTooLong,
    /// The reply of KEYS or CLUSTER GETKEYSINSLOT is too long.
    #[error("ERR the reply is too large; use SCAN, or a narrower pattern")]
    KeysTooLong,
    /// CLUSTER GETKEYSINSLOT would return too many keys.
    #[error("ERR the slot has too many keys to list at once; ask for at most 65536, or use SCAN")]
    TooManySlotKeys,
    /// A reply with elements of a collection is too long.
    #[error("ERR the reply is too large; ask for fewer elements at once, or use HSCAN or SSCAN")]
    ElementsTooLong,
    /// A reply with elements of a list is too long. Lists have no SCAN command to suggest.
    #[error("ERR the reply is too large; ask for fewer elements at once")]
    ItemsTooLong,
    /// An element count is `i64::MIN`, which cannot be negated.
    #[error("ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807")]
    NotLong,
    /// An element count is so large that no reply could hold twice as many elements.
    #[error("ERR value is out of range")]
    OutOfRange,
    /// An element count is negative or not an integer.
    #[error("ERR value is out of range, must be positive")]
    NotPositive,
    /// Invalid arguments of a command in the HEXPIRE family.
    #[error("ERR {0}")]
    Fields(&'static str),
    /// An unknown argument of a command in the HEXPIRE family.
    #[error("ERR unknown argument: {}", .0.escape_ascii())]
    UnknownArgument(Vec<u8>),
    /// The hash field to increment does not hold a 64-bit integer.
    #[error("ERR hash value is not an integer")]
    FieldNotInteger,
    /// The hash field to increment does not hold a number.
    #[error("ERR hash value is not a float")]
    FieldNotFloat,
    /// The increment for a hash field is infinite.
    #[error("ERR value is NaN or Infinity")]
    IncrementNotFinite,
    /// `numkeys` is not a positive integer.
    #[error("ERR numkeys should be greater than 0")]
    NoKeys,
    /// `numkeys` exceeds the number of arguments.
    #[error("ERR Number of keys can't be greater than number of args")]
    TooManyKeys,
    /// A LIMIT is negative or not an integer.
    #[error("ERR LIMIT can't be negative")]
    NegativeLimit,
    /// ZADD with both XX and NX.
    #[error("ERR XX and NX options at the same time are not compatible")]
    XxWithNx,
    /// ZADD with more than one of GT, LT and NX.
    #[error("ERR GT, LT, and/or NX options at the same time are not compatible")]
    GtLtNx,
    /// ZADD INCR of several members.
    #[error("ERR INCR option supports a single increment-element pair")]
    SeveralIncrements,
    /// The new score would be NaN, as infinity minus infinity is.
    #[error("ERR resulting score is not a number (NaN)")]
    ScoreNaN,
    /// A bound of a score range is not a number.
    #[error("ERR min or max is not a float")]
    ScoreBound,
    /// A bound of a lexicographical range does not start with `[` or `(`.
    #[error("ERR min or max not valid string range item")]
    MemberBound,
    /// LIMIT with a range by rank.
    #[error("ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX")]
    LimitByNumber,
    /// WITHSCORES with a lexicographical range.
    #[error("ERR syntax error, WITHSCORES not supported in combination with BYLEX")]
    ScoresByMember,
    /// A command in the ZUNION family without input keys.
    #[error("ERR at least 1 input key is needed for '{0}' command")]
    NoInputKeys(&'static str),
    /// A weight is not a number.
    #[error("ERR weight value is not a float")]
    Weight,
    /// The timeout of a blocking command is invalid.
    #[error("{}", .0.text())]
    Timeout(TimeoutError),
    /// An error of DELEX, INCREX, MSETEX or a condition of SET.
    #[error(transparent)]
    String(#[from] StringError),
    /// Invalid arguments of a bitmap command.
    #[error(transparent)]
    Bit(#[from] BitError),
    /// The string is not a valid HyperLogLog.
    #[error(transparent)]
    Sketch(#[from] SketchError),
    /// An error of a command on a JSON document.
    #[error(transparent)]
    Json(#[from] JsonError),
    /// An error of a command on a Bloom filter.
    #[error(transparent)]
    Bloom(#[from] BloomError),
    /// Invalid arguments of a geo command.
    #[error(transparent)]
    Geo(#[from] GeoError),
    /// A numeric SORT met a value that is not a number.
    #[error("ERR One or more scores can't be converted into double")]
    SortScore,
    /// A pattern of SORT without the hash tag of the key.
    #[error(
        "ERR {0} option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots."
    )]
    PatternSlot(&'static str),
    /// The patterns of SORT look up too many bytes; not in Redis.
    #[error("ERR the patterns of SORT find more than {} MiB; sort fewer elements at once", .0 >> 20)]
    SortTooLarge(usize),
    /// The reply of DUMP is too long.
    #[error("ERR the reply is too large; copy the value in parts, with LRANGE, HSCAN, SSCAN or ZSCAN")]
    DumpTooLong,
    /// RESTORE of a key that exists.
    #[error("BUSYKEY Target key name already exists.")]
    BusyKey,
    /// RESTORE with a negative time to live.
    #[error("ERR Invalid TTL value, must be >= 0")]
    NegativeTtl,
    /// RESTORE with a negative IDLETIME.
    #[error("ERR Invalid IDLETIME value, must be >= 0")]
    IdleTime,
    /// RESTORE with a FREQ outside 0 to 255.
    #[error("ERR Invalid FREQ value, must be >= 0 and <= 255")]
    Frequency,
    /// RESTORE with an invalid payload.
    #[error("ERR {0}")]
    Payload(PayloadError),
    /// RESTORE of a value that the store cannot hold.
    #[error("ERR Bad data format: Ringfort has no {0} yet")]
    NotRestored(&'static str),
    /// A short command would make a value above [`MemoryLimit::command_bytes`](crate::MemoryLimit::command_bytes).
    #[error("ERR the value would take more than a 16th of the smallest node's memory")]
    NoSpareMemory,
    /// RESTORE of a payload that expands too far; not in Redis.
    #[error("ERR the payload, or a listpack in it, is too large; copy the value in parts")]
    RestoreTooLarge,
    /// RESTORE of a payload that expands too far, from level 7 on; not in Redis.
    #[error(
        "ERR the payload unpacks to too much data: a string or an element may have {} MiB, a listpack {} MiB, and the \
         whole value {} MiB; copy the value in parts",
        crate::VALUE_BYTES_MAX >> 20,
        (2 * crate::VALUE_BYTES_MAX) >> 20,
        crate::MADE_BYTES_MAX >> 20
    )]
    RestoreUnpacksTooFar,
    /// Invalid arguments of SCAN, or an invalid pattern.
    #[error(transparent)]
    Scan(#[from] ScanError),
    /// An error of a stream command.
    #[error(transparent)]
    Stream(#[from] StreamError),
    /// A complete error text that quotes arguments, which need not be valid UTF-8.
    #[error("{}", .0.escape_ascii())]
    Quoting(Box<[u8]>),
    /// The slot number is invalid.
    #[error("ERR Invalid slot")]
    Slot,
    /// The slot number is invalid, or the number of keys is negative.
    #[error("ERR Invalid slot or number of keys")]
    SlotOrCount,
    /// OBJECT FREQ under a policy that does not count uses.
    #[error(
        "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when switching \
         between policies at runtime LRU and LFU data will take some time to adjust."
    )]
    FreqNotTracked,
    /// OBJECT IDLETIME under a policy that counts uses.
    #[error(
        "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that when switching between \
         policies at runtime LRU and LFU data will take some time to adjust."
    )]
    IdleTimeNotTracked,
    /// A command on a lock has invalid arguments, or its token does not hold the lock. Holds the whole text.
    #[error("{0}")]
    Lock(&'static str),
    /// A generic command would copy or move a lock, or change its expiry; not in Redis.
    #[error("WRONGTYPE A lock cannot be renamed, copied or moved, and only LOCK.RENEW changes its expiry")]
    IsLock,
    /// LOCK.ACQUIRE as a part of another command.
    #[error("ERR LOCK.ACQUIRE is not allowed inside a transaction or a script")]
    NestedAcquire,
    /// A client writes to a following database, or reads a loading one.
    #[error("{0}")]
    Following(&'static str),
    /// An import writes to a database that is not following.
    #[error("ERR the database is not following an import")]
    NotFollowing,
    /// A record or a change of a [copied key](crate::copied_keys) is malformed. This is never the client's mistake.
    #[error("ERR malformed record of a key from another slot")]
    MalformedRecord,
    /// The key's slot belongs to another partition. This is a routing mistake, never the client's.
    #[error("ERR key belongs to another partition")]
    Misplaced,
    /// The store does not execute this command, or a write was passed in as a read.
    #[error("ERR command is not served here")]
    NotServed,
}

impl From<WrongType> for CommandError {
    fn from(_: WrongType) -> Self {
        Self::WrongType
    }
}

impl From<PayloadError> for CommandError {
    fn from(error: PayloadError) -> Self {
        match error {
            PayloadError::Value(ReadError::TooLarge) => Self::RestoreTooLarge,
            other => Self::Payload(other),
        }
    }
}

impl CommandError {
    /// The limit of Ringfort that this error reports; `None` for the errors that Redis has too. Such a limit undoes a
    /// whole transaction or script, so changing the answer for an error needs a feature level.
    pub(crate) fn limit(&self) -> Option<Limit> {
        match self {
            Self::KeyTooLong(bytes) => Some(Limit::Key(*bytes)),
            Self::ValueTooLong | Self::Stream(StreamError::EntryTooLarge) => Some(Limit::Value),
            Self::Json(error) => error.limit(),
            Self::Bloom(BloomError::TooLarge) => Some(Limit::Value),
            Self::Bloom(BloomError::TooManyLayers) => Some(Limit::Layers),
            Self::Bloom(BloomError::TooMuchWork) => Some(Limit::Work),
            Self::ReplyTooLong
            | Self::KeysTooLong
            | Self::TooManySlotKeys
            | Self::ElementsTooLong
            | Self::ItemsTooLong
            | Self::DumpTooLong => Some(Limit::Reply),
            Self::LcsTooLarge
            | Self::SortTooLarge(_)
            | Self::NoSpareMemory
            | Self::RestoreTooLarge
            | Self::RestoreUnpacksTooFar
            | Self::Stream(StreamError::NamesTooLong) => Some(Limit::Expansion),
            Self::Scan(ScanError::PatternTooLong) => Some(Limit::Pattern),
            _ => None,
        }
    }

    /// The error for an option that only a newer Redis or Valkey has.
    #[cold]
    pub(crate) fn newer_option(option: &[u8]) -> Self {
        Self::Quoting(
            [&b"ERR syntax error: Ringfort lacks the option "[..], &option.to_ascii_uppercase()]
                .concat()
                .into(),
        )
    }

    /// Writes the error as the command's reply at a feature level.
    pub(crate) fn write(&self, rules: Rules, reply: &mut ReplyWriter<'_>) {
        match self {
            // Redis echoes the option's own bytes, which need not be text.
            Self::UnsupportedOption(option) | Self::UnknownArgument(option) => {
                // Line breaks would end the error reply early: drop trailing ones, and turn the others into spaces.
                let end = option.iter().rposition(|b| !is_line_break(*b)).map_or(0, |last| last + 1);
                let mut line = match self {
                    Self::UnknownArgument(_) => b"-ERR unknown argument: ".to_vec(),
                    _ => b"-ERR Unsupported option ".to_vec(),
                };
                line.extend(option[..end].iter().map(|b| if is_line_break(*b) { b' ' } else { *b }));
                line.extend_from_slice(b"\r\n");
                reply.raw(&line);
            }
            Self::Quoting(text) if rules.has_long_keys() => {
                reply.error_bytes(&text[..text.len().min(QUOTING_BYTES_MAX)]);
            }
            Self::Quoting(text) => reply.error_bytes(text),
            other => reply.error(&other.to_string()),
        }
    }
}

fn is_line_break(byte: u8) -> bool {
    byte == b'\r' || byte == b'\n'
}
