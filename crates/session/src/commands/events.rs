//! RINGFORT EVENTS, and the reports with which a restore marks its start and its end, and a backup its failure.

use crate::Args;
use crate::connection::{Connection, Outcome, SYNTAX, integer};
use crate::events::{Event, EventKind, journal};
use ringfort_resp::{Command, ReplyWriter};

/// Executes `RINGFORT EVENTS [since-ms]`.
pub(crate) fn list(args: Args<'_>, connection: &Connection, out: &mut ReplyWriter<'_>) -> Outcome {
    let since_ms = if args.len() == 2 { Some(0) } else { integer(args.get(2)).filter(|_| args.len() == 3) };
    let since_ms = since_ms.and_then(|ms| u64::try_from(ms).ok()).ok_or(SYNTAX)?;
    let words: [&[u8]; 2] = [b"acl", b"log"];
    let sees_clients = connection.rights.as_deref().is_none_or(|rights| {
        let spec = Command::Acl.spec().subcommand(words[1]);
        spec.is_some_and(|spec| rights.judge(spec, words.len(), &|i| words[i], &mut 0).is_ok())
    });
    let all = journal().newest(usize::MAX);
    let mut events: Vec<Event> =
        all.iter().filter(|event| event.last_ms >= since_ms).map(|event| Event::clone(event)).collect();
    if !sees_clients {
        events.iter_mut().for_each(|event| event.client = None);
    }
    out.bulk(&serde_json::to_vec(&events).map_err(|error| format!("ERR {error}"))?);
    Ok(())
}

/// The event for `RINGFORT BACKUP <LOADING keys | LOADED keys | FAILED seconds>`; `None` for other arguments.
pub(crate) fn describe_report(args: Args<'_>) -> Option<(EventKind, String)> {
    let count = integer(args.get(3)).filter(|_| args.len() == 4)?;
    let plural = if count == 1 { "" } else { "s" };
    match &args.get(2).to_ascii_lowercase()[..] {
        b"loading" => Some((EventKind::Import, "a restore or an import starts to load keys".to_owned())),
        b"loaded" => {
            Some((EventKind::Import, format!("a restore or an import has loaded {count} key{plural}")))
        }
        b"failed" => Some((EventKind::Backup, format!("a backup has failed after {count} s"))),
        _ => None,
    }
}

pub(crate) fn record_report(args: Args<'_>, connection: &Connection, out: &mut ReplyWriter<'_>) -> Outcome {
    let (kind, text) = describe_report(args).ok_or(SYNTAX)?;
    connection.sign(Event::new(kind, text, connection.clients.wall_us() / 1000)).record();
    out.ok();
    Ok(())
}
