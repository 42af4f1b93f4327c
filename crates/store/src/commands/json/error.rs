//! The errors of JSON commands. Unlike Redis's, each starts with a code.

use ringfort_json::Error;

use super::{read::RESP_DEPTH_MAX, set::WRITTEN_BYTES_MAX};
use crate::{Limit, error::CommandError};

/// Why a JSON command has failed. The text is the reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum JsonError {
    #[error("ERR {0}")]
    Document(Error),
    #[error("ERR could not perform this operation on a key that doesn't exist")]
    NoKey,
    #[error("ERR Path does not exist")]
    NoMatch,
    #[error("ERR Path does not exist or {0}")]
    NoFittingMatch(&'static str),
    #[error("WRONGTYPE wrong type of path value - expected {0}")]
    WrongType(&'static str),
    #[error("ERR new objects must be created at the root")]
    NotAtRoot,
    #[error("ERR wrong static path: only a path of names and indexes can add a value")]
    NotSingular,
    #[error("ERR array index out of range")]
    NoElement,
    #[error("ERR index out of bounds")]
    OutOfBounds,
    #[error("ERR bad input number")]
    NotNumber,
    #[error("ERR invalid FPHA type")]
    FloatType,
    #[error("ERR JSON.MSET would change more than {} MiB of documents", WRITTEN_BYTES_MAX >> 20)]
    WritesTooMuch,
    #[error("ERR the reply of JSON.RESP would be nested more than {RESP_DEPTH_MAX} deep: use JSON.GET")]
    ReplyTooDeep,
}

impl From<Error> for CommandError {
    fn from(error: Error) -> Self {
        JsonError::Document(error).into()
    }
}

impl JsonError {
    /// See [`CommandError::limit`].
    pub(crate) fn limit(self) -> Option<Limit> {
        match self {
            Self::Document(Error::TooLarge) => Some(Limit::Value),
            Self::Document(Error::TooDeep) => Some(Limit::Depth),
            Self::Document(Error::TextTooLong) | Self::ReplyTooDeep => Some(Limit::Reply),
            Self::Document(Error::PathTooLarge | Error::TooManyMatches) => Some(Limit::Path),
            Self::Document(Error::PatternTooLarge) => Some(Limit::Pattern),
            Self::Document(Error::TooMuchWork) => Some(Limit::Work),
            Self::WritesTooMuch => Some(Limit::Expansion),
            _ => None,
        }
    }
}
