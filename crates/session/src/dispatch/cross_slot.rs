//! The texts of CROSSSLOT errors, which name the keys at fault and what to do about them.
//!
//! A host that [can distribute](crate::dispatch::distributed) a transaction takes any keys, so the errors that name keys are for a
//! node's own port and for lower feature levels.

use crate::Args;
use ringfort_resp::CommandSpec;
use ringfort_ring::ImpliedTags;

/// Most bytes of a key that an error shows.
const SHOWN_KEY_BYTES: usize = 100;

/// Builds the error for a command whose keys are in several slots.
#[cold]
pub(crate) fn of_command(spec: &CommandSpec, args: Args<'_>, tags: &ImpliedTags) -> String {
    let mut keys = spec.keys_among(args.len(), |i| args.get(i)).map(|i| args.get(i));
    let first = keys.next().unwrap_or_default();
    let slot = tags.slot_in(args.database, first);
    let second = keys.find(|key| tags.slot_in(args.database, key) != slot).unwrap_or_default();
    of_keys(&spec.name.to_ascii_uppercase(), first, second)
}

/// Builds an error that names two keys of `subject` and suggests a hash tag for them.
#[cold]
pub(crate) fn of_keys(subject: &str, first: &[u8], second: &[u8]) -> String {
    let [first, second] = [first, second].map(|key| {
        let text = String::from_utf8_lossy(&key[..key.len().min(SHOWN_KEY_BYTES)]);
        let dots = if SHOWN_KEY_BYTES < key.len() { "..." } else { "" };
        text.replace(char::is_control, " ") + dots
    });
    let own_tag = first.split_once('{').and_then(|(_, rest)| rest.split_once('}')).map(|(tag, _)| tag);
    let example = match own_tag.filter(|tag| !tag.is_empty()) {
        Some(tag) => format!("'{first}' and '{{{tag}}}{second}'"),
        None => format!("'{{tag}}{first}' and '{{tag}}{second}'"),
    };
    format!(
        "CROSSSLOT Keys in request don't hash to the same slot: '{first}' and '{second}'. The keys of {subject} need one \
         hash tag, as in {example}"
    )
}

/// Builds the error for a transaction that uses an unsharded database and another one.
#[cold]
pub(crate) fn of_databases(first: u8, second: u8) -> String {
    format!(
        "CROSSSLOT A transaction cannot use both database {first} and database {second}, because database {} is \
         unsharded; keep its commands and watched keys in one of them",
        first.max(second)
    )
}

/// Builds the error for a command inside MULTI that every partition would have to execute. Where a transaction
/// `can_be_distributed`, that is only FLUSHALL, FLUSHDB or SWAPDB at feature level 7.
#[cold]
pub(crate) fn of_all_slots(spec: &CommandSpec, can_be_distributed: bool) -> String {
    let why = match can_be_distributed {
        true => "acts on each partition by itself, and so cannot be part of a transaction",
        false => "is about all slots, and a transaction only about those of its keys",
    };
    // FLUSHALL and SWAPDB concern other partitions in an unsharded database too.
    let ending = match can_be_distributed && crate::dispatch::is_of_one_database(spec) {
        true => "; or use database 16, which keeps all its keys in one slot",
        false => "",
    };
    format!("CROSSSLOT {} {why}; send it outside of MULTI{ending}", spec.name.to_ascii_uppercase())
}
