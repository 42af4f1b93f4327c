//! Tells the expiries of a source from the deletions of its clients, around the cut-over.
//!
//! The stream has DEL or HDEL for both. A deletion does not matter if what it deletes is due in the cluster too. Any other is
//! kept until the source's counters show whether a client has written at that time, since a client of the cluster may have
//! renewed the key.

use std::sync::atomic::Ordering::SeqCst;

use ringfort_resp::reply::Value;
use ringfort_resp::{Command, write_command};

use super::feed::Feed;
use super::live::Live;
use crate::replication::internal::StreamCommand;
use crate::replication::{Action, Write};

/// Time to live up to which a key counts as due, because the clocks of source and cluster differ.
const SKEW_MS: i64 = 1000;
/// Most deletions of a primary that wait to be judged, and most fields of one. Beyond that they count as writes.
const WAITING_MAX: usize = 100_000;

/// A deletion of something that lives on in the cluster.
pub(super) struct Deletion {
    /// The replication offset after the command.
    pub(super) offset: u64,
    /// The command and its key, fit for printing.
    pub(super) what: String,
}

/// Counts the writes of clients among `commands`, and keeps the deletions that may be such. Call it before they are applied.
///
/// # Errors
/// The import's proxy fails.
pub(super) fn count_writes(
    live: &Live<'_>,
    feed: &Feed<'_>,
    commands: &[StreamCommand],
) -> anyhow::Result<()> {
    let (mut questions, mut asked) = (Vec::new(), Vec::new());
    for command in commands {
        match &command.actions[..] {
            [] => {}
            [Action::Write(write)] if ask_ttl(live, write, &mut questions).is_some() => {
                asked.push(Deletion { offset: command.offset, what: write.describe() });
            }
            [Action::Write(write), ..] => count(live, &write.describe()),
            _ => count(live, "a command"),
        }
    }
    if asked.is_empty() {
        return Ok(());
    }
    let replies = live.with_connection(|connection| connection.exchange(&questions, 2 * asked.len()))?;
    let mut waiting = feed.deletions.lock();
    for (deletion, [selected, ttl]) in asked.into_iter().zip(replies.as_chunks::<2>().0) {
        match selected.as_error().is_none() && is_due(ttl) {
            true => {}
            false if waiting.len() < WAITING_MAX => waiting.push_back(deletion),
            false => count(live, &deletion.what),
        }
    }
    Ok(())
}

fn count(live: &Live<'_>, what: &str) {
    live.writes.fetch_add(1, SeqCst);
    if live.is_promoted.load(SeqCst) {
        live.report_late(what);
    }
}

/// If a write has the form of an expiry, appends a SELECT and the question for the time to live of what it deletes.
fn ask_ttl(live: &Live<'_>, write: &Write, out: &mut Vec<u8>) -> Option<()> {
    let database = live.filter.database(write.database)?;
    let count = (write.args.len() - 2).to_string();
    let question: Vec<&[u8]> = match (write.spec.command, &write.args[..]) {
        (Command::Del | Command::Unlink, [_, key]) => vec![&b"PTTL"[..], &key[..]],
        (Command::HDel, [_, key, fields @ ..]) if fields.len() < WAITING_MAX => {
            [&b"HPTTL"[..], key, b"FIELDS", count.as_bytes()]
                .into_iter()
                .chain(fields.iter().map(Vec::as_slice))
                .collect()
        }
        _ => return None,
    };
    write.fits_a_request().then(|| {
        write_command(&["SELECT", &database.to_string()], out);
        write_command(&question, out);
    })
}

fn is_due(ttl: &Value) -> bool {
    match ttl {
        Value::Array(fields) => fields.iter().all(is_due),
        _ => matches!(ttl, Value::Integer(-2 | 0..=SKEW_MS)),
    }
}
