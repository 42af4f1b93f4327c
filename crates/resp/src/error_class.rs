//! What an error reply means.
//!
//! Errors travel as text, between Ringfort's processes too. Code that reacts to an error matches on its [`ErrorClass`],
//! so that only this module depends on the wording. Whether to retry is the caller's decision.

use crate::Value;

/// The start of the error of an EXEC that has changed nothing. The error that caused it follows.
pub const DISCARDED: &str = "EXECABORT Transaction discarded because of: ";
/// The start of an error whose own code would make a client library resend a pipeline that has written. That error follows, and
/// gives the whole its class.
pub const NOT_EXECUTED: &str = "ERR not executed: ";
/// The remark in the error of a script or transaction that has met a limit, and was undone.
pub const NOTHING_CHANGED: &str = "Nothing was changed";

/// The meaning of an error of Ringfort, Redis or Valkey. Most variants are named after the code, the error's first word.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorClass {
    /// A long script is running, or too many backups.
    Busy,
    /// The consumer group exists already.
    BusyGroup,
    /// No leader was reached.
    ClusterDown,
    /// The keys are in several slots.
    CrossSlot,
    /// Protected mode refuses the client's address.
    Denied,
    /// A transaction was discarded. [`ErrorClass::of_cause`] tells why.
    ExecAbort,
    /// The server is starting.
    Loading,
    /// The leader's disk is almost full.
    Misconf,
    /// `MOVED` or `ASK`: another node serves the key. [`parse_redirect`] tells which.
    Moved,
    /// The client has not logged in.
    NoAuth,
    /// The user lacks a right.
    NoPerm,
    /// The server has no script with this digest.
    NoScript,
    /// `OOM`: the write does not fit under `maxmemory`.
    OutOfMemory {
        /// Whether a script or transaction outgrew its limit and was undone, rather than refused at its start.
        is_undone: bool,
    },
    /// The server or database takes no writes of clients.
    ReadOnly,
    /// The command was not executed, and may succeed later.
    TryAgain,
    /// The user or the password is wrong.
    WrongPass,
    /// The key has another type.
    WrongType,
    /// `ERR outcome unknown`: the write may or may not have been executed.
    OutcomeUnknown,
    /// Any other error with the code `ERR`.
    Rejected(Rejection),
    /// Any other code, such as one that a script has made up.
    Other,
}

/// Why a server has rejected a command with `ERR`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rejection {
    /// The server does not know the command.
    UnknownCommand,
    /// The server knows the command, but not the subcommand.
    UnknownSubcommand,
    /// The options are wrong, or too new for the server.
    Syntax,
    /// The server has reached `maxclients`.
    TooManyClients,
    /// The client sent plain text to a TLS port.
    NeedsTls,
    /// The server is not part of a cluster.
    NoCluster,
    /// SELECT names a database that the server does not have.
    NoDatabase,
    /// An import writes to a database that does not follow it.
    NotFollowing,
    /// The id in XADD is not above the stream's last one.
    StreamIdTooSmall,
    /// A reason that no caller tells apart.
    Other,
}

/// How the message after `ERR` starts for each rejection.
const REJECTIONS: &[(&str, Rejection)] = &[
    ("unknown command", Rejection::UnknownCommand),
    ("unknown subcommand", Rejection::UnknownSubcommand),
    ("syntax error", Rejection::Syntax),
    ("max number of clients", Rejection::TooManyClients),
    ("this port speaks TLS", Rejection::NeedsTls),
    ("This instance has cluster support disabled", Rejection::NoCluster),
    ("DB index is out of range", Rejection::NoDatabase),
    ("invalid DB index", Rejection::NoDatabase),
    ("SELECT is not allowed in cluster mode", Rejection::NoDatabase),
    ("the database is not following", Rejection::NotFollowing),
    ("The ID specified in XADD is equal or smaller", Rejection::StreamIdTooSmall),
];

impl ErrorClass {
    /// Classifies an encoded reply. Returns `None` if it is not an error, which takes one look at its first byte.
    #[inline]
    pub fn of(reply: &[u8]) -> Option<Self> {
        reply.strip_prefix(b"-").map(classify)
    }

    /// Classifies a parsed reply. Returns `None` if it is not an error.
    pub fn of_value(reply: &Value) -> Option<Self> {
        reply.as_error().map(Self::of_text)
    }

    /// Classifies the text of an error, without its leading `-`.
    #[inline]
    pub fn of_text(text: impl AsRef<[u8]>) -> Self {
        classify(text.as_ref())
    }

    /// Like [`ErrorClass::of_text`], but for a discarded transaction classifies the error that caused it.
    pub fn of_cause(text: &str) -> Self {
        Self::of_text(text.strip_prefix(DISCARDED).unwrap_or(text))
    }
}

/// Returns the error for which a transaction was discarded, with its line end, if the encoded `reply` names one.
pub fn discard_cause(reply: &[u8]) -> Option<&[u8]> {
    reply.strip_prefix(b"-")?.strip_prefix(DISCARDED.as_bytes())
}

/// Returns the slot and the address in the text `MOVED SLOT HOST:PORT`, or `None` for any other text.
pub fn parse_moved(text: &str) -> Option<(u16, &str)> {
    parse_redirect(text).filter(|_| text.starts_with("MOVED"))
}

/// Like [`parse_moved`], but also for `ASK`, which says nothing about the other keys of its slot.
pub fn parse_redirect(text: &str) -> Option<(u16, &str)> {
    let mut words = text.strip_prefix("MOVED ").or_else(|| text.strip_prefix("ASK "))?.split(' ');
    Some((words.next()?.parse().ok()?, words.next()?))
}

#[cold]
fn classify(text: &[u8]) -> ErrorClass {
    let text = text.strip_prefix(NOT_EXECUTED.as_bytes()).unwrap_or(text);
    let mut parts = text.splitn(2, u8::is_ascii_whitespace);
    let code = parts.next().unwrap_or_default();
    let message = parts.next().unwrap_or_default();
    match code {
        b"BUSY" => ErrorClass::Busy,
        b"BUSYGROUP" => ErrorClass::BusyGroup,
        b"CLUSTERDOWN" => ErrorClass::ClusterDown,
        b"CROSSSLOT" => ErrorClass::CrossSlot,
        b"DENIED" => ErrorClass::Denied,
        b"EXECABORT" => ErrorClass::ExecAbort,
        b"LOADING" => ErrorClass::Loading,
        b"MISCONF" => ErrorClass::Misconf,
        b"MOVED" | b"ASK" => ErrorClass::Moved,
        b"NOAUTH" => ErrorClass::NoAuth,
        b"NOPERM" => ErrorClass::NoPerm,
        b"NOSCRIPT" => ErrorClass::NoScript,
        b"OOM" => ErrorClass::OutOfMemory {
            is_undone: str::from_utf8(message).is_ok_and(|message| message.contains(NOTHING_CHANGED)),
        },
        b"READONLY" => ErrorClass::ReadOnly,
        b"TRYAGAIN" => ErrorClass::TryAgain,
        b"WRONGPASS" => ErrorClass::WrongPass,
        b"WRONGTYPE" => ErrorClass::WrongType,
        b"ERR" if message.starts_with(b"outcome unknown") => ErrorClass::OutcomeUnknown,
        b"ERR" => {
            let known = REJECTIONS.iter().find(|(start, _)| message.starts_with(start.as_bytes()));
            ErrorClass::Rejected(known.map_or(Rejection::Other, |(_, rejection)| *rejection))
        }
        _ => ErrorClass::Other,
    }
}

#[cfg(test)]
mod tests;
