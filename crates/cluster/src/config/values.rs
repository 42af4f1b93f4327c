//! Parses and checks single values of the config file. Each error continues a sentence that begins with the value's key.

use jiff::{Span, SpanRelativeTo};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use ringfort_net::logging::{Format, check_levels};
use ringfort_net::sockets::Io;
use ringfort_net::tls::AuthClients;
use ringfort_ring::{ImpliedTags, NodeId, PartitionCount, WEIGHT_MAX};
use ringfort_store::Policy;
use toml::de::DeValue;

use super::hosts::parse_host;
use super::{Durability, Hosts, NAME_BYTES_MAX, OrAuto, ZONE_BYTES_MAX};

/// Minimum `move_rate`, in bytes per second. Below it, moving a partition of a few hundred MB takes minutes.
const MOVE_RATE_MIN: u64 = 1 << 20;
/// Maximum `move_rate`. It is faster than any network, and keeps sums small.
const MOVE_RATE_MAX: u64 = 1 << 40;
/// Valid range of a node's `memory`. A smaller number lacks its unit.
const NODE_MEMORY: core::ops::RangeInclusive<u64> = 1 << 20..=1 << 50;
/// Maximum number of replicas that a node receives at the same time.
const MOVES_AT_ONCE_MAX: u16 = 64;
/// Valid range of `down_after`, in seconds. A restart must not count as a loss, and a month effectively means never.
const DOWN_AFTER_S: core::ops::RangeInclusive<u64> = 10..=30 * 86_400;

pub(super) fn is_loopback(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

pub(super) fn name(value: &DeValue<'_>) -> Result<String, String> {
    let text = string(value)?;
    if text.is_empty() {
        return Err("is empty: give it a name".to_owned());
    }
    let good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if NAME_BYTES_MAX < text.len() || !text.chars().all(good) || text.starts_with(['.', '-']) {
        return Err(format!(
            "is '{}': use 1 to {NAME_BYTES_MAX} letters, digits, '-', '_' and '.', starting with a letter, digit or '_'",
            printable(&text)
        ));
    }
    Ok(text)
}

pub(super) fn zone(value: &DeValue<'_>) -> Result<String, String> {
    let text = string(value)?;
    if ZONE_BYTES_MAX < text.len() || text.chars().any(char::is_control) {
        return Err(format!("is '{}': use at most {ZONE_BYTES_MAX} printable bytes", printable(&text)));
    }
    Ok(text)
}

pub(super) fn node_id(value: &DeValue<'_>) -> Result<NodeId, String> {
    name(value).map(NodeId)
}

pub(super) fn host(value: &DeValue<'_>) -> Result<String, String> {
    parse_host(&string(value)?)
}

pub(super) fn announced(value: &DeValue<'_>) -> Result<String, String> {
    let mut hosts = Hosts::default();
    let address = hosts.read("announce", &string(value)?)?;
    Ok(hosts.written("announce", address))
}

pub(super) fn ip(value: &DeValue<'_>) -> Result<IpAddr, String> {
    let text = string(value)?;
    let wrong =
        |_| format!("is '{}': write an IP address without a port, such as 0.0.0.0 or ::", printable(&text));
    text.parse().map_err(wrong)
}

pub(super) fn port(value: &DeValue<'_>) -> Result<u16, String> {
    integer_that(value, |port| *port != 0, "a port from 1 to 65535")
}

/// Parses a path that may be empty, for no file.
pub(super) fn any_file(value: &DeValue<'_>) -> Result<Option<PathBuf>, String> {
    string(value).map(|path| (!path.is_empty()).then(|| path.into()))
}

pub(super) fn file(value: &DeValue<'_>) -> Result<PathBuf, String> {
    any_file(value)?.ok_or_else(|| "is empty: name a file".to_owned())
}

pub(super) fn auth_clients(value: &DeValue<'_>) -> Result<AuthClients, String> {
    if let DeValue::Boolean(is_on) = value {
        return Ok(if *is_on { AuthClients::Yes } else { AuthClients::No });
    }
    keyword(value, &[AuthClients::No, AuthClients::Optional, AuthClients::Yes], auth_word)
}

pub(super) fn auth_word(auth: AuthClients) -> &'static str {
    match auth {
        AuthClients::No => "no",
        AuthClients::Optional => "optional",
        AuthClients::Yes => "yes",
    }
}

pub(super) fn partitions(value: &DeValue<'_>) -> Result<OrAuto<PartitionCount>, String> {
    OrAuto::read(value, |value| {
        let count = integer(value)?;
        let valid = u16::try_from(count).ok().and_then(PartitionCount::new);
        valid.ok_or_else(|| format!("is {count}: use 1, or a power of two from 16 to 1024"))
    })
}

