//! Finds out what one server of the source holds: whether it is part of a cluster, its databases and its functions.
//!
//! A user may lack the right to any command, and a managed service may have removed it. So each question has several
//! commands that answer it.
//!
//! # Invariants
//! - A refusal never counts as "there is none". If no command answers, the error names the missing right.

use anyhow::Context as _;
use ringfort_client::terminal::escape;
use ringfort_ordered::OrderedSet;
use ringfort_resp::reply::Value;
use ringfort_resp::{ErrorClass, Rejection};
use ringfort_toolkit::access::client::Client;
use ringfort_toolkit::access::cluster::is_retryable;

use crate::import::core::{Info, SourceModules};

/// Most databases that are tried one by one. A server has 16 by default.
const TRIED_DATABASES_MAX: u64 = 1 << 16;

/// A refusal that may end by itself, such as that of a partition without a leader.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Unavailable(String);

/// Asks for one section of INFO.
///
/// # Errors
/// The connection fails, or the server refuses.
pub(super) fn info(connection: &mut Client, section: &str) -> anyhow::Result<Info> {
    let reply = connection.try_call(&["INFO", section])?;
    section_of(&reply, section).map_err(|error| refusal(&format!("read INFO {section}"), "+info", error))
}

/// Like [`info`], but returns `None` after a refusal.
///
/// # Errors
/// The connection broke.
pub(crate) fn try_info(connection: &mut Client, section: &str) -> anyhow::Result<Option<Info>> {
    Ok(section_of(&connection.try_call(&["INFO", section])?, section).ok())
}

/// Parses the reply to INFO for one section, or returns the text of the server's refusal.
pub(super) fn section_of<'a>(reply: &'a Value, section: &str) -> Result<Info, &'a str> {
    let text = String::from_utf8_lossy(reply.as_bytes().unwrap_or_default());
    // A section without fields still has its heading, unless the server hides it.
    if !text.to_ascii_lowercase().contains(&format!("# {section}")) {
        return Err(reply.as_error().unwrap_or("the reply lacks that section"));
    }
    Ok(Info::parse(&text))
}

/// Asks for a group of sections that includes `replication`, such as `all`. They describe one moment.
///
/// # Errors
/// The connection fails, or the server refuses even that one section.
pub(super) fn replication_info(connection: &mut Client, sections: &str) -> anyhow::Result<Info> {
    let reply = connection.try_call(&["INFO", sections])?;
    let all = Info::parse(&String::from_utf8_lossy(reply.as_bytes().unwrap_or_default()));
    if all.get("master_repl_offset").is_some() { Ok(all) } else { info(connection, "replication") }
}

/// Asks for one field. `None` if the server does not show it, so that its value is unknown.
///
/// # Errors
/// The connection fails.
pub(super) fn info_field(
    connection: &mut Client,
    section: &str,
    name: &str,
) -> anyhow::Result<Option<String>> {
    Ok(try_info(connection, section)?.and_then(|mut info| info.0.remove(name)))
}

/// Returns the server's reply to CLUSTER SLOTS, or `None` if it is not part of a cluster.
///
/// # Errors
/// The connection fails, or the server does not tell.
pub(super) fn cluster_slots(connection: &mut Client) -> anyhow::Result<Option<Value>> {
    let is_cluster = match info_field(connection, "cluster", "cluster_enabled")? {
        Some(enabled) => Some(enabled == "1"),
        // HELLO needs no right.
        None => text_of(&connection.try_call(&["HELLO", "2"])?, "mode").map(|mode| mode == b"cluster"),
    };
    if is_cluster == Some(false) {
        return Ok(None);
    }
    let reply = connection.try_call(&["CLUSTER", "SLOTS"])?;
    let Some(error) = reply.as_error() else { return Ok(Some(reply)) };
    // CLUSTER may only be renamed. A server that lacks ASKING too has no cluster mode.
    let may_lack_clusters = is_cluster.is_none() && is_rejection(error, Rejection::UnknownCommand);
    if is_rejection(error, Rejection::NoCluster) || may_lack_clusters && lacks(connection, "ASKING")? {
        return Ok(None);
    }
    Err(refusal("find all primaries", "+cluster|slots", error))
}

/// Returns the databases that have keys. Takes the connection, because it may select any database.
///
/// # Errors
/// The connection fails, or the server does not tell.
pub(crate) fn databases(mut connection: Client) -> anyhow::Result<OrderedSet<u64>> {
    if let Some(Info(fields)) = try_info(&mut connection, "keyspace")? {
        let filled = fields.iter().filter(|(_, counts)| !counts.starts_with("keys=0,"));
        let listed = filled.filter_map(|(name, _)| name.strip_prefix("db")?.parse().ok());
        if info_field(&mut connection, "server", "ringfort_role")?.is_none() {
            return Ok(listed.collect());
        }
        // INFO of Ringfort 0.5 leaves out what it cannot count, whereas SCAN fails. A user who may not select can scan only
        // database 0, but that scan needs every partition.
        if connection.try_call(&["SELECT", "0"])?.as_error().is_some() {
            return Ok(listed.chain([0]).collect());
        }
    }
    let mut filled = OrderedSet::new();
    for database in 0..TRIED_DATABASES_MAX {
        if has_keys(&mut connection)? {
            filled.insert(database);
        }
        match connection.try_call(&["SELECT", &(database + 1).to_string()])? {
            Value::Error(error) if is_rejection(&error, Rejection::NoDatabase) => return Ok(filled),
            Value::Error(error) => return Err(refusal("find all databases", "+info or +select", &error)),
            _ => {}
        }
    }
    anyhow::bail!(
        "it has over {TRIED_DATABASES_MAX} databases, so the user needs +info to find those with keys"
    )
}

