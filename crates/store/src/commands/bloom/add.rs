//! BF.ADD, BF.MADD and BF.INSERT: whether each item is new. A full filter that does not scale ends the replies with an
//! error, and keeps the earlier items.
//!
//! Most commands change the filter in place. One that may take long, or may meet a limit after its first item, changes a
//! copy instead, so that it can pause between items and can fail without a trace. The choice changes the counted work,
//! so it must not depend on the size of a replica's slices.

use std::borrow::Cow;

use ringfort_resp::{Command, ReplyWriter, Rules};

use super::{args::Addition, hash_steps, spend};
use crate::{
    Store,
    error::CommandError,
    record::Kind,
    task::{BYTES_PER_STEP, Call, Inputs, LOOKUP, Started},
    types::bloom::{BlankFilter, BloomError, Filter, ItemHash, LastLayer, Parameters},
};

/// The worst case, in steps, up to which several items are added in place to a filter of any size.
const IN_PLACE_STEPS_MAX: usize = 1 << 16;

pub(super) fn add(
    store: &mut Store,
    key: &[u8],
    addition: Addition<'_>,
    reply: &mut ReplyWriter<'_>,
) -> Started {
    let Addition { command, parameters, items } = addition;
    let rules = store.rules;
    let (mut found, stored) = store.touch_flat(key, Kind::Bloom)?;
    let exists = stored.is_some();
    let Some(mut stored) = stored.filter(|stored| can_add_in_place(key, stored, items, rules)) else {
        let (place, owned_key) = (store.place(key)?, key.to_vec());
        return store.compute(
            exists.then_some(key).as_slice(),
            items,
            reply,
            async move |inputs, call| add_to_copy(command, parameters, rules, inputs, call).await,
            move |store, copy| {
                copy.iter().for_each(|copy| store.replace_flat(place, &owned_key, Kind::Bloom, copy))
            },
        );
    };
    let mut replies = Replies::new(command, reply);
    let mut items = items.iter();
    while let Some(item) = items.next() {
        let (hash, steps, layer) = locate(stored, item, rules);
        store.count_work(steps);
        if let Some(layer) = replies.push(layer, reply)? {
            store.edit_flat_parts(found, layer.end(), layer.written(hash), |stored| {
                layer.insert(hash, stored);
                true
            });
        }
        if replies.is_full || items.len() == 0 {
            break;
        }
        // A new layer may have moved the record.
        (found, stored) =
            store.touch_flat(key, Kind::Bloom).map(|(found, stored)| (found, stored.unwrap_or_default()))?;
    }
    replies.finish(reply);
    Ok(None)
}

/// Whether the items cannot meet a limit halfway, and take little time, or less than a copy of the filter would.
#[inline]
fn can_add_in_place(key: &[u8], stored: &[u8], items: &[&[u8]], rules: Rules) -> bool {
    if items.len() == 1 {
        return true;
    }
    let filter = Filter::new(stored);
    let mut steps_per_item = LOOKUP + hash_steps(key);
    steps_per_item += filter.layers().map(|(layer, _)| layer.probes as usize).sum::<usize>();
    for layer in filter.last_layer().layers_for(items.len(), rules) {
        match layer {
            Ok(layer) => steps_per_item += layer.probes(),
            Err(BloomError::Full) => {}
            Err(_) => return false,
        }
    }
    let steps = items.iter().map(|item| hash_steps(item) + steps_per_item).fold(0, usize::saturating_add);
    steps <= IN_PLACE_STEPS_MAX.max(stored.len() / BYTES_PER_STEP)
}

/// Adds the call's arguments to a copy of the filter, or to a new one. Returns that, unless no item was new.
async fn add_to_copy(
    command: Command,
    parameters: Option<Parameters>,
    rules: Rules,
    inputs: Inputs<'_>,
    call: &mut Call<'_>,
) -> Result<Option<Vec<u8>>, CommandError> {
    let mut stored = match inputs.first().flat(Kind::Bloom)? {
        Some(stored) => Cow::Borrowed(stored),
        None => {
            let filter = BlankFilter::new(parameters.ok_or(BloomError::NotFound)?)?;
            call.pace.spend(filter.len / BYTES_PER_STEP).await;
            Cow::Owned(filter.encode())
        }
    };
    let mut replies = Replies::new(command, &call.reply);
    for item in call.args {
        let (hash, steps, layer) = locate(&stored, item, rules);
        spend(&mut call.pace, steps)?.await;
        if let Some(layer) = replies.push(layer, &mut call.reply)? {
            let copied_len = if let Cow::Owned(copy) = &stored { copy.len() } else { 0 };
            call.pace.spend((layer.end() - copied_len) / BYTES_PER_STEP).await;
            stored.to_mut().resize(layer.end(), 0);
            layer.insert(hash, stored.to_mut());
        } else if replies.is_full {
            break;
        }
    }
    replies.finish(&mut call.reply);
    Ok(if let Cow::Owned(copy) = stored { Some(copy) } else { None })
}

/// The layer for a new item; `None` if the filter already contains the item.
type Target = Result<Option<LastLayer>, BloomError>;

/// Returns an item's hash, the steps to look it up and add it, and where it belongs.
#[inline]
fn locate(stored: &[u8], item: &[u8], rules: Rules) -> (ItemHash, usize, Target) {
    let (filter, hash) = (Filter::new(stored), ItemHash::of(item));
    let mut steps = hash_steps(item) + filter.header().layers as usize;
    if filter.contains(hash, &mut steps) {
        return (hash, steps, Ok(None));
    }
    let layer = filter.last_layer().with_room(rules);
    (hash, steps + layer.map_or(0, LastLayer::probes), layer.map(Some))
}

/// The replies for the items so far. Their number is known only at the end.
struct Replies {
    is_array: bool,
    start: usize,
    len: usize,
    /// Whether the last reply says that the filter is full.
    is_full: bool,
}

impl Replies {
    fn new(command: Command, reply: &ReplyWriter<'_>) -> Self {
        Self { is_array: command != Command::BfAdd, start: reply.len(), len: 0, is_full: false }
    }

    /// Writes the reply for an item, and passes its target on. An error that remains fails the whole command.
    #[inline]
    fn push(&mut self, target: Target, reply: &mut ReplyWriter<'_>) -> Target {
        self.len += 1;
        if let Err(error @ BloomError::Full) = target {
            self.is_full = true;
            reply.error(&error.to_string());
            return Ok(None);
        }
        target.inspect(|layer| reply.boolean(layer.is_some()))
    }

    fn finish(self, reply: &mut ReplyWriter<'_>) {
        if self.is_array {
            let head = reply.len();
            reply.array(self.len);
            reply.put_before(self.start, head);
        }
    }
}
