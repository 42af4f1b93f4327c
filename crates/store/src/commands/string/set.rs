//! SET and its variants: SETNX, SETEX, PSETEX, GETSET, GETDEL, GETEX, DELIFEQ, MSETEX.

use ringfort_resp::{ReplyWriter, Rules};

use super::{
    StringError, check_value_len,
    comparison::{Comparison, Operator},
    place_pairs, write_string,
};
use crate::{
    Event, Store,
    commands::{Done, is_option},
    error::CommandError,
    keyspace::changes::Cause,
    number::parse_i64,
    record::{Content, Record},
};

/// `SET key value [NX | XX | IFEQ value | IFNE value | IFDEQ digest | IFDNE digest] [GET]
/// [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]`.
#[inline]
pub(crate) fn set(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, value, options @ ..] = args else { return Err(CommandError::Arity("set")) };
    let options = SetOptions::parse(options, store.rules)?;
    let expiry =
        options.expiry.map(|(unit, number)| unit.expires_at_ms(number, now_ms, "set")).transpose()?;
    check_value_len(value.len())?;
    let place = store.place_for_write(key)?;

    let at = store.touch_at(place, key, now_ms);
    let old = at.map(|at| store.record(place, at));
    let is_allowed = options.condition.holds(old.is_some())
        && match options.comparison {
            None => true,
            Some(comparison) => comparison.holds(store, old.map(Record::string).transpose()?)?,
        };
    let kept = if options.is_keepttl { old.and_then(Record::expires_at_ms) } else { None };
    // Reply before writing: GET needs the old value, and its WRONGTYPE error must leave the key unchanged.
    if options.is_get {
        store.count_lookup(place, old.is_some());
        write_string(old, reply)?;
    } else if is_allowed {
        reply.ok();
    } else {
        reply.null();
    }
    if is_allowed {
        match expiry {
            // The new value has already expired, so it is not stored. It still replaces the old value.
            Some(at) if at <= now_ms => {
                if !store.remove(place, key) {
                    // There was no key to delete. For WATCH and notifications, the key was created and then expired.
                    store.changes.push(Event::Expired, place.name(key));
                }
            }
            _ => {
                store.put_at(place, at, Content::new(place.name(key), value, expiry.or(kept)));
                if expiry.is_some() {
                    store.changes.push(Event::Expire, place.name(key));
                }
            }
        }
    }
    Ok(())
}

/// `SETNX key value`: 1 if the key was set, 0 if it already exists.
pub(crate) fn setnx(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, value] = args else { return Err(CommandError::Arity("setnx")) };
    check_value_len(value.len())?;
    let place = store.place_for_write(key)?;
    let is_free = store.touch(place, key, now_ms).is_none();
    if is_free {
        store.put(place, Content::new(place.name(key), value, None));
    }
    reply.integer(i64::from(is_free));
    Ok(())
}

/// `SETEX key seconds value`.
pub(crate) fn setex(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    set_with_expiry(store, now_ms, args, (Unit::Ex, "setex"), reply)
}

/// `PSETEX key milliseconds value`.
pub(crate) fn psetex(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    set_with_expiry(store, now_ms, args, (Unit::Px, "psetex"), reply)
}

/// `GETSET key value`: the old value.
pub(crate) fn getset(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, value] = args else { return Err(CommandError::Arity("getset")) };
    check_value_len(value.len())?;
    let place = store.place_for_write(key)?;
    write_string(store.touch_to_read(place, key, now_ms), reply)?;
    store.put(place, Content::new(place.name(key), value, None));
    Ok(())
}

/// `GETDEL key`: the value. Deletes the key.
pub(crate) fn getdel(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key] = args else { return Err(CommandError::Arity("getdel")) };
    let place = store.place(key)?;
    write_string(store.touch_to_read(place, key, now_ms), reply)?;
    store.remove(place, key);
    Ok(())
}

/// `GETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST]`: the value. Changes the key's expiry.
pub(crate) fn getex(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, options @ ..] = args else { return Err(CommandError::Arity("getex")) };
    let change = parse_getex_options(options)?;
    let place = store.place(key)?;
    let Some(record) = store.touch_to_read(place, key, now_ms) else {
        reply.null();
        return Ok(());
    };
    let (value, old_expiry) = (record.string()?, record.expires_at_ms());
    let expiry = match change {
        ExpiryChange::Keep => old_expiry,
        ExpiryChange::Persist => None,
        ExpiryChange::Set(unit, number) => Some(unit.expires_at_ms(number, now_ms, "getex")?),
    };
    reply.bulk(value);
    if expiry.is_some_and(|at| at <= now_ms) {
        store.remove(place, key);
    } else if expiry != old_expiry {
        store.set_expiry(place, key, expiry);
    }
    Ok(())
}