/// Returns the function libraries as a payload of FUNCTION DUMP, or `None` if there certainly are none.
///
/// # Errors
/// The connection fails, or the server does not tell.
pub(super) fn functions(connection: &mut Client) -> anyhow::Result<Option<Vec<u8>>> {
    let error = match connection.try_call(&["FUNCTION", "DUMP"])? {
        Value::Bulk(payload) => return Ok(Some(payload)),
        Value::Error(error) => error,
        _ => anyhow::bail!("its reply to FUNCTION DUMP is malformed"),
    };
    let list = connection.try_call(&["FUNCTION", "LIST", "WITHCODE"])?;
    if list.as_error().is_none() {
        let codes: Option<Vec<_>> = list
            .elements()
            .and_then(|all| all.iter().map(|library| text_of(library, "library_code")).collect());
        return Ok(Some(ringfort_rdb::functions::dump(
            codes.context("its reply to FUNCTION LIST is malformed")?,
        )));
    }
    let has_none = match info_field(connection, "memory", "number_of_libraries")? {
        Some(count) => count == "0",
        // FUNCTION may only be renamed. A server that lacks FCALL too, as before Redis 7.0, has no functions.
        None => lacks(connection, "FCALL")?,
    };
    if has_none { Ok(None) } else { Err(refusal("copy the functions", "+function|dump", &error)) }
}

/// Returns the kind of server, and its defaults for Bloom filters if it shows them.
///
/// # Errors
/// The connection fails.
pub(super) fn modules(mut connection: Client) -> anyhow::Result<SourceModules> {
    let info = try_info(&mut connection, "server")?;
    let [valkey, redis] = ["valkey_version", "redis_version"].map(|field| info.as_ref()?.get(field));
    let mut modules = SourceModules::new(valkey.is_some(), redis.unwrap_or_default());
    // A server may have modules of another version than its own. HELLO lists them without any right.
    let hello = connection.try_call(&["HELLO", "2"])?;
    for module in field_of(&hello, "modules").and_then(Value::elements).unwrap_or_default() {
        match (text_of(module, "name"), field_of(module, "ver")) {
            (Some(b"ReJSON"), Some(Value::Integer(version))) => {
                modules = modules.with_redis_modules(u32::try_from(*version).unwrap_or(0));
            }
            (Some(b"json"), _) => modules = SourceModules::new(true, ""),
            _ => {}
        }
    }
    let settings = connection.try_call(&["CONFIG", "GET", "bf-*"])?;
    let values = SourceModules::BLOOM_SETTINGS.iter().filter_map(|name| text_of(&settings, name));
    let values: Vec<String> = values.map(|value| String::from_utf8_lossy(value).into_owned()).collect();
    modules.bloom_defaults = values.try_into().ok();
    Ok(modules)
}

/// Sends one SCAN. Returns the next cursor and the keys.
///
/// # Errors
/// The connection fails, or the server refuses.
pub(super) fn scan(connection: &mut Client, cursor: &[u8]) -> anyhow::Result<(Vec<u8>, Vec<Vec<u8>>)> {
    let reply = require(connection, &[&b"SCAN"[..], cursor, b"COUNT", b"1000"], "list the keys", "+scan")?;
    if let Some([Value::Bulk(next), Value::Array(keys)]) = reply.elements()
        && let Some(keys) = keys.iter().map(|key| key.as_bytes().map(<[u8]>::to_vec)).collect()
    {
        return Ok((next.clone(), keys));
    }
    anyhow::bail!("its reply to SCAN is malformed")
}

/// Sends a command that `task` cannot do without.
///
/// # Errors
/// The connection broke, or the server refuses. The error then names the `rights`.
pub(super) fn require(
    connection: &mut Client,
    command: &[impl AsRef<[u8]>],
    task: &str,
    rights: &str,
) -> anyhow::Result<Value> {
    match connection.try_call(command)? {
        Value::Error(error) => Err(refusal(task, rights, &error)),
        reply => Ok(reply),
    }
}

/// The error for a `task` that needs `rights`, and whose command the server has answered with `error`.
pub(crate) fn refusal(task: &str, rights: &str, error: &str) -> anyhow::Error {
    if is_retryable(error) {
        return Unavailable(format!("cannot {task} now: {}", escape(error))).into();
    }
    anyhow::anyhow!("cannot {task}, which needs {rights}: {}", escape(error))
}

/// Whether the selected database has a key. Uses SCAN, since the copy needs that right anyway.
fn has_keys(connection: &mut Client) -> anyhow::Result<bool> {
    let mut cursor = b"0".to_vec();
    loop {
        let (next, keys) = scan(connection, &cursor)?;
        if !keys.is_empty() || next == b"0" {
            return Ok(!keys.is_empty());
        }
        cursor = next;
    }
}

/// Whether the server does not know a command, which must be harmless without arguments.
fn lacks(connection: &mut Client, command: &str) -> anyhow::Result<bool> {
    Ok(connection
        .try_call(&[command])?
        .as_error()
        .is_some_and(|error| is_rejection(error, Rejection::UnknownCommand)))
}

fn is_rejection(error: &str, why: Rejection) -> bool {
    ErrorClass::of_text(error) == ErrorClass::Rejected(why)
}

/// Looks up a text in a reply of alternating names and values.
pub(crate) fn text_of<'a>(pairs: &'a Value, name: &str) -> Option<&'a [u8]> {
    field_of(pairs, name)?.as_bytes()
}

fn field_of<'a>(pairs: &'a Value, name: &str) -> Option<&'a Value> {
    let mut pairs = pairs.elements()?.as_chunks().0.iter();
    pairs.find(|[key, _]| key.as_bytes() == Some(name.as_bytes())).map(|[_, value]| value)
}
