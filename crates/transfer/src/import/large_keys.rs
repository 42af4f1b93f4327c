//! Executes the writes that would copy more between slots than a transaction may, such as the RENAME of a large key.
//!
//! The import is the only writer of its databases, which refuse reads meanwhile, so it needs no transaction. It reads each key in pieces, writes it under a
//! temporary name into the slot of the destination, and executes the command there. One value at a time is in its memory.

use anyhow::Context as _;
use ringfort_client::terminal::escape;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_rdb::{Hash, SortedSet, Texts, Value};
use ringfort_resp::reply::Value as Reply;
use ringfort_resp::{Command, parse_i64, write_command};
use ringfort_toolkit::access::client::Client;
use ringfort_toolkit::process::pause;

use super::apply::{is_final, repeat, try_repeat};
use super::cluster::{RETRY_PAUSE, may_pass};
use super::feed::NeedsCopy;
use super::live::Live;
use crate::import::core::Write;
use crate::load::{Content, KeyRecord, excess};

/// Elements that are read at once.
const PAGE_LEN: usize = 4096;
const MALFORMED: &str = "a reply of the cluster is malformed";

/// Executes a write with one destination. Returns the text of a refusal.
///
/// # Errors
/// The cluster fails for long, or a key cannot be read in pieces ([`NeedsCopy`]).
pub(super) fn execute(
    live: &Live<'_>,
    connection: &mut Client,
    write: &Write,
) -> anyhow::Result<Option<String>> {
    connection.call(&["SELECT", &write.database.to_string()])?;
    let mut args = write.args.clone();
    let positions: Vec<usize> = write.spec.keys_among(args.len(), |i| &write.args[i]).collect();
    let destination = match write.spec.name {
        "rename" | "renamenx" | "copy" => return transfer(live, connection, write, &write.args[2]),
        "move" => return transfer(live, connection, write, &write.args[1]),
        "sort" | "georadius" | "georadiusbymember" => positions.iter().max(),
        _ => positions.iter().min(),
    };
    let destination = &write.args[*destination.context("a write has no key")?];
    let prefix = temporary_name(live, destination);
    let copied: Vec<usize> = positions.iter().copied().filter(|at| write.args[*at] != *destination).collect();
    for &at in &copied {
        args[at] = format!("{prefix}:{at}").into_bytes();
        if let Some(record) = read(connection, &write.args[at])? {
            put(live, &KeyRecord { database: write.database, key: args[at].clone(), ..record })?;
        }
    }
    reconnect(live, connection, write.database)?;
    let reply = try_repeat(connection, &args)?;
    copied.iter().try_for_each(|at| repeat(connection, &[b"UNLINK", &args[*at]]).map(drop))?;
    Ok(reply.as_error().map(str::to_owned))
}

/// Executes a RESTORE whose payload is too large for a request.
///
/// # Errors
/// The cluster fails for long, or cannot hold the value.
pub(super) fn restore(live: &Live<'_>, write: &Write) -> anyhow::Result<()> {
    let value = match Content::decode(&write.args[3]) {
        Ok(value) => value,
        Err(error) => return live.skip(&format!("the payload of {} is refused: {error}", write.describe())),
    };
    if let Some(why) = excess(&write.args[1], &value) {
        return live.skip(&format!("{} {why}", write.describe()));
    }
    let record = record_of(value, parse_i64(&write.args[2]));
    put(live, &KeyRecord { database: write.database, key: write.args[1].clone(), ..record })
}

