//! Removes the keys of one primary from a database of the cluster, which may also have those of other primaries.

use anyhow::Context as _;
use ringfort_client::terminal::escape;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_resp::reply::Value;
use ringfort_resp::write_command;
use ringfort_ring::SLOTS;
use ringfort_toolkit::access::client::Client;
use ringfort_toolkit::process::pause;

use super::apply::repeat;
use super::cluster::{RETRY_PAUSE, may_pass};
use super::large_keys::scan;
use super::live::Live;
use super::pool::Pool;
use crate::load::Slots;

/// Slots, and keys of each, that one step of a flush removes.
const FLUSHED_SLOTS: usize = 128;
const FLUSHED_KEYS: &str = "256";
/// Most deletions that are sent before their replies are read.
const DELETIONS_MAX: usize = 1 << 15;
/// The count with which CLUSTER GETKEYSINSLOT lists a whole slot, or else fails.
const ALL_KEYS: &str = "2147483647";
/// Most slots that one step of a flush lists whole.
const LISTED_SLOTS_MAX: usize = 512;

/// Whether a key is to be removed.
type IsOwn<'a> = &'a dyn Fn(&[u8]) -> bool;

/// Removes the keys that the source has in the slots `own`.
///
/// # Errors
/// The cluster refuses, or fails for long.
pub(super) fn run(live: &Live<'_>, database: u8, own: &Slots) -> anyhow::Result<()> {
    let is_own = |key: &[u8]| own.serves(key);
    live.cluster.with_connection(|connection| {
        connection.call(&["SELECT", &database.to_string()])?;
        if live.source.primaries.len() == 1 {
            return repeat(connection, &[b"FLUSHDB"]).map(drop);
        }
        if live.loader.implied_tags().only_slot(database).is_some() {
            return empty_unsharded(connection, &is_own);
        }
        let mut slots: Vec<u16> = (0..SLOTS).filter(|slot| own.contains(*slot)).collect();
        // The slot of an implied tag has keys of every primary. Those that stay would hide the rest of a partial list.
        for (prefix, shared) in live.loader.implied_tags().iter() {
            slots.retain(|slot| *slot != shared.0);
            empty_slots(connection, &is_own, &[shared.0], ALL_KEYS).with_context(|| {
                format!("the primary's keys with the implied tag {prefix:?} cannot be removed")
            })?;
        }
        slots
            .chunks(FLUSHED_SLOTS)
            .try_for_each(|slots| empty_slots(connection, &is_own, slots, FLUSHED_KEYS))
    })
}

/// Like [`run`], for a server of a pool, which may have keys in any slot.
pub(super) fn of_pool(live: &Live<'_>, database: u8, is_own: IsOwn<'_>) -> anyhow::Result<()> {
    live.cluster.with_connection(|connection| {
        connection.call(&["SELECT", &database.to_string()])?;
        if live.loader.implied_tags().only_slot(database).is_some() {
            return empty_unsharded(connection, is_own);
        }
        let slots: Vec<u16> = (0..SLOTS).collect();
        // A step lists about as many keys as it can delete at once.
        let keys_per_slot = live.pool.as_ref().map_or(0, Pool::keys) / slots.len() + 1;
        let step = (DELETIONS_MAX / keys_per_slot).clamp(1, LISTED_SLOTS_MAX);
        slots.chunks(step).try_for_each(|slots| empty_slots(connection, is_own, slots, ALL_KEYS))
    })
}

fn empty_unsharded(connection: &mut Client, is_own: IsOwn<'_>) -> anyhow::Result<()> {
    scan(connection, b"any", &[b"SCAN"], |connection, keys| {
        let mut deletion = vec![&b"UNLINK"[..]];
        deletion.extend(keys.iter().filter(|key| is_own(key)));
        if deletion.len() == 1 { Ok(()) } else { repeat(connection, &deletion).map(drop) }
    })
}

/// Removes a primary's keys from some slots of the selected database, listing `count` at a time.
/// SCAN would hide the keys that are due, which must go too.
fn empty_slots(connection: &mut Client, is_own: IsOwn<'_>, slots: &[u16], count: &str) -> anyhow::Result<()> {
    let (mut lists, mut started_us) = (Vec::new(), SystemClock.now().boot_us);
    for slot in slots {
        write_command(&["CLUSTER", "GETKEYSINSLOT", &slot.to_string(), count], &mut lists);
    }
    loop {
        let (mut replies, mut deletions, mut len) =
            (connection.exchange(&lists, slots.len())?, Vec::new(), 0);
        let keys = replies.iter().filter_map(Value::elements).flatten().filter_map(Value::as_bytes);
        for key in keys.filter(|key| is_own(key)).take(DELETIONS_MAX) {
            write_command(&[&b"UNLINK"[..], key], &mut deletions);
            len += 1;
        }
        replies.extend(connection.exchange(&deletions, len)?);
        match replies.iter().find_map(Value::as_error) {
            None if len == 0 => return Ok(()),
            None => started_us = SystemClock.now().boot_us,
            Some(error) if may_pass(error, started_us) => pause(RETRY_PAUSE),
            Some(error) => anyhow::bail!("the cluster answers: {}", escape(error)),
        }
    }
}