pub(super) fn implied_tags(value: &DeValue<'_>) -> Result<ImpliedTags, String> {
    let prefixes: Option<Vec<String>> = match value {
        DeValue::Array(items) => items.iter().map(|item| string(item.get_ref()).ok()).collect(),
        _ => None,
    };
    let prefixes = prefixes.ok_or("must be a list of prefixes in quotes, such as [\"jobs:\"]")?;
    ImpliedTags::new(prefixes).map_err(|error| format!("is invalid: {error}"))
}

pub(super) fn replicas(value: &DeValue<'_>) -> Result<u16, String> {
    let advice = "1 (no copy), 3 (survives the loss of a node) or 5 (of two)";
    integer_that(value, |count| matches!(count, 1 | 3 | 5), advice)
}

pub(super) fn weight(value: &DeValue<'_>) -> Result<u32, String> {
    integer_that(value, |weight| *weight <= WEIGHT_MAX, &format!("0 (holds nothing) to {WEIGHT_MAX}"))
}

pub(super) fn durability(value: &DeValue<'_>) -> Result<Durability, String> {
    keyword(value, &[Durability::Buffered, Durability::Fsync], Durability::as_str)
}

pub(super) fn io(value: &DeValue<'_>) -> Result<Io, String> {
    keyword(value, &[Io::Uring, Io::Epoll], Io::as_str)
}

/// Parses `lost_partitions`.
pub(super) fn is_empty(value: &DeValue<'_>) -> Result<bool, String> {
    keyword(value, &[false, true], |is_empty| if is_empty { "empty" } else { "wait" })
}

pub(super) fn is_off(value: &DeValue<'_>) -> Result<bool, String> {
    switch(value).map(|is_on| !is_on)
}

/// Parses a boolean, written as in TOML or as Redis's `"yes"` and `"no"`.
pub(super) fn switch(value: &DeValue<'_>) -> Result<bool, String> {
    as_switch(value).ok_or_else(|| "must be true or false".to_owned())
}

/// Whether a value switches its key or port on or off; `None` if it is anything else. As in Redis, port 0 is off.
pub(super) fn as_switch(value: &DeValue<'_>) -> Option<bool> {
    match (value, value.as_str().map(|text| text.trim().to_ascii_lowercase()).as_deref()) {
        (DeValue::Boolean(true), _) | (_, Some("true" | "on" | "yes")) => Some(true),
        (DeValue::Boolean(false), _) | (_, Some("false" | "off" | "no" | "none" | "0")) => Some(false),
        _ => (integer(value) == Ok(0)).then_some(false),
    }
}

pub(super) fn policy(value: &DeValue<'_>) -> Result<Policy, String> {
    let name = string(value)?;
    Policy::parse(name.trim()).ok_or_else(|| {
        let names = Policy::ALL.map(|(name, _)| format!("\"{name}\"")).join(", ");
        format!("is '{}': use one of {names}", printable(&name))
    })
}

pub(super) fn log_level(value: &DeValue<'_>) -> Result<String, String> {
    // The names of modules are in lower case too.
    let levels = string(value)?.split(',').map(str::trim).collect::<Vec<_>>().join(",").to_ascii_lowercase();
    check_levels(&levels).map_err(|error| format!("is wrong: {error}"))?;
    Ok(levels)
}

pub(super) fn log_format(value: &DeValue<'_>) -> Result<Format, String> {
    keyword(value, &[Format::Text, Format::Json], Format::as_str)
}

pub(super) fn maxmemory(value: &DeValue<'_>) -> Result<OrAuto<u64>, String> {
    OrAuto::read(value, |value| memory(value).map_err(|why| format!("{why}; 0 = no limit")))
}

/// Parses a size: a number of bytes, or text with a unit.
pub(super) fn memory(value: &DeValue<'_>) -> Result<u64, String> {
    if matches!(value, DeValue::Integer(_)) {
        return integer(value);
    }
    let DeValue::String(text) = value else {
        return Err(format!("must be text such as \"1gb\" or a number of bytes, not {}", kind(value)));
    };
    super::size::parse(text).ok_or_else(|| {
        let advice = if text.contains('%') {
            "a percentage is not supported, so write a size such as \"8gb\""
        } else if text.contains(',') {
            "write decimals with a point, as in \"1.5gb\", and no separator of thousands"
        } else {
            "write bytes with kb, mb or gb, for example \"1gb\""
        };
        format!("is '{}': {advice}", printable(text))
    })
}

