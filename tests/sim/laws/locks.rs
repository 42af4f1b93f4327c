//! The invariant of locks.

use super::{CheckResult, require};

/// What a client has done with a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TokenUse {
    /// A new owner has got the token.
    Granted(u64),
    /// A write has passed a fence with the token.
    Fenced(u64),
}

/// The tokens of a lock grow, and no fenced write follows a later grant. `newest` is the highest token that is known to
/// have been granted before the use.
///
/// # Errors
/// The token is an old one.
pub(crate) fn growing_token(newest: u64, used: TokenUse) -> CheckResult {
    let holds = match used {
        TokenUse::Granted(token) => token > newest,
        TokenUse::Fenced(token) => token >= newest,
    };
    require("tokens grow, and no fenced write follows a later grant", holds, || {
        format!("{used:?} after {newest}")
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::refuses;
    use super::*;

    #[test]
    fn growing_token_refuses_an_old_token() {
        refuses(growing_token(5, TokenUse::Granted(6)), &[growing_token(5, TokenUse::Granted(5))]);
        refuses(growing_token(5, TokenUse::Fenced(5)), &[growing_token(5, TokenUse::Fenced(4))]);
    }
}