/// Executes a read in the slot of `key` so that it also sees what is due, which the source may yet renew. For that it must
/// share a transaction with a write, here one without effect.
///
/// # Errors
/// The cluster fails for long, or the read exceeds a limit ([`NeedsCopy`]).
pub(super) fn read_with_due(connection: &mut Client, key: &[u8], command: &[&[u8]]) -> anyhow::Result<Reply> {
    let mut request = Vec::new();
    let commands: [&[&[u8]]; 4] = [&[b"MULTI"], &[b"RENAMENX", key, key], command, &[b"EXEC"]];
    for args in commands {
        write_command(args, &mut request);
    }
    let started_us = SystemClock.now().boot_us;
    loop {
        let mut replies = connection.exchange(&request, 4)?;
        let reply = match replies.pop() {
            Some(Reply::Array(mut executed)) => executed.pop(),
            // An error in queueing says more than that of EXEC.
            last => replies.into_iter().find(|reply| reply.as_error().is_some()).or(last),
        };
        match reply.context(MALFORMED)? {
            Reply::Error(error) if may_pass(&error, started_us) => pause(RETRY_PAUSE),
            Reply::Error(error) if is_final(&error) => {
                anyhow::bail!("the cluster answers: {}", escape(&error))
            }
            Reply::Error(error) => {
                anyhow::bail!(NeedsCopy(format!("a large key cannot be read ({})", escape(&error))))
            }
            reply => return Ok(reply),
        }
    }
}

/// Iterates with SCAN or one of its kin, whose words up to the cursor are `head`, in the slot of `key`.
///
/// # Errors
/// See [`read_with_due`]; or `take` fails.
pub(super) fn scan(
    connection: &mut Client,
    key: &[u8],
    head: &[&[u8]],
    mut take: impl FnMut(&mut Client, &[&[u8]]) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let (mut cursor, count) = (b"0".to_vec(), PAGE_LEN.to_string());
    loop {
        let tail: &[&[u8]] = &[&cursor, b"COUNT", count.as_bytes()];
        let reply = read_with_due(connection, key, &[head, tail].concat())?;
        let Some([Reply::Bulk(next), page]) = reply.elements() else { anyhow::bail!(MALFORMED) };
        let page = texts_of(page)?;
        if !page.is_empty() {
            take(connection, &page)?;
        }
        if next == b"0" {
            return Ok(());
        }
        cursor.clone_from(next);
    }
}

/// Executes a RENAME, COPY or MOVE, whose conditions have held at the source.
fn transfer(
    live: &Live<'_>,
    connection: &mut Client,
    write: &Write,
    to: &[u8],
) -> anyhow::Result<Option<String>> {
    let Some(record) = read(connection, &write.args[1])? else {
        return Ok(Some("ERR no such key".to_owned()));
    };
    if let Some(why) = excess(to, &record.value) {
        return Ok(Some(format!("ERR the destination {why}")));
    }
    // Delete first, so that the cluster needs no room for both.
    if write.spec.command != Command::Copy {
        repeat(connection, &[b"UNLINK", &write.args[1]])?;
    }
    let database = write.target().unwrap_or(write.database);
    let record = KeyRecord { database, key: temporary_name(live, to).into_bytes(), ..record };
    put(live, &record)?;
    reconnect(live, connection, database)?;
    repeat(connection, &[b"RENAME", &record.key, to]).map(|_| None)
}

/// Selects a database after a long write, during which the cluster's setting `timeout` may have closed the connection.
fn reconnect(live: &Live<'_>, connection: &mut Client, database: u64) -> anyhow::Result<()> {
    if connection.call(&["PING"]).is_err() {
        *connection = live.cluster.open()?;
    }
    connection.call(&["SELECT", &database.to_string()]).map(drop)
}

/// Returns an unused name in the slot of `key`.
fn temporary_name(live: &Live<'_>, key: &[u8]) -> String {
    let tags = live.loader.implied_tags();
    let slot = tags.slot_of(key);
    let tag =
        (0..u32::MAX).map(|number| format!("{{{number}}}")).find(|tag| tags.slot_of(tag.as_bytes()) == slot);
    format!("{}ringfort-import:{:016x}", tag.unwrap_or_default(), ringfort_net::system::random())
}

/// Writes a key, whose database must be one of the cluster.
fn put(live: &Live<'_>, record: &KeyRecord) -> anyhow::Result<()> {
    let mut writer = live.loader.writer()?;
    writer.put(record.database as u8, record)?;
    writer.finish()
}

