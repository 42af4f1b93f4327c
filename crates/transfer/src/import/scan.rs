//! Copies a server that refuses PSYNC into an RDB file, by SCAN, DUMP and PTTL.
//!
//! A payload of DUMP is a value in the encoding of RDB files, so it only needs its key put in. The copy is exact if the
//! server's writes rest meanwhile. SCAN may return a key twice, which then is loaded twice.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{BufWriter, Seek as _, Write as _};

use anyhow::Context as _;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_rdb::write;
use ringfort_resp::reply::Value;
use ringfort_resp::{ErrorClass, write_command};
use ringfort_toolkit::access::client::{Busy, Client};
use ringfort_toolkit::access::find::in_parallel;
use ringfort_toolkit::terminal::progress::{Progress, Total};
use ringfort_wire::ClusterMap;

use super::inspect::{self, refusal};
use super::source::{Primary, Source};
use crate::compare::side_of;
use crate::incarnations::Incarnations;
use crate::load::{Input, Slots, no_room, spool_file};
use crate::summed_file::SummedFile;

/// Bytes of requests that are sent before their replies are read. They fit into a socket's buffers.
const REQUEST_BYTES: usize = 32 << 10;
/// A payload ends with its RDB version (2 bytes) and its checksum (8).
const TRAILER_BYTES: usize = 10;
/// The RDB version from which a file is Valkey's own, and the first one that has functions.
const VALKEY_VERSION: u16 = 80;
const FUNCTIONS_VERSION: u16 = 10;

/// The opcodes of an RDB file.
const EXPIRY_MS: u8 = 252;
const SELECT: u8 = 254;

/// Copies the server of a connection into a file.
type Scan<'a> = &'a dyn Fn(&mut Client) -> anyhow::Result<File>;

/// An RDB file that is being written.
struct Copy {
    file: BufWriter<SummedFile>,
    /// Whether the header is written. Only the first payload shows which version it must name.
    has_header: bool,
}

/// Copies each primary into a file.
///
/// # Errors
/// A primary refuses or fails, or there is no room for the files.
pub(super) fn copy(source: &Source, progress: &Progress) -> anyhow::Result<Vec<Input>> {
    source.check_unchanged()?;
    let is_ringfort = source.primaries[0].ask(|mut connection| is_ringfort(&mut connection))?;
    // A node of Ringfort lists only keys that it serves. Those with an implied tag would seem to be another's.
    let serves_all = is_ringfort && source.is_cluster() && source.primaries.len() > 1;
    if is_ringfort && source.is_cluster() {
        let advice =
            "a cluster port of Ringfort serves only database 0: name a proxy, or end the URL with /0";
        check_only_database_0(source).map_err(|error| anyhow::anyhow!("{error:#}; {advice}"))?;
    }
    if is_ringfort {
        progress
            .warn("writes to a Ringfort during the scan cannot be noticed: make sure that there are none");
    }
    progress.phase("scanning", Total::Unknown);
    let copies = in_parallel(&source.primaries, |primary| {
        primary.ask(|mut connection| {
            let slots = if serves_all { Slots(None) } else { primary.slots.clone() };
            let primary = Primary { slots, ..primary.clone() };
            let watch = if is_ringfort { watch_recoveries } else { watch_writes };
            watch(&mut connection, progress, &|connection| {
                copy_server(connection, source, &primary, progress)
            })
            .map(|file| primary.input(file))
        })
    });
    let files = copies.into_iter().collect::<anyhow::Result<_>>()?;
    source.check_unchanged()?;
    Ok(files)
}

/// Checks that the import wants no key from another database of a Ringfort.
fn check_only_database_0(source: &Source) -> anyhow::Result<()> {
    let wanted = match source.only_database {
        Some(database) => [database].into(),
        None => side_of(source, "the source")?.databases()?,
    };
    let other = wanted.into_iter().find(|database| *database != 0);
    other.map_or(Ok(()), |database| anyhow::bail!("the keys of database {database} would be missing"))
}

