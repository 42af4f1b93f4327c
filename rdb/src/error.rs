//! Why bytes were refused.

/// The bytes are no value, or none that is read here.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The value is longer than the bytes.
    #[error("the value ends early")]
    Truncated,
    /// A type of value, or an entry of a file, that is not read here: modules, and what newer servers brought.
    #[error("type {0} is not supported")]
    Unsupported(u8),
    /// A collection without elements, which no server keeps.
    #[error("the collection is empty")]
    Empty,
    /// An element, field or ID that is there twice.
    #[error("an element is there twice")]
    Duplicate,
    /// What is compressed would take more than the caller allows.
    #[error("the value is too large")]
    TooLarge,
    /// Something in it breaks a rule of the format; the text says what.
    #[error("the value is damaged: {0}")]
    Damaged(&'static str),
}

/// A payload that RESTORE refuses. The texts are Redis's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PayloadError {
    /// Too short, written by a newer server, or damaged on its way.
    #[error("DUMP payload version or checksum are wrong")]
    VersionOrChecksum,
    /// The checksum is right, the value is not.
    #[error("Bad data format")]
    Value(#[from] ReadError),
}
