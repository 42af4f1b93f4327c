//! Hash commands, such as HSET and HGET. HSCAN is in `collection::scan`, and field expiry in `field_expiry`.

pub(super) mod field_expiry;

use ringfort_resp::{Command, ReplyWriter};

use super::{
    Done,
    collection::{random::Draw, remove_each, write_element, write_optional},
    string::float::add,
};
use crate::{
    Store,
    error::CommandError,
    keyspace::Reader,
    number::{
        extended::{Number, conversion_steps},
        parse_i64,
    },
    record::Record,
    task::{BYTES_PER_STEP, CHANGE, Started},
    types::{
        Collection as _, Hash, HashMut,
        element::{Digits, Element},
        integer,
    },
};

/// `HGET key field`, `HMGET key field [field ...]`, `HEXISTS key field`, `HSTRLEN key field`, `HLEN key`. A missing key
/// counts as an empty hash.
pub(super) fn read(
    reader: &mut Reader<'_>,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    let arity = CommandError::Arity(command.spec().name);
    let [key, fields @ ..] = args else { return Err(arity) };
    // Only HMGET's work grows with its arguments, so only it may need to pause.
    if let (Command::HMGet, [_, ..]) = (command, fields) {
        return reader.walk(&[key], fields, reply, async |inputs, call| {
            let hash = inputs.first().hash()?.at(inputs.now_ms);
            call.answer_each(hash.search_steps(), |field, reply| write_optional(hash.get(field), reply)).await
        });
    }
    let hash = find(reader, key)?;
    if !reader.expired.is_empty() {
        return Ok(());
    }
    reader.store().count_work(fields.len() * hash.search_steps());
    let get = |field: &[u8]| hash.get(Element::new(field));
    match (command, fields) {
        (Command::HGet, [field]) => write_optional(get(field), reply),
        (Command::HExists, [field]) => reply.integer(get(field).is_some().into()),
        (Command::HStrLen, [field]) => {
            let len = get(field).map_or(0, |value| value.text(&mut Digits::default()).len());
            reply.integer(len as i64);
        }
        (Command::HLen, []) => reply.integer(hash.len() as i64),
        _ => return Err(arity),
    }
    Ok(())
}

/// `HGETALL key`, `HKEYS key`, `HVALS key`.
pub(super) fn read_all(
    reader: &mut Reader<'_>,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    let [key] = args else { return Err(CommandError::Arity(command.spec().name)) };
    reader.walk(&[key], &[], reply, async move |inputs, call| {
        let hash = inputs.first().hash()?.at(inputs.now_ms);
        call.pace.spend(hash.due_steps()).await;
        if command == Command::HGetAll {
            call.check_room(hash.bytes_len())?;
            call.reply.map(hash.len());
            return call.write_all(hash.len(), hash.iter(), write_pair).await;
        }
        let elements =
            hash.iter().map(|(field, value)| if command == Command::HKeys { field } else { value });
        call.reply.array(hash.len());
        call.write_all(hash.len(), elements, write_element).await
    })
}

/// `HRANDFIELD key [count [WITHVALUES]]`.
pub(super) fn hrandfield(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, options @ ..] = args else { return Err(CommandError::Arity("hrandfield")) };
    let (draw, random) = (Draw::parse(options, "withvalues")?, reader.random());
    reader.walk(&[key], &[], reply, async move |inputs, call| {
        let hash = inputs.first().hash()?.at(inputs.now_ms);
        call.pace.spend(hash.search_steps() + hash.due_steps()).await;
        draw.write(random, hash.len(), |n| hash.nth(n), hash.iter(), write_element, call).await
    })
}

/// `HSET key field value [field value ...]`: the number of fields added. `HMSET` does the same, but replies OK.
pub(super) fn hset(
    store: &mut Store,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Started {
    let arity = CommandError::Arity(command.spec().name);
    let [key, pairs @ ..] = args else { return Err(arity) };
    let (pairs @ [_, ..], []) = pairs.as_chunks::<2>() else { return Err(arity) };
    // The estimated cost decides whether the change runs at once or as a task over several turns.
    let (place, cost) =
        (store.place_for_write(key)?, |hash: &HashMut| pairs.len() * (CHANGE + hash.scan_steps()));
    store.edit_in_turns((place, key), pairs.as_flattened(), reply, cost, async move |hash, call| {
        // Take the pairs from `call.args`: a task outlives the request's buffer, and has its own copy of them.
        let (pairs, mut added) = (call.args.as_chunks::<2>().0, 0);
        hash.expect(pairs.len());
        for [field, value] in pairs {
            let steps = CHANGE + hash.scan_steps() + (field.len() + value.len()) / BYTES_PER_STEP;
            added += i64::from(hash.insert(Element::new(field), Element::new(value)));
            call.pace.spend(steps).await;
        }
        call.changed = pairs.len();
        match command {
            Command::HMSet => call.reply.ok(),
            _ => call.reply.integer(added),
        }
        Ok(())
    })
}

/// `HSETNX key field value`: 1 if the field was added, 0 if it already exists and keeps its value.
pub(super) fn hsetnx(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, field, value] = args else { return Err(CommandError::Arity("hsetnx")) };
    let place = store.place_for_write(key)?;
    let field = Element::new(field);
    let is_new = store.edit(place, key, |hash: &mut HashMut| {
        Ok(hash.as_hash().get(field).is_none() && hash.insert(field, Element::new(value)))
    })?;
    reply.integer(is_new.into());
    Ok(())
}