/// Whether a server knows the command RINGFORT. That takes no right, because only a known command can be denied.
pub(crate) fn is_ringfort(connection: &mut Client) -> anyhow::Result<bool> {
    connection.send_command(&["RINGFORT", "MAP"])?;
    Ok(matches!(ErrorClass::of_value(&connection.read_reply()?), None | Some(ErrorClass::NoPerm)))
}

/// Runs `scan`, and warns if a Redis was written meanwhile.
fn watch_writes(connection: &mut Client, progress: &Progress, scan: Scan<'_>) -> anyhow::Result<File> {
    let changes = |connection: &mut Client| {
        inspect::info_field(connection, "persistence", "rdb_changes_since_last_save")
    };
    let before = changes(connection)?;
    let file = scan(connection)?;
    if before.is_none() {
        progress.warn("without +info, writes to the source during the scan cannot be noticed: make sure that there were none");
    } else if changes(connection)? != before {
        progress
            .warn("the source was written or saved during the scan, so the copy may lack its latest writes");
    }
    Ok(file)
}

/// Runs `scan`, and warns if a Ringfort had a recovery meanwhile.
fn watch_recoveries(connection: &mut Client, progress: &Progress, scan: Scan<'_>) -> anyhow::Result<File> {
    let incarnations = |connection: &mut Client| {
        let reply = connection.try_call(&["RINGFORT", "MAP"])?;
        let map = reply.as_bytes().and_then(|json| ClusterMap::from_reply(json).ok());
        anyhow::Ok(map.as_ref().map(Incarnations::of))
    };
    let before = incarnations(connection)?;
    let file = scan(connection)?;
    // A recovery is no error: the copy has all keys that the source has kept, and a second scan would find fewer.
    match before
        .zip(incarnations(connection)?)
        .map(|(before, now)| now.check_no_recovery_since(&before, "the scan"))
    {
        Some(Ok(())) => {}
        Some(Err(recovery)) => {
            progress.warn(&format!("the source and its copy may have lost keys: {recovery}"))
        }
        None => {
            progress.warn("without +ringfort|map, a recovery of the source during the scan cannot be noticed")
        }
    }
    Ok(file)
}

fn copy_server(
    connection: &mut Client,
    source: &Source,
    primary: &Primary,
    progress: &Progress,
) -> anyhow::Result<File> {
    let mut copy = Copy { file: BufWriter::new(SummedFile::new(spool_file()?, None)), has_header: false };
    // Ask for the functions first, so that a missing right shows before a long scan.
    let functions = inspect::functions(connection)?;
    let mut databases = match source.only_database {
        Some(database) => [database].into(),
        None => inspect::databases(primary.access.connect(&primary.address)?)?,
    };
    // A proxy in front of several servers may show the statistics of only one. Its keys are all in database 0.
    databases.extend(databases.is_empty().then_some(0));
    for database in databases {
        if database != 0 {
            let task = format!("copy database {database}");
            inspect::require(connection, &["SELECT", &database.to_string()], &task, "+select")?;
        }
        copy_database(connection, database, &primary.slots, &mut copy, progress)?;
    }
    // The payload of FUNCTION DUMP has the very records of a file.
    if let Some(payload) = functions {
        let (records, version) = split_payload(&payload)?;
        copy.append(version, &[records])?;
    }
    copy.finish()
}

