//! `ringfort promote` asks the running imports to cut over, through the cluster map, and waits until they have.
//!
//! It says "switch now" once, and only if every import that it has asked has cut over.

mod request;

use std::time::Duration;

use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_toolkit::access::find::Target;
use ringfort_toolkit::process::pause;
use ringfort_toolkit::status::following::{advice_for_dead, databases_named};
use ringfort_toolkit::terminal::output::{err, out};
use ringfort_toolkit::terminal::progress::duration;
use ringfort_toolkit::terminal::waiting::name_wait;
use ringfort_wire::ClusterMap;
use ringfort_wire::following::{Following, Import};

use super::checks::{Omission, Omissions};
use super::import::Registry;
use super::load::utc;
use request::{REPEAT_US, Request};

/// Time between two looks at the map. The source's writes are paused until the user has read the result.
const POLL: Duration = Duration::from_millis(50);

/// End a live import: cut over from its source to this cluster.
///
/// The import catches up, pauses the source's writes, applies the last of them, and lets clients write here. Switch the
/// clients when this command says so. The import then keeps the source paused for a while, and reports any write to it.
///
/// Before that, the import compares a sample and the numbers of keys on both sides, and refuses if they differ.
/// If the import refuses, it goes on following, and this command can be repeated.
///
/// If the source is `ringfort feed`, its cluster is fenced: it refuses writes from then on.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort promote
  ringfort promote --database 16 --at 127.0.0.1:7001
  ringfort promote --source-lost
  ringfort promote --force")]
pub struct Args {
    /// Promote only the import that writes this database of the cluster
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(..32))]
    database: Option<u8>,
    /// Do not ask the import, as when it has died; the data stays as it is, and may be incomplete. Also ends an interrupted
    /// restore, and lifts the fence of a cut-over
    #[arg(long)]
    force: bool,
    /// Do without the source: apply what has arrived, and say from when on writes may be missing
    #[arg(long, conflicts_with = "force")]
    source_lost: bool,
    #[command(flatten)]
    target: Target,
}

/// Runs `ringfort promote`.
pub fn run(args: Args) -> anyhow::Result<()> {
    let mut registry = Registry::find(&args.target)?;
    // An older map could show a refusal that is cleared, or hide one that is not.
    let mut map = registry.current_map()?;
    // The check keeps one source from being paused in vain because the import of another has died.
    if !args.force && args.imports(map.following()).len() > 1 {
        check_alive(&mut registry, &args.imports(map.following()))?;
        map = registry.map()?;
    }
    let imports = args.imports(map.following());
    let is_named = |databases: u32| args.database.is_none_or(|database| databases >> database & 1 == 1);
    if let Some(fence) =
        map.following().fence().filter(|fence| imports.is_empty() && is_named(fence.databases))
    {
        anyhow::ensure!(
            args.force && args.database.is_none(),
            "a cut-over has fenced this cluster, so its clients may be writing elsewhere: `ringfort promote --force` lifts \
             the whole fence"
        );
        registry.change("UNFENCE", &[fence.id])?;
        out(
            "the fence is lifted: clients can write within a second; what they have written elsewhere is missing",
        );
        return Ok(());
    }
    let asked =
        args.database.map_or_else(|| "the cluster".to_owned(), |database| format!("database {database}"));
    anyhow::ensure!(!imports.is_empty(), "no live import is writing {asked}, so there is nothing to promote");
    if !args.force {
        return report(&cut_over(&mut registry, &args, map)?);
    }
    let [import] = imports[..] else {
        anyhow::bail!("several imports are listed: name a database of the one that has died by --database")
    };
    registry.change("FORGET", &[import.id])?;
    let databases = databases_named(import.databases);
    if import.is_restore() {
        out(&format!(
            "clients can use {databases} within a second; what the restore had not loaded is missing"
        ));
        return Ok(());
    }
    out(&Omissions::from(Omission::Everything).append_to(&format!(
        "clients can write to {databases} within a second; what the import had not applied is missing"
    )));
    Ok(())
}