/// `HDEL key field [field ...]`: the number of fields removed.
pub(super) fn hdel(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    remove_each(store, "hdel", args, reply, CHANGE, HashMut::remove)
}

/// `HINCRBY key field increment`: the field's new value.
pub(super) fn hincrby(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, field, increment] = args else { return Err(CommandError::Arity("hincrby")) };
    let increment = parse_i64(increment).ok_or(CommandError::NotInteger)?;
    let place = store.place_for_write(key)?;
    let field = Element::new(field);
    let sum = store.edit(place, key, |hash: &mut HashMut| {
        let value = hash.as_hash().get(field).map_or(Some(0), integer);
        let value = value.ok_or(CommandError::FieldNotInteger)?;
        let sum = value.checked_add(increment).ok_or(CommandError::Overflow)?;
        hash.update(field, Element::new(sum.to_string().as_bytes()));
        Ok(sum)
    })?;
    reply.integer(sum);
    Ok(())
}

/// `HINCRBYFLOAT key field increment`: the field's new value, with the precision of Redis's `long double`.
pub(super) fn hincrbyfloat(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, field, increment] = args else { return Err(CommandError::Arity("hincrbyfloat")) };
    store.count_work(conversion_steps(increment));
    let increment = match Number::parse(increment).ok_or(CommandError::NotFloat)? {
        Number::Infinite => return Err(CommandError::IncrementNotFinite),
        increment @ Number::Finite(_) => increment,
    };
    let place = store.place_for_write(key)?;
    let field = Element::new(field);
    let mut steps = 0;
    let sum = store.edit(place, key, |hash: &mut HashMut| {
        let (value, mut digits) = (hash.as_hash().get(field), Digits::default());
        let value = value.as_ref().map_or(&b"0"[..], |value| value.text(&mut digits));
        steps = conversion_steps(value);
        let value = Number::parse(value).ok_or(CommandError::FieldNotFloat)?;
        let sum = add(value, increment).ok_or(CommandError::NotFinite)?.to_string();
        hash.update(field, Element::new(sum.as_bytes()));
        Ok(sum)
    });
    // Count the conversion before returning an error, because a failed command has done that work too.
    store.count_work(steps);
    let sum = sum?;
    store.count_work(conversion_steps(sum.as_bytes()));
    reply.bulk(sum.as_bytes());
    Ok(())
}

/// Returns the hash at a key, without its expired fields. A missing key gives an empty hash.
pub(super) fn find<'a>(reader: &mut Reader<'a>, key: &[u8]) -> Result<Hash<'a>, CommandError> {
    Ok(reader.get(key)?.map(Record::hash).transpose()?.unwrap_or_default().at(reader.now_ms()))
}

fn write_pair((field, value): (Element<'_>, Element<'_>), reply: &mut ReplyWriter<'_>) {
    write_element(field, reply);
    write_element(value, reply);
}

#[cfg(test)]
mod tests {
    use ringfort_resp::{Command, Protocol, Rules, level};

    use crate::REPLY_BYTES_MAX;
    use crate::commands::testing::Session;

    #[test]
    fn fields_are_set_read_and_removed() {
        Session::new().script(
            "HSET h a 1 b 2 a 3 -> :2
             HSET h a 4 c 5 -> :1
             HMSET h b 6 d 7 -> +OK
             HSETNX h a 8 -> :0
             HSETNX h e 9 -> :1
             HGET h a -> $1|4
             HGET h x -> $-1
             HMGET h b x e -> *3|$1|6|$-1|$1|9
             HGETALL h -> *10|$1|a|$1|4|$1|b|$1|6|$1|c|$1|5|$1|d|$1|7|$1|e|$1|9
             HDEL h b x c -> :2
             HKEYS h -> *3|$1|a|$1|d|$1|e
             HVALS h -> *3|$1|4|$1|7|$1|9
             HLEN h -> :3
             HEXISTS h d -> :1
             HEXISTS h b -> :0
             HSET h text 1234567890 -> :1
             HSTRLEN h text -> :10
             HSTRLEN h x -> :0
             HDEL h a d e text -> :4
             EXISTS h -> :0",
        );
    }

    #[test]
    fn a_hash_that_is_not_there_has_no_fields() {
        Session::new().script(
            "HGET h f -> $-1
             HMGET h f g -> *2|$-1|$-1
             HGETALL h -> *0
             HKEYS h -> *0
             HLEN h -> :0
             HSTRLEN h f -> :0
             HDEL h f -> :0
             HRANDFIELD h -> $-1
             HRANDFIELD h 3 -> *0
             HRANDFIELD h -3 -> *0
             DBSIZE -> :0",
        );
    }