fn copy_database(
    connection: &mut Client,
    database: u64,
    slots: &Slots,
    copy: &mut Copy,
    progress: &Progress,
) -> anyhow::Result<()> {
    let (mut cursor, mut select) = (b"0".to_vec(), vec![SELECT]);
    write::len(database, &mut select);
    loop {
        let (next, keys) = inspect::scan(connection, &cursor)?;
        let mut keys: VecDeque<_> = keys.iter().map(Vec::as_slice).filter(|key| slots.serves(key)).collect();
        while !keys.is_empty() {
            let (mut requests, mut asked) = (Vec::new(), Vec::new());
            while let Some(key) = keys.pop_front_if(|_| requests.len() < REQUEST_BYTES) {
                [b"PTTL", b"DUMP"].iter().for_each(|name| write_command(&[&name[..], key], &mut requests));
                asked.push(key);
            }
            // The time before the request keeps the delay of the replies from prolonging a key's life.
            let now_ms = SystemClock.now().wall_ms;
            connection.send(&requests)?;
            let mut to_repeat = Vec::new();
            for key in asked {
                match (connection.read_reply()?, connection.read_reply()?) {
                    (_, Value::Null) => {}
                    // In a Ringfort cache, PTTL misses while a partition is silent, but DUMP waits for the partition.
                    (Value::Integer(-2), Value::Bulk(_)) => to_repeat.push(key),
                    (Value::Integer(ttl_ms), Value::Bulk(payload)) => {
                        let expires_ms = u64::try_from(ttl_ms).ok().map(|ttl_ms| now_ms + ttl_ms);
                        copy.add_key(&std::mem::take(&mut select), key, expires_ms, &payload)?;
                        progress.add(1, payload.len() as u64);
                    }
                    (Value::Error(error), _) | (_, Value::Error(error)) if Busy::matches(&error) => {
                        to_repeat.push(key)
                    }
                    (Value::Error(error), _) | (_, Value::Error(error)) => {
                        return Err(refusal("read all keys", "+pttl +dump %R~*", &error));
                    }
                    _ => anyhow::bail!("its reply to PTTL or DUMP is malformed"),
                }
            }
            if let Some(key) = to_repeat.first() {
                // This call waits until the server is busy no longer.
                connection.call(&[&b"PTTL"[..], key])?;
            }
            keys.extend(to_repeat);
        }
        if next == b"0" {
            return Ok(());
        }
        cursor = next;
    }
}

/// Divides a payload into its content and its RDB version.
fn split_payload(payload: &[u8]) -> anyhow::Result<(&[u8], u16)> {
    let (content, [low, high, ..]) =
        payload.split_last_chunk::<TRAILER_BYTES>().context("a payload is cut off")?;
    Ok((content, u16::from_le_bytes([*low, *high])))
}

impl Copy {
    /// Appends the records of `before`, and then a key.
    fn add_key(
        &mut self,
        before: &[u8],
        key: &[u8],
        expires_ms: Option<u64>,
        payload: &[u8],
    ) -> anyhow::Result<()> {
        let (content, version) = split_payload(payload)?;
        let (kind, value) = content.split_first().context("a payload is cut off")?;
        let mut head = before.to_vec();
        head.extend(
            expires_ms.into_iter().flat_map(|at_ms| [EXPIRY_MS].into_iter().chain(at_ms.to_le_bytes())),
        );
        head.push(*kind);
        write::text(key, &mut head);
        self.append(version, &[&head, value])
    }

    fn append(&mut self, version: u16, parts: &[&[u8]]) -> anyhow::Result<()> {
        let header = match (std::mem::replace(&mut self.has_header, true), version) {
            (true, _) => String::new(),
            (false, VALKEY_VERSION..) => format!("VALKEY{version:03}"),
            (false, _) => format!("REDIS{version:04}"),
        };
        for part in [header.as_bytes()].iter().chain(parts) {
            self.file.write_all(part).map_err(|error| no_room(&error))?;
        }
        Ok(())
    }

    fn finish(mut self) -> anyhow::Result<File> {
        // A server without keys or functions has not shown a version.
        self.append(FUNCTIONS_VERSION, &[])?;
        let mut out = self.file.into_inner().map_err(|error| no_room(error.error()))?;
        out.end().and_then(|()| out.file.rewind()).map_err(|error| no_room(&error))?;
        Ok(out.file)
    }
}
