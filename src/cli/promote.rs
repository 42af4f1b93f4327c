//! `ringfort promote` asks a running import to cut over, through the cluster map, and waits until it has.

use std::time::Duration;

use anyhow::Context as _;
use ringfort_wire::ClusterMap;
use ringfort_wire::following::{Import, databases_in};

use super::find::{Target, connect};
use super::output::{err, out};
use super::poller::Poller;
use super::process::pause;
use super::status::{NodeState, fetch_status};
use crate::clock::{Clock as _, SystemClock};

/// Time between two looks at the map. The source's writes are paused until the user has read the result.
const POLL: Duration = Duration::from_millis(50);
/// How long an import may take to answer a request.
const ANSWER_US: u64 = 15_000_000;
/// Time after an answer at which the request is repeated, to see that the import is still alive.
const REPEAT_US: u64 = 3_000_000;

/// End a live import: cut over from its source to this cluster.
///
/// The import catches up, pauses the source's writes, applies the last of them, and lets clients write here. Switch the
/// clients when this command says so. The import then keeps the source paused for a while, and reports any write to it.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort promote
  ringfort promote --database 16 --at 127.0.0.1:7001
  ringfort promote --force")]
pub(super) struct Args {
    /// Promote only the import that writes this database of the cluster
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(..32))]
    database: Option<u8>,
    /// Do not ask the import, as when it has died; the data stays as it is, and may be incomplete
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    target: Target,
}

pub(super) fn run(args: Args) -> anyhow::Result<()> {
    let wanted = args.database.map_or(u32::MAX, |database| 1 << database);
    let following = fetch(&args.target)?.following().clone();
    // The newest comes first, because an older one may be left from an import that has died.
    let imports: Vec<&Import> =
        following.imports().iter().rev().filter(|it| it.databases & wanted != 0).collect();
    let asked =
        args.database.map_or_else(|| "the cluster".to_owned(), |database| format!("database {database}"));
    anyhow::ensure!(!imports.is_empty(), "no live import is writing {asked}, so there is nothing to promote");
    anyhow::ensure!(
        !args.force || imports.len() == 1,
        "several imports are listed: name a database of the one that has died by --database"
    );
    for import in imports {
        let databases = databases_named(import.databases);
        if args.force {
            send(&args.target, "FORGET", import.id)?;
            out(&format!(
                "clients can write to {databases} within a second; what the import had not applied is missing"
            ));
        } else {
            let databases = databases_named(cut_over(&args.target, *import)?);
            out(&format!("switch now: clients can write to {databases}"));
        }
    }
    Ok(())
}

/// Asks an import for the cut-over, and waits for it. Returns the promoted databases.
fn cut_over(target: &Target, Import { id, mut databases, .. }: Import) -> anyhow::Result<u32> {
    let (mut poller, mut requested_us, mut is_announced) = (Poller::default(), None, false);
    loop {
        let now_us = SystemClock.now().boot_us;
        let Some(map) = poller.record(fetch(target))? else { continue };
        let Some(import) = map.following().import(id) else {
            anyhow::ensure!(
                map.following().databases() & databases == 0,
                "another import has taken the databases over"
            );
            return Ok(databases);
        };
        databases |= import.databases;
        let waited_us = requested_us.map_or(u64::MAX, |at_us| now_us - at_us);
        if requested_us.is_none() || !import.is_promotion_requested && waited_us > REPEAT_US {
            if requested_us.is_some() && !std::mem::replace(&mut is_announced, true) {
                err("waiting for the import to catch up; it cuts over even if this command is interrupted");
            }
            requested_us = poller.record(send(target, "REQUEST", id))?.map(|()| now_us).or(requested_us);
        } else if import.is_promotion_requested && waited_us > ANSWER_US {
            // An import without databases has died between its promotion and its report.
            if import.databases == 0 {
                return send(target, "FORGET", id).map(|()| databases);
            }
            send(target, "ACKNOWLEDGE", id)?;
            anyhow::bail!(
                "the import into {} does not answer: run it again with --replace, or keep its incomplete data by \
                 `ringfort promote --force`",
                databases_named(databases)
            );
        }
        pause(POLL);
    }
}

fn fetch(target: &Target) -> anyhow::Result<ClusterMap> {
    target.map(|map: &ClusterMap| map.epoch)
}

/// Sends an action of RINGFORT IMPORT to any node.
fn send(target: &Target, action: &str, id: u32) -> anyhow::Result<()> {
    let address = match &target.at {
        Some(at) => at.clone(),
        None => {
            let serving = fetch_status(target)?.nodes.into_iter().find(|node| node.state == NodeState::Up);
            serving.context("no node is up")?.client
        }
    };
    connect(&address)?.call(&["RINGFORT", "IMPORT", action, &id.to_string()]).map(drop)
}

/// Describes the following `databases` and how to end that state, for `ringfort status`. Empty if there are none.
pub(super) fn sentences(databases: &[u8]) -> Vec<String> {
    if databases.is_empty() {
        return Vec::new();
    }
    let named = databases_named(databases.iter().fold(0, |set, database| set | 1 << database));
    vec![
        format!("{named}: following an import, so clients' writes get READONLY"),
        "`ringfort promote` cuts over; add --force if the import has died".to_owned(),
    ]
}

/// Formats a set of databases, as in `database 0` or `databases 0, 3`.
pub(super) fn databases_named(set: u32) -> String {
    let numbers: Vec<String> = databases_in(set).map(|database| database.to_string()).collect();
    format!("{} {}", if numbers.len() == 1 { "database" } else { "databases" }, numbers.join(", "))
}
