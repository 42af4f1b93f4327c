//! XNACK, which takes pending entries from their consumers, so that any claim gets them at once.

use ringfort_resp::ReplyWriter;

use super::{
    StreamError,
    error::{no_key_or_group, quoting},
    ids,
};
use crate::{
    Store,
    commands::{is_option, list::parse},
    error::CommandError,
    task::{CHANGE, Started},
    types::stream::{Consumer, Pending, StreamId},
};

/// Steps to find a pending entry and move it in all indexes.
const RELEASE: usize = 5 * CHANGE;

/// What becomes of an entry's count of deliveries.
#[derive(Debug, Clone, Copy)]
enum Deliveries {
    Decrement,
    Keep,
    Set(u64),
}

struct Options {
    ids: Vec<StreamId>,
    deliveries: Deliveries,
    /// Whether an entry that is not pending becomes so.
    is_forced: bool,
}

/// `XNACK key group SILENT | FAIL | FATAL IDS numids id [id ...] [RETRYCOUNT count] [FORCE]`: the number of IDs released.
pub(super) fn xnack(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let [key, name, mode, options @ ..] = args else { return Err(CommandError::Arity("xnack")) };
    let group = store.touch_stream(key)?.and_then(|stream| stream.groups.group(name));
    let group = group.ok_or_else(|| no_key_or_group(key, name))?;
    let Options { ids, deliveries, is_forced } = Options::parse(mode, options)?;
    let rules = store.rules;
    store.edit_streams_in_turns(&[key], &[], reply, ids.len() * RELEASE, async move |stream, call| {
        let mut released = 0;
        for &id in &ids {
            call.pace.spend(RELEASE).await;
            let before = match stream.groups.pending(&group, id) {
                Some(pending) => pending.deliveries,
                None if is_forced && stream.entries.entry(id).is_some() => 0,
                None => continue,
            };
            let deliveries = match deliveries {
                Deliveries::Decrement => before.saturating_sub(1),
                Deliveries::Keep => before,
                Deliveries::Set(count) => count,
            };
            let serial = stream.groups.next_serial(rules);
            stream
                .groups
                .put_pending(&group, &Pending::new(id, Consumer::NOBODY.number, 0, deliveries, serial));
            released += 1;
        }
        call.changed = released as usize;
        call.reply.integer(released);
        None
    })
}

impl Options {
    fn parse(mode: &[u8], mut args: &[&[u8]]) -> Result<Self, CommandError> {
        let mut deliveries = match mode {
            _ if is_option(mode, "silent") => Deliveries::Decrement,
            _ if is_option(mode, "fail") => Deliveries::Keep,
            _ if is_option(mode, "fatal") => Deliveries::Set(i64::MAX as u64),
            _ => return Err(StreamError::ReleaseMode.into()),
        };
        let (mut ids, mut is_forced) = (None, false);
        while let Some(name) = args.split_off_first() {
            let mut value_of = |option| if is_option(name, option) { args.split_off_first() } else { None };
            if is_option(name, "force") {
                is_forced = true;
            } else if let Some(count) = value_of("retrycount") {
                deliveries =
                    Deliveries::Set(parse(count)?.try_into().map_err(|_| StreamError::NegativeRetryCount)?);
            } else if let Some(count) = value_of("ids") {
                let count = ids::count(count).ok_or(StreamError::ReleaseCount)?;
                ids = Some(args.split_off(..count).ok_or(StreamError::ReleaseTooFewIds)?);
            } else {
                return Err(quoting("ERR Unrecognized XNACK option '{}'", &[name]));
            }
        }
        Ok(Self { ids: ids::all_exact(ids.ok_or(StreamError::ReleaseWithoutIds)?)?, deliveries, is_forced })
    }
}
