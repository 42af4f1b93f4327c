//! Finds the server that has a key. In a pool without twemproxy that takes a question to each server, and several may have it.

use ringfort_resp::reply::Value;
use ringfort_ring::Slot;

use super::side::{Request, Side};

/// Where a key is read.
pub(super) struct Location {
    pub(super) slot: Slot,
    /// If several servers of a pool have the key, their addresses.
    pub(super) duplicates: Option<String>,
}

/// Returns the location of each key.
///
/// # Errors
/// A server of a pool fails, or refuses.
pub(super) fn locate(side: &mut Side<'_>, database: u64, keys: &[&[u8]]) -> anyhow::Result<Vec<Location>> {
    if !side.is_pool || side.routing.is_some() {
        let location = |key: &&[u8]| Location { slot: side.slot_of(database, key), duplicates: None };
        return Ok(keys.iter().map(location).collect());
    }
    let servers = side.scan_starts(database);
    let found = servers_with(side, database, keys, &servers)?;
    let location = |servers: Vec<Slot>| {
        let addresses =
            || servers.iter().map(|server| side.address(*server)).collect::<Vec<_>>().join(" and ");
        Location {
            slot: servers.first().copied().unwrap_or(Slot(0)),
            duplicates: (servers.len() > 1).then(addresses),
        }
    };
    Ok(found.into_iter().map(location).collect())
}

/// Returns for each key those of a pool's `servers` that have it.
///
/// # Errors
/// A server fails, or refuses.
pub(super) fn servers_with(
    side: &mut Side<'_>,
    database: u64,
    keys: &[impl AsRef<[u8]>],
    servers: &[Slot],
) -> anyhow::Result<Vec<Vec<Slot>>> {
    let mut found = vec![Vec::new(); keys.len()];
    for &server in servers {
        let requests: Vec<_> =
            keys.iter().map(|key| Request::new(server, &[b"EXISTS", key.as_ref()])).collect();
        let mut refusal = None;
        side.read(database, &requests, &mut |at, reply| match reply {
            Value::Integer(0) => {}
            Value::Integer(_) => found[at].push(server),
            other => refusal = Some(other),
        })?;
        if let Some(reply) = refusal {
            return Err(side.refusal("find the servers of the keys", "+exists %R~*", &reply));
        }
    }
    Ok(found)
}
