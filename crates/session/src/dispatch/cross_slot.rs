//! The texts of CROSSSLOT errors, which name the keys at fault and what to do about them.
//!
//! A host that [can distribute](crate::dispatch::distributed) a transaction takes any keys, so most of them are for a
//! node's own port.

use ringfort_resp::CommandSpec;

/// Most bytes of a key that an error shows.
const SHOWN_KEY_BYTES: usize = 100;

/// Builds an error that names two keys of a transaction and suggests a hash tag for them.
#[cold]
pub(crate) fn of_keys(first: &[u8], second: &[u8]) -> String {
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
        "CROSSSLOT Keys in request don't hash to the same slot: '{first}' and '{second}'. The keys of a transaction \
         need one hash tag, as in {example}"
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

/// Builds the error of a node's own port for a command inside MULTI that every partition would have to execute.
#[cold]
pub(crate) fn of_all_slots(spec: &CommandSpec) -> String {
    format!(
        "CROSSSLOT {} is about all slots, and a transaction only about those of its keys; send it outside of MULTI",
        spec.name.to_ascii_uppercase()
    )
}