/// `DELIFEQ key value`, from Valkey: 1 if the key had that value and was deleted, otherwise 0.
pub(crate) fn delifeq(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, value] = args else { return Err(CommandError::Arity("delifeq")) };
    let place = store.place(key)?;
    let is_equal = store.touch(place, key, now_ms).map(Record::string).transpose()? == Some(value);
    if is_equal {
        store.remove(place, key);
    }
    reply.integer(i64::from(is_equal));
    Ok(())
}

/// `MSETEX numkeys key value [key value ...] [NX | XX] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]`: 1 if all keys were
/// set, or 0 if one of them fails the condition and none was set.
pub(crate) fn msetex(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [count, rest @ ..] = args else { return Err(CommandError::Arity("msetex")) };
    let count = parse_i64(count).filter(|count| (1..=i32::MAX.into()).contains(count));
    let count = count.ok_or(StringError::KeyCount)? as usize;
    let (pairs, options) = rest.split_at_checked(2 * count).ok_or(StringError::MissingPairs)?;
    let options = SetOptions::parse(options, store.rules)?;
    if options.is_get || options.comparison.is_some() {
        return Err(CommandError::Syntax);
    }
    let expiry =
        options.expiry.map(|(unit, number)| unit.expires_at_ms(number, now_ms, "msetex")).transpose()?;
    let pairs = place_pairs(store, pairs, "msetex")?;

    let is_allowed = options.condition == Condition::None
        || pairs
            .iter()
            .all(|(place, [key, _])| options.condition.holds(store.touch(*place, key, now_ms).is_some()));
    if is_allowed {
        store.changes.count.raise_to(pairs.len());
        if expiry.is_some() {
            // Redis reports the expiry first here, unlike for SET.
            store.changes.cause = Cause::Both(Event::Expire, Event::Set);
        }
        for (place, [key, value]) in pairs {
            // A key that an earlier pair wrote with a past expiry is removed here, like any other expired key.
            let at = store.touch_at(place, key, now_ms);
            let kept =
                at.filter(|_| options.is_keepttl).and_then(|at| store.record(place, at).expires_at_ms());
            store.put_at(place, at, Content::new(place.name(key), value, expiry.or(kept)));
        }
    }
    reply.integer(i64::from(is_allowed));
    Ok(())
}

fn set_with_expiry(
    store: &mut Store,
    now_ms: u64,
    args: &[&[u8]],
    (unit, name): (Unit, &'static str),
    reply: &mut ReplyWriter<'_>,
) -> Done {
    let [key, number, value] = args else { return Err(CommandError::Arity(name)) };
    let expires_at_ms = unit.expires_at_ms(number, now_ms, name)?;
    check_value_len(value.len())?;
    let place = store.place_for_write(key)?;
    // The expiry is always in the future, because both units are positive and relative to now.
    store.put(place, Content::new(place.name(key), value, Some(expires_at_ms)));
    store.changes.push(Event::Expire, place.name(key));
    reply.ok();
    Ok(())
}

/// Whether a key must exist to be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Condition {
    None,
    Nx,
    Xx,
}

impl Condition {
    fn holds(self, exists: bool) -> bool {
        match self {
            Self::None => true,
            Self::Nx => !exists,
            Self::Xx => exists,
        }
    }
}

/// The form of an expiry option: seconds or milliseconds, relative or absolute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unit {
    Ex,
    Px,
    ExAt,
    PxAt,
}

/// What GETEX or INCREX does to the expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ExpiryChange<'a> {
    Keep,
    Persist,
    Set(Unit, &'a [u8]),
}

/// The options of SET, and of MSETEX.
#[derive(Debug, Clone, Copy)]
struct SetOptions<'a> {
    condition: Condition,
    comparison: Option<Comparison<'a>>,
    is_get: bool,
    is_keepttl: bool,
    expiry: Option<(Unit, &'a [u8])>,
}

