//! Errors of decoding values and DUMP payloads.

/// The input is not a valid value, or is of an unsupported type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The input ends in the middle of the value.
    #[error("the value ends early")]
    Truncated,
    /// An unsupported value type or file opcode, such as a module's value or a type from a newer server.
    #[error("type {0} is not supported")]
    Unsupported(u8),
    /// A collection without elements, which no server stores.
    #[error("the collection is empty")]
    Empty,
    /// A member, field or name occurs twice.
    #[error("an element is there twice")]
    Duplicate,
    /// The value or record exceeds a size limit, such as the caller's limit on decompressed bytes.
    #[error("the value is too large")]
    TooLarge,
    /// The value violates the format. The string names the faulty part.
    #[error("the value is damaged: {0}")]
    Damaged(&'static str),
}

/// Why RESTORE rejects a payload. The messages are the same as in Redis.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PayloadError {
    /// The payload is too short, has an unsupported version, or fails its checksum.
    #[error("DUMP payload version or checksum are wrong")]
    VersionOrChecksum,
    /// The checksum is correct, but the value cannot be decoded.
    #[error("Bad data format")]
    Value(#[from] ReadError),
}