    #[test]
    fn hscan_obeys_novalues_although_a_field_expires() {
        let mut session = Session::new();
        session.script(
            "HSETEX h EX 100 FIELDS 1 f v -> :1
             HSCAN h 0 NOVALUES -> *2|$1|0|*1|$1|f",
        );
        // Below level 7, a logged command replies as the released version does.
        session.store.set_rules(Rules::at(level::SCRIPTS));
        assert_eq!(session.run("HSCAN h 0 NOVALUES"), "*2|$1|0|*2|$1|f|$1|v");
        assert_eq!(session.read("HSCAN h 0 NOVALUES").0, "*2|$1|0|*1|$1|f");
    }

    #[test]
    fn numbers_are_added_to_fields() {
        Session::new().script(
            "HINCRBY h n 5 -> :5
             HINCRBY h n -15 -> :-10
             HINCRBY h n x -> -ERR value is not an integer or out of range
             HSET h max 9223372036854775807 text 1.0 -> :2
             HINCRBY h max 1 -> -ERR increment or decrement would overflow
             HINCRBY h text 1 -> -ERR hash value is not an integer
             HINCRBYFLOAT h text 0.25 -> $4|1.25
             HINCRBYFLOAT h new 3.0e3 -> $4|3000
             HINCRBYFLOAT h n x -> -ERR value is not a valid float
             HINCRBYFLOAT h n inf -> -ERR value is NaN or Infinity
             HSET h text abc -> :0
             HINCRBYFLOAT h text 1 -> -ERR hash value is not a float
             HMGET h n max text new -> *4|$3|-10|$19|9223372036854775807|$3|abc|$4|3000",
        );
    }

    #[test]
    fn a_key_of_another_type_is_refused_and_arguments_before_it() {
        let mut session = Session::new();
        session.run("SET k v");
        for line in [
            "HSET k f v",
            "HMSET k f v",
            "HSETNX k f v",
            "HGET k f",
            "HMGET k f",
            "HGETALL k",
            "HKEYS k",
            "HVALS k",
            "HLEN k",
            "HSTRLEN k f",
            "HEXISTS k f",
            "HDEL k f",
            "HINCRBY k f 1",
            "HINCRBYFLOAT k f 1",
            "HRANDFIELD k",
            "HRANDFIELD k 1",
            "HSCAN k 0",
        ] {
            let error = "-WRONGTYPE Operation against a key holding the wrong kind of value";
            assert_eq!(session.run(line), error, "{line}");
        }
        session.script(
            "HINCRBY k f x -> -ERR value is not an integer or out of range
             HRANDFIELD k x -> -ERR value is not an integer or out of range
             HRANDFIELD k 1 x -> -ERR syntax error
             HRANDFIELD k -9223372036854775808 -> -ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807
             HRANDFIELD k 9223372036854775807 WITHVALUES -> -ERR value is out of range
             HSCAN k x -> -ERR invalid cursor
             GET k -> $1|v",
        );
    }

    #[test]
    fn pairs_have_their_own_form_in_resp3() {
        let mut session = Session::new();
        session.run("HSET h f v");
        session.script(
            "HRANDFIELD h 1 WITHVALUES -> *2|$1|f|$1|v\nHRANDFIELD h -2 WITHVALUES -> *4|$1|f|$1|v|$1|f|$1|v",
        );
        session.protocol = Protocol::Resp3;
        session.script(
            "HGETALL h -> %1|$1|f|$1|v
             HGETALL x -> %0
             HKEYS h -> *1|$1|f
             HMGET h x -> *1|_
             HRANDFIELD h 1 -> *1|$1|f
             HRANDFIELD h 1 WITHVALUES -> *1|*2|$1|f|$1|v
             HRANDFIELD h -2 WITHVALUES -> *2|*2|$1|f|$1|v|*2|$1|f|$1|v",
        );
    }

    #[test]
    fn what_fits_no_reply_is_refused() {
        let mut session = Session::new();
        let value = vec![b'v'; REPLY_BYTES_MAX / 3];
        for field in [b"a", b"b", b"c"] {
            session.run_args(Command::HSet, &[b"h", field, &value]);
        }
        let error = "-ERR the reply is too large; ask for fewer elements at once, or use HSCAN or SSCAN";
        for line in [
            "HGETALL h",
            "HVALS h",
            "HMGET h a b c",
            "HRANDFIELD h -3 WITHVALUES",
            "HRANDFIELD h -9000000000",
        ] {
            assert_eq!(session.run(line), error, "{line}");
        }
        assert_eq!(session.run("HKEYS h").len(), "*3|$1|a|$1|b|$1|c".len());
        assert!(session.run("HMGET h a b").len() > 2 * value.len());
    }
}