/// Parses the key `memory` of a node. `"auto"` is 0, like a missing key.
pub(super) fn node_memory(value: &DeValue<'_>) -> Result<u64, String> {
    let in_range = |value: &DeValue<'_>| {
        let bytes = Some(memory(value)?).filter(|bytes| NODE_MEMORY.contains(bytes));
        bytes.ok_or_else(|| "must be at least \"1mb\" and at most \"1024tb\", such as \"8gb\"".to_owned())
    };
    Ok(OrAuto::read(value, in_range)?.fixed().unwrap_or(0))
}

pub(super) fn move_rate(value: &DeValue<'_>) -> Result<u64, String> {
    let bytes = memory(value)?;
    let in_range = (MOVE_RATE_MIN..=MOVE_RATE_MAX).contains(&bytes);
    in_range.then_some(bytes).ok_or_else(|| format!("is {bytes}: use \"1mb\" to \"1024gb\" per second"))
}

pub(super) fn moves_at_once(value: &DeValue<'_>) -> Result<u16, String> {
    let advice = format!("1 to {MOVES_AT_ONCE_MAX} for each node");
    integer_that(value, |count| (1..=MOVES_AT_ONCE_MAX).contains(count), &advice)
}

/// Parses a duration: a number of seconds, or text with the unit `s`, `m`, `h` or `d`.
pub(super) fn down_after(value: &DeValue<'_>) -> Result<u32, String> {
    let seconds = if matches!(value, DeValue::Integer(_)) {
        Some(integer(value)?)
    } else if let DeValue::String(text) = value {
        seconds(text.trim())
    } else {
        return Err(format!("must be text such as \"5m\" or a number of seconds, not {}", kind(value)));
    };
    let in_range = seconds
        .filter(|seconds| DOWN_AFTER_S.contains(seconds))
        .and_then(|seconds| u32::try_from(seconds).ok());
    in_range.ok_or_else(|| {
        "is not a duration from \"10s\" to \"30d\": write a number with s, m, h or d".to_owned()
    })
}

/// Converts a text such as `90`, `5m` or `1h30m` to whole seconds.
pub(super) fn seconds(text: &str) -> Option<u64> {
    if let Ok(seconds) = text.parse() {
        return Some(seconds);
    }
    let duration = text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    duration.as_secs().try_into().ok().filter(|_| duration.subsec_nanos() == 0)
}

/// Parses one of `all`, which has at least two items, by its `word`.
fn keyword<T: Copy>(value: &DeValue<'_>, all: &[T], word: fn(T) -> &'static str) -> Result<T, String> {
    let text = string(value)?;
    all.iter().copied().find(|it| word(*it).eq_ignore_ascii_case(text.trim())).ok_or_else(|| {
        let mut words: Vec<String> = all.iter().map(|it| format!("\"{}\"", word(*it))).collect();
        let last = words.pop().unwrap_or_default();
        format!("is '{}': use {} or {last}", printable(&text), words.join(", "))
    })
}

fn integer_that<T: TryFrom<u64>>(
    value: &DeValue<'_>,
    is_valid: fn(&T) -> bool,
    advice: &str,
) -> Result<T, String> {
    let number = integer(value)?;
    T::try_from(number).ok().filter(is_valid).ok_or_else(|| format!("is {number}: use {advice}"))
}

fn integer(value: &DeValue<'_>) -> Result<u64, String> {
    let DeValue::Integer(integer) = value else {
        return Err(format!("must be a whole number, not {}", kind(value)));
    };
    u64::from_str_radix(integer.as_str(), integer.radix())
        .map_err(|_| format!("is {}: use a whole number from 0 up", integer.as_str()))
}

pub(super) fn string(value: &DeValue<'_>) -> Result<String, String> {
    match value {
        DeValue::String(text) => Ok(text.to_string()),
        other => Err(format!("must be text in quotes, not {}", kind(other))),
    }
}

pub(super) fn kind(value: &DeValue<'_>) -> &'static str {
    match value {
        DeValue::String(_) => "text",
        DeValue::Integer(_) => "a whole number",
        DeValue::Float(_) => "a fraction",
        DeValue::Boolean(_) => "true or false",
        DeValue::Datetime(_) => "a date",
        DeValue::Array(_) => "a list",
        DeValue::Table(_) => "a section",
    }
}

/// Returns at most 64 characters of `text` on one line, for quoting in a message.
pub(super) fn printable(text: &str) -> String {
    text.chars().take(64).flat_map(char::escape_debug).filter(|c| *c != '\\').collect()
}