impl Args {
    /// The imports to promote. They include those that still receive their copy, and so have no database yet. A restore has
    /// no cut-over, so only `--force` ends it.
    fn imports(&self, following: &Following) -> Vec<Import> {
        let is_wanted = |import: &Import| match self.database {
            Some(database) => import.databases >> database & 1 == 1,
            None => import.databases != 0 || !self.force,
        };
        let imports = following.imports().iter().copied();
        imports.filter(|import| self.force || !import.is_restore()).filter(is_wanted).collect()
    }
}

/// Fails if one of the imports has died and left databases behind.
fn check_alive(registry: &mut Registry, imports: &[Import]) -> anyhow::Result<()> {
    for import in imports {
        if let Some(dead) = registry.probe(*import)? {
            anyhow::ensure!(
                dead.databases == 0,
                "{}; no import was asked to cut over",
                advice_for_dead(&dead)
            );
            registry.change("ABANDON", &[dead.id])?;
            err("warning: an import that has no database does not answer, and is left out");
        }
    }
    Ok(())
}

/// Asks the imports for the cut-over, also those that start meanwhile, and waits for the outcome of each.
fn cut_over(registry: &mut Registry, args: &Args, mut map: ClusterMap) -> anyhow::Result<Vec<Request>> {
    let mut requests: Vec<Request> = Vec::new();
    let mut notice_us = Some(SystemClock.now().boot_us + REPEAT_US);
    loop {
        for request in requests.iter_mut().filter(|request| request.failure.is_none()) {
            request.step(registry, map.following())?;
        }
        // After a failure, a new import is probably the next attempt, which nobody has asked to cut over.
        if requests.iter().all(|request| request.failure.is_none()) {
            for import in args.imports(map.following()) {
                if requests.iter().all(|request| request.id != import.id) {
                    let mut request = Request::new(&import, args.source_lost);
                    request.step(registry, map.following())?;
                    requests.push(request);
                }
            }
        }
        if requests.iter().all(|request| request.failure.is_some() || !request.is_listed) {
            return Ok(requests);
        }
        if notice_us.take_if(|at_us| SystemClock.now().boot_us > *at_us).is_some() {
            err("waiting for each import to catch up; it cuts over even if this command is interrupted");
        }
        name_wait(requests.iter().filter_map(Request::awaited).collect::<Vec<_>>().join(", and "));
        pause(POLL);
        map = registry.map()?;
    }
}

fn report(requests: &[Request]) -> anyhow::Result<()> {
    let done = requests.iter().filter(|request| request.failure.is_none());
    let promoted = done.fold(0, |set, request| set | request.databases);
    let named = databases_named(promoted);
    let mut failures: Vec<String> = requests.iter().filter_map(|request| request.failure.clone()).collect();
    if failures.is_empty() {
        let mut text = format!("switch now: clients can write to {named}");
        if let Some(until_s) = requests.iter().filter_map(|request| request.complete_until_s).min() {
            text += &format!("\n{}; keep clients away from it if it returns", missing_since(until_s));
        }
        let mut omissions = Omissions::default();
        requests.iter().for_each(|request| omissions.add(request.omissions));
        out(&omissions.append_to(&text));
        return Ok(());
    }
    if promoted != 0 {
        failures.push(format!(
            "the cut-over is complete only for {named}, whose clients must move to the cluster"
        ));
    }
    anyhow::bail!(failures.join("\n"))
}

/// Says what the cluster may lack of a lost source, whose stream has reached the Unix time `until_s`. 0 is unknown.
pub(crate) fn missing_since(until_s: u32) -> String {
    if until_s == 0 {
        return "the source's latest writes may be missing, and it has not told their time".to_owned();
    }
    let ago = duration((SystemClock.now().wall_ms / 1000).saturating_sub(until_s.into()) as f64);
    format!(
        "the source's writes since Unix time {until_s} ({}, {ago} ago) may be missing",
        utc(until_s.into())
    )
}
