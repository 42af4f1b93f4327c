//! The checks that keep a process away from older versions and from clusters below [`OLDEST_SERVED`].
//!
//! Their errors tell the operator how to upgrade. `docs/internals/feature-levels.md` describes the whole gate.

use ringfort_resp::level::OLDEST_SERVED;

/// The other end of a link does not know [`OLDEST_SERVED`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{who} runs a version before 0.6.0, with which versions after 0.6.0 do not work: upgrade all processes to 0.6.0 and run \
     `ringfort upgrade --finish` first, or stop them all and start them with the newest version"
)]
pub struct VersionTooOld {
    who: String,
}

/// A cluster's feature level is below [`OLDEST_SERVED`].
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error(
    "the cluster is at feature level {0}, and this version needs level {OLDEST_SERVED}: if its processes run 0.6.0, run \
     `ringfort upgrade --finish`; if they are older, upgrade them to 0.6.0 first, or stop them all and start them with this \
     version, whose nodes then raise the level by themselves"
)]
pub struct LevelTooLow(u16);

/// Checks a peer that knows feature levels up to `known`. The error calls it `who`.
///
/// # Errors
/// The peer is older than 0.6.0.
pub fn check_version(who: &str, known: u16) -> Result<(), VersionTooOld> {
    if known >= OLDEST_SERVED { Ok(()) } else { Err(VersionTooOld { who: who.to_owned() }) }
}

/// Checks the feature level of a cluster map.
///
/// # Errors
/// No process of this version may serve that cluster, or act on it.
pub fn check_level(level: u16) -> Result<(), LevelTooLow> {
    if level >= OLDEST_SERVED { Ok(()) } else { Err(LevelTooLow(level)) }
}
