//! XDELEX and XACKDEL, which delete entries under a [`Policy`] and report the outcome for each ID.

use ringfort_resp::ReplyWriter;

use super::{
    StreamError, ids,
    references::{ACKNOWLEDGEMENT, Policy, References},
};
use crate::{
    Event, Store,
    commands::is_option,
    error::CommandError,
    task::{CHANGE, Started},
};

/// The stream lacks the entry. For XACKDEL, the entry is not pending in the group.
const NOT_FOUND: i64 = -1;
const DELETED: i64 = 1;
/// ACKED has kept the entry for a group.
const STILL_NEEDED: i64 = 2;

/// `XDELEX key [KEEPREF | DELREF | ACKED] IDS numids id [id ...]`.
pub(super) fn xdelex(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let [key, options @ ..] = args else { return Err(CommandError::Arity("xdelex")) };
    delete(store, key, None, options, reply)
}

/// `XACKDEL key group [KEEPREF | DELREF | ACKED] IDS numids id [id ...]`.
pub(super) fn xackdel(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let [key, group, options @ ..] = args else { return Err(CommandError::Arity("xackdel")) };
    delete(store, key, Some(group), options, reply)
}

/// Deletes entries. With `group_name`, it acknowledges them in that group first, and skips those that are not pending.
fn delete(
    store: &mut Store,
    key: &[u8],
    group_name: Option<&[u8]>,
    options: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Started {
    let stream = store.touch_stream(key)?;
    let (policy, ids) = parse(options)?;
    let group = stream.zip(group_name).and_then(|(stream, name)| stream.groups.group(name));
    let Some(stream) = stream.filter(|_| group.is_some() == group_name.is_some()) else {
        reply.array(ids.len());
        ids.iter().for_each(|_| reply.integer(NOT_FOUND));
        return Ok(None);
    };
    let ids = ids::all_exact(ids)?;
    let steps = CHANGE + if group.is_some() { ACKNOWLEDGEMENT } else { 0 };
    let cost = policy.steps(&stream.groups, ids.len()).saturating_add(ids.len() * steps);
    store.edit_streams_in_turns(&[key], &[], reply, cost, async move |stream, call| {
        let references = References::new(policy, &stream.groups, &mut call.pace).await;
        let len_before = stream.len();
        call.reply.array(ids.len());
        for &id in &ids {
            let outcome = if group.is_some_and(|group| !stream.groups.remove_pending(&group, id)) {
                NOT_FOUND
            } else if !references.prepare_deletion(&mut stream.groups, id, &mut call.pace).await {
                STILL_NEEDED
            } else if stream.delete(id) || group.is_some() {
                DELETED
            } else {
                NOT_FOUND
            };
            call.changed += usize::from(outcome == DELETED || outcome == STILL_NEEDED && group.is_some());
            call.reply.integer(outcome);
            call.pace.spend(steps).await;
        }
        (stream.len() != len_before).then_some(Event::XDel)
    })
}

/// Returns the policy and the IDs. They may come in either order, and the last list of IDs counts.
fn parse<'a>(mut args: &'a [&'a [u8]]) -> Result<(Policy, &'a [&'a [u8]]), CommandError> {
    let (mut policy, mut ids) = (None, None);
    while let Some(word) = args.split_off_first() {
        if is_option(word, "ids")
            && let Some(count) = args.split_off_first()
        {
            let count = ids::count(count).ok_or(StreamError::DeleteCount)?;
            ids = Some(args.split_off(..count).ok_or(StreamError::DeleteTooFewIds)?);
        } else {
            policy = Some(Policy::parse(word).filter(|_| policy.is_none()).ok_or(CommandError::Syntax)?);
        }
    }
    Ok((policy.unwrap_or_default(), ids.ok_or(CommandError::Syntax)?))
}
