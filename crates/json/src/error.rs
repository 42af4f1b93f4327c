//! The limits of documents and paths, and the crate's error.

/// Most bytes of a stored document: the largest argument, less the rest of a DUMP payload.
pub const DOCUMENT_BYTES_MAX: usize = (32 << 20) - 32;
/// Most containers inside each other, as in Redis.
pub(crate) const DEPTH_MAX: usize = 127;
/// Most matches of a path, or of any of its segments.
pub(crate) const MATCHES_MAX: usize = 1_000_000;
/// Most bytes of a path, which is parsed without a pause.
pub(crate) const PATH_BYTES_MAX: usize = 64 << 10;
/// Most filters, parentheses and functions inside each other.
pub(crate) const PATH_DEPTH_MAX: usize = 32;
/// Most steps of one command, which take some seconds.
pub(crate) const STEPS_MAX: usize = 1 << 28;

/// Why a text, a path or a change is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "each variant has its message")]
pub enum Error {
    #[error("invalid JSON: expected {expected} at byte {offset}")]
    Syntax { expected: &'static str, offset: usize },
    #[error("invalid JSON path: expected {expected} at byte {offset}")]
    Path { expected: &'static str, offset: usize },
    #[error("malformed JSON document")]
    Malformed,
    #[error("result is not a number")]
    NotFinite,
    #[error("numeric overflow")]
    Overflow,
    #[error("JSON document would be nested more than {DEPTH_MAX} deep")]
    TooDeep,
    #[error("JSON document would be larger than {} MiB", DOCUMENT_BYTES_MAX.div_ceil(1 << 20))]
    TooLarge,
    #[error("JSON reply would be too large: ask for a smaller part")]
    TextTooLong,
    #[error("JSON path is longer than {PATH_BYTES_MAX} bytes, or nested more than {PATH_DEPTH_MAX} deep")]
    PathTooLarge,
    #[error("regular expression in a JSON path is too large")]
    PatternTooLarge,
    #[error("regular expression in a JSON path has a group whose name is not ASCII")]
    GroupName,
    #[error("JSON path has more than {MATCHES_MAX} matches")]
    TooManyMatches,
    #[error("imported JSON path names a value twice: Redis changes it twice, and Ringfort cannot")]
    RepeatedMatch,
    #[error("imported JSON write may have had another result on its source")]
    OtherMeaning,
    #[error("JSON number has more digits than a 64-bit integer or a double keeps: store it as a string")]
    LongNumber,
    #[error("JSON command needs more than {STEPS_MAX} steps of work")]
    TooMuchWork,
}