/// Reads the value and the expiry of a key of the selected database.
fn read(connection: &mut Client, key: &[u8]) -> anyhow::Result<Option<KeyRecord>> {
    let expiry = read_with_due(connection, key, &[b"PEXPIRETIME", key])?.as_integer();
    let value = match read_with_due(connection, key, &[b"TYPE", key])?.as_bytes().context(MALFORMED)? {
        b"none" => return Ok(None),
        b"list" => Content::Plain(Value::List(read_list(connection, key)?)),
        b"set" => Content::Plain(Value::Set(read_set(connection, key)?)),
        b"zset" => Content::Plain(Value::SortedSet(read_sorted_set(connection, key)?)),
        b"hash" => Content::Plain(Value::Hash(read_hash(connection, key)?)),
        _ => {
            let payload = read_with_due(connection, key, &[b"DUMP", key])?;
            Content::decode(payload.as_bytes().context(MALFORMED)?)?
        }
    };
    Ok(Some(record_of(value, expiry)))
}

fn read_list(connection: &mut Client, key: &[u8]) -> anyhow::Result<Texts> {
    let (mut list, mut page_len) = (Texts::default(), PAGE_LEN);
    loop {
        let [first, last] = [list.len(), list.len() + page_len - 1].map(|index| index.to_string());
        match read_with_due(connection, key, &[b"LRANGE", key, first.as_bytes(), last.as_bytes()]) {
            // Unlike a scan, LRANGE does not stop before its reply is too large.
            Err(error) if error.is::<NeedsCopy>() && page_len > 1 => page_len = page_len.div_ceil(16),
            Ok(Reply::Array(page)) if page.is_empty() => return Ok(list),
            page => list.extend(texts_of(&page?)?),
        }
    }
}

fn read_set(connection: &mut Client, key: &[u8]) -> anyhow::Result<Texts> {
    let mut set = Texts::default();
    scan(connection, key, &[b"SSCAN", key], |_, members| {
        set.extend(members.iter().copied());
        Ok(())
    })?;
    Ok(set)
}

fn read_sorted_set(connection: &mut Client, key: &[u8]) -> anyhow::Result<SortedSet> {
    let mut set = SortedSet::default();
    scan(connection, key, &[b"ZSCAN", key], |_, page| {
        for [member, score] in page.as_chunks::<2>().0 {
            set.push(member, str::from_utf8(score)?.parse()?);
        }
        Ok(())
    })?;
    Ok(set)
}

fn read_hash(connection: &mut Client, key: &[u8]) -> anyhow::Result<Hash> {
    let mut hash = Hash::default();
    scan(connection, key, &[b"HSCAN", key], |connection, page| {
        let count = (page.len() / 2).to_string();
        let mut question = vec![&b"HPEXPIRETIME"[..], key, b"FIELDS", count.as_bytes()];
        question.extend(page.iter().step_by(2));
        let expiries = read_with_due(connection, key, &question)?;
        for ([field, value], expiry) in
            page.as_chunks::<2>().0.iter().zip(expiries.elements().context(MALFORMED)?)
        {
            hash.push(field, value, expiry_of(expiry.as_integer()));
        }
        Ok(())
    })?;
    Ok(hash)
}

/// Returns a record that has no name yet.
fn record_of(value: Content, expiry: Option<i64>) -> KeyRecord {
    KeyRecord { database: 0, key: Vec::new(), value, expires_ms: expiry_of(expiry) }
}

fn expiry_of(number: Option<i64>) -> Option<u64> {
    number.filter(|at_ms| *at_ms > 0).map(i64::cast_unsigned)
}

pub(super) fn texts_of(reply: &Reply) -> anyhow::Result<Vec<&[u8]>> {
    reply.elements().and_then(|all| all.iter().map(Reply::as_bytes).collect()).context(MALFORMED)
}