impl<'a> SetOptions<'a> {
    /// Parses the options as Redis does: in any order, and with repetitions, of which the last wins. NX excludes XX, the
    /// four comparisons exclude each other, and so do the five expiry forms. A comparison may precede NX or XX, but not
    /// follow it.
    ///
    /// Below level 7 the only comparison is IFEQ. As in Valkey, it may appear once, and not with NX or XX.
    #[inline(always)]
    fn parse(args: &[&'a [u8]], rules: Rules) -> Result<Self, CommandError> {
        let mut options = Self {
            condition: Condition::None,
            comparison: None,
            is_get: false,
            is_keepttl: false,
            expiry: None,
        };
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            let can_add_condition = options.comparison.is_none() || rules.has_string_conditions();
            if is_option(arg, "nx") && options.condition != Condition::Xx && can_add_condition {
                options.condition = Condition::Nx;
            } else if is_option(arg, "xx") && options.condition != Condition::Nx && can_add_condition {
                options.condition = Condition::Xx;
            } else if is_option(arg, "get") {
                options.is_get = true;
            } else if is_option(arg, "keepttl") && options.expiry.is_none() {
                options.is_keepttl = true;
            } else if let Some(unit) = Unit::parse(arg) {
                let is_first_form = options.expiry.is_none_or(|(other, _)| other == unit);
                if options.is_keepttl || !is_first_form {
                    return Err(CommandError::Syntax);
                }
                let number = args.next().ok_or(CommandError::Syntax)?;
                options.expiry = Some((unit, number));
            } else {
                let operator = Operator::parse(arg).ok_or(CommandError::Syntax)?;
                let is_known = operator == Operator::Equal || rules.has_string_conditions();
                let is_first_form = options.comparison.is_none_or(|other| other.operator == operator);
                if !(is_known && is_first_form && can_add_condition && options.condition == Condition::None) {
                    return Err(CommandError::Syntax);
                }
                let operand = args.next().ok_or(CommandError::Syntax)?;
                options.comparison = Some(Comparison { operator, operand });
            }
        }
        Ok(options)
    }
}

/// Parses the options of GETEX as Redis does: one of the five forms, which may be repeated (the last expiry wins).
fn parse_getex_options<'a>(args: &[&'a [u8]]) -> Result<ExpiryChange<'a>, CommandError> {
    let mut change = ExpiryChange::Keep;
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        if is_option(arg, "persist") && matches!(change, ExpiryChange::Keep | ExpiryChange::Persist) {
            change = ExpiryChange::Persist;
            continue;
        }
        let unit = Unit::parse(arg).ok_or(CommandError::Syntax)?;
        match change {
            ExpiryChange::Keep => {}
            ExpiryChange::Set(other, _) if other == unit => {}
            ExpiryChange::Persist | ExpiryChange::Set(..) => return Err(CommandError::Syntax),
        }
        change = ExpiryChange::Set(unit, args.next().ok_or(CommandError::Syntax)?);
    }
    Ok(change)
}

impl Unit {
    pub(super) fn parse(arg: &[u8]) -> Option<Self> {
        let forms = [("ex", Self::Ex), ("px", Self::Px), ("exat", Self::ExAt), ("pxat", Self::PxAt)];
        forms.into_iter().find(|(name, _)| is_option(arg, name)).map(|(_, unit)| unit)
    }

    /// Converts the option's argument to Unix milliseconds. `name` is the command's name, for the error.
    pub(super) fn expires_at_ms(
        self,
        number: &[u8],
        now_ms: u64,
        name: &'static str,
    ) -> Result<u64, CommandError> {
        let invalid = CommandError::ExpireTime(name);
        let number = parse_i64(number).ok_or(CommandError::NotInteger)?;
        if number <= 0 {
            return Err(invalid);
        }
        let now_ms = i64::try_from(now_ms).unwrap_or(i64::MAX);
        let at = match self {
            Self::Ex => number.checked_mul(1000).and_then(|ms| ms.checked_add(now_ms)),
            Self::Px => number.checked_add(now_ms),
            Self::ExAt => number.checked_mul(1000),
            Self::PxAt => Some(number),
        };
        at.and_then(|at| u64::try_from(at).ok()).ok_or(invalid)
    }
}

#[cfg(test)]
mod tests {
    use ringfort_resp::{Rules, level};

    use crate::commands::testing::Session;

    #[test]
    fn get_and_set() {
        Session::new().script(
            "GET k -> $-1
             SET k v -> +OK
             GET k -> $1|v
             SET k w -> +OK
             GET k -> $1|w
             DBSIZE -> :1",
        );
    }

    #[test]
    fn set_conditions() {
        Session::new().script(
            "SET k v XX -> $-1
             SET k v NX -> +OK
             SET k w nx -> $-1
             SET k w xX -> +OK
             SET k x GET -> $1|w
             SET k y NX GET -> $1|x
             GET k -> $1|x
             SET n y NX GET -> $-1
             GET n -> $1|y
             SET m y XX GET -> $-1
             EXISTS m -> :0
             SET k v NX XX -> -ERR syntax error
             SET k v XX NX -> -ERR syntax error
             SET k v BAD -> -ERR syntax error
             SET k v EX -> -ERR syntax error",
        );
    }

