//! Why a command was refused, in Redis's own words.

use ringfort_rdb::{PayloadError, ReadError};
use ringfort_resp::{ReplyWriter, ScanError, timeout::TimeoutError};

use crate::{
    commands::{BitError, GeoError, stream::StreamError},
    record::WrongType,
    types::hyperloglog::SketchError,
};

/// A command that changed nothing; its text is the reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CommandError {
    /// An option that is unknown, or not allowed beside another one.
    #[error("ERR syntax error")]
    Syntax,
    /// Too few or too many arguments.
    #[error("ERR wrong number of arguments for '{0}' command")]
    Arity(&'static str),
    /// The key holds a value of another type.
    #[error("WRONGTYPE Operation against a key holding the wrong kind of value")]
    WrongType,
    /// An argument, or the value to add to, is no 64-bit integer.
    #[error("ERR value is not an integer or out of range")]
    NotInteger,
    /// The sum is no 64-bit integer.
    #[error("ERR increment or decrement would overflow")]
    Overflow,
    /// DECRBY by the one number whose negation is no 64-bit integer.
    #[error("ERR decrement would overflow")]
    DecrementOverflow,
    /// An argument, or the value to add to, is no number.
    #[error("ERR value is not a valid float")]
    NotFloat,
    /// The sum is no finite number.
    #[error("ERR increment would produce NaN or Infinity")]
    NotFinite,
    /// A negative offset.
    #[error("ERR offset is out of range")]
    Offset,
    /// RENAME of a key that does not exist.
    #[error("ERR no such key")]
    NoSuchKey,
    /// LSET of an element that is not there.
    #[error("ERR index out of range")]
    IndexOutOfRange,
    /// LPOS of no match at all.
    #[error(
        "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start \
         from the end of the list"
    )]
    RankZero,
    /// A COUNT of LPOS that is no number, or negative.
    #[error("ERR COUNT can't be negative")]
    NegativeCount,
    /// A MAXLEN of LPOS that is no number, or negative.
    #[error("ERR MAXLEN can't be negative")]
    NegativeMaxLen,
    /// A COUNT of LMPOP that is none, or not positive.
    #[error("ERR count should be greater than 0")]
    CountZero,
    /// COPY or MOVE of a key to itself.
    #[error("ERR source and destination objects are the same")]
    SameKey,
    /// A database number that is no 32-bit integer.
    #[error("ERR value is out of range, value must between -2147483648 and 2147483647")]
    NotInt32,
    /// A database that there is not.
    #[error("ERR DB index is out of range")]
    Database,
    /// An argument of SWAPDB that is no 32-bit integer.
    #[error("ERR invalid {0} DB index")]
    SwapIndex(&'static str),
    /// LCS of a value that is no string.
    #[error("ERR The specified keys must contain string values")]
    LcsWrongType,
    /// Both LEN and IDX.
    #[error("ERR If you want both the length and indexes, please just use IDX.")]
    LcsLenAndIdx,
    /// The table of LCS would be larger than [`VALUE_BYTES_MAX`](crate::VALUE_BYTES_MAX).
    #[error("ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len")]
    LcsTooLarge,
    /// An expiry that is not positive where it must be, or too far away to be stored.
    #[error("ERR invalid expire time in '{0}' command")]
    ExpireTime(&'static str),
    /// An unknown option of EXPIRE and its kin.
    #[error("ERR Unsupported option {}", .0.escape_ascii())]
    UnsupportedOption(Vec<u8>),
    /// Options of EXPIRE and its kin that exclude each other.
    #[error("ERR NX and XX, GT or LT options at the same time are not compatible")]
    NxWithOther,
    /// Options of EXPIRE and its kin that exclude each other.
    #[error("ERR GT and LT options at the same time are not compatible")]
    GtWithLt,
    /// The resulting value is longer than [`VALUE_BYTES_MAX`](crate::VALUE_BYTES_MAX).
    #[error("ERR string exceeds maximum allowed size (proto-max-bulk-len)")]
    ValueTooLong,
    /// The key is longer than [`KEY_BYTES_MAX`](crate::KEY_BYTES_MAX); not in Redis, which allows 512 MiB.
    #[error("ERR key exceeds maximum allowed size ({} bytes)", crate::KEY_BYTES_MAX)]
    KeyTooLong,
    /// The reply is longer than [`REPLY_BYTES_MAX`](crate::REPLY_BYTES_MAX); not in Redis, which cuts the client instead.
    #[error("ERR the reply is too large; ask for fewer keys at once")]
    ReplyTooLong,
    /// As [`Self::ReplyTooLong`], of KEYS and CLUSTER GETKEYSINSLOT.
    #[error("ERR the reply is too large; use SCAN, or a narrower pattern")]
    KeysTooLong,
    /// As [`Self::ReplyTooLong`], of elements of a collection.
    #[error("ERR the reply is too large; ask for fewer elements at once, or use HSCAN or SSCAN")]
    ElementsTooLong,
    /// The same of a list, which has no cursor.
    #[error("ERR the reply is too large; ask for fewer elements at once")]
    ItemsTooLong,
    /// A number of elements whose negation is no 64-bit integer.
    #[error("ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807")]
    NotLong,
    /// A number of elements that no reply could hold twice.
    #[error("ERR value is out of range")]
    OutOfRange,
    /// A number of elements that is none, or negative.
    #[error("ERR value is out of range, must be positive")]
    NotPositive,
    /// The arguments of HEXPIRE and its kin.
    #[error("ERR {0}")]
    Fields(&'static str),
    /// An unknown one among them.
    #[error("ERR unknown argument: {}", .0.escape_ascii())]
    UnknownArgument(Vec<u8>),
    /// The field to add to is no 64-bit integer.
    #[error("ERR hash value is not an integer")]
    FieldNotInteger,
    /// The field to add to is no number.
    #[error("ERR hash value is not a float")]
    FieldNotFloat,
    /// What is to be added to a field is infinite.
    #[error("ERR value is NaN or Infinity")]
    IncrementNotFinite,
    /// A number of keys that is none, or not positive.
    #[error("ERR numkeys should be greater than 0")]
    NoKeys,
    /// More keys are announced than there are arguments.
    #[error("ERR Number of keys can't be greater than number of args")]
    TooManyKeys,
    /// A LIMIT that is no number, or negative.
    #[error("ERR LIMIT can't be negative")]
    NegativeLimit,
    /// Options of ZADD that exclude each other.
    #[error("ERR XX and NX options at the same time are not compatible")]
    XxWithNx,
    /// Options of ZADD that exclude each other.
    #[error("ERR GT, LT, and/or NX options at the same time are not compatible")]
    GtLtNx,
    /// ZADD INCR of several members.
    #[error("ERR INCR option supports a single increment-element pair")]
    SeveralIncrements,
    /// A score of infinity less infinity.
    #[error("ERR resulting score is not a number (NaN)")]
    ScoreNaN,
    /// A bound of scores that is none.
    #[error("ERR min or max is not a float")]
    ScoreBound,
    /// A bound of members that does not begin with `[` or `(`.
    #[error("ERR min or max not valid string range item")]
    MemberBound,
    /// LIMIT of a range of numbers.
    #[error("ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX")]
    LimitByNumber,
    /// WITHSCORES of a range of members.
    #[error("ERR syntax error, WITHSCORES not supported in combination with BYLEX")]
    ScoresByMember,
    /// ZUNION and its kin of no key.
    #[error("ERR at least 1 input key is needed for '{0}' command")]
    NoInputKeys(&'static str),
    /// A weight that is no number.
    #[error("ERR weight value is not a float")]
    Weight,
    /// The timeout of BLPOP and its kin.
    #[error("{}", .0.text())]
    Timeout(TimeoutError),
    /// The arguments of a command on bits.
    #[error(transparent)]
    Bit(#[from] BitError),
    /// A string that is no HyperLogLog.
    #[error(transparent)]
    Sketch(#[from] SketchError),
    /// The arguments of a geo command.
    #[error(transparent)]
    Geo(#[from] GeoError),
    /// SORT by something that is no number.
    #[error("ERR One or more scores can't be converted into double")]
    SortScore,
    /// A pattern of SORT without the hash tag of the key.
    #[error(
        "ERR {0} option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots."
    )]
    PatternSlot(&'static str),
    /// The patterns of SORT find too much; not in Redis.
    #[error("ERR the patterns of SORT find more than {} MiB; sort fewer elements at once", crate::MADE_BYTES_MAX >> 20)]
    SortTooLarge,
    /// As [`Self::ReplyTooLong`], of DUMP.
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
    /// RESTORE with a FREQ that is no byte.
    #[error("ERR Invalid FREQ value, must be >= 0 and <= 255")]
    Frequency,
    /// RESTORE of what is no payload.
    #[error("ERR {0}")]
    Payload(PayloadError),
    /// RESTORE of a value that the store cannot hold.
    #[error("ERR Bad data format: Ringfort has no {0} yet")]
    NotRestored(&'static str),
    /// RESTORE of a payload that expands too far; not in Redis.
    #[error("ERR the payload, or a listpack in it, is too large; copy the value in parts")]
    RestoreTooLarge,
    /// The arguments of SCAN, or a pattern.
    #[error(transparent)]
    Scan(#[from] ScanError),
    /// What only streams meet.
    #[error(transparent)]
    Stream(#[from] StreamError),
    /// A whole text that repeats arguments, which need not be text.
    #[error("{}", .0.escape_ascii())]
    Quoting(Box<[u8]>),
    /// No slot.
    #[error("ERR Invalid slot")]
    Slot,
    /// No slot, or a negative number of keys.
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
    /// The key's slot is not one of this partition's: a mistake of the router, never the client's.
    #[error("ERR key belongs to another partition")]
    Misplaced,
    /// A command that the keyspace does not execute, or a write sent to the reading door.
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
    /// Writes the error as the command's reply.
    pub(crate) fn write(&self, reply: &mut ReplyWriter<'_>) {
        match self {
            // Redis echoes the option's own bytes, which need not be text.
            Self::UnsupportedOption(option) | Self::UnknownArgument(option) => {
                let end = option.iter().rposition(|b| !is_line_break(*b)).map_or(0, |last| last + 1);
                let mut line = match self {
                    Self::UnknownArgument(_) => b"-ERR unknown argument: ".to_vec(),
                    _ => b"-ERR Unsupported option ".to_vec(),
                };
                line.extend(option[..end].iter().map(|b| if is_line_break(*b) { b' ' } else { *b }));
                line.extend_from_slice(b"\r\n");
                reply.raw(&line);
            }
            Self::Quoting(text) => reply.error_bytes(text),
            other => reply.error(&other.to_string()),
        }
    }
}

fn is_line_break(byte: u8) -> bool {
    byte == b'\r' || byte == b'\n'
}
