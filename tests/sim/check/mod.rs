//! Checkers of histories: what the clients saw must be explained by one order of the operations, in which each takes
//! effect at some instant between its invocation and its return (linearizability, Herlihy and Wing 1990).
//!
//! Deciding that is hard in general. Here values and tokens are unique, so each read identifies the write that it saw.
//! The checkers are exact and take `O(n log n)`. Tests compare them with a search over all orders ([`wgl`]).

pub(crate) mod ephemeral;
pub(crate) mod register;
pub(crate) mod sequence;
#[cfg(test)]
pub(crate) mod wgl;

/// Return time of an operation whose outcome is unknown: it may take effect at any later time, or never.
pub(crate) const NEVER: u64 = u64::MAX;

/// The interval within which an operation took effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Span {
    /// Virtual time at which the operation was sent, µs.
    pub(crate) invoke: u64,
    /// Virtual time at which the reply arrived, µs, or [`NEVER`].
    pub(crate) ret: u64,
}

impl Span {
    /// Whether this operation had returned when `other` was invoked.
    pub(crate) fn precedes(self, other: Self) -> bool {
        self.ret < other.invoke
    }
}
