//! Carries out a client's request to the meta group, such as CONFIG SET, ACL SETUSER or FUNCTION LOAD.

mod access;
mod reports;
mod settings;

pub use access::wait_until_everywhere;

use crate::directory::Directory;
use crate::meta::submit;
use crate::system::{random, spawn_thread};
use core::time::Duration;
use ringfort_session::functions::examine;
use ringfort_wire::functions::Change;
use ringfort_wire::hello::Hello;
use ringfort_wire::map::ACCESS_SETTINGS;
use ringfort_wire::settings::is_read_by_replicas;
use ringfort_wire::{ClusterMap, MetaChange, PeerSecret, acl};
use tokio::sync::Mutex;
use tokio::time::Instant;

const QUEUED: &str = "TRYAGAIN other changes of the functions are in progress; nothing was changed";
const FORGOTTEN: &str =
    "ERR outcome unknown: too many changes of the functions were made at once; see FUNCTION LIST";

/// Time between two checks whether a change of the durability is complete.
const DURABILITY_POLL: Duration = Duration::from_millis(20);

/// Allows one change of the functions at a time per process, because each needs a thread, a Lua engine and megabytes of
/// JSON.
static CHANGING_FUNCTIONS: Mutex<()> = Mutex::const_new(());

/// Sends a change to the meta group. `known` returns this process's map, and `take` receives the map with the outcome.
///
/// # Errors
/// The text of the error reply.
pub async fn run(
    mut write: MetaChange,
    (hello, secret): (&Hello, Option<&PeerSecret>),
    time: Duration,
    known: impl FnOnce() -> Option<ClusterMap>,
    take: impl FnOnce(ClusterMap) -> Result<(), String>,
) -> Result<(), String> {
    let mut turn = None;
    if let MetaChange::Functions(change) = &mut write {
        turn = Some(tokio::time::timeout(time, CHANGING_FUNCTIONS.lock()).await.map_err(|_| QUEUED)?);
        prepare(change).await?;
    }
    let map = known().ok_or("LOADING Ringfort is starting: no cluster map yet")?;
    if let MetaChange::UserRequest(request) = &write {
        let map = change_users(request, map, (hello, secret), time).await?;
        take(map.clone())?;
        return wait_until_everywhere(&map, hello, secret).await;
    }
    if let MetaChange::Functions(change) = &mut write {
        change.known_epoch = map.epoch;
    }
    let mut map = submit(&Directory::default(), &map, hello, secret, &write, time).await?;
    if matches!(&write, MetaChange::Durability(_)) {
        map = wait_for_durability(map, (hello, secret), time).await?;
    }
    let error = match &write {
        MetaChange::Functions(change) => map
            .functions()
            .outcome(change.id)
            .map_or_else(|| Some(FORGOTTEN.to_owned()), |outcome| outcome.error.clone()),
        _ => None,
    };
    let sets_access = matches!(&write, MetaChange::Set(pairs) if ACCESS_SETTINGS.iter().any(|name| pairs.contains_key(*name)));
    let concerns_replicas =
        matches!(&write, MetaChange::Set(pairs) if pairs.keys().any(|name| is_read_by_replicas(name)));
    let changes_functions = matches!(&write, MetaChange::Functions(_));
    // Install the map even before an error: a client that is told that a library exists must be able to call it.
    take(map.clone())?;
    drop((turn, write));
    if sets_access || changes_functions {
        // The error "already exists" is the reply to a repetition, and must then promise as much as an OK.
        wait_until_everywhere(&map, hello, secret).await?;
    }
    if concerns_replicas {
        settings::wait_until_followed(&map, hello, secret).await?;
    }
    error.map_or(Ok(()), Err)
}

/// Returns a map in which the wanted durability is in force, so that it holds for every write after the reply.
async fn wait_for_durability(
    mut map: ClusterMap,
    (hello, secret): (&Hello, Option<&PeerSecret>),
    time: Duration,
) -> Result<ClusterMap, String> {
    let deadline = Instant::now() + time;
    let no_change = MetaChange::Users(acl::Change::default());
    while map.fsync != map.wants_fsync() {
        if Instant::now() >= deadline {
            return Err("ERR the change of appendfsync has begun, but the log is not synced yet".to_owned());
        }
        tokio::time::sleep(DURABILITY_POLL).await;
        map = submit(&Directory::default(), &map, hello, secret, &no_change, time).await?;
    }
    Ok(map)
}

/// Applies a request to the users' current lines, again if somebody else changes one meanwhile. Returns a map that
/// includes the change.
async fn change_users(
    request: &acl::Request,
    mut map: ClusterMap,
    (hello, secret): (&Hello, Option<&PeerSecret>),
    time: Duration,
) -> Result<ClusterMap, String> {
    let deadline = Instant::now() + time;
    let left = || deadline.saturating_duration_since(Instant::now());
    let no_change = MetaChange::Users(acl::Change::default());
    loop {
        // This process's map may be a moment behind, and would then refuse a valid rule or miss a user to delete.
        map = submit(&Directory::default(), &map, hello, secret, &no_change, left()).await?;
        let change = request.to_change(&map)?;
        if change.is_empty() {
            return Ok(map);
        }
        match submit(&Directory::default(), &map, hello, secret, &MetaChange::Users(change), left()).await {
            Err(error) if acl::is_conflict(&error) && !left().is_zero() => {}
            outcome => return outcome,
        }
    }
}

/// Gives a change its id, and examines its libraries on a separate thread so that the worker is not blocked.
async fn prepare(change: &mut Change) -> Result<(), String> {
    change.id = random();
    let mut libraries = core::mem::take(&mut change.libraries);
    let (done, examined) = tokio::sync::oneshot::channel();
    spawn_thread("functions", move || drop(done.send(examine(&mut libraries).map(|()| libraries))))
        .map_err(|error| format!("TRYAGAIN no thread can be started: {error}"))?;
    change.libraries = examined.await.map_err(|error| format!("ERR {error}"))??;
    Ok(())
}
