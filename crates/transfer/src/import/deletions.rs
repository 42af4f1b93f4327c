//! Tells the expiries of a source from the deletions of its clients, around the cut-over.
//!
//! The stream has DEL or HDEL for both. A deletion does not matter if what it deletes is due in the cluster too. Any other is
//! kept until the source's counters show whether a client has written at that time, since a client of the cluster may have
//! renewed the key.

use ringfort_resp::reply::Value;
use ringfort_resp::{Command, write_command};

use super::feed::Feed;
use super::live::Live;
use crate::import::core::cut_over::Deletion;
use crate::import::core::{Action, StreamCommand, Write};

/// Time to live up to which a key counts as due, because the clocks of source and cluster differ.
const SKEW_MS: i64 = 1000;
/// Most fields of a deletion that is judged. One with more counts as a write.
const FIELDS_MAX: usize = 100_000;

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
            [Action::Write(write), ..] => {
                live.promotion.with_writes(|writes| writes.count(&write.describe()))
            }
            _ => live.promotion.with_writes(|writes| writes.count("a command")),
        }
    }
    if asked.is_empty() {
        return Ok(());
    }
    let replies =
        live.cluster.with_connection(|connection| connection.exchange(&questions, 2 * asked.len()))?;
    let primary = live.index_of(feed);
    for (deletion, [selected, ttl]) in asked.into_iter().zip(replies.as_chunks::<2>().0) {
        if selected.as_error().is_some() || !is_due(ttl) {
            live.promotion.with_writes(|writes| writes.add_deletion(primary, deletion));
        }
    }
    Ok(())
}

/// If a write has the form of an expiry, appends a SELECT and the question for the time to live of what it deletes.
fn ask_ttl(live: &Live<'_>, write: &Write, out: &mut Vec<u8>) -> Option<()> {
    let database = live.filter.database(write.database)?;
    let count = (write.args.len() - 2).to_string();
    let question: Vec<&[u8]> = match (write.spec.command, &write.args[..]) {
        (Command::Del | Command::Unlink, [_, key]) => vec![&b"PTTL"[..], &key[..]],
        (Command::HDel, [_, key, fields @ ..]) if fields.len() < FIELDS_MAX => {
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
