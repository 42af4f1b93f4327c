//! Limits how much a client may send before AUTH.
//!
//! Every decoder starts with the limits for unauthenticated clients. The session checks authentication only when a
//! command exceeds them, so other commands pay nothing.

use crate::commands::auth::DENIED;
use crate::session::NO_MAP;
use crate::{Host, Session};
use ringfort_resp::{CommandDecoder, Limits, ProtocolError};

/// Redis's limits before AUTH: arguments of a command, and bytes of each.
const UNAUTHENTICATED_ARGS_MAX: usize = 10;
const UNAUTHENTICATED_BULK_BYTES_MAX: usize = 16 << 10;

/// The limits of a session's decoder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Allowance {
    Unauthenticated,
    /// The total size allowed to an unauthenticated client, with any number of arguments. Used for inline commands, and
    /// while it is unknown whether there is a password.
    AnyShape,
    Full,
}

impl Allowance {
    pub(crate) fn decoder(self) -> CommandDecoder {
        let full = Limits::default();
        CommandDecoder::new(match self {
            Self::Unauthenticated => Limits {
                args_max: UNAUTHENTICATED_ARGS_MAX,
                bulk_bytes_max: UNAUTHENTICATED_BULK_BYTES_MAX,
                ..full
            },
            Self::AnyShape => Limits {
                command_bytes_max: UNAUTHENTICATED_ARGS_MAX * UNAUTHENTICATED_BULK_BYTES_MAX,
                ..full
            },
            Self::Full => full,
        })
    }
}

impl Session {
    pub(crate) fn allow(&mut self, allowance: Allowance) {
        (self.allowance, self.decoder) = (allowance, allowance.decoder());
    }

    /// Handles a decoding error. If the client is entitled to higher limits, raises them so that the command is decoded
    /// again; otherwise replies with an error and closes.
    #[cold]
    pub(crate) fn handle_undecodable(&mut self, error: &ProtocolError, host: &dyn Host) {
        if self.connection.is_denied(host) {
            self.mark_dismissed();
            return self.close_with(DENIED);
        }
        let command = &self.input[self.start..];
        let map = self.connection.trusted_map(host);
        let allowance = match map {
            Some(_) if !self.connection.needs_password(host) => Allowance::Full,
            Some(_) if command.starts_with(b"*") => Allowance::Unauthenticated,
            _ => Allowance::AnyShape,
        };
        if self.allowance < allowance {
            return self.allow(allowance);
        }
        // Decode with the full limits to tell a malformed command from one that is merely too large before AUTH.
        match (Allowance::Full.decoder().decode(command), error) {
            (Err(error), _) => {
                self.replies.write(self.connection.protocol(), |w| w.protocol_error(&error));
                self.close();
            }
            _ if map.is_none() => self.close_with(NO_MAP),
            (_, ProtocolError::MultibulkLength) => {
                self.close_with("ERR Protocol error: unauthenticated multibulk length")
            }
            _ => self.close_with("ERR Protocol error: unauthenticated bulk length"),
        }
        // The client may be in the middle of writing a large value, and read only afterwards.
        self.mark_dismissed();
    }
}
