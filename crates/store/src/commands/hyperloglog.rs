//! PFADD, PFCOUNT, PFMERGE.

use ringfort_resp::ReplyWriter;

use super::Done;
use crate::{
    Store,
    error::CommandError,
    keyspace::Reader,
    record::{Kind, Record},
    task::{BYTES_PER_STEP, Call, Inputs, SEARCH, Started},
    types::hyperloglog::{Hit, Sketch, SketchBuf, Union},
};

/// Maximum number of elements that PFADD adds without a chance to pause.
const AT_ONCE_MAX: usize = 128;

/// `PFADD key [element ...]`: 1 if the key was created or a register changed, otherwise 0.
pub(super) fn pfadd(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let [key, elements @ ..] = args else { return Err(CommandError::Arity("pfadd")) };
    let (found, value) = store.touch_flat(key, Kind::String)?;
    let (sketch, mut changed) = (Sketch::open(value)?, usize::from(value.is_none()));
    if AT_ONCE_MAX < elements.len() {
        let finish = replace(store, key)?;
        return store.compute_of_strings(&[], args, reply, add_many, finish);
    }
    let hits = elements.iter().map(|element| Hit::of(element));
    // A dense sketch is updated in place. A sparse one can change size or prove corrupt, so a copy is updated.
    if sketch.is_dense() {
        store.edit_flat(found, 0, |sketch| {
            hits.for_each(|hit| changed += usize::from(hit.raise_dense(sketch)));
            changed != 0
        });
    } else {
        let mut sketch = sketch.to_buf();
        store.count_work((1 + elements.len()) * sketch.steps());
        for hit in hits {
            changed += usize::from(sketch.raise(hit)?);
        }
        if changed != 0 {
            store.replace_flat(store.place(key)?, key, Kind::String, sketch.as_bytes());
        }
    }
    store.changes.count.raise_to(changed);
    reply.integer(i64::from(changed != 0));
    Ok(None)
}

/// `PFCOUNT key [key ...]`: the estimated cardinality. It is a pure read: unlike Redis, it caches no count in the
/// sketch.
pub(super) fn pfcount(reader: &mut Reader<'_>, keys: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    if let [key] = keys {
        let sketch = Sketch::open(reader.get(key)?.map(Record::string).transpose()?)?;
        if reader.expired.is_empty() {
            reader.store().count_work(sketch.steps());
            reply.integer(sketch.count()?);
        }
        return Ok(());
    }
    keys.iter().try_for_each(|key| reader.get(key).map(drop))?;
    reader.walk_strings(keys, reply, async |inputs, call| {
        let (union, _) = unite(inputs, call).await?;
        call.reply.integer(union.count());
        Ok(())
    })
}

/// `PFMERGE destination [key ...]`. The destination is one of the sources, and keeps its expiry.
pub(super) fn pfmerge(store: &mut Store, keys: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let [target, ..] = keys else { return Err(CommandError::Arity("pfmerge")) };
    let finish = replace(store, target)?;
    store.compute_of_strings(keys, keys, reply, merge, finish)
}

/// Returns a closure that stores a new sketch at `key`. Given `None`, the closure leaves the key unchanged.
fn replace(
    store: &Store,
    key: &[u8],
) -> Result<impl FnOnce(&mut Store, Option<SketchBuf>) + use<>, CommandError> {
    let (place, key) = (store.place_for_write(key)?, key.to_vec());
    Ok(move |store: &mut Store, sketch: Option<SketchBuf>| {
        sketch
            .into_iter()
            .for_each(|sketch| store.replace_flat(place, &key, Kind::String, sketch.as_bytes()));
    })
}

fn copy(inputs: Inputs<'_>, key: &[u8]) -> Result<SketchBuf, CommandError> {
    Ok(inputs.string(key, |value| Sketch::open(value).map(Sketch::to_buf))??)
}

async fn add_many(inputs: Inputs<'_>, call: &mut Call<'_>) -> Result<Option<SketchBuf>, CommandError> {
    call.pace.expect(call.args.len()).await;
    let mut sketch = copy(inputs, call.args[0])?;
    for element in &call.args[1..] {
        call.changed += usize::from(sketch.raise(Hit::of(element))?);
        call.pace.spend(sketch.steps() + element.len() / BYTES_PER_STEP).await;
    }
    let is_changed = call.changed != 0;
    // A new key is one more change.
    call.changed += usize::from(inputs.string(call.args[0], |value| value.is_none())?);
    call.reply.integer(i64::from(is_changed));
    Ok(is_changed.then_some(sketch))
}

async fn merge(inputs: Inputs<'_>, call: &mut Call<'_>) -> Result<Option<SketchBuf>, CommandError> {
    let (union, is_dense) = unite(inputs, call).await?;
    let mut sketch = copy(inputs, call.args[0])?;
    if is_dense {
        sketch.set_dense(&union);
    } else {
        for hit in union.hits() {
            sketch.raise(hit)?;
            call.pace.spend(sketch.steps()).await;
        }
    }
    call.reply.ok();
    Ok(Some(sketch))
}

/// Returns the union of the sketches at the call's keys, and whether any of them is dense.
async fn unite(inputs: Inputs<'_>, call: &mut Call<'_>) -> Result<(Union, bool), CommandError> {
    call.pace.spend(Union::STEPS).await;
    let (mut union, mut is_dense) = (Union::new(), false);
    for key in call.args {
        let steps = inputs.string(key, |value| {
            let sketch = Sketch::open(value)?;
            is_dense |= sketch.is_dense();
            union.add(sketch).map(|()| sketch.steps())
        })??;
        call.pace.spend(SEARCH + steps).await;
    }
    Ok((union, is_dense))
}

#[cfg(test)]
mod tests {
    use ringfort_resp::Command;

    use crate::commands::testing::Session;

    #[test]
    fn elements_are_counted_once() {
        Session::new().script(
            "PFADD a -> :1
             PFADD a -> :0
             EXPIRE a 100 -> :1
             PFADD a x y x -> :1
             PFADD a y -> :0
             PFADD b y z -> :1
             PFCOUNT a b none -> :3
             PFMERGE a b -> +OK
             PFCOUNT a -> :3
             TTL a -> :100",
        );
    }

    #[test]
    fn a_count_that_redis_left_holds_until_a_change() {
        let mut session = Session::new();
        for (form, registers) in [(1, &b"\x7f\xff"[..]), (0, &[0; 12_288])] {
            let value = [&b"HYLL"[..], &[form, 0, 0, 0], &7_u64.to_le_bytes(), registers].concat();
            session.run_args(Command::Set, &[b"h", &value]);
            session.script("PFADD h -> :0\nPFCOUNT h -> :7\nPFADD h x -> :1\nPFCOUNT h -> :1");
        }
    }

    #[test]
    fn other_strings_are_refused() {
        Session::new().script(
            "SET k HYLL -> +OK
             PFADD k x -> -WRONGTYPE Key is not a valid HyperLogLog string value.
             PFADD h -> :1
             APPEND h x -> :19
             PFCOUNT h -> -INVALIDOBJ Corrupted HLL object detected
             PFMERGE to h k -> -INVALIDOBJ Corrupted HLL object detected
             EXISTS to -> :0
             SETRANGE h 16 000 -> :19
             PFADD h x -> -INVALIDOBJ Corrupted HLL object detected",
        );
    }
}