    #[test]
    fn set_expiries() {
        Session::new().script(
            "SET k v EX 100 -> +OK
             TTL k -> :100
             SET k v PX 1500 -> +OK
             PTTL k -> :1500
             SET k v EXAT 1700000100 -> +OK
             TTL k -> :100
             SET k v PXAT 1700000000001 -> +OK
             PTTL k -> :1
             SET k w KEEPTTL -> +OK
             PTTL k -> :1
             SET k v -> +OK
             TTL k -> :-1
             SET k v EX 1 EX 2 -> +OK
             TTL k -> :2
             SET k v EX 1 PX 2 -> -ERR syntax error
             SET k v EX 1 KEEPTTL -> -ERR syntax error
             SET k v KEEPTTL EX 1 -> -ERR syntax error
             SET k v EX 0 -> -ERR invalid expire time in 'set' command
             SET k v PXAT -1 -> -ERR invalid expire time in 'set' command
             SET k v EX x -> -ERR value is not an integer or out of range
             SET k v EX 9223372036854775807 -> -ERR invalid expire time in 'set' command
             SET k v PX 9223372036854775807 -> -ERR invalid expire time in 'set' command
             SET k v PXAT 9223372036854775807 -> +OK
             TTL k -> :9223370336854776",
        );
    }

    #[test]
    fn set_in_the_past_leaves_no_key() {
        let mut session = Session::new();
        session.script(
            "SET k v -> +OK
             SET k w PXAT 1 GET -> $1|v
             GET k -> $-1
             DBSIZE -> :0
             SET k w EXAT 1700000000 -> +OK
             DBSIZE -> :0",
        );
    }

    #[test]
    fn set_if_equal() {
        Session::new().script(
            "SET k v IFEQ v -> $-1
             EXISTS k -> :0
             SET k v IFEQ v GET -> $-1
             SET k v -> +OK
             SET k w IFEQ x -> $-1
             SET k w IFEQ x GET -> $1|v
             SET k w ifeq v EX 10 -> +OK
             TTL k -> :10
             SET k x GET IFEQ w KEEPTTL -> $1|w
             TTL k -> :10
             GET k -> $1|x
             SET k y IFEQ -> -ERR syntax error
             SET k y XX IFEQ x -> -ERR syntax error
             GETEX k IFEQ x -> -ERR syntax error
             GET k -> $1|x",
        );
    }

    /// The replies are those of Redis 8.8. The digest is that of `v`.
    #[test]
    fn set_compares_values_and_digests() {
        Session::new().script(
            "SET k v IFDEQ short -> $-1
             SET k v IFDNE short GET -> $-1
             SET k w IFNE v -> $-1
             SET k w IFDNE f7042be43fb80714 GET -> $1|v
             SET k w IFDEQ short GET -> -ERR must be exactly 16 hexadecimal characters
             SET k w IFDEQ zzzzzzzzzzzzzzzz -> $-1
             SET k w IFDEQ F7042BE43FB80714 EX 10 -> +OK
             SET k x IFDNE f7042be43fb80714 KEEPTTL GET -> $1|w
             TTL k -> :10
             SET k y IFNE x IFNE w -> +OK
             SET k z IFEQ y NX -> $-1
             SET k z IFEQ y XX -> +OK
             SET k z IFNE y IFEQ z -> -ERR syntax error
             SET k z NX IFNE y -> -ERR syntax error
             SET n v IFNE v -> +OK
             RPUSH l a -> :1
             SET l v IFNE a -> -WRONGTYPE Operation against a key holding the wrong kind of value
             SET l v IFDNE short -> -WRONGTYPE Operation against a key holding the wrong kind of value",
        );
    }

    #[test]
    fn older_levels_know_only_a_single_ifeq() {
        let mut session = Session::new();
        session.store.set_rules(Rules::at(level::SCRIPTS));
        session.script("SET k v -> +OK\nSET k v IFEQ v -> +OK");
        for options in ["IFNE x", "IFDEQ x", "IFDNE x", "IFEQ v NX", "IFEQ v XX", "IFEQ v IFEQ v"] {
            assert_eq!(session.run(&format!("SET k w {options}")), "-ERR syntax error", "{options}");
        }
    }

