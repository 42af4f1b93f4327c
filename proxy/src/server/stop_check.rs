//! Tells the owner of a proxy whether its stop may have lost data.

use super::{Running, Shared};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A process has stopped before its writes were confirmed.
#[derive(Debug, thiserror::Error)]
#[error(
    "stopped with unconfirmed writes: elements of blocking pops, or writes that only their leader had acknowledged, may \
     be lost"
)]
pub struct UnconfirmedWrites;

/// Outlives the [`Running`] proxy, which its stop consumes.
#[derive(Debug)]
pub struct StopCheck(Arc<Shared>);

impl StopCheck {
    /// Creates the check for `proxy`.
    pub fn of(proxy: &Running) -> Self {
        Self(Arc::clone(&proxy.shared))
    }

    /// Judges a stop that has finished, or that the caller no longer waits for.
    ///
    /// # Errors
    /// A worker has a blocking pop in flight, or a write that only its leader has acknowledged.
    pub fn result(&self) -> Result<(), UnconfirmedWrites> {
        match self.0.has_unconfirmed.iter().any(|flag| flag.load(Ordering::Acquire)) {
            true => Err(UnconfirmedWrites),
            false => Ok(()),
        }
    }
}
