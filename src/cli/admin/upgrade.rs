//! `ringfort upgrade` finishes a rolling upgrade once every process runs the new version.

use anyhow::Context as _;
use ringfort_toolkit::access::find::{Target, connect};
use ringfort_toolkit::status::upgrade::{Upgrade, draft_warning};
use ringfort_toolkit::status::{NodeState, Status, fetch_status};
use ringfort_toolkit::terminal::output::out;

/// Show the progress of a rolling upgrade, and finish it.
///
/// While processes are replaced one by one, the cluster stays at the feature level that all of them support, and each
/// can be rolled back. Finishing raises the level: the new version's features become available, and older versions can
/// no longer join. `ringfort up` finishes an upgrade by itself, unless the new level is still a draft.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort upgrade
  ringfort upgrade --finish
  ringfort upgrade --finish --at 127.0.0.1:7001")]
pub(in crate::cli) struct Args {
    #[command(flatten)]
    target: Target,
    /// Raise the feature level; you cannot return to an older version afterwards
    #[arg(long)]
    finish: bool,
}

pub(in crate::cli) fn run(args: Args) -> anyhow::Result<()> {
    let status = fetch_status(&args.target)?;
    let upgrade = Upgrade::of(&status);
    match (&upgrade, args.finish) {
        (Upgrade::Ready(level), true) => {
            raise(&status, *level)?;
            out(&format!(
                "the cluster is at feature level {level} now: older versions can no longer join{}",
                draft_warning(*level)
            ));
        }
        (Upgrade::Waits(_) | Upgrade::TooOld(_) | Upgrade::LeftBehind(_), true) => {
            anyhow::bail!("{}", upgrade.sentence().unwrap_or_default())
        }
        (Upgrade::Done, _) => {
            out(&format!(
                "nothing to finish: the cluster is at feature level {}, the newest that its nodes support",
                status.feature_level
            ));
        }
        (_, false) => {
            out(&upgrade.sentence().unwrap_or_default());
        }
    }
    Ok(())
}

/// Asks the meta group, through any running node, to raise the feature level.
///
/// # Errors
/// No node is up, or the meta group's leader knows of a process that does not support the level.
pub(in crate::cli) fn raise(status: &Status, level: u16) -> anyhow::Result<()> {
    let serving = status.nodes.iter().find(|node| node.state == NodeState::Up).context("no node is up")?;
    connect(&serving.client)?.change(&["RINGFORT", "UPGRADE", &level.to_string()])?;
    Ok(())
}