    #[test]
    fn delete_if_equal() {
        let mut session = Session::new();
        session.script(
            "DELIFEQ k v -> :0
             SET k v -> +OK
             DELIFEQ k w -> :0
             DELIFEQ k V -> :0
             GET k -> $1|v
             DELIFEQ k v -> :1
             DELIFEQ k v -> :0
             DELIFEQ k -> -ERR wrong number of arguments for 'delifeq' command
             SET k v PX 5 -> +OK",
        );
        session.now_ms += 5;
        session.script("DELIFEQ k v -> :0\nSET k w IFEQ v -> $-1\nDBSIZE -> :0");
    }

    /// The replies are those of Redis 8.8.
    #[test]
    fn msetex_sets_all_or_nothing() {
        Session::new().script(
            "MSETEX 2 a 1 b 2 XX -> :0
             MSETEX 2 a 1 a 2 NX EX 1 EX 10 -> :1
             MSETEX 2 b 1 a 3 NX -> :0
             MSETEX 2 a 3 b 1 XX -> :0
             MGET a b -> *2|$1|2|$-1
             MSETEX 2 a 3 b 4 KEEPTTL -> :1
             TTL a -> :10
             TTL b -> :-1
             MSETEX 1 a 5 -> :1
             TTL a -> :-1
             MSETEX 0 a 1 -> -ERR invalid numkeys value
             MSETEX 2147483648 a 1 -> -ERR invalid numkeys value
             MSETEX 2 a 1 b -> -ERR wrong number of key-value pairs
             MSETEX 1 a 1 GET -> -ERR syntax error
             MSETEX 1 a 1 IFEQ 5 -> -ERR syntax error
             MSETEX 1 a 1 EX 1 KEEPTTL -> -ERR syntax error
             MSETEX 1 a 1 NX EX 0 -> -ERR invalid expire time in 'msetex' command
             MGET a b -> *2|$1|5|$1|4
             MSETEX 2 a 1 c 2 PXAT 1 -> :1
             EXISTS a c -> :0",
        );
    }

    #[test]
    fn msetex_and_delex_have_the_events_of_redis() {
        let mut session = Session::new();
        session.store.record_changes(u16::MAX);
        for (line, expected) in [
            ("MSETEX 2 a 1 b 2 EX 10", "expire set expire set"),
            ("MSETEX 2 a 1 b 2 KEEPTTL", "set set"),
            ("MSETEX 2 a 1 c 2 NX EX 10", ""),
            ("DELEX a IFEQ 2", ""),
            ("DELEX a IFEQ 1", "del"),
        ] {
            session.run(line);
            let names: Vec<_> =
                session.store.take_changes().iter().map(|change| change.event.name()).collect();
            assert_eq!(names.join(" "), expected, "{line}");
        }
    }

    #[test]
    fn setnx_setex_psetex() {
        Session::new().script(
            "SETNX k v -> :1
             SETNX k w -> :0
             SETEX k 10 x -> +OK
             TTL k -> :10
             PSETEX k 1500 y -> +OK
             PTTL k -> :1500
             GET k -> $1|y
             SETEX k 0 x -> -ERR invalid expire time in 'setex' command
             PSETEX k -1 x -> -ERR invalid expire time in 'psetex' command
             SETEX k x x -> -ERR value is not an integer or out of range
             SETEX k 9223372036854775807 x -> -ERR invalid expire time in 'setex' command",
        );
    }

    #[test]
    fn getset_getdel() {
        Session::new().script(
            "GETSET k v -> $-1
             EXPIRE k 10 -> :1
             GETSET k w -> $1|v
             TTL k -> :-1
             GETDEL k -> $1|w
             GETDEL k -> $-1",
        );
    }

    #[test]
    fn getex_changes_the_expiry() {
        Session::new().script(
            "GETEX k EX 0 -> $-1
             SET k v -> +OK
             GETEX k -> $1|v
             TTL k -> :-1
             GETEX k EX 1 EX 10 -> $1|v
             TTL k -> :10
             GETEX k -> $1|v
             TTL k -> :10
             GETEX k PERSIST PERSIST -> $1|v
             TTL k -> :-1
             GETEX k PXAT 1700000000005 -> $1|v
             PTTL k -> :5
             GETEX k EX 0 -> -ERR invalid expire time in 'getex' command
             GETEX k EX 1 PX 1 -> -ERR syntax error
             GETEX k EX 1 PERSIST -> -ERR syntax error
             GETEX k PERSIST EX 1 -> -ERR syntax error
             GETEX k KEEPTTL -> -ERR syntax error
             GETEX k EXAT 1700000000 -> $1|v
             EXISTS k -> :0",
        );
    }
}
