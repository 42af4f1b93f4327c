//! Recognises the writes whose reply is known without executing them.

use super::parse;
use ringfort_resp::Command;
use ringfort_store::{Name, SHORT_KEY_BYTES_MAX, Store, VALUE_BYTES_MAX};

/// Most digits of an expiry that cannot overflow in milliseconds.
const EXPIRY_DIGITS_MAX: usize = 15;

/// Whether an encoded command answers OK whatever its keys hold. Rare spellings that would, such as a repeated option, do
/// not count.
pub(in crate::shard) fn is_always_ok(command: &[u8], store: &Store) -> bool {
    let Some((body, command, args)) = parse(command) else { return false };
    let fits = |key: &[u8], value: &[u8]| key.len() <= SHORT_KEY_BYTES_MAX && value.len() <= VALUE_BYTES_MAX;
    let is = |arg: &[u8], option: &str| arg.eq_ignore_ascii_case(option.as_bytes());
    let is_expiry = |number: &[u8]| matches!(number, [b'1'..=b'9', rest @ ..] if rest.len() < EXPIRY_DIGITS_MAX && rest.iter().all(u8::is_ascii_digit));
    match (command, &args[..]) {
        (Command::Set, [key, value]) => fits(key, value),
        (Command::Set, [key, value, option]) => fits(key, value) && is(option, "keepttl"),
        (Command::Set, [key, value, unit, number]) => {
            fits(key, value)
                && ["ex", "px", "exat", "pxat"].iter().any(|name| is(unit, name))
                && is_expiry(number)
        }
        (Command::SetEx | Command::PSetEx, [key, number, value]) => fits(key, value) && is_expiry(number),
        (Command::MSet, [_, ..]) => {
            // After RINGFORT SELECT, an MSET from before a split may have keys of another child.
            let is_here = |key: &[u8]| store.key_location(Name { key, database: body.database() }).is_some();
            args.chunks(2).all(|pair| matches!(pair, [key, value] if fits(key, value) && is_here(key)))
        }
        _ => false,
    }
}
